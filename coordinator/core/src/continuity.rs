//! Owners that continue without the coordinator.
//!
//! Such an owner stops only when a sink refuses its epoch. If its grant ends without a release or a leave, the partition is
//! marked until a later epoch is registered. The next owner normally does that. A paused partition has none, so it gets one
//! grant that only registers.
//!
//! | Mark           | Event                                                | Mark          |
//! |----------------|------------------------------------------------------|---------------|
//! | none           | a continuing owner is lost; the cluster is restored  | `MayWrite`    |
//! | `MayWrite`     | granted while an operator's pause holds              | `BeingFenced` |
//! | `MayWrite`     | acquired, or released as registered under a fence    | none          |
//! | `BeingFenced`  | released as registered                               | none          |
//! | `BeingFenced`  | any other end of the grant                           | `MayWrite`    |

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenure_model::{Epoch, GroupId, GroupSettings, Home, MemberId, Partition, TopicId};

use crate::command::ReleaseReason;
use crate::event::{Event, FreeCause};
use crate::intent::{IntentId, Scope};
use crate::state::{Group, Member, Ownership, PartitionState, State};

/// The mark of a partition whose earlier owner may still be writing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum FormerOwner {
    /// No later epoch is known to be registered.
    MayWrite,
    /// The same, and the current grant exists only to register its epoch.
    BeingFenced,
}

/// Whether the offsets and all other effects of a group are refused by epoch.
pub(crate) fn fences_everything(settings: &GroupSettings) -> bool {
    settings.home == Home::Sink
        && !settings.sinks.is_empty()
        && settings.sinks.iter().all(|sink| sink.enforces_epoch)
}

impl PartitionState {
    /// Whether its owner is to register the epoch and release the partition unread.
    #[must_use]
    pub fn only_registers(&self) -> bool {
        self.former_owner == Some(FormerOwner::BeingFenced)
    }

    /// Updates the mark at the end of a grant.
    pub(crate) fn note_former_owner(&mut self, cause: FreeCause, owner_continues: bool) {
        let may_write = match cause {
            FreeCause::Released(ReleaseReason::Registered) => false,
            FreeCause::Released(_) | FreeCause::Left => self.former_owner.is_some(),
            FreeCause::Expired
            | FreeCause::Evicted
            | FreeCause::DrainDeadline
            | FreeCause::AcquireDeadline => self.former_owner.is_some() || owner_continues,
        };
        self.former_owner = may_write.then_some(FormerOwner::MayWrite);
    }
}

impl Group {
    /// Whether only a grant that registers can stop the former owner of `partition`.
    ///
    /// A quarantine does not count: the extra grant would interrupt the run of lost owners that lengthens it.
    #[must_use]
    pub fn needs_registration(&self, partition: Partition) -> bool {
        let is_marked =
            self.partitions.get(&partition).is_some_and(|state| state.former_owner.is_some());
        let is_paused = |scope: &Scope| {
            self.covers(scope, partition)
                || matches!(scope, Scope::Partition(other) if self.is_unit(*other, partition))
        };
        is_marked && !self.is_fenced() && self.operator_pauses().any(is_paused)
    }

    fn operator_pauses(&self) -> impl Iterator<Item = &Scope> {
        self.intents.iter().filter_map(|(id, intent)| {
            let IntentId::Pause(scope) = id else { return None };
            (!intent.is_automatic()).then_some(scope)
        })
    }

    /// The members that can register partitions of a topic. Silent ones count only if there are no others.
    fn registrars(&self, topic_id: TopicId) -> Vec<&MemberId> {
        let Some(topic) = self.topics.get(&topic_id) else { return Vec::new() };
        let is_able = |member: &Member| {
            member.subscribes_to(&topic.name)
                && member.absence.is_none()
                && !(member.draining || member.runs_at_once || member.has_no_secret())
                && topic.frozen_by.is_none()
        };

        let able = self.members.iter().filter(|(_, member)| is_able(member));
        let (heard, silent): (Vec<_>, Vec<_>) =
            able.partition(|(_, member)| member.silent_until.is_none());
        let chosen = if heard.is_empty() { silent } else { heard };
        chosen.into_iter().map(|(name, _)| name).collect()
    }
}

