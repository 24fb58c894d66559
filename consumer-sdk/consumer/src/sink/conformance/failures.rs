//! Checks that only invalid data counts against a record, and that the offset never passes an unwritten one.

use std::fmt;
use std::time::Duration;

use tenure_model::NextOffset;

use super::checks::{
    Fault, Held, acquire, acquire_as, ensure, epoch, expect_rows, passed, retrying, rows, text,
};
use super::{Pauses, Rows, Subject, Verdict, Writer, grant};
use crate::grant::Grant;
use crate::sink::{BoxError, FencedSink, SinkError, StoredLeaderEpoch};

/// The first partition of these checks, beyond those of [`run`](super::run).
const FIRST_PARTITION: u32 = 5_000;

const CHECK_TIMEOUT: Duration = Duration::from_secs(60);

/// A fault of the resource during which valid data cannot be written.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Outage {
    /// One that ends automatically, such as a locked table or a full server.
    Unavailable,
    /// One that an administrator ends, such as a renamed column or a revoked privilege.
    Misconfigured,
}

/// A [`Subject`] whose writes can be made to fail.
pub trait FailingSubject: Subject {
    /// Starts or ends an outage. Returns `false` if the resource has no such fault.
    fn set_outage(
        &self,
        outage: Outage,
        is_active: bool,
    ) -> impl Future<Output = Result<bool, BoxError>> + Send;

    /// Writes data that the resource refuses, and commits `rows.next`. Default: `None`, it accepts any data.
    fn write_invalid(
        &self,
        _writer: &mut Writer<Self>,
        _rows: Rows,
    ) -> impl Future<Output = Option<Result<(), SinkError>>> + Send {
        std::future::ready(None)
    }

    /// As [`Subject::write`], but commits even if the data statement failed. Default: `None`, both are one call.
    fn write_ignoring_errors(
        &self,
        _writer: &mut Writer<Self>,
        _rows: Rows,
    ) -> impl Future<Output = Option<Result<(), SinkError>>> + Send {
        std::future::ready(None)
    }
}

/// The verdicts of [`run_failures`]. Prints one line for each.
#[derive(Clone, Debug, Default)]
pub struct FailureReport {
    verdicts: Vec<(String, Verdict)>,
}

impl FailureReport {
    /// Names of the checks that failed; empty if the sink conforms.
    #[must_use]
    pub fn failed(&self) -> Vec<&str> {
        let failed =
            self.verdicts.iter().filter(|(_, verdict)| matches!(verdict, Verdict::Failed(_)));
        failed.map(|(name, _)| name.as_str()).collect()
    }

    /// Whether the check `name` passed, rather than failed or was skipped.
    #[must_use]
    pub fn has_passed(&self, name: &str) -> bool {
        self.verdicts
            .iter()
            .any(|(check, verdict)| check == name && matches!(verdict, Verdict::Passed(_)))
    }

    async fn add(&mut self, name: String, check: impl Future<Output = Held>) {
        let verdict = match tokio::time::timeout(CHECK_TIMEOUT, check).await {
            Ok(held) => held.unwrap_or_else(|fault| Verdict::Failed(fault.0)),
            Err(elapsed) => Verdict::Failed(format!("hangs: {elapsed}")),
        };
        self.verdicts.push((name, verdict));
    }
}

impl fmt::Display for FailureReport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (name, verdict) in &self.verdicts {
            match verdict {
                Verdict::Passed(_) => writeln!(f, "{name:<30} passed")?,
                Verdict::Failed(cause) => writeln!(f, "{name:<30} FAILED  {cause}")?,
                Verdict::Skipped(cause) => writeln!(f, "{name:<30} skipped {cause}")?,
            }
        }
        Ok(())
    }
}

/// Runs the checks for outages and invalid data. Nothing else may use the subject meanwhile.
pub async fn run_failures<S: FailingSubject>(subject: &S) -> FailureReport {
    let mut report = FailureReport::default();
    report.add("invalid data".into(), Box::pin(invalid_data(subject, FIRST_PARTITION))).await;

    for (outage, partition) in
        [(Outage::Unavailable, FIRST_PARTITION + 1), (Outage::Misconfigured, FIRST_PARTITION + 3)]
    {
        report
            .add(
                format!("failed batch, {outage:?}"),
                Box::pin(failed_batch(subject, partition, outage)),
            )
            .await;
        report
            .add(
                format!("ignored error, {outage:?}"),
                Box::pin(ignored_error(subject, partition + 1, outage)),
            )
            .await;
    }

    report.add("leader epoch".into(), Box::pin(leader_epoch(subject, FIRST_PARTITION + 5))).await;
    report
}

