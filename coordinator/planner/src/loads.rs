//! Weighs partitions by what they do, where their number says little.
//!
//! To spread unequal loads in the best way is bin packing, which nobody solves at this size. So this starts from who has
//! what, and moves single units, or swaps two, between the most and the least loaded members until loads are even enough.

use std::collections::{BTreeMap, BTreeSet};

use tenure_model::Partition;
use tenure_model::limits::{GROUP_PARTITIONS_MAX, WEIGHT_MAX};

use crate::layout::{Family, Layout, MemberAt, NOBODY, Place, partitions_of};
use crate::names::position;
use crate::owners::Owners;
use crate::prices::{Prices, UNITS};
use crate::{Input, assign};

/// What partitions do, and what may move for it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Loads {
    /// What each partition does, in whatever unit; above 2^40 counts as that. Absent: as much as the others do on
    /// average. Empty: nothing is known, so nobody is relieved, and who has next to nothing gets a share by number.
    pub of: BTreeMap<Partition, u64>,
    /// A member is relieved once it has more than this, in percent of the lower bound: the larger of the mean load and the
    /// heaviest partition, which the most loaded member cannot be below. At least 100.
    pub act_percent: u32,
    /// How far it is relieved then, in the same percent. At least 100, and at most `act_percent`.
    pub repair_percent: u32,
    /// Partitions that came to their owner so lately that they do not move for load.
    pub resting: BTreeSet<Partition>,
    /// How many partitions may move for load; nothing: any number. Those without an owner do not count.
    pub moves_max: Option<u32>,
}

/// Largest load of one partition; the sum over a group fits 64 bits.
const LOAD_MAX: u64 = 1 << 40;

const _: () = assert!((GROUP_PARTITIONS_MAX as u64) < u64::MAX / LOAD_MAX);

/// Load of every partition where nothing is known.
const UNKNOWN_LOAD: u64 = 1000;

/// Members that are tried for one move, and units that are tried for one pair of members.
const MEMBERS_TRIED: usize = 32;
const UNITS_TRIED: usize = 32;

/// A move has to bring at least this part of what is wanted, or of what a partition does on average.
const LEAST_PART: u64 = 16;

/// Up to so many subscribers of a topic are compared with each other; among more, the least loaded members are looked
/// through until one of them subscribes.
const SUBSCRIBERS_COMPARED: usize = 64;

/// Share of the mean, in percent, below which a member gets more.
pub const STARVING_PERCENT: u32 = 50;

impl Loads {
    /// What a partition does on average.
    fn typical(&self) -> u64 {
        let known = self.of.values().map(|load| *load.min(&LOAD_MAX)).sum::<u64>();
        known.checked_div(self.of.len() as u64).unwrap_or(UNKNOWN_LOAD)
    }
}

/// Who should own what, by what partitions do.
pub(crate) fn plan(input: &Input, loads: &Loads) -> Owners {
    let is_first = loads.of.is_empty() && input.current.is_empty();
    let is_free = loads.moves_max.is_none() && loads.resting.is_empty();
    if is_first || is_free && are_equal(input, loads) {
        return assign::solve(input, Prices::FEW_MOVES);
    }
    let layout = Layout::new(input);
    let mut kept = Vec::new();
    assign::place_units(&layout, Prices::KEEP, |family, units| {
        kept.extend(units.iter().map(|(index, place)| (family, *index, *place)));
    });
    let mut balance = Balance::new(&layout, loads, &kept);
    balance.place_free_units();
    // Each time, members that found nobody may find somebody.
    while balance.relieve() | balance.fill() {}
    let changed = kept.into_iter().map(|(family, index, _)| (family, index));
    let changed: BTreeSet<(usize, u32)> = changed.chain(balance.moved_units()).collect();
    let mut target = assign::Target::new(&layout);
    for (at, family) in layout.families.iter().enumerate() {
        let indices = changed.range((at, 0)..=(at, u32::MAX)).map(|(_, index)| *index);
        let unit = |index| &balance.units[(balance.begins[at] + index) as usize];
        let units = indices.map(|index| (index, unit(index).place(family)));
        target.place(at, &units.collect::<Vec<_>>());
    }
    target.owners
}

/// Whether all partitions are known to do the same.
fn are_equal(input: &Input, loads: &Loads) -> bool {
    let mut known = loads.of.values();
    let Some(first) = known.next() else { return false };
    let count: usize = input.topics.values().map(|topic| topic.partition_count as usize).sum();
    known.all(|load| load == first) && loads.of.len() >= count
}

