//! The harmless part of the conformance kit: two owners of a resource that nobody else has.

use tenure_model::{Epoch, NextOffset};
use tenure_sdk::grant::{Grant, Resource};
use tenure_sdk::sink::{
    FenceStore, FenceWriter, FencedSink, FencedWriter, Registered, SinkError, Verified,
};

use super::describe;
use super::report::Report;
use crate::render::now_ms;

/// First word of the resources that a check makes up, and removes again.
pub(super) const PREFIX: &str = "tenure-check";

/// Name that no group and no other check has.
pub(super) fn resource() -> Resource {
    let name = format!("{PREFIX}/{:016x}", rand::random::<u64>());
    Resource::named(&name).expect("two words of plain characters")
}

/// The clean-up of a user without the DELETE privilege.
pub(super) const KEPT: &str = "without DELETE, all checks reuse the row tenure-check/reused";

/// The one resource of all checks that cannot delete theirs.
pub(super) fn reused_resource() -> Resource {
    Resource::named(&format!("{PREFIX}/reused")).expect("two words of plain characters")
}

/// Runs the trial on a store that has transactions.
pub(super) async fn run_on_store<S: FenceStore>(
    report: &mut Report,
    sink: &S,
    resource: &Resource,
) {
    let write = async |writer: &mut FenceWriter<S>, next| writer.begin().await?.commit(next).await;
    run(report, sink, resource, write).await;
}

/// Lets one owner write, registers the next, and sees the first refused. `write` moves the offset and writes no data.
pub(super) async fn run<S: FencedSink>(
    report: &mut Report,
    sink: &S,
    resource: &Resource,
    write: impl AsyncFn(&mut S::Writer, NextOffset) -> Result<(), SinkError>,
) {
    // Epochs and offsets of a reused row must exceed those of the previous check.
    let base = if *resource == reused_resource() { now_ms() } else { 0 };
    let offset = |step: u64| NextOffset::new(base + step).expect("a time is below 2^63");
    let grant = |epoch: u64| {
        Grant::external(resource.clone(), Epoch::new(base + epoch).expect("a time is below 2^63"))
    };
    let (first, second) = (grant(1), grant(2));
    let Some(mut old) = step(report, "registration", own(sink, &first).await) else { return };
    report.ok("registration", "an epoch is registered, and the resume point is read");
    if step(report, "write", write(&mut old, offset(1)).await).is_none() {
        return;
    }
    report.ok("write", "the owner's write is in");
    let registered = step(report, "take-over", own(sink, &second).await);
    let Some(mut new) = registered else { return };
    report.ok("take-over", "the next epoch is registered");

    let fenced = |result: &Result<(), SinkError>| matches!(result, Err(SinkError::Fenced { .. }));
    let stale = write(&mut old, offset(2)).await;
    refused(report, "stale write", fenced(&stale), stale.err());
    let late = sink.register(&first).await.map(|Registered { .. }| ());
    refused(report, "late registration", fenced(&late), late.err());

    let mut written = write(&mut new, offset(2)).await;
    // Kafka lets even a refused registration fence the owner's producer. A consumer then registers again.
    if matches!(written, Err(SinkError::Transient { .. })) {
        let Some(mut again) = step(report, "next owner", own(sink, &second).await) else { return };
        written = write(&mut again, offset(2)).await;
    }
    if step(report, "next owner", written).is_some() {
        report.ok("next owner", "resumes from the old owner's offset");
    }
}

/// Registers, reads the resume point and sets the start, as the SDK does.
async fn own<S: FencedSink>(sink: &S, grant: &Grant) -> Result<S::Writer, SinkError> {
    let mut writer = sink.register(grant).await?.writer;
    if writer.resume(&Verified::without_coordinator(false)).await?.is_none() {
        writer.initialise(NextOffset::ZERO).await?;
    }
    Ok(writer)
}

fn step<T>(report: &mut Report, check: &'static str, result: Result<T, SinkError>) -> Option<T> {
    match result {
        Ok(value) => Some(value),
        Err(error) => {
            report.fail(check, describe(&error), next_step(&error));
            None
        }
    }
}

fn refused(report: &mut Report, check: &'static str, holds: bool, error: Option<SinkError>) {
    let found = error.map_or_else(|| "it went through".to_owned(), |error| error.to_string());
    report.hold(check, holds, found, "do not use it: a stale owner is not refused here");
}

fn next_step(error: &SinkError) -> &'static str {
    match error {
        SinkError::Transient { .. } | SinkError::Unknown(_) => {
            "run the check again; if it fails again, see docs/reference/sinks/README.md"
        }
        SinkError::Rejected(_) | SinkError::Misconfigured(_) => {
            "look for a trigger, a constraint or a missing right on the fence table"
        }
        SinkError::Fenced { .. }
        | SinkError::LeaseEnded(_)
        | SinkError::OffsetConflict { .. }
        | SinkError::FenceRegressed { .. } => "something else writes to the fence table",
    }
}
