//! The partitions of one member that fail at a record.

use std::collections::BTreeMap;

use tenure_core::fault::Fault;
use tenure_model::{ClusterTime, Epoch, NextOffset, Partition};

use crate::leader::member_status::Held;

/// A shorter failure is routine: it raises no concern, and its end proves nothing.
const LASTING_MS: u64 = 3_000;

/// Failed attempts under one grant, with no commit between them.
#[derive(Clone, Copy, Debug)]
pub(super) struct Failure {
    pub(super) epoch: Epoch,
    committed: Option<NextOffset>,
    pub(super) since: ClusterTime,
    /// Set once the owner has narrowed the failure down.
    pub(super) record: Option<NextOffset>,
}

impl Failure {
    pub(super) fn is_lasting(&self, now: ClusterTime) -> bool {
        now.since(self.since) >= LASTING_MS
    }
}

pub(super) type Failures = BTreeMap<Partition, Failure>;

/// Applies a heartbeat. Returns whether a record has committed in place after a lasting failure.
pub(super) fn update(failures: &mut Failures, report: &[Held], now: ClusterTime) -> bool {
    let earlier = std::mem::take(failures);
    let mut has_recovered = false;

    for held in report {
        let known = earlier.get(&held.partition).filter(|known| known.epoch == held.epoch);
        has_recovered |= known.is_some_and(|known| {
            known.record.is_some() && held.committed > known.record && known.is_lasting(now)
        });

        let known = known.filter(|known| known.committed == held.committed);
        failures.extend(next(known.copied(), held, now).map(|failure| (held.partition, failure)));
    }
    has_recovered
}

fn next(known: Option<Failure>, held: &Held, now: ClusterTime) -> Option<Failure> {
    let record = match held.fault? {
        Fault::Handler { record } => record,
        Fault::SinkAt { record } => Some(record),
        Fault::Sink | Fault::Source | Fault::LogDiverged(_) => return known,
    };

    // Between an attempt and the next reading of its offset, the owner names no record.
    let record = record.or(known.and_then(|known| known.record));
    let since = known.map_or(now, |known| known.since);
    Some(Failure { epoch: held.epoch, committed: held.committed, since, record })
}