/// A partition, or several that are read together.
struct Unit {
    family: u32,
    index: u32,
    load: u64,
    /// Number of partitions.
    size: u32,
    /// Who gets it.
    owner: MemberAt,
    /// Who has it.
    home: MemberAt,
    /// It does not move for load.
    is_bound: bool,
    /// Nor does it once it has an owner.
    is_frozen: bool,
}

impl Unit {
    fn place(&self, family: &Family) -> Place {
        let place = family.subscribers.binary_search(&self.owner);
        place.ok().and_then(|place| u32::try_from(place).ok()).unwrap_or(NOBODY)
    }

    /// How many partitions change their owner, because this one leaves the member that gets it so far.
    const fn price(&self) -> u32 {
        if self.home != NOBODY && self.home == self.owner { self.size } else { 0 }
    }
}

#[derive(Default)]
struct Account {
    load: u64,
    /// Number of partitions.
    count: u32,
    /// What may move, by load.
    units: BTreeSet<(u64, u32)>,
}

/// Load of a member over its weight, in 1 / [`UNITS`].
type Share = u128;

struct Balance<'a> {
    layout: &'a Layout<'a>,
    loads: &'a Loads,
    units: Vec<Unit>,
    /// Position of each family's first unit.
    begins: Vec<u32>,
    accounts: Vec<Account>,
    /// Members by their share.
    order: BTreeSet<(Share, MemberAt)>,
    mean: Share,
    /// No plan gives the most loaded member less.
    bound: Share,
    /// What a partition does on average.
    typical: u64,
    moves_left: u32,
}

impl<'a> Balance<'a> {
    /// Takes over who has what, and what `kept` changes about it.
    fn new(layout: &'a Layout<'a>, loads: &'a Loads, kept: &[(usize, u32, Place)]) -> Self {
        let mut balance = Self {
            layout,
            loads,
            units: Vec::new(),
            begins: Vec::new(),
            accounts: layout.members.iter().map(|_| Account::default()).collect(),
            order: BTreeSet::new(),
            mean: 0,
            bound: 0,
            typical: loads.typical(),
            moves_left: loads.moves_max.unwrap_or(u32::MAX),
        };
        for (at, family) in layout.families.iter().enumerate() {
            balance.begins.push(position(balance.units.len()));
            balance.add_family(position(at), family);
        }
        for (family, index, place) in kept {
            let unit = (balance.begins[*family] + index) as usize;
            let owner = layout.families[*family].subscribers.get(*place as usize);
            balance.units[unit].owner = owner.copied().unwrap_or(NOBODY);
        }
        let mut movable = vec![Vec::new(); balance.accounts.len()];
        for (at, unit) in (0..).zip(&balance.units) {
            let Some(account) = balance.accounts.get_mut(unit.owner as usize) else { continue };
            account.load += unit.load;
            account.count += unit.size;
            if !unit.is_bound && !unit.is_frozen {
                movable[unit.owner as usize].push((unit.load, at));
            }
        }
        for (account, units) in balance.accounts.iter_mut().zip(movable) {
            account.units = units.into_iter().collect();
        }
        balance.measure();
        balance
    }

    fn add_family(&mut self, at: u32, family: &Family) {
        let first = self.units.len();
        for (index, home) in (0..).zip(&family.homes) {
            let home = family.subscribers.get(*home as usize).copied().unwrap_or(NOBODY);
            let bound = family.bound.get(&index);
            self.units.push(Unit {
                family: at,
                index,
                load: 0,
                size: family.size(index),
                owner: home,
                home,
                is_bound: bound.is_some_and(|bound| bound.fixed.is_some()),
                is_frozen: bound.is_some_and(|bound| bound.is_frozen),
            });
        }
        for (topic_id, partition_count) in &family.topics {
            let units = &mut self.units[first..][..*partition_count as usize];
            let mut known = self.loads.of.range(partitions_of(*topic_id)).peekable();
            for (index, unit) in (0..).zip(&mut *units) {
                let load = known.next_if(|(at, _)| at.index.get() == index).map(|(_, load)| *load);
                unit.load += load.unwrap_or(self.typical).min(LOAD_MAX);
            }
            for partition in self.loads.resting.range(partitions_of(*topic_id)) {
                if let Some(unit) = units.get_mut(partition.index.get() as usize) {
                    unit.is_bound = true;
                }
            }
        }
    }

