//! The partitions of one member that fail at a record.

use std::collections::BTreeMap;

use tenure_core::fault::Fault;
use tenure_model::limits::STREAK_ERROR;
use tenure_model::{ClusterTime, Epoch, NextOffset, Partition};

use super::calls::SuspectCalls;
use super::gate::{LASTING_MS, PROMPT_MS, STUCK_MS};
use crate::leader::member_status::Held;

/// Failed attempts under one grant, with no commit between them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Failure {
    pub(super) epoch: Epoch,
    committed: Option<NextOffset>,
    pub(super) since: ClusterTime,
    /// The report of the last attempt.
    pub(super) failed_at: ClusterTime,
    run_count: u32,
    /// Set once the owner has narrowed the failure down.
    pub(super) record: Option<NextOffset>,
    /// The grant is [sampled](super::samples), so this is no evidence against the member yet.
    pub(super) is_sample: bool,
    /// It is a sample, or the record would exceed the limit of dead letters in a row.
    pub(super) is_rejection: bool,
    /// Later records have finished, and the window has room for more.
    pub(super) blocks_only_its_key: bool,
}

impl Failure {
    pub(super) fn is_lasting(&self, now: ClusterTime) -> bool {
        now.since(self.since) >= LASTING_MS
    }

    pub(super) fn is_stuck(&self) -> bool {
        self.failed_at.since(self.since) >= STUCK_MS
    }

    pub(super) fn is_due_for_trial(&self, now: ClusterTime) -> bool {
        // The retries of a sample show that the decision is not a matter of chance.
        let needed_ms = if self.is_sample { LASTING_MS } else { STUCK_MS };
        self.failed_at.since(self.since) >= needed_ms && now.since(self.failed_at) <= PROMPT_MS
    }
}

pub(super) type Failures = BTreeMap<Partition, Failure>;

/// Applies a heartbeat. `calls` are those of the one before. Returns whether a lasting failure has ended in place.
pub(super) fn update(
    failures: &mut Failures,
    report: &[Held],
    calls: &SuspectCalls,
    sampled: Option<Epoch>,
    now: ClusterTime,
) -> bool {
    let earlier = std::mem::take(failures);
    let mut has_recovered = false;

    for held in report {
        let known = earlier.get(&held.partition).filter(|known| known.epoch == held.epoch);
        has_recovered |= known.is_some_and(|known| {
            known.record.is_some() && held.committed > known.record && known.is_lasting(now)
        });

        let known = known.filter(|known| known.committed == held.committed);
        let call = calls.get(&held.partition).filter(|call| Some(call.record) == held.committed);
        let call_ms = call.map_or(0, |call| call.running_ms);
        let failure = next(known.copied(), held, call_ms, sampled == Some(held.epoch), now);
        failures.extend(failure.map(|failure| (held.partition, failure)));
    }
    has_recovered
}

fn next(
    known: Option<Failure>,
    held: &Held,
    call_ms: u64,
    is_sample: bool,
    now: ClusterTime,
) -> Option<Failure> {
    let record = match held.fault? {
        Fault::Handler { record } => record,
        Fault::SinkAt { record } => Some(record),
        Fault::Sink | Fault::Source | Fault::LogDiverged(_) => return known,
    };

    // If a member counts no attempts, each of its heartbeats stands for one.
    let unchanged =
        known.filter(|known| known.run_count == held.failed_runs && known.run_count > 0);
    Some(Failure {
        epoch: held.epoch,
        committed: held.committed,
        since: known.map_or(ClusterTime(now.0.saturating_sub(call_ms)), |known| known.since),
        failed_at: unchanged.map_or(now, |known| known.failed_at),
        run_count: held.failed_runs,
        // Between an attempt and the next reading of its offset, the owner names no record.
        record: record.or(known.and_then(|known| known.record)),
        is_sample,
        is_rejection: is_sample || held.error.contains(STREAK_ERROR),
        blocks_only_its_key: held.progress() > held.offset()
            && held.window.as_ref().is_some_and(|window| !window.is_full),
    })
}
