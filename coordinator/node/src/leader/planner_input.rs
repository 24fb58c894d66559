//! From a group of the state to the planner's question, and from its answer to what would move.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use tenure_core::command::{InstallTarget, TargetChange};
use tenure_core::reply::PlannedMove;
use tenure_core::state::{Group, PartitionState};
use tenure_core::{Command, State};
use tenure_model::{GroupId, LoadSettings, LoadUnit, MemberId, Partition, Timestamp, TopicName};
use tenure_planner::{Evenness, Input, Loads, Member, Owners, Topic};

use super::concern::Judgement;
use super::{avoidance, explanation};

/// From this many consecutive failures of a handler on, only one in so many moves its partition.
const FAILURES_PER_MOVE: u32 = 4;

/// What the partitions of a group do, as far as it matters to a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Measured {
    /// Empty: not known, or the group is even by the number of partitions.
    pub loads: BTreeMap<Partition, u64>,
    /// Set: the plan is for nothing else. No more partitions than this move then, and none that has moved lately. Not set:
    /// nobody is relieved, only what has no owner is given away by load, and a new member gets its share.
    pub moves_max: Option<u32>,
    pub health: Judgement,
}

/// The loads by which a plan of `group` is made; nothing where all partitions count alike. `current` is who is meant to
/// have them.
fn loads(group: &Group, measured: Measured, current: &Owners, now: Timestamp) -> Option<Loads> {
    let LoadSettings { unit, slack_percent, rest_ms, .. } = group.settings.load;
    if unit == LoadUnit::Count {
        return None;
    }
    let Measured { loads: of, moves_max, .. } = measured;
    let is_resting = |(partition, state): &(&Partition, &PartitionState)| {
        // A first grant is no move.
        let has_moved =
            state.past.is_some() && now.0.saturating_sub(state.granted.time.0) < rest_ms;
        has_moved || state.ownership.owner() != current.get(partition)
    };
    let resting = group.partitions.iter().filter(|line| moves_max.is_some() && is_resting(line));
    Some(Loads {
        of,
        act_percent: if moves_max.is_some() { 100 + slack_percent } else { u32::MAX },
        repair_percent: 100 + slack_percent / 2,
        resting: resting.map(|(partition, _)| *partition).collect(),
        moves_max,
    })
}

/// What a plan of `group` is made from; it stays close to the last target and to who owns what.
pub fn input(id: &GroupId, group: &Group, mut measured: Measured, now: Timestamp) -> Input {
    let health = std::mem::take(&mut measured.health);
    let cordoned = group.members.keys().filter(|name| group.cordoned_by(name).is_some());
    let cordoned: BTreeSet<&MemberId> = cordoned.collect();
    let knows_racks = group.topics.values().any(|topic| !topic.racks.is_empty());
    let mut wishes: BTreeMap<&[TopicName], Arc<BTreeSet<TopicName>>> = BTreeMap::new();
    let members = group.members.iter().map(|(name, member)| {
        let wish = wishes.entry(&member.topics);
        let planned = Member {
            topics: wish
                .or_insert_with(|| Arc::new(member.topics.iter().cloned().collect()))
                .clone(),
            partitions_max: group.partitions_max(name),
            weight: member.weight,
            // For a fence, whoever is away is not waited for.
            draining: member.draining || (group.is_fenced() && member.absence.is_some()),
            cordoned: member.absence.is_some() || cordoned.contains(name),
            rack: member.rack().filter(|_| knows_racks).cloned(),
        };
        (name.clone(), planned)
    });
    // What only some of the topics have that are read together is given to nobody.
    let unit_count = group.unit_count().map_or(0, |(count, _)| count);
    let co_partitioned = group.co_partitioned();
    let topics = group.topics.iter().filter(|(id, topic)| group.is_granted(**id, topic));
    let topics = topics.map(|(id, topic)| {
        let is_together = co_partitioned.binary_search(&topic.name).is_ok();
        let most = if is_together { unit_count } else { u32::MAX };
        let partition_count = topic.partition_count.min(most);
        (*id, Topic { name: topic.name.clone(), partition_count, racks: topic.racks.clone() })
    });
    let topics = topics.filter(|(_, topic)| topic.partition_count > 0);
    let mut lines = group.target.iter().peekable();
    let current = group.partitions.iter().filter_map(|(partition, state)| {
        let line = lines.next_if(|(planned, _)| *planned == partition).map(|(_, member)| member);
        let owner = state.ownership.owner();
        let meant = line.filter(|line| owner == Some(*line) || group.may_own(line, *partition));
        Some((*partition, meant.or(owner)?.clone()))
    });
    let current = current.collect();
    let since = group
        .partitions
        .iter()
        .filter_map(|(partition, state)| state.epoch.map(|epoch| (*partition, epoch.get())));
    let avoid = group.partitions.iter().filter_map(|(partition, state)| {
        let failed_acquires = state.failed_acquires.as_ref()?;
        // A handler that keeps failing probably fails anywhere, and each move displaces a healthy partition.
        let count = failed_acquires.count;
        let is_due = count < FAILURES_PER_MOVE || count.is_multiple_of(FAILURES_PER_MOVE);
        let stays = state.has_failing_handler() && (state.runs() || !is_due);
        (!stays).then(|| (*partition, failed_acquires.members.clone()))
    });
    // Who is away finds what is kept for it, and is given nothing more.
    let away =
        group.members.iter().filter(|(_, member)| member.absence.is_some() && !group.is_fenced());
    let kept = away.filter_map(|(name, _)| group.derived.waiting.get(name)).flatten();
    // Most groups have no intents, and some have a million partitions.
    let partitions = || group.partitions.keys().copied().take_while(|_| !group.intents.is_empty());
    let frozen = partitions().filter(|partition| {
        let line = group.target.get(partition);
        let failed = group.partitions[partition].failed_acquires.as_ref();
        // Whoever cannot acquire it does not keep it from the others.
        let has_failed =
            line.is_some_and(|line| failed.is_some_and(|by| by.members.contains(line)));
        let is_cordoned = || line.is_some_and(|line| cordoned.contains(line));
        !has_failed && (group.frozen_by(*partition).is_some() || is_cordoned())
    });
    let mut input = Input {
        group: id.to_string(),
        members: members.collect(),
        topics: topics.collect(),
        loads: loads(group, measured, &current, now),
        current,
        since: since.collect(),
        pins: group.pins().map(|(partition, member)| (partition, member.clone())).collect(),
        frozen: kept.copied().chain(frozen).collect(),
        paused: group.paused_alone().collect(),
        avoid: avoid.collect(),
        co_partitioned: vec![co_partitioned.iter().cloned().collect()],
        rack_slack: match group.settings.load.unit {
            LoadUnit::Count => group.settings.load.rack_slack,
            LoadUnit::Records => 0,
        },
    };
    avoidance::apply(&mut input, group, &health);
    input
}