    /// Sorts members by their shares, and finds what nothing can be below.
    fn measure(&mut self) {
        self.order = (0..position(self.accounts.len()))
            .map(|member| (self.share(member, self.accounts[member as usize].load), member))
            .collect();
        let able: BTreeSet<MemberAt> =
            self.layout.families.iter().flat_map(|family| &*family.subscribers).copied().collect();
        let weights: Vec<u128> = able.iter().map(|member| self.weight(*member)).collect();
        let owned = self.accounts.iter().map(|account| u128::from(account.load)).sum::<u128>();
        let heaviest = self.units.iter().filter(|unit| unit.owner != NOBODY).map(|unit| unit.load);
        let heaviest = u128::from(heaviest.max().unwrap_or(0));
        self.mean = owned * Self::UNITS / weights.iter().sum::<u128>().max(1);
        self.bound = self.mean.max(heaviest * Self::UNITS / weights.iter().max().unwrap_or(&1));
    }

    const UNITS: u128 = UNITS.unsigned_abs();

    fn weight(&self, member: MemberAt) -> u128 {
        u128::from(self.layout.members[member as usize].1.weight.clamp(1, WEIGHT_MAX))
    }

    fn share(&self, member: MemberAt, load: u64) -> Share {
        u128::from(load) * (Self::UNITS / self.weight(member))
    }

    /// The load with which a member has this share.
    fn load_at(&self, member: MemberAt, share: Share) -> u64 {
        u64::try_from(share * self.weight(member) / Self::UNITS).unwrap_or(u64::MAX)
    }

    fn load(&self, member: MemberAt) -> u64 {
        self.accounts[member as usize].load
    }

    /// Gives what nobody has now to the least loaded, the heaviest first.
    fn place_free_units(&mut self) {
        let is_free = |unit: &Unit| unit.home == NOBODY && unit.owner != NOBODY && !unit.is_bound;
        let mut free: Vec<u32> =
            (0..).zip(&self.units).filter(|(_, unit)| is_free(unit)).map(|(at, _)| at).collect();
        free.sort_by_key(|at| std::cmp::Reverse(self.units[*at as usize].load));
        let kept: Vec<MemberAt> = free.iter().map(|at| self.take_away(*at)).collect();
        // Room under caps was found for all of them together; whoever goes elsewhere leaves room behind.
        for (at, owner) in free.iter().zip(&kept) {
            self.accounts[*owner as usize].count += self.units[*at as usize].size;
        }
        for (at, owner) in free.into_iter().zip(kept) {
            let size = self.units[at as usize].size;
            self.accounts[owner as usize].count -= size;
            let unit = &self.units[at as usize];
            let family = &self.layout.families[unit.family as usize];
            let has_near = family.nearness.set_of(unit.index) != 0;
            let subscribers = &family.subscribers;
            let able = |member: &&MemberAt| self.can_take(**member, at, 0);
            let near = |member: &&MemberAt| has_near && self.is_near(**member, at) && able(member);
            let taker = if subscribers.len() <= SUBSCRIBERS_COMPARED {
                let share =
                    |member: &&MemberAt| (self.share(**member, self.load(**member)), **member);
                let near = subscribers.iter().filter(near).min_by_key(share);
                near.or_else(|| subscribers.iter().filter(able).min_by_key(share))
            } else {
                let mut members = self.order.iter().map(|(_, member)| member);
                let near = members.clone().take_while(|_| has_near).find(near);
                near.or_else(|| members.find(able))
            };
            self.give(taker.copied().unwrap_or(owner), at);
        }
    }

    /// Whether `member` may have `unit`, once it has given `freed` partitions.
    fn can_take(&self, member: MemberAt, unit: u32, freed: u32) -> bool {
        let unit = &self.units[unit as usize];
        let known = self.layout.members[member as usize].1;
        let family = &self.layout.families[unit.family as usize];
        let count = self.accounts[member as usize].count - freed + unit.size;
        let Ok(place) = family.subscribers.binary_search(&member) else { return false };
        !known.cordoned
            && known.partitions_max.is_none_or(|max| count <= max)
            && family
                .bound
                .get(&unit.index)
                .is_none_or(|bound| bound.avoid.binary_search(&position(place)).is_err())
    }

