//! The running calls of one member that take far longer than usual.

use std::collections::BTreeMap;

use tenure_core::state::Group;
use tenure_model::{NextOffset, Partition, TopicId};
use tenure_proto::v1;

use super::gate::{self, OVERDUE_MS, STUCK_MS, Tally};
use crate::leader::member_status::{Held, MemberStatus};

#[derive(Clone, Copy, Debug)]
pub(super) struct SuspectCall {
    pub(super) record: NextOffset,
    pub(super) running_ms: u64,
    pub(super) is_overdue: bool,
}

pub(super) type SuspectCalls = BTreeMap<Partition, SuspectCall>;

/// Reads a heartbeat of a member that has handled no record for `idle_ms`.
pub(super) fn find(
    status: &MemberStatus,
    group: &Group,
    idle_ms: u64,
    usual: impl Fn(TopicId) -> Tally,
) -> SuspectCalls {
    let mut calls = SuspectCalls::new();
    let Some(work) = status.work.as_ref().filter(|work| work.slow_batches.is_some()) else {
        return calls;
    };

    let mut known = BTreeMap::new();
    for held in status.held.iter() {
        let topic_id = held.partition.topic_id;
        let call = in_handler(work, held, group).or_else(|| before_handler(work, held, idle_ms));
        let Some((running_ms, record_count)) = call.filter(|(ms, _)| *ms >= STUCK_MS) else {
            continue;
        };

        // Without a finished call, the long one may be normal. It must then neither be cut nor drain its member.
        let usual = *known.entry(topic_id).or_insert_with(|| usual(topic_id));
        let excess_ms = gate::patience_ms(usual, record_count).map(|ms| running_ms as f64 - ms);
        if excess_ms.is_none_or(|ms| ms >= 0.0) {
            let record = held.committed.unwrap_or(NextOffset::ZERO);
            let is_overdue = excess_ms >= Some(OVERDUE_MS as f64);
            calls.insert(held.partition, SuspectCall { record, running_ms, is_overdue });
        }
    }
    calls
}

/// The number of distinct calls that are overdue.
pub(super) fn overdue_count(calls: &SuspectCalls, status: &MemberStatus) -> usize {
    let count = calls.values().filter(|call| call.is_overdue).count();

    // The call of a batch handler is reported for each of its partitions. `before` steps take no turn.
    let is_in_handler = status.work.as_ref().is_some_and(|work| !work.slow_calls.is_empty());
    if status.takes_turns() && is_in_handler { count.min(1) } else { count }
}

/// The duration and the number of records of the partition's call.
fn in_handler(work: &v1::WorkReport, held: &Held, group: &Group) -> Option<(u64, u32)> {
    let Partition { topic_id, index } = held.partition;
    let topic = group.topics.get(&topic_id)?.name.as_str();
    let mut calls = work.slow_calls.iter();
    let call = calls.find(|call| call.partition == index.get() && call.topic == topic)?;
    Some((call.running_ms, call.records))
}

/// Members report decoders and `before` steps only by batch, which takes long also while its records commit.
/// A partition that waits for its turn has a hindrance, and so has no call.
fn before_handler(work: &v1::WorkReport, held: &Held, idle_ms: u64) -> Option<(u64, u32)> {
    let batches = work.slow_batches.filter(|all| all.preparing > 0 && all.handling == 0)?;
    let is_busy = held.is_busy() && held.hindrance.is_none();
    is_busy.then_some((batches.oldest_ms.min(idle_ms), 1))
}