/// Lines in one part of a target: more parts are better than one that holds up all other groups. A part has at most 2 MiB,
/// with the longest names and another one in each line.
const PART_LINES: usize = 7_000;

/// A group that needs a plan.
#[derive(Clone, Debug)]
pub struct Question {
    id: GroupId,
    group: Arc<Group>,
    input: Input,
}

/// Asks for a plan of `group`; nothing when there is no such group.
pub fn question(state: &State, group: &GroupId, measured: Measured) -> Option<Question> {
    let found = state.groups.get(group)?;
    let input = input(group, found, measured, state.now);
    Some(Question { id: group.clone(), group: Arc::clone(found), input })
}

impl Question {
    /// The commands that install the planner's answer one after the other. Each is valid by itself; who takes over after
    /// some of them plans the rest.
    pub fn answer(&self, partial: bool) -> Vec<Command> {
        let target = tenure_planner::plan(&self.input);
        let parts = self.parts(self.group.changes_to(|partition| target.get(partition)));
        let last = parts.len() - 1;
        let install = |(at, changes)| {
            Command::InstallTarget(InstallTarget {
                group: self.id.clone(),
                group_epoch: self.group.epoch,
                builds_on: self.group.target_epoch,
                changes,
                continues: at < last,
                partial,
            })
        };
        parts.into_iter().enumerate().map(install).collect()
    }