    /// Whether a unit would be with a near member where others are far, without loading that member more than is even
    /// enough.
    fn is_near(&self, member: MemberAt, unit: u32) -> bool {
        let unit = &self.units[unit as usize];
        let family = &self.layout.families[unit.family as usize];
        let near = family.nearness.set_of(unit.index);
        let limit = self.bound * u128::from(self.loads.repair_percent.max(100)) / 100;
        near != 0
            && self.share(member, self.load(member) + unit.load) <= limit
            && family
                .subscribers
                .binary_search(&member)
                .is_ok_and(|place| !family.nearness.is_far(near, position(place)))
    }

    /// Takes a unit from the member that gets it so far.
    fn take_away(&mut self, at: u32) -> MemberAt {
        let unit = &self.units[at as usize];
        let (owner, load, size) = (unit.owner, unit.load, unit.size);
        self.change_load(owner, |account| {
            account.load -= load;
            account.count -= size;
            account.units.remove(&(load, at));
        });
        owner
    }

    fn give(&mut self, to: MemberAt, at: u32) {
        let unit = &mut self.units[at as usize];
        let (load, size, is_frozen) = (unit.load, unit.size, unit.is_frozen);
        unit.owner = to;
        self.change_load(to, |account| {
            account.load += load;
            account.count += size;
            if !is_frozen {
                account.units.insert((load, at));
            }
        });
    }

    fn change_load(&mut self, member: MemberAt, change: impl FnOnce(&mut Account)) {
        self.order.remove(&(self.share(member, self.load(member)), member));
        change(&mut self.accounts[member as usize]);
        self.order.insert((self.share(member, self.load(member)), member));
    }

    /// Takes from the most loaded members what is too much, if that is worth it. Says whether anything moved.
    fn relieve(&mut self) -> bool {
        let percent = |percent: u32| self.bound * u128::from(percent.max(100)) / 100;
        let (act, repair) = (percent(self.loads.act_percent), percent(self.loads.repair_percent));
        if self.loads.of.is_empty() {
            return false;
        }
        let overloaded = self.order.range((act + 1, 0)..).rev().map(|(_, member)| *member);
        let mut has_moved = false;
        for from in overloaded.collect::<Vec<_>>() {
            while self.relieve_one(from, repair) {
                has_moved = true;
            }
        }
        has_moved
    }

    fn relieve_one(&mut self, from: MemberAt, limit: Share) -> bool {
        let wanted = self.load(from).saturating_sub(self.load_at(from, limit));
        let takers = self.order.iter().map(|(_, member)| *member).take(MEMBERS_TRIED);
        wanted > 0
            && takers.collect::<Vec<_>>().into_iter().any(|to| {
                let room = self.load_at(to, limit).saturating_sub(self.load(to));
                self.shift(from, to, wanted, room)
            })
    }

    /// Gives to members that have next to nothing, such as one that has just joined. Says whether anything moved.
    fn fill(&mut self) -> bool {
        let starving = self.mean * u128::from(STARVING_PERCENT) / 100;
        let slack = self.loads.repair_percent.clamp(100, 200 - STARVING_PERCENT) - 100;
        let goal = self.mean * u128::from(100 - slack) / 100;
        let poor = self.order.range(..(starving, 0)).map(|(_, member)| *member);
        let mut has_moved = false;
        for to in poor.collect::<Vec<_>>() {
            while self.fill_one(to, goal) {
                has_moved = true;
            }
        }
        has_moved
    }

    fn fill_one(&mut self, to: MemberAt, goal: Share) -> bool {
        let wanted = self.load_at(to, goal).saturating_sub(self.load(to));
        if wanted == 0 || self.layout.members[to as usize].1.cordoned {
            return false;
        }
        let givers = self.order.iter().rev().map(|(_, member)| *member).take(MEMBERS_TRIED);
        let givers: Vec<_> = givers.filter(|from| *from != to).collect();
        let own = self.share(to, self.load(to));
        // First from who has enough left; then from whoever has more than twice as much.
        [goal, 0].into_iter().any(|left| {
            let has_more =
                |from: &MemberAt| left > 0 || self.share(*from, self.load(*from)) > 2 * own;
            let givers: Vec<MemberAt> = givers.iter().copied().filter(has_more).collect();
            givers.iter().any(|from| {
                let spare = self.load(*from).saturating_sub(self.load_at(*from, left));
                let most = spare.min(self.half_difference(*from, to));
                self.shift(*from, to, wanted, most)
            })
        })
    }

