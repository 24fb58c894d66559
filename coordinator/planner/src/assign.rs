//! From counts back to partitions.

use crate::layout::{Layout, NOBODY, Place, partition};
use crate::network::{Kind, Network, Units};
use crate::owners::Owners;
use crate::prices::Prices;
use crate::{Input, cycles, deal, direct};

pub(crate) fn solve(input: &Input, prices: Prices) -> Owners {
    let layout = Layout::new(input);
    let mut target = Target::new(&layout);
    let prices = prices.with_slack(input.rack_slack);
    place_units(&layout, prices, |family, units| target.place(family, units));
    target.owners
}

/// Calls `place` with units that may be elsewhere by the best plan: their family, and the index of each with who gets it.
pub(crate) fn place_units(
    layout: &Layout<'_>,
    prices: Prices,
    mut place: impl FnMut(usize, &[(u32, Place)]),
) {
    let mut units = Vec::new();
    for (at, family) in layout.families.iter().enumerate() {
        let fixed = family.bound.iter().filter_map(|(index, bound)| Some((*index, bound.fixed?)));
        units.clear();
        units.extend(fixed);
        place(at, &units);
    }
    let mut loads = layout.fixed_loads.clone();
    for std::cmp::Reverse(size) in layout.sizes() {
        let mut network = Network::new(layout, prices, size, &loads);
        deal::deal_out(layout, &mut network);
        direct::move_single_units(&mut network);
        cycles::cancel_cycles(&mut network);
        for kind in &network.kinds {
            units.clear();
            change_units(layout, &network, kind, &mut units);
            place(kind.family, &units);
        }
        loads = network.loads();
    }
}

/// Who has what once units are where they are to be.
pub(crate) struct Target<'a> {
    layout: &'a Layout<'a>,
    pub(crate) owners: Owners,
    /// The number of each member among the owners.
    members: Vec<u32>,
}

impl<'a> Target<'a> {
    /// As it is now, without lines that cannot hold.
    pub(crate) fn new(layout: &'a Layout<'a>) -> Self {
        let mut owners = layout.input.current.clone();
        layout.void.iter().for_each(|partition| owners.remove(partition));
        let members = layout.members.iter().map(|(id, _)| owners.number(id)).collect();
        Self { layout, owners, members }
    }

    pub(crate) fn place(&mut self, family: usize, units: &[(u32, Place)]) {
        let family = &self.layout.families[family];
        let to = |place: Place| {
            let member = family.subscribers.get(place as usize);
            member.map_or(NOBODY, |at| self.members[*at as usize])
        };
        for (topic_id, partition_count) in family.topics.iter().filter(|_| !units.is_empty()) {
            let units = units.iter().filter(|(index, _)| index < partition_count);
            let changes = units.map(|(index, place)| (*index, to(*place)));
            self.owners.change(*topic_id, *partition_count, changes);
        }
    }
}

/// Picks the units of one kind that go elsewhere, so that the counts come true: those that came last go first.
fn change_units(
    layout: &Layout<'_>,
    network: &Network,
    kind: &Kind,
    units: &mut Vec<(u32, Place)>,
) {
    let family = &layout.families[kind.family];
    let all = &kind.units;
    let is_same = kind.unowned == kind.homeless && all.iter().all(Units::are_same);
    // Of units that are several partitions, some may be with another member than the rest.
    if is_same && family.topics.len() == 1 {
        return;
    }
    let since = |index: u32| {
        let partitions = family
            .topics
            .iter()
            .filter_map(|(topic_id, _)| layout.input.since.get(&partition(*topic_id, index)?));
        partitions.max().copied().unwrap_or(0)
    };
    let mut leaving = Vec::new();
    let mut movers = Vec::with_capacity(kind.homeless as usize);
    let gives: Vec<bool> = all.iter().map(|units| units.count < units.held).collect();
    kind.for_each_run(layout, network.size, |first, homes| {
        for (index, home) in (first..).zip(homes) {
            match gives.get(*home as usize) {
                None => movers.push(index),
                Some(true) => leaving.push((*home, since(index), index)),
                Some(false) if family.topics.len() > 1 => units.push((index, *home)),
                Some(false) => {}
            }
        }
    });
    let homeless_count = movers.len();
    leaving.sort_unstable_by(|one, other| other.cmp(one));
    let mut last = (NOBODY, 0);
    for (home, _, index) in leaving {
        last = if last.0 == home { (home, last.1 + 1) } else { (home, 1) };
        let given = all[home as usize].held - all[home as usize].count;
        if last.1 <= given {
            movers.push(index);
        } else if family.topics.len() > 1 {
            units.push((index, home));
        }
    }
    // What has an owner is served first.
    movers.rotate_left(homeless_count);
    units.reserve(movers.len());
    let mut movers = movers.into_iter();
    for (place, Units { held, count }) in (0..).zip(all) {
        let taken = movers.by_ref().take(count.saturating_sub(*held) as usize);
        units.extend(taken.map(|index| (index, place)));
    }
    units.extend(movers.map(|index| (index, NOBODY)));
}

/// One network for each size of units, with the counts of `target`.
pub(crate) fn networks(layout: &Layout<'_>, target: &Owners, prices: Prices) -> Vec<Network> {
    let (placed, _) = layout.homes(target);
    let mut loads = layout.fixed_loads.clone();
    let network = |std::cmp::Reverse(size)| {
        let mut network = Network::new(layout, prices, size, &loads);
        network.place(layout, &placed);
        loads = network.loads();
        network
    };
    layout.sizes().into_iter().map(network).collect()
}

pub(crate) fn is_optimal(input: &Input, target: &Owners, prices: Prices) -> bool {
    let layout = Layout::new(input);
    let (placed, void) = layout.homes(target);
    let is_bound = layout.families.iter().zip(&placed).all(|(family, placed)| {
        let mut fixed = family.bound.iter().filter_map(|(at, bound)| Some((at, bound.fixed?)));
        fixed.all(|(index, place)| placed[*index as usize] == place)
    });
    is_bound
        && void.is_empty()
        && networks(&layout, target, prices.with_slack(input.rack_slack)).iter().all(|network| {
            network.has_fewest_moves(&layout, &placed)
                && network.is_within_caps()
                && cycles::is_optimal(network)
        })
}
