//! Counts moves, expired leases and the writes of stale owners.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use tenure_core::state::Group;
use tenure_core::{Event, State};
use tenure_model::{Epoch, GroupId, MemberId, Partition, Tick, Timestamp};
use tenure_proto::convert::partition_to_wire;
use tenure_proto::v1;

/// Refusals retained per group.
const REFUSALS_MAX: usize = 1_000;

#[derive(Default)]
pub(crate) struct Events(BTreeMap<GroupId, GroupEvents>);

#[derive(Default)]
struct GroupEvents {
    counts: Counts,
    refusals: VecDeque<Refusal>,
    /// Partitions between two owners: the previous one, and when it was told to stop or lost the partition.
    moving: BTreeMap<Partition, (MemberId, Tick)>,
}

#[derive(Clone, Copy, Default)]
pub(crate) struct Counts {
    pub(crate) moves: u64,
    pub(crate) expired_leases: u64,
    pub(crate) fenced_commits: u64,
    pub(crate) fenced_sink_writes: u64,
}

/// A write or an offset commit of a stale owner.
#[derive(Clone, Copy)]
pub(crate) struct Refusal {
    pub(crate) time: Timestamp,
    pub(crate) partition: Partition,
    pub(crate) epoch: Epoch,
    /// 0: unknown.
    pub(crate) current_epoch: u64,
    pub(crate) by_sink: bool,
}

impl Events {
    /// Whether [`Self::applied`] uses the event.
    pub(crate) const fn is_relevant(event: &Event) -> bool {
        matches!(
            event,
            Event::MemberExpired { .. }
                | Event::PartitionRevoked { .. }
                | Event::PartitionReleased { .. }
                | Event::PartitionAcquired { .. }
        )
    }

    /// Records the events of one command. Returns the duration of each move that they complete.
    pub(crate) fn applied(&mut self, events: &[Event], state: &State, now: Tick) -> Vec<Duration> {
        let by_operator = events.iter().any(|event| matches!(event, Event::OperatorActed { .. }));

        let mut durations = Vec::new();
        for event in events {
            if let Event::MemberExpired { group, .. } = event {
                self.group(group).counts.expired_leases += u64::from(!by_operator);
            } else if let Event::PartitionAcquired { group, partition, member, .. } = event {
                durations.extend(self.group(group).end_move(*partition, member, now));
            } else if let Event::PartitionRevoked { group, partition, member, .. }
            | Event::PartitionReleased { group, partition, member, .. } = event
                && state.group(group).is_ok_and(|found| awaits_owner(found, *partition))
            {
                self.group(group).moving.entry(*partition).or_insert_with(|| (member.clone(), now));
            }
        }
        durations
    }

    /// Records a refusal. A member repeats the report of a sink's refusal, so that one counts once per grant.
    pub(crate) fn refused(&mut self, group: &GroupId, refusal: Refusal) {
        let GroupEvents { counts, refusals, .. } = self.group(group);
        let key = |refusal: &Refusal| (refusal.epoch, refusal.by_sink, refusal.partition);
        counts.fenced_commits += u64::from(!refusal.by_sink);
        if refusals.iter().any(|known| key(known) == key(&refusal)) {
            return;
        }

        counts.fenced_sink_writes += u64::from(refusal.by_sink);
        if refusals.len() == REFUSALS_MAX {
            refusals.pop_front();
        }
        refusals.push_back(refusal);
    }

    /// Drops removed groups, and the moves whose end this node will not see.
    pub(crate) fn prune(&mut self, state: &State, is_leader: bool) {
        self.0.retain(|id, events| {
            let Ok(group) = state.group(id) else { return false };
            events.moving.retain(|partition, _| is_leader && awaits_owner(group, *partition));
            true
        });
    }

    pub(crate) fn counts(&self, group: &GroupId) -> Counts {
        self.0.get(group).map(|events| events.counts).unwrap_or_default()
    }

    pub(crate) fn refusals(&self, group: &GroupId, since: Timestamp) -> Vec<Refusal> {
        let all = self.0.get(group).into_iter().flat_map(|events| &events.refusals);
        all.filter(|refusal| refusal.time >= since).copied().collect()
    }

    fn group(&mut self, id: &GroupId) -> &mut GroupEvents {
        self.0.entry(id.clone()).or_default()
    }
}

impl GroupEvents {
    fn end_move(&mut self, partition: Partition, owner: &MemberId, now: Tick) -> Option<Duration> {
        let (_, started) =
            self.moving.remove(&partition).filter(|(previous, _)| previous != owner)?;
        self.counts.moves += 1;
        Some(now.since(started))
    }
}

/// The time that a partition is paused, a group is stopped or a lock is free is not part of a move.
fn awaits_owner(group: &Group, partition: Partition) -> bool {
    let topic = group.topics.get(&partition.topic_id);
    topic.is_some_and(|topic| topic.frozen_by.is_none() && !topic.is_resource(partition.topic_id))
        && !group.members.is_empty()
        && !group.is_fenced()
        && group.paused_by(partition).is_none()
}

impl Refusal {
    pub(crate) fn to_wire(self, state: &State, group: &GroupId) -> v1::StaleWrite {
        let found = state.partition(group, self.partition).ok();
        let grant = found.and_then(|found| found.grants().find(|grant| grant.epoch == self.epoch));
        v1::StaleWrite {
            time_unix_ms: self.time.0,
            partition: Some(partition_to_wire(self.partition)),
            topic: state.topic_name(group, self.partition).to_owned(),
            member: grant.map(|grant| grant.member.to_string()).unwrap_or_default(),
            epoch: self.epoch.get(),
            current_epoch: self.current_epoch,
            by_sink: self.by_sink,
        }
    }
}