    /// How much `from` can give until `to` has the same share.
    fn half_difference(&self, from: MemberAt, to: MemberAt) -> u64 {
        let (from_weight, to_weight) = (self.weight(from), self.weight(to));
        let more = u128::from(self.load(from)) * to_weight;
        let less = u128::from(self.load(to)) * from_weight;
        let half = more.saturating_sub(less) / (from_weight + to_weight);
        u64::try_from(half).unwrap_or(u64::MAX)
    }

    /// Brings load from one member to another: `wanted` if that can be, else less, and never more than `most`. One unit
    /// if that does; else two trade places.
    fn shift(&mut self, from: MemberAt, to: MemberAt, wanted: u64, most: u64) -> bool {
        if most == 0 || from == to {
            return false;
        }
        let least = (wanted.min(self.typical) / LEAST_PART).max(1);
        let can_go = |unit: u32| {
            self.units[unit as usize].price() <= self.moves_left && self.can_take(to, unit, 0)
        };
        let units = &self.accounts[from as usize].units;
        let first = |units: &mut dyn Iterator<Item = &(u64, u32)>| {
            units.take(UNITS_TRIED).map(|(_, unit)| *unit).find(|unit| can_go(*unit))
        };
        let one = if wanted <= most {
            first(&mut units.range((wanted, 0)..=(most, u32::MAX)))
        } else {
            None
        };
        let swap = |least| self.find_swap(from, to, least, wanted.max(least), most);
        let is_heavy = units.last().is_some_and(|(load, _)| *load > wanted);
        let whole = if one.is_none() && is_heavy { swap(wanted) } else { None };
        let (unit, back) = match (one, whole) {
            (Some(unit), _) => (unit, None),
            (None, Some((unit, back))) => (unit, Some(back)),
            (None, None) if least > most => return false,
            (None, None) => {
                let most = most.min(wanted);
                match first(&mut units.range((least, 0)..=(most, u32::MAX)).rev()) {
                    Some(unit) => (unit, None),
                    None => match swap(least) {
                        Some((unit, back)) => (unit, Some(back)),
                        None => return false,
                    },
                }
            }
        };
        for (unit, to) in [(Some(unit), to), (back, from)] {
            if let Some(unit) = unit {
                self.moves_left -= self.units[unit as usize].price();
                self.take_away(unit);
                self.give(to, unit);
            }
        }
        true
    }

    /// Two units that trade places and so bring `wanted`, or as much of it as can be: at least `least`, at most `most`.
    fn find_swap(
        &self,
        from: MemberAt,
        to: MemberAt,
        least: u64,
        wanted: u64,
        most: u64,
    ) -> Option<(u32, u32)> {
        if least > most {
            return None;
        }
        let price = |unit: u32| self.units[unit as usize].price();
        let size = |unit: u32| self.units[unit as usize].size;
        let can_swap = |one: u32, other: u32| {
            price(one) + price(other) <= self.moves_left
                && self.can_take(to, one, size(other))
                && self.can_take(from, other, size(one))
        };
        let others = &self.accounts[to as usize].units;
        let mut best: Option<(u64, u32, u32)> = None;
        for (load, unit) in self.accounts[from as usize].units.iter().rev().take(UNITS_TRIED) {
            let Some(heaviest) = load.checked_sub(least) else { break };
            let lightest = load.saturating_sub(most);
            let first = |others: &mut dyn Iterator<Item = &(u64, u32)>| {
                others.take(UNITS_TRIED).find(|(_, other)| can_swap(*unit, *other)).copied()
            };
            // The heaviest that brings all that is wanted, else the lightest that brings less.
            let whole = load.checked_sub(wanted).filter(|whole| *whole >= lightest);
            let other = whole
                .and_then(|whole| first(&mut others.range((lightest, 0)..=(whole, u32::MAX)).rev()))
                .or_else(|| first(&mut others.range((lightest, 0)..=(heaviest, u32::MAX))));
            let Some((other_load, other)) = other else { continue };
            let brought = (load - other_load).min(wanted);
            if best.is_none_or(|(most, ..)| brought > most) {
                best = Some((brought, *unit, other));
                if brought == wanted {
                    break;
                }
            }
        }
        best.map(|(_, unit, other)| (unit, other))
    }

    /// Units that do not stay where they are.
    fn moved_units(&self) -> impl Iterator<Item = (usize, u32)> {
        let moved = self.units.iter().filter(|unit| unit.owner != unit.home);
        moved.map(|unit| (unit.family as usize, unit.index))
    }
}
