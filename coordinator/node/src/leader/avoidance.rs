//! Keeps partitions away from unhealthy members, as long as healthier ones can take them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_core::opinion::Stage;
use tenure_core::state::{Group, Member};
use tenure_model::{MemberId, Partition, TopicId, TopicName};
use tenure_planner::Input;

use super::concern::{Concern, Concerns, Grade, Judgement, Loses, SUBSTITUTIONS_MAX};
use super::rollout_plan;

/// Changes the input of a plan so that it follows the judgement and the loans of the group.
pub(super) fn apply(input: &mut Input, group: &Group, judgement: &Judgement) {
    if group.is_fenced() {
        return;
    }

    let is_held = |at: &&Partition| {
        group
            .partitions
            .get(at)
            .is_some_and(|state| state.runs() || state.failed_acquires.is_none())
    };
    input.frozen.extend(judgement.failing.iter().filter(is_held));
    follow_loans(input, group);
    if !judgement.concerns.is_empty() {
        follow_concerns(input, group, judgement);
    }
    rollout_plan::follow_needs(input, group, judgement);
    if input.loads.is_some() {
        spare(input, &judgement.behind);
    }
    rollout_plan::seat_new_members(input, group, judgement);
}

/// Leaves trials and returns undisturbed, and keeps lent partitions from members that would not observe their terms.
fn follow_loans(input: &mut Input, group: &Group) {
    let outsiders = group.members.iter().filter(|(_, member)| member.standing.is_none());
    let outsiders = Vec::from_iter(outsiders.map(|(name, _)| name));

    for (name, lender) in group.members.iter().filter(|(_, member)| !member.draining) {
        for (&partition, loan) in lender.loans() {
            let Some(state) = group.partitions.get(&partition) else { continue };
            let is_returning = input.current.get(&partition) == Some(name)
                && !lender.owned.contains(&partition)
                && loan.stage == Stage::Returned;
            let is_on_trial = matches!(loan.stage, Stage::OnTrial { .. });
            if (is_on_trial || is_returning) && state.failed_acquires.is_none() {
                input.frozen.insert(partition);
            }

            for outsider in &outsiders {
                input.avoid.entry(partition).or_default().insert((*outsider).clone());
            }
        }
        reserve_returns(input, group, name);
    }
}

/// Keeps room under a lender's cap for its partitions on trial, if the others can take the rest.
fn reserve_returns(input: &mut Input, group: &Group, name: &MemberId) {
    let Some(lender) = input.members.get(name) else { return };
    let Some(cap) = lender.partitions_max else { return };

    let units = group.members[name].trials().flat_map(|trial| group.units().unit(trial.partition));
    let away_count = units.filter(|at| input.current.get(at) != Some(name)).count();
    if away_count == 0 {
        return;
    }

    let substitutes = input.members.values().filter(|member| {
        !member.draining && !member.cordoned && member.topics.is_superset(&lender.topics)
    });
    let capacity: u64 =
        substitutes.map(|member| u64::from(member.partitions_max.unwrap_or(u32::MAX))).sum();

    let has_spare_room = capacity >= partition_count(input) + away_count as u64;
    if let Some(lender) = input.members.get_mut(name).filter(|_| has_spare_room) {
        lender.partitions_max = Some(cap.saturating_sub(away_count.try_into().unwrap_or(u32::MAX)));
    }
}

fn follow_concerns(input: &mut Input, group: &Group, judgement: &Judgement) {
    let concerns = &judgement.concerns;
    let mut avoided = BTreeMap::new();
    for Covered { name, concern, topics, has_room } in covered_topics(input, group, concerns) {
        let Some(member) = input.members.get_mut(&name) else { continue };
        let (_, loses) = concern.effect();

        // It still gets the partitions of a topic that no healthier member reads, and those that need its release.
        let may_be_needed = concern.is_about_handlers() && !judgement.needs.is_empty();
        if has_room && topics == *member.topics && !may_be_needed {
            member.cordoned = true;
            member.draining |= loses == Loses::All;
            avoided.insert(name.clone(), loses);
        } else if loses == Loses::All || matches!(concern, Concern::Probation { .. }) {
            member.topics = Arc::new(&*member.topics - &topics);
        } else if concern.is_about_handlers() {
            withhold(input, group, &name, &topics);
        }

        let blocked = judgement.blocked.iter().filter(|(_, owner)| **owner == name);
        for (&partition, _) in blocked.filter(|(at, _)| is_of(group, **at, &topics)) {
            input.avoid.entry(partition).or_default().insert(name.clone());
        }

        // What the substitutes have no room for would go to a member that ignores loans.
        let has_outsider = || group.members.values().any(|member| member.standing.is_none());
        if loses == Loses::Lent && !has_room && has_outsider() {
            input.frozen.extend(&group.members[&name].owned);
        } else if loses == Loses::Lent {
            drain(input, group, &name, &topics);
        }
    }

    let mut current = Vec::new();
    for (partition, planned) in input.current.iter() {
        let is_bound = input.pins.contains_key(&partition) || input.frozen.contains(&partition);
        let holder = match avoided.get(planned) {
            Some(loses) if !is_bound => holder(group, partition, planned, *loses),
            Some(_) | None => Some(planned),
        };
        current.extend(holder.map(|holder| (partition, holder.clone())));
    }
    input.current = current.into_iter().collect();
}

