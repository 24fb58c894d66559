//! A partition that is paused by itself, since one owner after the other was lost with it.
//!
//! A record that ends whoever reads it would go round and end all members. Where a handler only fails, the back-off is
//! enough: nobody is lost.

use std::collections::BTreeSet;

use tenure_model::{GroupId, MemberId, Partition};

use super::Draft;
use super::intents::set_intent;
use crate::State;
use crate::command::MemberRef;
use crate::event::FreeCause;
use crate::history::PastGrant;
use crate::intent::{Intent, IntentId, Scope};
use crate::level::Rule;
use crate::loss::Ended;
use crate::state::{Group, Member, PartitionState};

/// How often a quarantine doubles before it lasts `quarantine_ms`.
const DOUBLINGS: usize = 5;

impl State {
    /// Pauses the partition that may be what ends its owners, of whom `last` is lost now: the last few members of the group
    /// that ended were all lost with it.
    ///
    /// Where that is so of several partitions, [`crate::bisection`] searches among them.
    pub(super) fn quarantine(
        &self,
        last: &MemberRef,
        (group, member): (&Group, &Member),
        draft: &mut Draft,
    ) {
        let owners = usize::try_from(self.settings.quarantine_owners).unwrap_or(usize::MAX);
        let Some(before) = owners.checked_sub(1) else { return };
        if self.continue_bisection(last, (group, member), draft) {
            return;
        }

        let ended: Vec<Ended<'_>> = group.ended_processes().take(before).collect();
        if ended.len() < before {
            return;
        }
        let mut suspects = self.lost_with(&last.member, (group, member));
        suspects.retain(|partition| {
            let state = group.partitions.get(partition);
            state.is_some_and(|state| self.has_ended(group, state, &ended))
        });
        let bisects = self.follows(Rule::Bisection);
        if bisects {
            suspects.retain(|suspect| is_paused_by_itself(group, *suspect));
        }

        let Some(&suspect) = suspects.first() else { return };
        if !is_one_unit(group, &suspects) {
            if bisects {
                self.start_bisection(&last.group, (group, member), suspects, draft);
            }
        } else if is_paused_by_itself(group, suspect) {
            let last_name = &last.member;
            let reason =
                format!("the last {owners} members that were lost all had it, {last_name} last");
            let duration_ms = self.quarantine_ms(group, &group.partitions[&suspect], before);
            self.pause_suspect((&last.group, group), suspect, reason, duration_ms, draft);
        }
    }

    pub(super) fn pause_suspect(
        &self,
        (id, group): (&GroupId, &Group),
        suspect: Partition,
        reason: String,
        duration_ms: u64,
        draft: &mut Draft,
    ) {
        let until = Some(self.time.after(duration_ms));
        let intent = Intent { to: None, most: None, actor: String::new(), reason, until };
        let pause = IntentId::Pause(Scope::Partition(suspect));
        // A group with as many intents as it may have is no reason to keep a member that is lost.
        let _set = set_intent((id, group), pause, intent, draft);
        draft.replan(id);
    }

    /// The partitions that a process is lost with, including those that it lost just before its rejoin.
    fn lost_with(
        &self,
        name: &MemberId,
        (group, member): (&Group, &Member),
    ) -> BTreeSet<Partition> {
        let mut partitions: BTreeSet<Partition> = member.owned.iter().copied().collect();
        if let Some(member) = self.recent_predecessor(name, (group, member)) {
            let earlier = Ended { member, predecessor: None };
            let lost =
                group.partitions.iter().filter(|(_, state)| earlier.grant_of(state).is_some());
            partitions.extend(lost.map(|(partition, _)| *partition));
        }
        partitions
    }

    /// Whether all of `processes` were lost with a partition, in a row and not long ago.
    fn has_ended(&self, group: &Group, state: &PartitionState, processes: &[Ended<'_>]) -> bool {
        let lost: Option<Vec<&PastGrant>> = if self.supports_rejoins() {
            processes.iter().map(|process| process.grant_of(state)).collect()
        } else {
            let names = || processes.iter().map(|process| process.member);
            let lost = group.lost_owners(state, processes.len());
            lost.filter(|lost| lost.iter().map(|grant| &grant.member).eq(names()))
        };
        let Some(lost) = lost else { return false };

        let first = lost.last().map_or(state.granted, |grant| grant.granted);
        let elapsed_ms = if self.follows(Rule::GrowingQuarantine) {
            // Time in quarantine does not count.
            let current_ms = self.now.0.saturating_sub(state.granted.time.0);
            lost.iter().copied().map(duration_ms).fold(current_ms, u64::saturating_add)
        } else {
            self.now.0.saturating_sub(first.time.0)
        };
        elapsed_ms <= self.settings.quarantine_window_ms
    }

    /// The duration of a quarantine. The first one follows `threshold` lost owners before the present one.
    fn quarantine_ms(&self, group: &Group, state: &PartitionState, threshold: usize) -> u64 {
        if !self.follows(Rule::GrowingQuarantine) {
            return self.settings.quarantine_ms;
        }

        let newest_first = state.past.iter().flat_map(|past| past.grants.iter().rev());
        let lost = newest_first.take_while(|grant| {
            grant.cause == FreeCause::Expired
                && duration_ms(grant) <= self.settings.quarantine_window_ms
        });
        let lost = lost.filter(|grant| !group.has_survived(&grant.member));
        self.doubled_quarantine_ms(lost.count().saturating_sub(threshold))
    }

    /// The duration of a quarantine that follows `retries` others.
    pub(super) fn doubled_quarantine_ms(&self, retries: usize) -> u64 {
        (self.settings.quarantine_ms >> DOUBLINGS.saturating_sub(retries)).max(1)
    }
}

const fn duration_ms(grant: &PastGrant) -> u64 {
    grant.ended.time.0.saturating_sub(grant.granted.time.0)
}

/// Whether all of `partitions` have one owner, because their topics are co-partitioned.
pub(super) fn is_one_unit(group: &Group, partitions: &BTreeSet<Partition>) -> bool {
    let mut others = partitions.iter();
    others.next().is_none_or(|first| others.all(|other| group.is_unit(*first, *other)))
}

/// Locks and schedules have no records that could end anybody. What an operator has paused stays as he wants it.
pub(super) fn is_paused_by_itself(group: &Group, partition: Partition) -> bool {
    let topic = group.topics.get(&partition.topic_id);
    topic.is_some_and(|topic| topic.frozen_by.is_none() && !topic.is_resource(partition.topic_id))
        && !group.is_fenced()
        && group.paused_by(partition).is_none()
}
