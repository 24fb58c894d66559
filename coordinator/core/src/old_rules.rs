//! The rules of lower feature levels, by which stored logs are replayed.
//!
//! The log stores commands, so a node decides each one again by the rules of its time. `decide` and `evolve` state today's
//! rules, and this module states how a lower level differs. The transcripts in `tests/transcripts` fix the results.
//!
//! | A lower level                     | Where                                                                    |
//! |-----------------------------------|--------------------------------------------------------------------------|
//! | rejects a command                 | [`crate::level::minimum_level`], and `check_shared_request`              |
//! | lacks an event, or a field of one | `fit_event`, after `decide`                                              |
//! | lacks a field of the state        | `clear_later_fields`, after `evolve`                                     |
//! | computes another value            | a method named `old_…`, which returns false or `None` at the newest level |

#![allow(clippy::wildcard_enum_match_arm, reason = "a released level never gains a case")]

mod secretless;

use std::collections::BTreeSet;
use std::sync::Arc;

use tenure_model::{GroupId, Partition};

pub use self::secretless::NO_SECRET;
pub(crate) use self::secretless::replan_for_secretless_target;
use crate::bisection::Bisection;
use crate::command::{
    ChangeIntent, Command, Context, EvictMember, MovePartition, RebalanceGroup, ResetOffsets,
    RetryPartitions,
};
use crate::decide::quarantine::{is_one_unit, is_paused_by_itself};
use crate::decide::{Decided, Verdict};
use crate::event::Event;
use crate::level::{NEWEST, Rule};
use crate::loss::Ended;
use crate::opinion::Finding;
use crate::rejection::Rejection;
use crate::state::{Group, Member, PartitionState, State};

impl State {
    /// Decides `command` by the rules of the current feature level.
    pub(crate) fn decide_at_level(&self, context: Context, command: &Command) -> Decided {
        self.check_level(command)?;
        self.check_shared_request(command)?;

        let (reply, mut events) = self.decide(context, command)?;
        if self.level < NEWEST {
            events.retain_mut(|event| self.fit_event(event));
        }
        Ok((reply, events))
    }

    /// Rejects a request ID that was last used outside the command's group, while all groups share their IDs.
    fn check_shared_request(&self, command: &Command) -> Verdict {
        if self.follows(Rule::GroupRequests) {
            return Ok(());
        }

        let request = match command {
            Command::ResetOffsets(ResetOffsets { operator, .. })
            | Command::MovePartition(MovePartition { operator, .. })
            | Command::RebalanceGroup(RebalanceGroup { operator, .. })
            | Command::ChangeIntent(ChangeIntent { operator, .. })
            | Command::EvictMember(EvictMember { operator, .. })
            | Command::RetryPartitions(RetryPartitions { operator, .. })
            | Command::RaiseEpochFloor { operator, .. }
            | Command::ChangeSettings { operator, .. }
            | Command::ResumeGroup { operator, .. }
            | Command::DeleteGroup { operator, .. }
            | Command::DeleteTopic { operator, .. }
            | Command::FenceForgotten { operator, .. } => &operator.request,
            _ => return Ok(()),
        };

        let last_use = self.operations.iter().rev().find(|earlier| earlier.request == *request);
        if last_use.is_none_or(|earlier| earlier.group.as_ref() == command.group()) {
            return Ok(());
        }
        let what = format!("request id {request} was used for another request: use a new ID");
        Err(Rejection::Invalid { what })
    }

    /// Clears the fields of `event` that the level lacks. Returns false if it lacks the whole event.
    fn fit_event(&self, event: &mut Event) -> bool {
        match event {
            Event::PositionStored { .. } | Event::PartitionStopped { .. } => {
                return self.follows(Rule::Faults);
            }
            Event::HomeOffsetStored { .. } => return self.follows(Rule::HomeOffsets),
            Event::FinishedRecordsStored { .. } => return self.follows(Rule::FinishedRecords),
            Event::LossRecorded { .. } => return self.follows(Rule::Rejoins),
            Event::MemberJudged { finding: Finding::Hung, .. } => {
                return self.follows(Rule::Rollouts);
            }
            Event::PartitionBackedOff { failure, .. } if !self.follows(Rule::Faults) => {
                failure.fault = None;
            }
            Event::OffsetCommitted { commit, .. } if !self.follows(Rule::Faults) => {
                commit.leader_epoch = None;
            }
            Event::OffsetResetChanged { reset: Some(reset), .. }
                if !self.follows(Rule::Letters) =>
            {
                reset.is_kept = false;
            }
            _ => {}
        }
        true
    }