    /// Cuts changes into parts that exceed no cap: first what has no owner, and what a full member is to get only after it
    /// has given something. At least one part.
    fn parts(&self, mut changes: Vec<TargetChange>) -> Vec<Vec<TargetChange>> {
        if changes.len() <= PART_LINES {
            return vec![changes];
        }
        // Member by member: each is told its whole list again with every part that changes it. Topics that are read together
        // have their partitions of one index side by side.
        changes.sort_by(|(one, to), (other, other_to)| {
            let is_owned = |partition| self.input.current.contains_key(partition);
            (is_owned(one), to, one.index).cmp(&(is_owned(other), other_to, other.index))
        });
        // How many partitions more the target may give to members that have a cap; below 0: it gives too many.
        let room = self.group.members.keys().filter_map(|name| {
            let most = i64::from(self.group.partitions_max(name)?);
            Some((name, most - i64::from(self.group.planned_count(name))))
        });
        let mut room: BTreeMap<&MemberId, i64> = room.collect();
        let mut left = VecDeque::from(changes);
        let (mut parts, mut part, mut put_off_count) = (Vec::new(), Vec::new(), 0);
        while let Some(change) = left.pop_front() {
            let (partition, to) = &change;
            let is_full = to.as_ref().and_then(|to| room.get(to)).is_some_and(|room| *room <= 0);
            // Full members that give to each other have to do so at once.
            let is_circle = put_off_count > left.len();
            if is_full && !is_circle {
                left.push_back(change);
                put_off_count += 1;
                continue;
            }
            if let Some(room) = to.as_ref().and_then(|to| room.get_mut(to)) {
                *room -= 1;
            }
            let line = self.group.target.get(partition);
            if let Some(room) = line.and_then(|from| room.get_mut(from)) {
                *room += 1;
            }
            part.push(change);
            if !is_circle {
                put_off_count = 0;
                if part.len() >= PART_LINES {
                    parts.push(std::mem::take(&mut part));
                }
            }
        }
        if !part.is_empty() {
            parts.push(part);
        }
        for part in &mut parts {
            part.sort_unstable_by_key(|(partition, _)| *partition);
        }
        parts
    }
}

/// How far a rebalance goes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// Move what pins keep in place, too.
    pub lift_pins: bool,
    /// Take the best moves only, besides those that a plan makes anyway. Nothing: all.
    pub moves_max: Option<usize>,
}

/// What a rebalance changes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Rebalance {
    pub target: Owners,
    pub before: Evenness,
    pub after: Evenness,
    /// For each partition that moves, what decided.
    pub why: BTreeMap<Partition, String>,
}

/// Plans a rebalance: what is lopsided within a topic is put right although totals are even.
///
/// Moves nothing where nothing is gained.
pub fn rebalance(mut input: Input, limits: Limits) -> Rebalance {
    if limits.lift_pins {
        input.pins.clear();
    }
    let target = match limits.moves_max {
        Some(most) => tenure_planner::rebalance_in_part(&input, most),
        None => tenure_planner::rebalance(&input),
    };
    let before = tenure_planner::evenness(&input, &input.current);
    let after = tenure_planner::evenness(&input, &target);
    let moves = tenure_planner::moves(&input.current, &target);
    let moved: Vec<Partition> = moves.iter().map(|step| step.partition).collect();
    let why = tenure_planner::explain(&input, &target, &moved);
    let why = why.iter().map(|line| (line.partition, explanation::text(&input, line))).collect();
    Rebalance { target, before, after, why }
}

/// What a target would move, compared with who owns what now.
pub fn moves(group: &Group, target: &Owners) -> Vec<PlannedMove> {
    let owners: Owners = group
        .partitions
        .iter()
        .filter_map(|(partition, state)| Some((*partition, state.ownership.owner()?.clone())))
        .collect();
    tenure_planner::moves(&owners, target)
        .into_iter()
        .map(|step| PlannedMove { partition: step.partition, from: step.from, to: step.to })
        .collect()
}

/// What the next plan would move because `before` has become `after`, and not without that.
pub fn next_moves(
    id: &GroupId,
    before: &Group,
    after: &Group,
    measured: Measured,
) -> Vec<PlannedMove> {
    let planned = |group: &Group, measured| {
        let input = input(id, group, measured, Timestamp::default());
        moves(before, &tenure_planner::plan(&input))
    };
    let (anyway, mut next) = (planned(before, measured.clone()), planned(after, measured));
    next.retain(|step| {
        anyway
            .binary_search_by_key(&step.partition, |known| known.partition)
            .map_or(true, |at| anyway[at] != *step)
    });
    next
}

#[cfg(test)]
mod tests {
    use tenure_core::command::{
        ChangeIntent, Context, InstallTarget, JoinGroup, OperatorContext, TopicReport,
    };
    use tenure_core::intent::{IntentId, Selector};
    use tenure_model::{GroupSettings, Index, PartitionIndex, TopicId, TopicName};

    use super::*;

    fn join(topics: u32, partitions: u32, member: &str) -> Command {
        let names = (0..topics).map(|topic| TopicName::new(&format!("t{topic}")).unwrap());
        let report = names.clone().enumerate().map(|(id, topic)| TopicReport {
            topic,
            topic_id: TopicId::from_bits(id as u128 + 1),
            partition_count: partitions,
            racks: tenure_model::ReplicaRacks::default(),
        });
        Command::JoinGroup(JoinGroup {
            group: GroupId::new("g").unwrap(),
            member: MemberId::new(member).unwrap(),
            instance: None,
            topics: names.collect(),
            settings: GroupSettings::default(),
            ttl_ms: 9_000,
            heartbeat_interval_ms: 3_000,
            client: String::new(),
            partitions_max: None,
            report: report.collect(),
            rejoin: None,
            prepares: false,
            runs_at_once: false,
            silence_max_ms: None,
            follows: None,
            selection: None,
            drain_ms: None,
            declared_types: None,
            continues: false,
            weight: 1,
            secret: tenure_model::SecretHash::default(),
            labels: BTreeMap::new(),
        })
    }

