//! A partition that is paused by itself, since one owner after the other was lost with it.
//!
//! A record that ends whoever reads it would go round and end all members. Where a handler only fails, the back-off is
//! enough: nobody is lost.

use std::collections::BTreeSet;

use tenure_model::{GroupId, MemberId, Partition};

use super::Draft;
use super::intents::set_intent;
use crate::command::MemberRef;
use crate::event::FreeCause;
use crate::history::PastGrant;
use crate::intent::{Intent, IntentId, Scope};
use crate::loss::Ended;
use crate::state::{Group, Member, PartitionState, State};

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
        let suspects = self
            .old_suspects((group, member), &ended)
            .unwrap_or_else(|| self.suspects(&last.member, (group, member), &ended));

        let Some(&suspect) = suspects.first() else { return };
        if !is_one_unit(group, &suspects) {
            return self.start_bisection(&last.group, (group, member), suspects, draft);
        }

        let last_name = &last.member;
        let reason =
            format!("the last {owners} members that were lost all had it, {last_name} last");
        let duration_ms = self
            .old_quarantine_ms()
            .unwrap_or_else(|| self.quarantine_ms(group, &group.partitions[&suspect], before));
        self.pause_suspect((&last.group, group), suspect, reason, duration_ms, draft);
    }

    /// The partitions that may be paused, and that were lost with `member` and with all of `ended`.
    fn suspects(
        &self,
        name: &MemberId,
        (group, member): (&Group, &Member),
        ended: &[Ended<'_>],
    ) -> BTreeSet<Partition> {
        let mut suspects = self.lost_with(name, (group, member));
        suspects.retain(|partition| {
            let state = group.partitions.get(partition);
            state.is_some_and(|state| self.has_ended(state, ended))
                && is_paused_by_itself(group, *partition)
        });
        suspects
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
    fn has_ended(&self, state: &PartitionState, processes: &[Ended<'_>]) -> bool {
        let lost: Option<Vec<&PastGrant>> =
            processes.iter().map(|process| process.grant_of(state)).collect();
        lost.is_some_and(|lost| self.owned_ms(state, &lost) <= self.settings.quarantine_window_ms)
    }

    /// How long the `lost` grants and the current one have lasted together. Time in quarantine does not count.
    pub(crate) fn owned_ms(&self, state: &PartitionState, lost: &[&PastGrant]) -> u64 {
        let current_ms = self.now.0.saturating_sub(state.granted.time.0);
        lost.iter().copied().map(duration_ms).fold(current_ms, u64::saturating_add)
    }

    /// The duration of a quarantine. The first one follows `threshold` lost owners before the present one.
    fn quarantine_ms(&self, group: &Group, state: &PartitionState, threshold: usize) -> u64 {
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
pub(crate) fn is_one_unit(group: &Group, partitions: &BTreeSet<Partition>) -> bool {
    let mut others = partitions.iter();
    others.next().is_none_or(|first| others.all(|other| group.is_unit(*first, *other)))
}

/// Locks and schedules have no records that could end anybody. What an operator has paused stays as he wants it.
pub(crate) fn is_paused_by_itself(group: &Group, partition: Partition) -> bool {
    let topic = group.topics.get(&partition.topic_id);
    topic.is_some_and(|topic| topic.frozen_by.is_none() && !topic.is_resource(partition.topic_id))
        && !group.is_fenced()
        && group.paused_by(partition).is_none()
}