    /// Clears the fields that `event` has just set, and that the level does not store.
    pub(crate) fn clear_later_fields(&mut self, event: &Event) {
        match event {
            Event::IntentSet { group, .. } if !self.follows(Rule::UnmatchedDrains) => {
                self.clear_in(group, |group| group.unmatched_drains.clear());
            }
            Event::OffsetResetChanged { group, partition, .. }
                if !self.follows(Rule::HomeOffsets) =>
            {
                self.clear_in(group, |group| {
                    if let Some(state) = group.partitions.get_mut(partition) {
                        state.home_offset = None;
                    }
                });
            }
            Event::ClusterRestored { .. } if !self.follows(Rule::Continuity) => {
                for group in self.groups.values_mut().map(Arc::make_mut) {
                    group.partitions.values_mut().for_each(|state| state.former_owner = None);
                }
            }
            Event::TopicRemoved { group, .. } if !self.follows(Rule::ForgottenFences) => {
                self.clear_in(group, |group| group.has_forgotten_owner = false);
            }
            Event::MemberJoined(joined) if !self.follows(Rule::Rollouts) => {
                self.clear_in(&joined.group, |group| {
                    let member = group.members.get_mut(&joined.member);
                    if let Some(standing) = member.and_then(|member| member.standing.as_mut()) {
                        Arc::make_mut(standing).is_new = false;
                    }
                });
            }
            _ => {}
        }
    }

    fn clear_in(&mut self, id: &GroupId, clear: impl FnOnce(&mut Group)) {
        if let Some(group) = self.groups.get_mut(id) {
            clear(Arc::make_mut(group));
        }
    }

    /// Whether the wall clock stays ahead after a Raft leader whose clock was ahead.
    pub(crate) fn old_clock_never_goes_back(&self) -> bool {
        !self.follows(Rule::ClockCorrection)
    }

    /// The back-off after an outage grows like that of a failing handler.
    pub(crate) fn old_outage_backoff_ms_max(&self) -> Option<u64> {
        (!self.follows(Rule::Faults)).then_some(u64::MAX)
    }

    /// Whether one member's report of another ID replaces a topic.
    pub(crate) fn old_topic_ids_are_trusted(&self) -> bool {
        !self.follows(Rule::TopicIdentity)
    }

    /// Whether a full history drops its oldest grant, even if others have no records.
    pub(crate) fn old_history_keeps_empty_grants(&self) -> bool {
        !self.follows(Rule::SparseHistory)
    }

    /// Whether even an empty group keeps its settings at a join, because no fence can have created it.
    pub(crate) fn old_group_always_has_settings(&self) -> bool {
        !self.follows(Rule::ForgottenFences)
    }

    /// Whether the expiry of a static member whose place is kept never causes a quarantine.
    pub(crate) fn old_reservation_is_no_loss(&self) -> bool {
        !self.follows(Rule::Bisection)
    }

    /// Whether each join counts as the start of a process, and the oldest selection is evicted even if it runs.
    pub(crate) fn old_joins_are_starts(&self) -> bool {
        !self.follows(Rule::Departures)
    }

    /// A silent owner extends a trial by its whole duration.
    pub(crate) fn old_wait_for_silent_owner_ms(&self, bisection: &Bisection) -> Option<u64> {
        (!self.follows(Rule::Rejoins)).then_some(bisection.trial_ms)
    }

    /// Whether every reset clears an offset's metadata and every rewind stores its own, whatever they contain.
    pub(crate) fn old_metadata_is_opaque(&self) -> bool {
        !self.follows(Rule::FinishedRecords)
    }

    /// Every quarantine lasts `quarantine_ms`.
    pub(crate) fn old_quarantine_ms(&self) -> Option<u64> {
        (!self.follows(Rule::GrowingQuarantine)).then_some(self.settings.quarantine_ms)
    }

    /// The suspects for a quarantine are the partitions of `member` whose last owners were exactly `ended`.
    pub(crate) fn old_suspects(
        &self,
        (group, member): (&Group, &Member),
        ended: &[Ended<'_>],
    ) -> Option<BTreeSet<Partition>> {
        if self.follows(Rule::Rejoins) {
            return None;
        }

        let mut suspects: BTreeSet<Partition> = member.owned.iter().copied().collect();
        suspects.retain(|partition| {
            let state = group.partitions.get(partition);
            state.is_some_and(|state| self.were_last_owners(group, state, ended))
        });

        // Without a search, only a sole suspect is paused.
        if !self.follows(Rule::Bisection) {
            let may_pause =
                suspects.first().is_some_and(|first| is_paused_by_itself(group, *first));
            if !may_pause || !is_one_unit(group, &suspects) {
                suspects.clear();
            }
        }
        suspects.retain(|suspect| is_paused_by_itself(group, *suspect));
        Some(suspects)
    }

    /// Whether `ended` were the last owners of a partition, and were all lost within the window.
    fn were_last_owners(&self, group: &Group, state: &PartitionState, ended: &[Ended<'_>]) -> bool {
        let Some(lost) = group.lost_owners(state, ended.len()) else { return false };
        if !lost.iter().map(|grant| &grant.member).eq(ended.iter().map(|process| process.member)) {
            return false;
        }

        let elapsed_ms = if self.follows(Rule::GrowingQuarantine) {
            self.owned_ms(state, &lost)
        } else {
            let first = lost.last().map_or(state.granted, |grant| grant.granted);
            self.now.0.saturating_sub(first.time.0)
        };
        elapsed_ms <= self.settings.quarantine_window_ms
    }
}
