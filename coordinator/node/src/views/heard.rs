//! Read access to what members reported in their heartbeats.

use std::time::Duration;

use tenure_core::State;
use tenure_core::command::Failure;
use tenure_core::fault::Fault;
use tenure_core::state::{Group, PartitionState};
use tenure_model::{GroupId, MemberId, NextOffset, Partition, Timestamp};
use tenure_proto::v1;

use super::wire::count;
use crate::leader::member_status::{
    Held, MemberStatus, Phase, RefusedJoin, RefusedTarget, Statuses, Vanished,
};
use crate::leader::waits::Waits;

/// How long a follower waits for the Raft leader's response to a query, before it responds without the heartbeats.
pub(crate) const LEADER_WAIT: Duration = Duration::from_secs(1);

/// What the raft leader knows from the heartbeats of members; nothing where it was not asked.
#[derive(Clone, Copy)]
pub(crate) struct Heard<'a> {
    pub(crate) statuses: Option<&'a Statuses>,
    /// Time of the state.
    pub(crate) now: Timestamp,
    /// After how long a partition whose position does not change counts as stalled.
    pub(crate) stalled_after_ms: u64,
}

/// What this node heard of members, if it leads.
pub(crate) const fn heard<'a>(state: &State, statuses: Option<&'a Statuses>) -> Heard<'a> {
    Heard { statuses, now: state.now, stalled_after_ms: state.settings.stalled_after_ms }
}

impl Heard<'_> {
    /// Partitions of a group that have stalled. Nothing while an owner that may have a stalled one was not heard.
    pub(super) fn stalled(&self, id: &GroupId, group: &Group) -> Option<u32> {
        let mut stalled = 0;
        for (name, member) in &group.members {
            let owned =
                || member.owned.iter().filter_map(|partition| group.partitions.get(partition));
            match self.report(id, name) {
                Some(status) => {
                    let held = status.held.iter();
                    stalled += held.filter(|held| held.is_stalled(self.stalled_after_ms)).count();
                }
                None if owned().all(|found| self.is_new(found)) => {}
                None => return None,
            }
        }
        self.statuses.map(|_| count(stalled))
    }

    /// Whether a partition cannot have stalled yet, whatever its owner will say. Never at a node that hears no owner: it
    /// may be behind.
    pub(super) fn is_new(&self, found: &PartitionState) -> bool {
        let age_ms = self.now.0.saturating_sub(found.granted.time.0);
        self.statuses.is_some() && (!found.runs() || age_ms < self.stalled_after_ms)
    }

    pub(super) fn status(&self, group: &GroupId, member: &MemberId) -> Option<&MemberStatus> {
        self.statuses?.members.get(group)?.get(member)
    }

    /// The failure of an earlier owner, while the present one has not disproved it.
    ///
    /// A commit removes it from the state. It also stops counting where there is nothing to commit, and once a lack of
    /// progress would show as a stall.
    pub(super) fn failure<'f>(
        &self,
        found: &'f PartitionState,
        held: Option<&Held>,
    ) -> Option<&'f Failure> {
        let failure = &found.failed_acquires.as_ref()?.last;
        let range = found.records.first.zip(held.and_then(|held| held.end_offset));
        let is_idle = range.is_some_and(|(first, end)| end <= first.get());
        (!found.runs() || (self.is_new(found) && !is_idle)).then_some(failure)
    }

    /// The waits of a group, and the present time on their clock.
    pub(super) fn waits(&self, group: &GroupId) -> Option<(&Waits, u64)> {
        let statuses = self.statuses?;
        Some((statuses.waits.get(group)?, statuses.steady_ms))
    }

    /// The work reports of a group's members.
    pub(super) fn work(&self, group: &GroupId) -> impl Iterator<Item = &v1::WorkReport> {
        self.members(group).filter_map(|status| status.work.as_deref())
    }

    pub(super) fn members(&self, group: &GroupId) -> impl Iterator<Item = &MemberStatus> {
        let members = self.statuses.and_then(|statuses| statuses.members.get(group));
        members.into_iter().flat_map(|members| members.values())
    }

    /// Targets of a group that were refused one after the other.
    pub(super) fn refused(&self, group: &GroupId) -> Option<&RefusedTarget> {
        self.statuses?.refused.get(group)
    }

    /// Many members that vanished at once.
    pub(super) fn vanished(&self) -> Option<Vanished> {
        self.statuses?.vanished
    }

    /// Whether a group is not even although it has made all moves that it may make for that.
    pub(super) fn is_held_up(&self, group: &GroupId) -> bool {
        self.statuses.is_some_and(|statuses| statuses.held_up.contains(group))
    }

    /// The last process that was not let into a group.
    pub(super) fn refused_join(&self, group: &GroupId) -> Option<&RefusedJoin> {
        self.statuses?.refused_joins.get(group)
    }

    /// Whether the disk of the raft leader is nearly full.
    pub(super) fn is_disk_full(&self) -> bool {
        self.statuses.is_some_and(|statuses| statuses.is_disk_full)
    }

    /// The status of a member that has said what it holds.
    pub(super) fn report(&self, group: &GroupId, member: &MemberId) -> Option<&MemberStatus> {
        self.status(group, member).filter(|status| status.has_reported)
    }
}

/// What the owner's last heartbeat says of this very grant.
pub(super) fn held_by(
    report: &MemberStatus,
    partition: Partition,
    found: &PartitionState,
) -> Option<Held> {
    let same = |held: &&Held| held.partition == partition && Some(held.epoch) == found.epoch;
    // Members name them in order, as a rule.
    let place = report.held.binary_search_by_key(&partition, |held| held.partition);
    let held = place.ok().and_then(|place| report.held.get(place)).filter(same);
    held.or_else(|| report.held.iter().find(same)).cloned()
}

/// The committed offset: the coordinator's own, or the last that an owner has reported of a sink.
pub(super) fn committed(found: &PartitionState, held: Option<&Held>) -> Option<u64> {
    let own = found.committed.as_ref().map(|committed| committed.next_offset);
    let kept = found.home_offset.map(|offset| offset.next_offset);
    own.or(held.and_then(|held| held.committed)).or(kept).map(NextOffset::get)
}

/// How many records are finished beyond the committed offset.
pub(super) fn finished_count(found: &PartitionState, held: Option<&Held>) -> u64 {
    match held.filter(|held| is_reading(held.phase)) {
        Some(held) => held.window.as_ref().map_or(0, |window| window.finished.count),
        None => committed(found, held).map_or(0, |offset| found.finished_count(offset)),
    }
}

/// The committed offset, plus the records that are finished beyond it.
pub(super) fn committed_progress(found: &PartitionState, held: Option<&Held>) -> Option<u64> {
    Some(committed(found, held)?.saturating_add(finished_count(found, held)))
}

/// The fault that an owner reports, with the record that an earlier owner has found if nothing was committed since.
pub(super) fn fault(found: &PartitionState, held: &Held) -> Option<Fault> {
    let earlier = found.failed_acquires.as_ref().and_then(|failed| failed.last.fault);
    match (held.fault, earlier) {
        (Some(Fault::Sink), Some(Fault::SinkAt { .. })) => earlier,
        (fault, _) => fault,
    }
}

/// Whether the position of a partition in this phase means something.
pub(super) const fn is_reading(phase: Phase) -> bool {
    match phase {
        Phase::Running | Phase::Draining | Phase::Parked | Phase::Frozen => true,
        Phase::Registering | Phase::Verifying | Phase::Resuming => false,
    }
}