/// The leader epoch is stored with the offset, and neither a failed nor a stale write changes it.
async fn leader_epoch<S: FailingSubject>(subject: &S, partition: u32) -> Held {
    let mut owner = Owner::start(subject, partition).await?;
    if owner.sink.stored_leader_epoch(&owner.grant).await? == StoredLeaderEpoch::Unsupported {
        return Ok(Verdict::Skipped("the sink does not store it"));
    }
    let of_offset = |next: NextOffset| i32::try_from(next.get() + 40).ok();
    owner.grant.lease.journal().start(NextOffset::ZERO, Box::new(of_offset));

    let mut next_offset = NextOffset::ZERO;
    for _ in 0..2 {
        let batch = owner.deliver(next_offset);
        subject.write(&mut owner.writer, batch, &Pauses::none()).await?;
        next_offset = batch.next;
    }

    let (refused, successor) = (owner.deliver(next_offset), grant("owner-2", partition, epoch(2)));
    subject.write_invalid(&mut owner.writer, refused).await;
    let sink = subject.connect().await?;
    retrying(|| sink.register(&successor)).await?;
    drop(subject.write(&mut owner.writer, refused, &Pauses::none()).await);

    let stored = sink.stored_leader_epoch(&successor).await?;
    let expected = StoredLeaderEpoch::At { next_offset, leader_epoch: 42 };
    ensure!(stored == expected, "it is {stored:?}, not {expected:?}");
    passed()
}

async fn invalid_data<S: FailingSubject>(subject: &S, partition: u32) -> Held {
    let mut owner = Owner::start(subject, partition).await?;
    let batch = owner.deliver(NextOffset::ZERO);
    let Some(result) = subject.write_invalid(&mut owner.writer, batch).await else {
        return Ok(Verdict::Skipped("the resource accepts any data"));
    };

    ensure!(matches!(result, Err(SinkError::Rejected(_))), "it is not rejected: {}", text(&result));
    ensure!(!owner.has_recorded_outage(), "it is recorded as an outage");
    owner.expect_no_progress(subject).await
}

/// The handler logs the error of one batch and continues with the next.
async fn failed_batch<S: FailingSubject>(subject: &S, partition: u32, outage: Outage) -> Held {
    let mut owner = Owner::start(subject, partition).await?;
    let batch = owner.deliver(NextOffset::ZERO);
    if !subject.set_outage(outage, true).await? {
        return Ok(Verdict::Skipped("the resource has no such outage"));
    }
    let result = subject.write(&mut owner.writer, batch, &Pauses::none()).await;
    subject.set_outage(outage, false).await?;
    owner.expect_outage(&result)?;

    let later = owner.deliver(batch.next);
    let result = subject.write(&mut owner.writer, later, &Pauses::none()).await;
    ensure!(result.is_err(), "a later commit skipped the failed batch");
    owner.expect_no_progress(subject).await
}

/// The handler ignores the error of a statement and commits.
async fn ignored_error<S: FailingSubject>(subject: &S, partition: u32, outage: Outage) -> Held {
    let mut owner = Owner::start(subject, partition).await?;
    let batch = owner.deliver(NextOffset::ZERO);
    if !subject.set_outage(outage, true).await? {
        return Ok(Verdict::Skipped("the resource has no such outage"));
    }
    let result = subject.write_ignoring_errors(&mut owner.writer, batch).await;
    subject.set_outage(outage, false).await?;

    let Some(result) = result else { return Ok(Verdict::Skipped("data and commit are one call")) };
    owner.expect_outage(&result)?;
    owner.expect_no_progress(subject).await
}

/// The first owner of a partition.
struct Owner<S: Subject> {
    sink: S::Sink,
    grant: Grant,
    writer: Writer<S>,
}

impl<S: Subject> Owner<S> {
    async fn start(subject: &S, partition: u32) -> Result<Self, Fault> {
        let (sink, grant) = (subject.connect().await?, grant("owner-1", partition, epoch(1)));
        let (writer, _) = acquire_as::<S>(&sink, &grant).await?;
        Ok(Self { sink, grant, writer })
    }

    /// Announces a batch of one record, as the consumer's input does.
    fn deliver(&self, first: NextOffset) -> Rows {
        let batch = rows(self.grant.partition.index.get(), 1, first, 1);
        self.grant.lease.journal().delivered(first, 1, batch.next);
        batch
    }

    fn has_recorded_outage(&self) -> bool {
        self.grant.lease.journal().failure().is_some_and(|failure| failure.class.is_outage())
    }

    fn expect_outage(&self, result: &Result<(), SinkError>) -> Result<(), Fault> {
        let is_outage = result.as_ref().is_err_and(|error| error.class().is_outage());
        ensure!(is_outage, "the outage is not reported as one: {}", text(result));
        ensure!(self.has_recorded_outage(), "the error did not pass through a Recorder");
        Ok(())
    }

    /// Checks that the next owner starts at the failed record and writes it once.
    async fn expect_no_progress(self, subject: &S) -> Held {
        let Self { sink, grant, writer } = self;
        drop(writer);
        let partition = grant.partition.index.get();

        let (mut writer, resumed) = retrying(|| acquire::<S>(&sink, partition, 2)).await?;
        ensure!(resumed == NextOffset::ZERO, "the offset moved to {resumed}");
        subject.write(&mut writer, rows(partition, 2, resumed, 1), &Pauses::none()).await?;
        expect_rows(subject, partition, &[(0, 2)]).await?;
        passed()
    }
}