    fn group_of(topics: u32, partitions: u32, members: &[&str]) -> State {
        let mut state = State::default();
        state.settings.group_partitions_max = 1_000_000;
        for member in members {
            let index = Index(state.applied.0 + 1);
            let context = Context { index, ..Context::default() };
            assert!(state.apply(context, &join(topics, partitions, member)).result.is_ok());
        }
        state
    }

    fn apply(state: &mut State, command: &Command) {
        let index = Index(state.applied.0 + 1);
        let context = Context { index, ..Context::default() };
        assert_eq!(state.apply(context, command).result.map(|_| ()), Ok(()));
    }

    fn install(state: &mut State, target: &Owners) {
        let group = only_group(state);
        let command = Command::InstallTarget(InstallTarget {
            group: GroupId::new("g").unwrap(),
            group_epoch: group.epoch,
            builds_on: group.target_epoch,
            changes: group.changes_to(|partition| target.get(partition)),
            continues: false,
            partial: false,
        });
        apply(state, &command);
    }

    fn only_group(state: &State) -> &Group {
        state.groups.values().next().unwrap()
    }

    fn input_of(group: &Group) -> Input {
        input(&GroupId::new("g").unwrap(), group, Measured::default(), Timestamp::default())
    }

    fn planned(group: &Group) -> Owners {
        let input = input_of(group);
        tenure_planner::plan(&input)
    }

    #[test]
    fn plan_of_a_group_is_accepted_by_the_state_and_planning_again_moves_nothing() {
        let mut state = group_of(2, 3, &["ann", "bob"]);
        let target = planned(only_group(&state));
        install(&mut state, &target);
        let group = only_group(&state);
        assert_eq!(planned(group), target);
        assert_eq!(moves(group, &rebalance(input_of(group), Limits::default()).target), []);
    }

    #[test]
    fn rebalance_evens_out_what_is_lopsided_within_a_topic() {
        let mut state = group_of(2, 4, &["ann", "bob"]);
        let lopsided = only_group(&state).partitions.keys().map(|partition| {
            let member = if partition.topic_id == TopicId::from_bits(1) { "ann" } else { "bob" };
            (*partition, MemberId::new(member).unwrap())
        });
        let lopsided = lopsided.collect();
        install(&mut state, &lopsided);
        let group = only_group(&state);
        let Rebalance { target, before, after, why } =
            rebalance(input_of(group), Limits::default());
        assert_eq!((before.within_topics, after.within_topics), (8, 0));
        for topic_id in [1, 2].map(TopicId::from_bits) {
            let of_topic = target.iter().filter(|(partition, _)| partition.topic_id == topic_id);
            let ann = of_topic.filter(|(_, member)| member.as_str() == "ann").count();
            assert_eq!(ann, 2, "of topic {topic_id}");
        }
        assert_eq!(moves(group, &target).len(), 4);
        assert_eq!(why.len(), 4);
        assert!(
            why.values().all(|why| why.contains("its topic and all partitions would be spread")),
            "{why:?}"
        );
    }

    #[test]
    fn drain_moves_only_what_the_member_owns() {
        let mut state = group_of(1, 6, &["ann", "bob", "cec"]);
        let target = planned(only_group(&state));
        install(&mut state, &target);
        let group = only_group(&state);
        let ann = MemberId::new("ann").unwrap();
        let id = GroupId::new("g").unwrap();
        let mut drained = state.clone();
        let drain = Command::ChangeIntent(ChangeIntent {
            operator: OperatorContext {
                request: "r".parse().unwrap(),
                reason: "old host".to_owned(),
                actor: "ops".to_owned(),
            },
            group: id.clone(),
            id: IntentId::Drain(Selector::Member(ann.clone())),
            lift: false,
            most: None,
            lasts_ms: None,
        });
        apply(&mut drained, &drain);
        let steps = next_moves(&id, group, only_group(&drained), Measured::default());
        assert_eq!(steps.len(), 2);
        assert!(steps.iter().all(|step| step.from.as_ref() == Some(&ann)), "{steps:?}");
        let first =
            Partition { topic_id: TopicId::from_bits(1), index: PartitionIndex::new(0).unwrap() };
        assert!(group.partitions.contains_key(&first));
    }

