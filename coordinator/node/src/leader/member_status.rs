//! What the raft leader knows of members from their heartbeats. Lost with the leadership, never truth.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_core::State;
use tenure_core::command::MemberRef;
use tenure_core::event_types::SelectionId;
use tenure_core::fault::Fault;
use tenure_model::{Epoch, GroupId, MemberId, NextOffset, Partition};
use tenure_proto::v1;

use super::breaks::BreakCounts;
use super::concern::{Concern, Opinion};
use super::handler_times::{HandlerReport, Slowness};
use super::reported_ends::ReportedEnd;
use super::waits::Waits;
use super::window::{BlockCause, BlockedRecord, Window};
use crate::naming::partition_name;

/// Phase of a held partition, as its member says it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    Registering,
    Verifying,
    Resuming,
    Running,
    Draining,
    /// Owned and not read: its handler failed too often.
    Parked,
    /// Owned and not read: no owner could read it.
    Frozen,
}

impl Phase {
    /// The phase's text.
    pub const fn as_str(self) -> &'static str {
        match self {
            Self::Registering => "registering",
            Self::Verifying => "verifying",
            Self::Resuming => "resuming",
            Self::Running => "running",
            Self::Draining => "draining",
            Self::Parked => "parked",
            Self::Frozen => "frozen",
        }
    }

    /// Whether the grant was acquired and not asked back: its position should move.
    pub const fn should_advance(self) -> bool {
        match self {
            Self::Running | Self::Parked | Self::Frozen => true,
            Self::Registering | Self::Verifying | Self::Resuming | Self::Draining => false,
        }
    }
}

/// A partition that a member believes to hold.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Held {
    pub partition: Partition,
    pub epoch: Epoch,
    pub phase: Phase,
    /// Next offset to deliver. Meaningful once running.
    pub position: u64,
    pub phase_ms: u64,
    /// Empty: none.
    pub error: String,
    /// How long it has stood still; meaningful while running.
    pub still_ms: u64,
    /// End of the partition as its owner last heard it.
    pub end_offset: Option<u64>,
    /// The class of `error`, if the member reports it.
    pub fault: Option<Fault>,
    /// The offset that the home has committed, if the member reports it.
    pub committed: Option<NextOffset>,
    pub hindrance: Option<Box<Hindrance>>,
    /// The failed runs of the handler under this grant; 0 if the member does not report them.
    pub failed_runs: u32,
    /// Set if its records finish out of order.
    pub window: Option<Box<Window>>,
}

/// Why a partition waits, although nothing fails and its owner reaches the source.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Hindrance {
    Unavailable {
        reason: String,
    },
    OpenTransaction {
        from: NextOffset,
    },
    /// The owner neither selects the record nor may skip it.
    AwaitsType {
        record: NextOffset,
        selections: BTreeSet<SelectionId>,
        conditions: String,
    },
    /// The owner runs one call at a time.
    WaitsForTurn,
}

impl Held {
    /// The committed offset, or the position if that is unknown.
    pub fn offset(&self) -> u64 {
        self.committed.map_or(self.position, NextOffset::get)
    }

    /// What lag and throughput are measured at: the offset, plus the records that are finished beyond it.
    pub fn progress(&self) -> u64 {
        self.offset().max(self.window.as_ref().map_or(0, |window| window.finished.progress()))
    }

    /// Whether it has read records that are being worked on. A record that waits for its retry is not.
    pub fn is_busy(&self) -> bool {
        let Some(window) = &self.window else { return self.position > self.offset() };
        window.unfinished_count > 0
            && self.blocked().is_none_or(|blocked| blocked.cause == BlockCause::Slow)
    }

    /// Whether all its lag is paused or waits behind a paused record, so that no faster owner would reduce it.
    pub fn only_waits(&self) -> bool {
        self.window.as_ref().is_some_and(|window| window.only_waits)
    }

    /// The oldest record that holds up its key.
    pub fn blocked(&self) -> Option<&BlockedRecord> {
        self.window.as_ref()?.blocked.as_ref()
    }

    /// The records that wait; 0 if the end is unknown.
    pub fn lag(&self) -> u64 {
        self.end_offset.unwrap_or(0).saturating_sub(self.progress())
    }

    /// The end of the partition, unless the owner has lost its source since it learned that.
    pub fn current_end(&self) -> Option<u64> {
        self.end_offset.filter(|_| self.fault != Some(Fault::Source))
    }

    /// Whether it waits for other calls of its owner.
    pub fn waits_for_turn(&self) -> bool {
        self.hindrance.as_deref() == Some(&Hindrance::WaitsForTurn)
    }

    /// Whether it should advance, and its position has not changed for `bound_ms`.
    pub const fn is_stalled(&self, bound_ms: u64) -> bool {
        self.phase.should_advance() && self.still_ms >= bound_ms
    }
}

