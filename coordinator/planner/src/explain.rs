//! Why a partition is where a plan has it, and what a plan as a whole changes.

use tenure_model::{MemberId, Partition};

use crate::Input;
use crate::layout::{Bound, Family, Layout, NOBODY, Place};
use crate::network::{Kind, Network};
use crate::owners::Owners;
use crate::prices::{Cost, Prices};
use crate::step::{Arc, Step};

/// Why a partition is where it is.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Explanation {
    /// Which one.
    pub partition: Partition,
    /// Who is to have it.
    pub owner: Option<MemberId>,
    /// What decided.
    pub reason: Reason,
    /// Who would be the next best, if anybody else may have it and has room.
    pub next_best: Option<Alternative>,
}

/// What decided where a partition goes; for a cost: the first, in the order of [`crate::plan`], by which the next best
/// owner is worse.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reason {
    /// An operator paused it.
    Paused,
    /// Nobody who may have partitions wants its topic.
    NotWanted,
    /// All who want its topic are full or cordoned.
    NoRoom,
    /// An operator pinned it.
    Pinned,
    /// It stays where it was, because it is frozen.
    Frozen,
    /// No other member may have it and has room.
    OnlyCandidate,
    /// The next best failed to acquire it.
    Avoided,
    /// Loads would be less even.
    Load,
    /// More partitions would change their owner.
    Moves,
    /// The next best is in a rack without a replica.
    Rack,
    /// Its topic would be spread less evenly.
    Topic,
    /// The next best is as good: a hash of names decided.
    Tie,
}

/// Another owner, and what it would cost to give the partition to it and change nothing else.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Alternative {
    /// Who.
    pub member: MemberId,
    /// What would be worse; below 0: better.
    pub cost: Cost,
}

/// How evenly a group's partitions are spread.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Evenness {
    /// Partitions without an owner that are not paused.
    pub unowned: u32,
    /// Partitions of the least loaded member that may have any.
    pub least: u32,
    /// Partitions of the most loaded member.
    pub most: u32,
    /// Over all topics, the sum of the largest count that a subscriber has less the smallest.
    pub within_topics: u32,
    /// Partitions whose owner is in a rack without a replica, while others are in one that has one.
    pub far: u32,
}

/// Says for each of `partitions` why `target` has it where it is. `target` is a plan of `input`; what is not a known
/// partition is left out.
#[must_use]
pub fn explain(input: &Input, target: &Owners, partitions: &[Partition]) -> Vec<Explanation> {
    let layout = Layout::new(input);
    let networks = crate::assign::networks(&layout, target, Prices::FEW_MOVES);
    let explain_one = |partition: &Partition| {
        let index = partition.index.get();
        let has = |(id, count): &(_, u32)| *id == partition.topic_id && index < *count;
        let at = layout.families.iter().position(|family| family.topics.iter().any(has))?;
        let family = &layout.families[at];
        let network =
            networks.iter().find(|network| family.indices(network.size).contains(&index))?;
        let owner = target.get(partition);
        let place_of = |member| {
            let is_it = |at: &u32| layout.members[*at as usize].0 == member;
            family.subscribers.iter().position(is_it).and_then(|place| u32::try_from(place).ok())
        };
        let place = owner.and_then(place_of).unwrap_or(NOBODY);
        let bound = family.bound.get(&index);
        let is_paused = bound.is_some_and(Bound::is_paused);
        let next_best = next_best(network, (at, family), index, place).filter(|_| !is_paused);
        let next_best = next_best.map(|(next, cost)| {
            let member = layout.members[family.subscribers[next as usize] as usize].0.clone();
            Alternative { member, cost }
        });
        let reason = reason(family, bound, place, next_best.as_ref());
        Some(Explanation { partition: *partition, owner: owner.cloned(), reason, next_best })
    };
    partitions.iter().filter_map(explain_one).collect()
}

/// The cheapest other owner of a unit that `place` has.
fn next_best(
    network: &Network,
    (family, known): (usize, &Family),
    index: u32,
    place: Place,
) -> Option<(Place, Cost)> {
    let avoid = known.bound.get(&index).map_or(&[][..], |bound| &bound.avoid);
    let near = known.nearness.set_of(index);
    let is_it = |kind: &Kind| (kind.family, kind.near) == (family, near) && kind.avoid == avoid;
    let (kind, _) = (0..).zip(&network.kinds).find(|(_, kind)| is_it(kind))?;
    let arc = |place: Place| Arc { kind, place };
    let member = |place: Place| known.subscribers[place as usize];
    let given = if place == NOBODY {
        -network.prices.unowned
    } else {
        network.cost(Step::Give(arc(place)))? + network.cost(Step::Lose(member(place)))?
    };
    let others = (0..).zip(&*known.subscribers).filter(|(other, _)| *other != place);
    let costs = others.filter_map(|(other, _)| {
        let taken =
            network.cost(Step::Take(arc(other)))? + network.cost(Step::Grow(member(other)))?;
        Some((given + taken, other))
    });
    costs.min().map(|(cost, other)| (other, network.prices.split(cost)))
}

fn reason(
    family: &Family,
    bound: Option<&Bound>,
    place: Place,
    next_best: Option<&Alternative>,
) -> Reason {
    if bound.is_some_and(Bound::is_paused) {
        return Reason::Paused;
    }
    if place == NOBODY {
        return if family.subscribers.is_empty() { Reason::NotWanted } else { Reason::NoRoom };
    }
    if let Some(bound) = bound.filter(|bound| bound.fixed == Some(place)) {
        return if bound.is_pinned() { Reason::Pinned } else { Reason::Frozen };
    }
    let Some(Alternative { cost, .. }) = next_best else { return Reason::OnlyCandidate };
    let levels = [
        (i64::from(cost.avoided), Reason::Avoided),
        (cost.load, Reason::Load),
        (i64::from(cost.moves), Reason::Moves),
        (i64::from(cost.far), Reason::Rack),
        (cost.topic, Reason::Topic),
    ];
    levels.into_iter().find(|(cost, _)| *cost > 0).map_or(Reason::Tie, |(_, reason)| reason)
}

/// How evenly `target` spreads the partitions of `input`; lines that cannot hold do not count.
#[must_use]
pub fn evenness(input: &Input, target: &Owners) -> Evenness {
    let layout = Layout::new(input);
    let (homes, _) = layout.homes(target);
    let mut loads = vec![None; layout.members.len()];
    let mut found = Evenness::default();
    for (family, homes) in layout.families.iter().zip(&homes) {
        let mut counts = vec![0_u32; family.subscribers.len()];
        for (index, home) in (0..).zip(homes) {
            let size = family.size(index);
            match counts.get_mut(*home as usize) {
                Some(count) => {
                    *count += size;
                    let near = family.nearness.set_of(index);
                    found.far += if family.nearness.is_far(near, *home) { size } else { 0 };
                }
                None if family.bound.get(&index).is_some_and(Bound::is_paused) => {}
                None => found.unowned += size,
            }
        }
        for (member, count) in family.subscribers.iter().zip(&counts) {
            *loads[*member as usize].get_or_insert(0) += count;
        }
        let (least, most) = (counts.iter().min(), counts.iter().max());
        found.within_topics += most.unwrap_or(&0) - least.unwrap_or(&0);
    }
    found.least = loads.iter().flatten().min().copied().unwrap_or(0);
    found.most = loads.iter().flatten().max().copied().unwrap_or(0);
    found
}