    #[test]
    fn units_are_granted_as_a_whole_also_where_a_raft_leader_takes_over_between_two_parts() {
        let members = ["a", "b", "c"].map(|name| name.repeat(249));
        let mut state = group_of(2, 10_000, &members.each_ref().map(String::as_str));
        let id = GroupId::new("g").unwrap();
        let group = std::sync::Arc::make_mut(state.groups.get_mut(&id).unwrap());
        group.settings.co_partitioned = group.topics.values().map(|t| t.name.clone()).collect();
        let owned_count = |state: &State| {
            let partitions = &only_group(state).partitions;
            let owner = |topic, index| {
                let topic_id = TopicId::from_bits(topic);
                partitions[&Partition { topic_id, index }].ownership.owner()
            };
            let owners = (0..10_000).filter_map(PartitionIndex::new).map(|index| {
                assert_eq!(owner(1, index), owner(2, index), "{index:?}");
                owner(1, index)
            });
            owners.flatten().count()
        };
        let parts = question(&state, &id, Measured::default()).unwrap().answer(false);
        assert!(parts.len() > 2, "{} parts", parts.len());
        apply(&mut state, &parts[0]);
        assert!((1..10_000).contains(&owned_count(&state)));
        for part in question(&state, &id, Measured::default()).unwrap().answer(false) {
            apply(&mut state, &part);
            owned_count(&state);
        }
        assert_eq!(owned_count(&state), 10_000);
    }

    /// 50,000 partitions of 1,000 members with the longest names, and one member more.
    #[test]
    fn join_in_a_large_group_is_a_small_entry_and_its_first_plan_comes_in_parts_of_2_mib() {
        let size = |command: &Command| {
            let (time, proposed_at) = (tenure_model::ClusterTime(0), Timestamp(0));
            crate::codec::encode_batch(time, proposed_at, std::slice::from_ref(command)).len()
        };
        let members: Vec<String> = (0..=1_000).map(|member| format!("{member:-<249}")).collect();
        let members: Vec<&str> = members.iter().map(String::as_str).collect();
        let mut state = group_of(10, 5_000, &members[..1_000]);
        let id = GroupId::new("g").unwrap();
        let answer =
            |state: &State| question(state, &id, Measured::default()).unwrap().answer(false);
        for part in answer(&state) {
            assert!(size(&part) <= 2 * 1024 * 1024, "{} bytes", size(&part));
            apply(&mut state, &part);
        }
        let index = Index(state.applied.0 + 1);
        let joined =
            state.apply(Context { index, ..Context::default() }, &join(10, 5_000, members[1_000]));
        assert!(joined.result.is_ok());
        let parts = answer(&state);
        assert_eq!(parts.len(), 1);
        assert!(size(&parts[0]) <= 16 * 1024, "{} bytes", size(&parts[0]));
    }

    /// 400,000 partitions in the full tier, and a tenth of them, which still are several parts, in others.
    #[test]
    fn large_target_is_installed_in_parts_and_a_new_raft_leader_goes_on_from_them() {
        let is_full = std::env::var("TENURE_TEST_TIER").as_deref() == Ok("full");
        let partition_count = if is_full { 100_000 } else { 10_000 };
        let members = ["a", "b", "c"].map(|name| name.repeat(249));
        let mut state = group_of(4, partition_count, &members.each_ref().map(String::as_str));
        let id = GroupId::new("g").unwrap();
        let first = question(&state, &id, Measured::default()).unwrap().answer(false);
        assert!(first.len() > 4, "{} parts", first.len());
        first[..2].iter().for_each(|command| apply(&mut state, command));
        let epochs = |state: &State| -> BTreeMap<Partition, u64> {
            let partitions = only_group(state).partitions.iter();
            partitions.filter_map(|(at, state)| Some((*at, state.epoch?.get()))).collect()
        };
        let before = epochs(&state);
        assert!(!before.is_empty() && only_group(&state).target_epoch < only_group(&state).epoch);
        let rest = question(&state, &id, Measured::default()).unwrap().answer(false);
        assert_eq!(rest.len(), first.len() - 2);
        rest.iter().for_each(|command| apply(&mut state, command));
        let group = only_group(&state);
        assert_eq!(group.target_epoch, group.epoch);
        assert!(group.partitions.values().all(|state| state.ownership.owner().is_some()));
        let after = epochs(&state);
        assert!(before.iter().all(|(partition, epoch)| after[partition] == *epoch));
    }
}
