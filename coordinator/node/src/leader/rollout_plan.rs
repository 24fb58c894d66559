//! What a rollout changes in a plan.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::state::{Group, Member};
use tenure_model::{MemberId, Partition};
use tenure_planner::Input;

use super::concern::{Grade, Judgement};

/// Members that look alike and join within this time are taken for replicas of one release.
const TOGETHER_MS: u64 = 120_000;

/// Keeps each partition with a new type of record among the members that select it, while one of them is fit.
pub(super) fn follow_needs(input: &mut Input, group: &Group, judgement: &Judgement) {
    let units = group.units();
    for (&partition, selections) in &judgement.needs {
        let is_able = |name: &MemberId, member: &Member| {
            let concern = judgement.concerns.get(name);
            member.selection_id.is_some_and(|id| selections.contains(&id))
                && group.may_own(name, partition)
                && concern.is_none_or(|concern| concern.effect().0 < Grade::Impaired)
        };
        let others = group.members.iter().filter(|(name, member)| !is_able(name, member));
        let mut avoided = BTreeSet::from_iter(others.map(|(name, _)| name.clone()));

        // All members that select it are drained, so it waits at one that will not skip the record.
        if avoided.len() == group.members.len() {
            avoided.retain(|name| group.members[name].selection_id.is_none());
            input.avoid.entry(partition).or_default().extend(avoided);
        } else {
            input.avoid.extend(units.unit(partition).into_iter().map(|at| (at, avoided.clone())));
        }
    }
}

/// Gives each new member a partition where there are too few for all. An idle member could not be judged.
pub(super) fn seat_new_members(input: &mut Input, group: &Group, judgement: &Judgement) {
    let units = group.units();
    let unit_size = group.co_partitioned().len().max(1);
    if group.partitions.len() >= input.members.len() * unit_size {
        return;
    }

    for (name, member) in group.members.iter().filter(|(_, member)| member.is_new()) {
        let mut counts: BTreeMap<&MemberId, usize> = BTreeMap::new();
        input.current.values().for_each(|owner| *counts.entry(owner).or_default() += 1);
        if counts.contains_key(name) || judgement.concerns.contains_key(name) {
            continue;
        }

        let is_movable = |at: &Partition| {
            let is_avoided = input.avoid.get(at).is_some_and(|all| all.contains(name));
            !is_avoided && !input.frozen.contains(at) && !group.is_reserved(*at)
        };
        let offers = input.current.iter().filter(|(at, owner)| {
            group.members.get(*owner).is_some_and(|owner| gives_way(owner, member))
                && group.may_be_granted(name, *at)
                && group.may_receive(name, *at, 0)
                && units.unit(*at).iter().all(is_movable)
        });

        if let Some((chosen, _)) = offers.max_by_key(|(_, owner)| counts[owner]) {
            input.current.extend(units.unit(chosen).into_iter().map(|at| (at, name.clone())));
        }
    }
}

fn gives_way(owner: &Member, new: &Member) -> bool {
    let is_later = new.joined_at.0.saturating_sub(owner.joined_at.0) >= TOGETHER_MS;
    let differs = owner.labels != new.labels || owner.selection_id != new.selection_id;
    owner.is_settled() && (is_later || differs)
}