/// Gives a member no further partitions of `topics`.
fn withhold(input: &mut Input, group: &Group, name: &MemberId, topics: &BTreeSet<TopicName>) {
    for (&partition, state) in &group.partitions {
        let owner = state.ownership.owner();
        // The witness is gone, and the only alternative may be a member that ignores loans.
        let may_return = group.members[name].loan(partition).is_some()
            && owner.is_none_or(|owner| !group.takes_part(owner));
        if owner != Some(name) && !may_return && is_of(group, partition, topics) {
            input.avoid.entry(partition).or_default().insert(name.clone());
        }
    }
}

/// Moves the partitions of `topics`. Unlike an operator's drain, this leaves those that no other member can take.
fn drain(input: &mut Input, group: &Group, name: &MemberId, topics: &BTreeSet<TopicName>) {
    let member = &group.members[name];
    let protects_types = group.protects_types();
    for &partition in member.owned.iter().filter(|at| is_of(group, **at, topics)) {
        if protects_types
            || member.loan(partition).is_some_and(|loan| loan.stage != Stage::Returned)
        {
            input.avoid.entry(partition).or_default().insert(name.clone());
        } else {
            input.frozen.insert(partition);
        }
    }
}

/// Gives no load to members with a backlog, which look idle because they commit little. Each topic that needs new owners
/// keeps a member that can take it.
fn spare(input: &mut Input, behind: &BTreeSet<MemberId>) {
    if behind.is_empty() {
        return;
    }

    let keeps = |name: &MemberId| input.members.get(name).is_some_and(|member| !member.draining);
    let kept_count = input.current.iter().filter(|(_, name)| keeps(name)).count();
    let is_settled = input.avoid.is_empty()
        && (kept_count + input.paused.len()) as u64 >= partition_count(input);

    let mut covered = BTreeSet::new();
    for (name, member) in &input.members {
        let is_open = !member.draining && !member.cordoned && member.partitions_max.is_none();
        if is_open && !behind.contains(name) {
            covered.extend(member.topics.iter().cloned());
        }
    }

    for (_, member) in input.members.iter_mut().filter(|(name, _)| behind.contains(*name)) {
        member.cordoned |= is_settled || member.topics.is_subset(&covered);
    }
}

/// The member with which a partition stays although the target gives it to the unhealthy member `planned`.
fn holder<'a>(
    group: &'a Group,
    partition: Partition,
    planned: &MemberId,
    loses: Loses,
) -> Option<&'a MemberId> {
    let state = group.partitions.get(&partition)?;
    let owner = state.ownership.owner()?;
    let cannot_acquire = owner == planned && loses == Loses::Unacquired && !state.runs();
    (!cannot_acquire).then_some(owner)
}

/// An unhealthy member, with those of its topics that others can take over.
struct Covered {
    name: MemberId,
    concern: Concern,
    topics: BTreeSet<TopicName>,
    /// Whether the caps of the others admit all partitions.
    has_room: bool,
}

fn covered_topics(input: &Input, group: &Group, concerns: &Concerns) -> Vec<Covered> {
    let mut known = BTreeMap::new();
    let mut covered = Vec::new();
    for (name, &concern) in concerns {
        let Some(member) = input.members.get(name) else { continue };

        let mut topics = BTreeSet::new();
        let mut has_room = true;
        for topic in member.topics.iter().filter(|topic| !is_resource(group, topic)) {
            let find = || capacity_of_substitutes(input, group, concerns, topic, concern);
            let Some(capacity) = *known.entry((topic, concern.effect().0)).or_insert_with(find)
            else {
                continue;
            };

            // Trials fill the others up to their caps, which a plan must not undo.
            let fits = capacity >= partition_count(input);
            if fits || concern.is_about_handlers() {
                topics.insert(topic.clone());
                has_room &= fits;
            }
        }
        covered.push(Covered { name: name.clone(), concern, topics, has_room });
    }
    covered
}

/// Locks and schedules are assigned by the state machine, in the order of their requests.
fn is_resource(group: &Group, name: &TopicName) -> bool {
    let id = TopicId::of_name(name);
    group.topics.get(&id).is_some_and(|topic| topic.is_resource(id))
}

fn is_of(group: &Group, partition: Partition, topics: &BTreeSet<TopicName>) -> bool {
    group.topics.get(&partition.topic_id).is_some_and(|topic| topics.contains(&topic.name))
}

/// How many partitions the readers of `topic` that are healthier than `concern` may own. `None` if they are too few.
fn capacity_of_substitutes(
    input: &Input,
    group: &Group,
    concerns: &Concerns,
    topic: &TopicName,
    concern: Concern,
) -> Option<u64> {
    let (own_grade, _) = concern.effect();
    let is_able = |member: &Member| !concern.is_about_handlers() || member.standing.is_some();

    let mut capacities = Vec::new();
    let mut unhealthy_count = 0;
    for (name, member) in &input.members {
        if member.draining || member.cordoned || !member.topics.contains(topic) {
            continue;
        }

        let grade = concerns.get(name).map_or(Grade::Healthy, |other| other.effect().0);
        if grade >= own_grade {
            unhealthy_count += usize::from(grade != Grade::Down);
        } else if is_able(&group.members[name]) {
            capacities.push(u64::from(member.partitions_max.unwrap_or(u32::MAX)));
        }
    }

    (unhealthy_count <= capacities.len() * SUBSTITUTIONS_MAX).then(|| capacities.iter().sum())
}

fn partition_count(input: &Input) -> u64 {
    input.topics.values().map(|topic| u64::from(topic.partition_count)).sum()
}
