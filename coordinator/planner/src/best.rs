//! The few moves of a rebalance that gain most.
//!
//! Totals are even already, so that single moves gain nothing: what one member takes it has to give something for. So
//! moves are taken in *ways*, from member to member, each of which makes topics more even and leaves totals as even.

use std::collections::{BTreeMap, BTreeSet};

use tenure_model::{MemberId, Partition, TopicId};

use crate::layout::Layout;
use crate::loads::Loads;
use crate::owners::{Owners, moves};
use crate::prices::{Prices, UNITS};
use crate::{Input, loads, plan};

/// Longest way that is looked at, in units.
const WAY_MAX: usize = 8;

/// Units that a way may begin with: those that gain most by themselves.
const STARTS_MAX: usize = 200;

/// What a way costs: totals, then far members, then topics. Below 0: it gains.
type Cost = (i128, i128, i128);

/// A unit that goes elsewhere: one partition, or those of one index of topics that are read together.
struct Step {
    partitions: Vec<Partition>,
    from: usize,
    to: usize,
    /// How many far members more, 1 at most.
    far: i128,
}

pub(crate) fn rebalance(input: &Input, moves_max: usize) -> Owners {
    let due = plan(input);
    if let Some(loads) = &input.loads {
        let moves_max = Some(u32::try_from(moves_max).unwrap_or(u32::MAX));
        let act_percent = loads.repair_percent;
        // What a plan moves anyway does not count.
        let due = Input { current: due, ..input.clone() };
        return loads::plan(&due, &Loads { act_percent, moves_max, ..loads.clone() });
    }
    let wanted = crate::rebalance(input);
    let mut counts = Counts::new(input, &due);
    let mut steps = counts.steps(&due, &wanted);
    if steps.iter().map(|step| step.partitions.len()).sum::<usize>() <= moves_max {
        return wanted;
    }
    let (mut chosen, mut left) = (due, moves_max);
    while let Some(way) = counts.best_way(&steps, left) {
        for at in &way {
            let step = &steps[*at];
            counts.pass(step, false);
            left -= step.partitions.len();
            let to = counts.members[step.to].0;
            chosen.extend(step.partitions.iter().map(|partition| (*partition, to.clone())));
        }
        let way: BTreeSet<usize> = way.into_iter().collect();
        let mut at = 0..;
        steps.retain(|_| at.next().is_none_or(|at| !way.contains(&at)));
    }
    chosen
}

/// How many partitions members have.
struct Counts<'a> {
    input: &'a Input,
    members: Vec<(&'a MemberId, i128, u32)>,
    loads: Vec<u32>,
    by_topic: BTreeMap<(TopicId, usize), u32>,
    /// Says who is near what; nothing where that makes no difference.
    layout: Option<Layout<'a>>,
    /// What a far member counts for among totals.
    slack: i128,
}

impl<'a> Counts<'a> {
    fn new(input: &'a Input, target: &Owners) -> Self {
        let members = input.members.iter().map(|(name, member)| {
            let price = UNITS / i128::from(member.weight.max(1));
            (name, price, member.partitions_max.unwrap_or(u32::MAX))
        });
        let members: Vec<_> = members.collect();
        let prices = Prices::EVEN_TOPICS.with_slack(input.rack_slack);
        let mut counts = Self {
            input,
            loads: vec![0; members.len()],
            members,
            by_topic: BTreeMap::new(),
            layout: Some(Layout::new(input)).filter(Layout::has_far),
            slack: prices.slack / prices.load,
        };
        for (partition, member) in target.iter() {
            if let Some(at) = counts.position(member) {
                counts.loads[at] += 1;
                *counts.by_topic.entry((partition.topic_id, at)).or_default() += 1;
            }
        }
        counts
    }

    fn position(&self, member: &MemberId) -> Option<usize> {
        self.members.binary_search_by_key(&member, |(name, ..)| *name).ok()
    }

