//! From a command to events, or to a refusal. Reads only.

mod bisection;
mod cluster;
mod deletion;
mod faults;
mod forgotten;
mod intents;
mod letters;
mod losses;
pub(crate) mod membership;
mod offsets;
mod operator;
mod opinions;
pub(crate) mod ownership;
mod patterns;
mod prepare;
pub(crate) mod quarantine;
mod quotas;
mod resets;
mod target;
mod topic_identity;

use std::collections::{BTreeMap, BTreeSet};

use tenure_model::{GroupEpoch, GroupId, MemberId, Partition};

use crate::command::{Command, Context};
use crate::event::Event;
use crate::rejection::Rejection;
use crate::reply::Reply;
use crate::state::State;

/// What a command comes to.
pub(crate) type Decided = Result<(Reply, Vec<Event>), Rejection>;

/// Verdict on one part of a command.
pub(crate) type Verdict = Result<(), Rejection>;

impl State {
    /// Decides `command` without changing anything.
    pub(crate) fn decide(&self, context: Context, command: &Command) -> Decided {
        if let Some(group) = command.group() {
            self.check_not_halted(group, command)?;
        }
        match command {
            Command::JoinGroup(join) => self.join_group(context, join),
            Command::LeaveGroup(leave) => self.leave_group(leave),
            Command::ReportTopics(report) => self.report_topics(report),
            Command::ExpireMembers { members } => Ok(self.expire_members(members)),
            Command::ReserveMembers { members, returning_within_ms } => {
                Ok(self.reserve_members(members, *returning_within_ms))
            }
            Command::MarkMembersSilent { members } => Ok(self.mark_members_silent(members)),
            Command::MarkMembersHeard { members } => Ok(self.mark_members_heard(members)),
            Command::EndDue => Ok(self.end_due()),
            Command::InstallTarget(install) => self.install_target(install),
            Command::ReleasePartitions(release) => self.release_partitions(release),
            Command::AcknowledgeAcquired(acquired) => self.acknowledge_acquired(acquired),
            Command::CommitOffsets(commit) => self.commit_offsets(commit),
            Command::RewindOffset(rewind) => self.rewind_offset(rewind),
            Command::ResetOffsets(reset) => self.reset_offsets(reset),
            Command::AdvanceReset(advance) => self.advance_reset(advance),
            Command::AcknowledgePrepared(prepared) => self.acknowledge_prepared(prepared),
            Command::RevokeUnreported { grants } => Ok(self.revoke_unreported(grants)),
            Command::MovePartition(wish) => self.move_partition(wish),
            Command::RebalanceGroup(rebalance) => self.rebalance_group(rebalance),
            Command::ChangeIntent(change) => self.change_intent(change),
            Command::EvictMember(evict) => self.evict_member(evict),
            Command::RaiseEpochFloor { operator, floor } => {
                self.raise_epoch_floor(operator, *floor)
            }
            Command::FoundCluster { settings, first_epoch } => {
                self.found_cluster(*settings, *first_epoch)
            }
            Command::ChangeSettings { operator, changes } => {
                self.change_settings(operator, changes)
            }
            Command::ResumeGroup { operator, group } => self.resume_group(operator, group),
            Command::DeleteGroup { operator, group } => self.delete_group(operator, group),
            Command::DeleteTopic { operator, group, topic } => {
                self.delete_topic(operator, group, topic)
            }
            Command::RecordObservations { observations } => self.record_observations(observations),
            Command::RecordFindings { findings } => self.record_findings(findings),
            Command::ChangeLetters { operator, group, change, subject } => {
                self.change_letters(operator, group, *change, subject)
            }
            Command::MoveLetterPosition { group, member, from, to } => {
                self.move_letter_position(group, member, from.as_ref(), to)
            }
            Command::OverrideRollout { operator, group, decision } => {
                self.override_rollout(operator, group, *decision)
            }
            Command::RetryPartitions(retry) => self.retry_partitions(retry),
            Command::AnnounceStop { group, member } => self.announce_stop(group, member),
            Command::FenceForgotten { operator, group } => self.fence_forgotten(operator, group),
            Command::IdentifyCluster { id } => self.identify_cluster(*id),
            Command::RaiseFeatureLevel { level } => self.raise_feature_level(*level),
            // What they are about is outside of the state: the replica's driver of this machine looks at them.
            Command::MarkDigest | Command::CompareDigest { .. } => Ok((Reply::Done, Vec::new())),
        }
    }
}

/// Refuses more of something than the state may take.
fn check_limit(what: &str, count: usize, limit: usize) -> Verdict {
    if count <= limit {
        Ok(())
    } else {
        Err(Rejection::LimitReached { what: format!("{what}: {count}"), limit: limit as u64 })
    }
}

/// Events so far, and the groups that need a new plan because of them.
#[derive(Default)]
pub(crate) struct Draft {
    events: Vec<Event>,
    replan: BTreeSet<GroupId>,
    /// Lines of the target that were set without a plan.
    moves: BTreeMap<GroupId, BTreeMap<Partition, MemberId>>,
}

impl Draft {
    pub(crate) fn push(&mut self, event: Event) {
        self.events.push(event);
    }

    pub(crate) const fn is_empty(&self) -> bool {
        self.events.is_empty()
    }

    /// Notes that what plans are made from has changed in `group`.
    pub(crate) fn replan(&mut self, group: &GroupId) {
        if !self.replan.contains(group) {
            self.replan.insert(group.clone());
        }
    }

    /// The events, with each group epoch raised at most once.
    pub(crate) fn finish(mut self, state: &State) -> Vec<Event> {
        // A plan in progress must not undo these moves, and a new one would move other partitions for balance.
        for group in self.moves.into_keys().filter(|group| !self.replan.contains(group)) {
            let found = &state.groups[&group];
            let group_epoch = GroupEpoch(found.epoch.0 + 1);
            self.events.push(Event::GroupEpochRaised { group: group.clone(), group_epoch });
            if found.target_epoch == found.epoch {
                self.events.push(Event::TargetConfirmed { group, group_epoch });
            }
        }

        for group in self.replan {
            let current = state.groups.get(&group).map_or(GroupEpoch(0), |group| group.epoch);
            self.events
                .push(Event::GroupEpochRaised { group, group_epoch: GroupEpoch(current.0 + 1) });
        }
        self.events
    }
}
