//! Records and withdraws the losses of [`crate::loss`].

use std::collections::BTreeSet;

use tenure_model::{MemberId, Partition};

use super::Draft;
use crate::command::{JoinGroup, MemberRef};
use crate::event::Event;
use crate::intent::{IntentId, Scope, lift};
use crate::loss::{Ended, Loss};
use crate::state::{Group, Member, State};

/// A member that is lost within this many TTLs of its rejoin, its lease included, may have been dying already.
const RELAPSE_TTLS: u64 = 2;

impl State {
    /// Ends a membership whose lease has expired, and quarantines what may have crashed it.
    pub(super) fn lose_member(
        &self,
        named: &MemberRef,
        (group, member): (&Group, &Member),
        draft: &mut Draft,
    ) {
        let first = draft.events.len();
        self.quarantine(named, (group, member), draft);
        let effects = &draft.events[first..];
        let loss = Loss {
            secret: member.secret,
            predecessor: self.recent_predecessor(&named.member, (group, member)).cloned(),
            successor: None,
            quarantined: effects.iter().filter_map(quarantined_by).collect(),
            has_moved_search: effects
                .iter()
                .any(|event| matches!(event, Event::BisectionChanged { .. })),
        };

        let (group, member) = (named.group.clone(), named.member.clone());
        draft.push(Event::MemberExpired { group: group.clone(), member: member.clone() });
        draft.push(Event::LossRecorded { group, member, loss });
    }

    /// The membership that the process of `name` lost shortly before.
    pub(super) fn recent_predecessor<'g>(
        &self,
        name: &MemberId,
        (group, member): (&'g Group, &Member),
    ) -> Option<&'g MemberId> {
        let age_ms = self.now.0.saturating_sub(member.joined_at.0);
        (age_ms <= member.ttl_ms * RELAPSE_TTLS).then(|| group.predecessor_of(name))?
    }

    /// Withdraws the loss that a first join names. Without the secret of that membership, the name has no effect.
    pub(super) fn withdraw_loss(&self, join: &JoinGroup, group: &Group, draft: &mut Draft) {
        let named = join.follows.as_ref().and_then(|name| group.losses.get_key_value(name));
        let Some((name, loss)) = named else { return };
        if loss.secret != join.secret || loss.successor.is_some() {
            return;
        }

        let id = &join.group;
        let (member, successor) = (name.clone(), join.member.clone());
        draft.push(Event::LossWithdrawn { group: id.clone(), member, successor });

        let process = Ended { member: name, predecessor: loss.predecessor.as_ref() };
        let is_involved = |at: &Partition| process.grant_of(&group.partitions[at]).is_some();
        let is_still_suspect = |at: &Partition| self.is_suspect_without(group, *at, name);

        let is_cleared = |at: &Partition| {
            loss.quarantined.contains(at) || (is_involved(at) && !is_still_suspect(at))
        };
        let known = group.quarantined().filter(|at| group.partitions.contains_key(at));
        let cleared: Vec<Partition> = known.filter(is_cleared).collect();
        let pauses = cleared.iter().map(|at| IntentId::Pause(Scope::Partition(*at)));
        lift(id, group, &BTreeSet::from_iter(pauses), draft);
        for partition in cleared {
            if let Some(count) = group.partitions[&partition].blame_count.checked_sub(1) {
                draft.push(Event::PartitionBlamed { group: id.clone(), partition, count });
            }
        }

        // If a record does crash members, the next loss starts the search again.
        let Some(search) = group.bisection.as_deref() else { return };
        let suspects = || {
            let all = search.on_trial.iter().chain(&search.withheld);
            all.filter(|at| group.partitions.contains_key(at))
        };
        if loss.has_moved_search
            || (suspects().any(is_involved) && !suspects().any(is_still_suspect))
        {
            draft.push(Event::BisectionChanged { group: id.clone(), bisection: None });
        }
    }

    /// Whether enough other processes were lost with `partition`.
    fn is_suspect_without(&self, group: &Group, partition: Partition, survivor: &MemberId) -> bool {
        let owners = usize::try_from(self.settings.quarantine_owners).unwrap_or(usize::MAX);
        let others = group.ended_processes().filter(|ended| ended.member != survivor).take(owners);
        others.filter_map(|ended| ended.grant_of(&group.partitions[&partition])).count() == owners
    }
}

const fn quarantined_by(event: &Event) -> Option<Partition> {
    let Event::IntentSet { id: IntentId::Pause(Scope::Partition(partition)), .. } = event else {
        return None;
    };
    Some(*partition)
}
