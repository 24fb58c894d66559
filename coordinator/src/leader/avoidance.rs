//! Keeps partitions away from unhealthy members, as long as the healthy ones can take them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use tenure_core::state::Group;
use tenure_model::{MemberId, Partition, TopicId, TopicName};
use tenure_planner::Input;

use super::health::{Concern, Concerns};

/// How many running members one healthy member substitutes for. Beyond that, overloading it is the greater risk.
const SUBSTITUTIONS_MAX: usize = 3;

/// Changes the input of a plan so that unhealthy members get no new partitions, and those that cannot work at all lose theirs.
pub(super) fn apply(input: &mut Input, group: &Group, concerns: &Concerns) {
    if concerns.is_empty() || group.is_fenced() {
        return;
    }

    let mut avoided = Concerns::new();
    for (name, concern, topics) in covered_topics(input, group, concerns) {
        let Some(member) = input.members.get_mut(&name) else { continue };
        if topics == *member.topics {
            member.cordoned = true;
            member.draining |= matches!(concern, Concern::Crashed | Concern::CutOff);
            avoided.insert(name, concern);
        } else if matches!(concern, Concern::Probation { .. } | Concern::Crashed | Concern::CutOff)
        {
            // It is needed for a topic that no healthy member reads, and gets only that.
            member.topics = Arc::new(&*member.topics - &topics);
        }
    }

    let mut current = Vec::new();
    for (partition, planned) in input.current.iter() {
        let is_bound = input.pins.contains_key(&partition) || input.frozen.contains(&partition);
        let holder = match avoided.get(planned) {
            Some(concern) if !is_bound => holder(group, partition, planned, *concern),
            Some(_) | None => Some(planned),
        };
        current.extend(holder.map(|holder| (partition, holder.clone())));
    }
    input.current = current.into_iter().collect();
}

/// The member with which a partition stays although the target gives it to the unhealthy member `planned`.
fn holder<'a>(
    group: &'a Group,
    partition: Partition,
    planned: &MemberId,
    concern: Concern,
) -> Option<&'a MemberId> {
    let state = group.partitions.get(&partition)?;
    let owner = state.ownership.owner()?;
    let cannot_acquire = owner == planned && concern == Concern::Unavailable && !state.runs();
    (!cannot_acquire).then_some(owner)
}

/// The unhealthy members, each with those of its topics that others can take over.
fn covered_topics(
    input: &Input,
    group: &Group,
    concerns: &Concerns,
) -> Vec<(MemberId, Concern, BTreeSet<TopicName>)> {
    let mut verdicts = BTreeMap::new();
    let mut covered = Vec::new();
    for (name, &concern) in concerns {
        let Some(member) = input.members.get(name) else { continue };
        let is_down = is_down(concern);

        let mut topics = BTreeSet::new();
        for topic in member.topics.iter().filter(|topic| !is_resource(group, topic)) {
            if *verdicts
                .entry((topic, is_down))
                .or_insert_with(|| has_substitutes(input, concerns, topic, is_down))
            {
                topics.insert(topic.clone());
            }
        }
        covered.push((name.clone(), concern, topics));
    }
    covered
}

/// Locks and schedules are assigned by the state machine, in the order of their requests.
fn is_resource(group: &Group, name: &TopicName) -> bool {
    let id = TopicId::of_name(name);
    group.topics.get(&id).is_some_and(|topic| topic.is_resource(id))
}

/// Whether enough other members read `topic`. Any running member is better than one that is down.
fn has_substitutes(input: &Input, concerns: &Concerns, topic: &TopicName, for_down: bool) -> bool {
    let (mut substitutes, mut unhealthy, mut capacity) = (0, 0, 0);
    for (name, member) in &input.members {
        if member.draining || member.cordoned || !member.topics.contains(topic) {
            continue;
        }
        match concerns.get(name) {
            Some(concern) if is_down(*concern) => {}
            Some(_) if !for_down => unhealthy += 1,
            Some(_) | None => {
                substitutes += 1;
                capacity += u64::from(member.partitions_max.unwrap_or(u32::MAX));
            }
        }
    }

    let partition_count: u64 =
        input.topics.values().map(|topic| u64::from(topic.partition_count)).sum();
    capacity >= partition_count && unhealthy <= substitutes * SUBSTITUTIONS_MAX
}

const fn is_down(concern: Concern) -> bool {
    matches!(concern, Concern::Disconnected | Concern::Crashed)
}
