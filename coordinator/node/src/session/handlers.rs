//! Reads what a member reports about its handlers.

use std::sync::Arc;

use tenure_core::opinion::{Objection, Outcome};
use tenure_model::limits::{HANDLER_TIMES_MAX, NAME_BYTES_MAX, PARTITION_TOTALS_MAX};
use tenure_proto::convert::{Malformed, at_most, name, next_offset, partition};
use tenure_proto::v1;

use crate::leader::handler_times::{HandlerReport, HandlerTime, Totals};

pub(super) fn report(wire: v1::HandlerReport) -> Result<Arc<HandlerReport>, Malformed> {
    const FIELD: &str = "heartbeat.handlers.times";
    const TOTALS: &str = "heartbeat.handlers.totals";
    let v1::HandlerReport { times, totals, last_absorbed, .. } = wire;
    at_most(FIELD, times.len(), 2 * HANDLER_TIMES_MAX)?;
    at_most(TOTALS, totals.len(), PARTITION_TOTALS_MAX)?;
    at_most("heartbeat.handlers.last_absorbed", last_absorbed.len(), NAME_BYTES_MAX)?;

    let mut report = HandlerReport {
        handled: wire.handled,
        cpu_percent: wire.cpu_percent,
        cpu_percent_max: wire.cpu_percent_max,
        absorbed_last_minute: wire.absorbed_last_minute,
        last_absorbed,
        ..HandlerReport::default()
    };
    for v1::PartitionTotals { partition: named, records, setbacks, calls, busy_us } in totals {
        let named = partition(TOTALS, named.as_ref())?;
        report.totals.insert(named, Totals { records, setbacks, calls, busy_us });
    }
    for v1::HandlerTime { topic_id, index, window_ms, records, handler_us, before_us } in times {
        let named = partition(FIELD, Some(&v1::Partition { topic_id, index: index.unwrap_or(0) }))?;
        let time = HandlerTime { window_ms, records, handler_us, before_us };
        match index {
            Some(_) => report.partitions.insert(named, time),
            None => report.topics.insert(named.topic_id, time),
        };
    }
    Ok(Arc::new(report))
}

/// An outcome that an owner cannot report, or that is from a later release, leaves the trial without a result.
pub(super) fn objection(field: &'static str, wire: &v1::Objection) -> Result<Objection, Malformed> {
    let outcome = match wire.outcome() {
        v1::TrialOutcome::Failed => Outcome::Failed,
        v1::TrialOutcome::Rejected => Outcome::Rejected,
        v1::TrialOutcome::Postponed => Outcome::Postponed,
        v1::TrialOutcome::Ignored => Outcome::Ignored,
        v1::TrialOutcome::Unspecified
        | v1::TrialOutcome::Succeeded
        | v1::TrialOutcome::Recovered
        | v1::TrialOutcome::Abandoned => Outcome::Abandoned,
    };
    let lender = name(field, &wire.lender)?;
    Ok(Objection { lender, record: next_offset(field, wire.offset)?, outcome })
}