impl State {
    /// Marks every partition that a continuing member may have been granted since the backup.
    pub(crate) fn mark_all_former_owners(&mut self) {
        for group in self.groups.values_mut().filter(|group| fences_everything(&group.settings)) {
            let group = Arc::make_mut(group);
            let has_records = |partition: &Partition| {
                let topic = group.topics.get(&partition.topic_id);
                topic.is_some_and(|topic| !topic.is_resource(partition.topic_id))
            };

            let partitions: Vec<_> = group.partitions.keys().copied().filter(has_records).collect();
            for partition in partitions {
                if let Some(state) = group.partitions.get_mut(&partition) {
                    state.former_owner = Some(FormerOwner::MayWrite);
                }
            }
        }
    }

    /// The grants that only register and are due after `events`, which are in the state already.
    pub(crate) fn grant_registrations(&self, events: &[Event]) -> Vec<Event> {
        let mut epochs = (self.epoch_counter + 1..).map_while(|value| Epoch::new(value).ok());
        let mut grants = Vec::new();

        for (id, changed) in changed_partitions(events) {
            let Some(group) = self.groups.get(id) else { continue };
            let may_grant = group.halt.is_none() && !group.awaits_former_leases();
            if !may_grant || group.operator_pauses().next().is_none() {
                continue;
            }

            let changed = changed.unwrap_or_else(|| group.partitions.keys().copied().collect());
            let mut registrars = BTreeMap::new();
            for partition in changed.into_iter().filter(|at| group.needs_registration(*at)) {
                let topic_id = partition.topic_id;
                let members =
                    registrars.entry(topic_id).or_insert_with(|| group.registrars(topic_id));
                if let Some(member) = choose(members, partition, &group.partitions[&partition])
                    && let Some(epoch) = epochs.next()
                {
                    let (group, member) = (id.clone(), member.clone());
                    grants.push(Event::PartitionGranted { group, partition, member, epoch });
                }
            }
        }
        grants
    }
}

/// Spreads free partitions over `members`, and prefers those that have not failed to register them.
fn choose<'a>(
    members: &[&'a MemberId],
    partition: Partition,
    state: &PartitionState,
) -> Option<&'a MemberId> {
    if state.ownership != Ownership::Free || state.is_backing_off() {
        return None;
    }

    let first = (partition.index.get() as usize).checked_rem(members.len())?;
    let failed = state.failed_acquires.as_ref().map(|failed| &failed.members);
    let mut in_turn = members[first..].iter().chain(&members[..first]);
    let fresh = in_turn.find(|member| failed.is_none_or(|failed| !failed.contains(**member)));
    Some(fresh.unwrap_or(&members[first]))
}

/// The partitions of each group for which a registration may have become possible. `None`: all of them.
#[allow(clippy::wildcard_enum_match_arm, reason = "other events enable no registration")]
fn changed_partitions(events: &[Event]) -> BTreeMap<&GroupId, Option<BTreeSet<Partition>>> {
    let mut changed = BTreeMap::new();
    for event in events {
        match event {
            Event::PartitionReleased { group, partition, .. }
            | Event::BackoffEnded { group, partition } => {
                if let Some(partitions) = changed.entry(group).or_insert(Some(BTreeSet::new())) {
                    partitions.insert(*partition);
                }
            }
            Event::MemberJoined(joined) | Event::MemberUpdated(joined) => {
                changed.insert(&joined.group, None);
            }
            Event::IntentSet { group, id: IntentId::Pause(_), .. }
            | Event::IntentLifted { group, id: IntentId::Fence }
            | Event::MemberDrained { group, draining: false, .. }
            | Event::FormerLeasesEnded { group }
            | Event::GroupResumed { group }
            | Event::TopicReinstated { group, .. } => {
                changed.insert(group, None);
            }
            _ => {}
        }
    }
    changed
}