    /// What differs between two targets, apart from what has no owner in one of them.
    fn steps(&self, from: &Owners, to: &Owners) -> Vec<Step> {
        let mut units: BTreeMap<(usize, u32), Step> = BTreeMap::new();
        for step in moves(from, to) {
            let place = |member: &Option<MemberId>| self.position(member.as_ref()?);
            let (Some(from), Some(to)) = (place(&step.from), place(&step.to)) else { continue };
            let topic = self.input.topics.get(&step.partition.topic_id).map(|topic| &topic.name);
            let is_in = |set: &BTreeSet<_>| topic.is_some_and(|topic| set.contains(topic));
            let alone = self.input.co_partitioned.len() + units.len();
            let set = self.input.co_partitioned.iter().position(is_in).unwrap_or(alone);
            let unit = units.entry((set, step.partition.index.get()));
            let new = Step { partitions: vec![], from, to, far: 0 };
            unit.or_insert(new).partitions.push(step.partition);
        }
        let far = |partition: &Partition, member: usize| {
            let is_far = |layout: &Layout<'_>| layout.is_far(partition, self.members[member].0);
            i128::from(self.layout.as_ref().is_some_and(is_far))
        };
        let mut units: Vec<Step> = units.into_values().collect();
        for step in &mut units {
            step.far = far(&step.partitions[0], step.to) - far(&step.partitions[0], step.from);
        }
        units
    }

    /// Moves a unit, or moves it back. Gives what that costs.
    fn pass(&mut self, step: &Step, back: bool) -> Cost {
        let (from, to) = if back { (step.to, step.from) } else { (step.from, step.to) };
        let mut cost = (0, 0, 0);
        for partition in &step.partitions {
            for (member, is_gain) in [(from, false), (to, true)] {
                let price = self.members[member].1;
                let topic = self.by_topic.entry((partition.topic_id, member)).or_default();
                cost.0 += change(&mut self.loads[member], is_gain) * price;
                cost.2 += change(topic, is_gain) * price;
            }
        }
        cost.1 = if back { -step.far } else { step.far };
        cost.0 += cost.1 * self.slack;
        cost
    }

    /// The way that gains most for each partition that moves.
    fn best_way(&mut self, steps: &[Step], moves_max: usize) -> Option<Vec<usize>> {
        let mut by_from: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (at, step) in steps.iter().enumerate() {
            by_from.entry(step.from).or_default().push(at);
        }
        let alone = |counts: &mut Self, at: usize| {
            let cost = counts.pass(&steps[at], false);
            counts.pass(&steps[at], true);
            (cost, at)
        };
        let mut starts: Vec<(Cost, usize)> = (0..steps.len()).map(|at| alone(self, at)).collect();
        starts.sort_unstable();
        starts.truncate(STARTS_MAX);
        let mut best: Option<(Cost, Vec<usize>)> = None;
        for (_, start) in starts {
            let (mut way, mut sum, mut size) = (Vec::new(), (0, 0, 0), 0);
            let mut next = Some(start);
            while let Some(at) = next.filter(|_| way.len() < WAY_MAX) {
                size += steps[at].partitions.len();
                if size > moves_max {
                    break;
                }
                let cost = self.pass(&steps[at], false);
                sum = (sum.0 + cost.0, sum.1 + cost.1, sum.2 + cost.2);
                way.push(at);
                let each = i128::try_from(size).unwrap_or(1);
                let each = (sum.0, sum.1 * UNITS / each, sum.2 / each);
                let is_better = best.as_ref().is_none_or(|(most, _)| each < *most);
                if sum < (0, 0, 0) && sum.0 <= 0 && is_better && self.is_within_caps(&way, steps) {
                    best = Some((each, way.clone()));
                }
                let onward = by_from.get(&steps[at].to).into_iter().flatten().copied();
                let onward: Vec<usize> = onward.filter(|at| !way.contains(at)).collect();
                next = onward.into_iter().map(|at| alone(self, at)).min().map(|(_, at)| at);
            }
            for at in way.into_iter().rev() {
                self.pass(&steps[at], true);
            }
        }
        best.map(|(_, way)| way)
    }

    fn is_within_caps(&self, way: &[usize], steps: &[Step]) -> bool {
        way.iter().all(|at| self.loads[steps[*at].to] <= self.members[steps[*at].to].2)
    }
}

/// Counts one more or one less; gives the difference of the squares.
fn change(count: &mut u32, is_gain: bool) -> i128 {
    let before = i128::from(*count);
    if is_gain {
        *count += 1;
        2 * before + 1
    } else {
        *count -= 1;
        1 - 2 * before
    }
}