/// What is known of one member.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct MemberStatus {
    /// What its last heartbeat named. Shared with whoever asked for it.
    pub held: Arc<Vec<Held>>,
    /// Whether a heartbeat has named anything in this term.
    pub has_reported: bool,
    /// Until its lease ends, in milliseconds; 0 where it has ended.
    pub lease_remaining_ms: u64,
    /// Process that waits for this member's place, for people; empty: none.
    pub awaited_by: String,
    /// What it processes, in groups that are even by that; nothing: not known.
    pub records_per_second: Option<u64>,
    /// Why it cannot use its source or a sink. Empty: no known problem.
    pub setup_error: String,
    /// Why plans prefer other members, if they do.
    pub concern: Option<Concern>,
    /// One for each of its partitions that fails at a record, if it takes part in second opinions.
    pub opinions: BTreeMap<Partition, Opinion>,
    /// The text of its last failure at a record.
    pub last_error: String,
    /// As in `HeartbeatAnswer`.
    pub is_failing: bool,
    pub rollout: Option<v1::MemberRollout>,
    /// The revision of the event types that it observes.
    pub types_revision: u64,
    pub handlers: Option<Arc<HandlerReport>>,
    pub slowness: Option<Slowness>,
    pub breaks: BreakCounts,
    /// Set while it is behind the ends of its partitions.
    pub backlog: Option<Backlog>,
    /// What its handlers do, if it reports that.
    pub work: Option<Arc<v1::WorkReport>>,
    /// Grants that were reported as stalled, so that each is reported once.
    pub(crate) stalled: BTreeSet<(Partition, Epoch)>,
}

/// The unread records of a member that does not keep up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Backlog {
    pub records: u64,
    /// The partition with most of them.
    pub largest: Partition,
    /// `None` until the backlog has lasted long enough to measure it.
    pub growth: Option<Growth>,
}

/// A change of the lag; negative if it fell.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Growth {
    pub records: i64,
    pub within_ms: u64,
}

/// What the raft leader knows besides the state.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Statuses {
    /// From the heartbeats of members.
    pub members: BTreeMap<GroupId, BTreeMap<MemberId, MemberStatus>>,
    /// Groups whose newest targets were all refused.
    pub refused: BTreeMap<GroupId, RefusedTarget>,
    /// Groups that are not even yet although they have made all moves that they may make for that.
    pub held_up: BTreeSet<GroupId>,
    /// Set while so many members have vanished at once that nobody's lease is ended.
    pub vanished: Option<Vanished>,
    /// The last join that this node refused, in groups where that is not long ago.
    pub refused_joins: BTreeMap<GroupId, RefusedJoin>,
    /// The disk of this node is nearly full, so that changes are refused.
    pub is_disk_full: bool,
    /// Where partitions end, from whoever asks their source.
    pub ends: BTreeMap<GroupId, BTreeMap<Partition, ReportedEnd>>,
    /// How long partitions have been without progress.
    pub waits: BTreeMap<GroupId, Arc<Waits>>,
    /// The present time on the clock of `waits`.
    pub steady_ms: u64,
    /// The newest count of each group's dead letters.
    pub stored_letters: BTreeMap<GroupId, v1::StoredLetters>,
}

/// Many members that vanished at once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Vanished {
    pub count: usize,
    /// Until their leases are ended after all.
    pub remaining_ms: u64,
}

/// A process that is not let into its group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RefusedJoin {
    pub member: MemberId,
    /// Code and message.
    pub error: String,
    pub ago_ms: u64,
}

/// Targets of a group that the state refused, one after the other, although they were planned for the present.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct RefusedTarget {
    pub count: u32,
    /// Why the last one was.
    pub why: String,
}

impl MemberStatus {
    /// Whether it runs one call at a time.
    pub fn takes_turns(&self) -> bool {
        self.work.as_ref().is_some_and(|work| work.turn_limits_rate.is_some())
    }

    /// Its last error, or else the reason of a setback. Empty if it has reported none.
    pub fn last_trouble(&self) -> &str {
        let work = self.work.as_deref();
        let texts = [
            Some(&self.last_error),
            self.handlers.as_ref().map(|report| &report.last_absorbed),
            work.and_then(|work| Some(&work.dead_letters.as_ref()?.last_reason)),
            work.and_then(|work| Some(&work.deferrals.as_ref()?.last_reason)),
        ];
        texts.into_iter().flatten().find(|text| !text.is_empty()).map_or("", String::as_str)
    }

    /// Says in the log which grants have stalled, and which go on, since the last heartbeat.
    pub(super) fn report_stalled(&mut self, member: &MemberRef, state: &State) {
        let bound_ms = state.settings.stalled_after_ms;
        // Nearly always there is nothing on either side.
        let stalled = self.held.iter().filter(|held| held.is_stalled(bound_ms));
        let stalled = stalled.map(|held| (held.partition, held.epoch)).collect();
        let before = std::mem::replace(&mut self.stalled, stalled);
        for (partition, epoch) in self.stalled.difference(&before) {
            let held = self.held.iter().find(|held| held.partition == *partition);
            let partition = partition_name(state, &member.group, *partition);
            tracing::warn!(
                group = %member.group, member = %member.member, %partition, %epoch,
                still_ms = held.map_or(0, |held| held.still_ms),
                position = held.map_or(0, |held| held.position),
                error = held.map_or("", |held| held.error.as_str()),
                "partition has stalled: its owner is alive, but its handler makes no progress"
            );
        }
        for (partition, epoch) in before.difference(&self.stalled) {
            let partition = partition_name(state, &member.group, *partition);
            tracing::info!(
                group = %member.group, member = %member.member, %partition, %epoch,
                "partition is not stalled any more"
            );
        }
    }
}
