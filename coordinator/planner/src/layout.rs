//! The input in numbers: members, *units* and who has them.
//!
//! A unit is one partition, or the partitions of one index of topics that are read together.

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::sync::Arc;

use tenure_model::{MemberId, Partition, PartitionIndex, TopicId, TopicName};

use crate::names::{Names, position};
pub(crate) use crate::owners::NOBODY;
use crate::owners::Owners;
use crate::racks::Nearness;
use crate::{Input, Member};

/// Position of a member in [`Layout::members`].
pub(crate) type MemberAt = u32;
/// Position of a member among the subscribers of a [`Family`].
pub(crate) type Place = u32;

/// One topic, or several that are read together.
pub(crate) struct Family {
    /// With their numbers of partitions, the largest first.
    pub(crate) topics: Vec<(TopicId, u32)>,
    /// Who may own units of it, sorted.
    pub(crate) subscribers: Rc<[MemberAt]>,
    /// Families with the same number here share their subscribers: most do, and what follows from them is found once.
    pub(crate) crowd: usize,
    /// Who has each unit and may keep it, by index.
    pub(crate) homes: Vec<Place>,
    /// The units that wishes bind, by index.
    pub(crate) bound: BTreeMap<u32, Bound>,
    /// Who is in a rack with a replica.
    pub(crate) nearness: Nearness,
}

/// What binds a unit.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Bound {
    pin: Option<Place>,
    pub(crate) is_frozen: bool,
    /// Members to avoid, sorted.
    pub(crate) avoid: Vec<Place>,
    /// The member that has to have it, after all wishes were weighed; [`NOBODY`] while it is paused.
    pub(crate) fixed: Option<Place>,
}

pub(crate) struct Layout<'a> {
    pub(crate) input: &'a Input,
    /// Members that are not draining, in the order that decides ties.
    pub(crate) members: Vec<(&'a MemberId, &'a Member)>,
    names: Names<&'a MemberId>,
    pub(crate) families: Vec<Family>,
    /// Lines of the present that cannot stay whatever is planned.
    pub(crate) void: Vec<Partition>,
    /// Partitions that each member has to have.
    pub(crate) fixed_loads: Vec<u32>,
}

impl<'a> Layout<'a> {
    pub(crate) fn new(input: &'a Input) -> Self {
        let able = input.members.iter().filter(|(_, member)| !member.draining);
        let ranked = able.map(|(id, member)| (tie_break(&input.group, id.as_str()), id, member));
        let mut ranked: Vec<_> = ranked.collect();
        ranked.sort_unstable_by_key(|(rank, id, _)| (*rank, *id));
        let members: Vec<_> = ranked.into_iter().map(|(_, id, member)| (id, member)).collect();
        let names = members.iter().map(|(id, _)| *id).collect();
        let fixed_loads = vec![0; members.len()];
        let families = families(input, &members);
        let mut layout = Self { input, members, names, families, void: Vec::new(), fixed_loads };
        let (homes, void) = layout.homes(&input.current);
        for (family, homes) in layout.families.iter_mut().zip(homes) {
            family.homes = homes;
        }
        layout.void = void;
        layout.bind();
        layout
    }

    /// Who has each unit by `owners` and may have it, for each family by index; and lines that cannot hold.
    pub(crate) fn homes(&self, owners: &Owners) -> (Vec<Vec<Place>>, Vec<Partition>) {
        // Whoever is no member here has the last place, which is nobody's.
        let stranger = position(self.members.len());
        let known = owners
            .members()
            .iter()
            .map(|id| self.names.get_index_of(id).map_or(stranger, position));
        let known: Vec<MemberAt> = known.collect();
        let mut places = vec![NOBODY; self.members.len() + 1];
        let mut crowd: Option<&Family> = None;
        let (mut all, mut void) = (Vec::new(), Vec::new());
        for family in &self.families {
            if crowd.is_none_or(|other| other.crowd != family.crowd) {
                let before = crowd.replace(family).map_or(&[][..], |other| &other.subscribers);
                before.iter().for_each(|member| places[*member as usize] = NOBODY);
                for (place, member) in (0..).zip(&*family.subscribers) {
                    places[*member as usize] = place;
                }
            }
            let rows = family.topics.iter().map(|(topic_id, partition_count)| {
                let home = |(index, owner): (u32, &u32)| {
                    let known = known.get(*owner as usize).filter(|_| index < *partition_count);
                    let place = known.map_or(NOBODY, |member| places[*member as usize]);
                    if place == NOBODY && *owner != NOBODY {
                        void.extend(partition(*topic_id, index));
                    }
                    place
                };
                let mut homes: Vec<Place> = (0..).zip(owners.row(*topic_id)).map(home).collect();
                homes.resize(*partition_count as usize, NOBODY);
                homes
            });
            let is_cordoned =
                |place: Place| self.members[family.subscribers[place as usize] as usize].1.cordoned;
            all.push(homes_of_units(rows.collect(), is_cordoned));
        }
        let strange = owners.topics().filter(|topic_id| !self.input.topics.contains_key(topic_id));
        for topic_id in strange {
            let owned = (0..).zip(owners.row(topic_id)).filter(|(_, owner)| **owner != NOBODY);
            void.extend(owned.filter_map(|(index, _)| partition(topic_id, index)));
        }
        (all, void)
    }

    /// Weighs pins and freezes against what members may have.
    fn bind(&mut self) {
        let Input { pins, frozen, paused, avoid, .. } = self.input;
        if pins.is_empty() && frozen.is_empty() && paused.is_empty() && avoid.is_empty() {
            return;
        }
        let mut family_of: BTreeMap<TopicId, usize> = BTreeMap::new();
        for (at, family) in self.families.iter().enumerate() {
            family_of.extend(family.topics.iter().map(|(topic_id, _)| (*topic_id, at)));
        }
        let (names, families) = (&self.names, &mut self.families);
        let mut with_unit = |partition: &Partition, change: &dyn Fn(&Family, &mut Bound)| {
            let Some(family) = family_of.get(&partition.topic_id) else { return };
            let family = &mut families[*family];
            let index = partition.index.get();
            if family.topics.iter().any(|(id, count)| *id == partition.topic_id && index < *count) {
                let mut bound = family.bound.remove(&index).unwrap_or_default();
                change(family, &mut bound);
                if bound != Bound::default() {
                    family.bound.insert(index, bound);
                }
            }
        };
        for (partition, member) in pins {
            with_unit(partition, &|family, bound| {
                bound.pin = bound.pin.or(place(names, family, member))
            });
        }
        for partition in frozen {
            with_unit(partition, &|_, bound| bound.is_frozen = true);
        }
        for partition in paused {
            with_unit(partition, &|_, bound| bound.fixed = Some(NOBODY));
        }
        for (partition, members) in avoid {
            with_unit(partition, &|family, bound| {
                bound
                    .avoid
                    .extend(members.iter().filter_map(|member| place(names, family, member)));
                bound.avoid.sort_unstable();
                bound.avoid.dedup();
            });
        }
        self.fix();
    }

    /// Gives each pinned and frozen unit its place: first pins that hold already, then other pins, then freezes.
    fn fix(&mut self) {
        for step in 0..3 {
            for family in &mut self.families {
                for (index, bound) in &mut family.bound {
                    let home = family.homes[*index as usize];
                    let wish = match step {
                        0 => bound.pin.filter(|pin| *pin == home),
                        1 => bound.pin,
                        _ => Some(home).filter(|home| bound.is_frozen && *home != NOBODY),
                    };
                    let Some(place) = wish.filter(|_| bound.fixed.is_none()) else { continue };
                    let at = family.subscribers[place as usize] as usize;
                    let member = self.members[at].1;
                    let load = self.fixed_loads[at] + size(&family.topics, *index);
                    let has_room = member.partitions_max.is_none_or(|max| load <= max);
                    if has_room && (place == home || !member.cordoned) {
                        bound.fixed = Some(place);
                        self.fixed_loads[at] = load;
                    }
                }
            }
        }
    }

    /// Whether some members are near to some units, and others far.
    pub(crate) fn has_far(&self) -> bool {
        self.families.iter().any(|family| !family.nearness.is_empty())
    }

    /// Whether `member` is far from a partition while others are near.
    pub(crate) fn is_far(&self, partition: &Partition, member: &MemberId) -> bool {
        let has = |family: &&Family| {
            family.topics.iter().any(|(topic_id, _)| *topic_id == partition.topic_id)
        };
        let Some(family) = self.families.iter().find(has) else { return false };
        let near = family.nearness.set_of(partition.index.get());
        near != 0
            && place(&self.names, family, member).is_none_or(|at| family.nearness.is_far(near, at))
    }

    /// Sizes that units have, the largest first.
    pub(crate) fn sizes(&self) -> BTreeSet<std::cmp::Reverse<u32>> {
        let largest = self.families.iter().map(|family| family.topics.len()).max().unwrap_or(0);
        (1..=u32::try_from(largest).unwrap_or(u32::MAX)).map(std::cmp::Reverse).collect()
    }
}

/// Of a unit of several partitions, who has most of them counts. The first row is the longest.
///
/// A cordoned member counts only if it has the whole unit, because it cannot receive the rest.
fn homes_of_units(mut rows: Vec<Vec<Place>>, is_cordoned: impl Fn(Place) -> bool) -> Vec<Place> {
    if rows.len() == 1 {
        return rows.remove(0);
    }
    let home = |index: usize| {
        let owners = rows.iter().filter_map(|row| row.get(index).copied());
        let size = owners.clone().count();
        let mut owners: Vec<Place> = owners.filter(|owner| *owner != NOBODY).collect();
        owners.sort_unstable();
        let alike = owners.chunk_by(|one, other| one == other).rev();
        let able = alike.filter(|alike| alike.len() == size || !is_cordoned(alike[0]));
        able.max_by_key(|alike| alike.len()).map_or(NOBODY, |alike| alike[0])
    };
    (0..rows[0].len()).map(home).collect()
}

fn place(names: &Names<&MemberId>, family: &Family, member: &MemberId) -> Option<Place> {
    let at = position(names.get_index_of(member)?);
    let place = family.subscribers.binary_search(&at).ok()?;
    u32::try_from(place).ok()
}

impl Bound {
    /// Whether nothing but who is near tells the unit from others.
    fn is_plain(&self) -> bool {
        self.fixed.is_none() && self.avoid.is_empty()
    }

    pub(crate) const fn is_paused(&self) -> bool {
        matches!(self.fixed, Some(NOBODY))
    }

    pub(crate) fn is_pinned(&self) -> bool {
        self.pin.is_some() && self.pin == self.fixed
    }
}

impl Family {
    /// The units of `indices` that nothing but who is near tells from others, with the set of those.
    pub(crate) fn plain_units(
        &self,
        indices: std::ops::Range<u32>,
    ) -> impl Iterator<Item = (u32, u8)> {
        let mut bound = self.bound.range(indices.clone()).peekable();
        let plain = indices.filter(move |index| {
            bound.next_if(|(at, _)| *at == index).is_none_or(|(_, bound)| bound.is_plain())
        });
        plain.map(|index| (index, self.nearness.set_of(index)))
    }

    /// Number of partitions of the unit `index`.
    pub(crate) fn size(&self, index: u32) -> u32 {
        size(&self.topics, index)
    }

    /// Indices of the units that have `size` partitions.
    pub(crate) fn indices(&self, size: u32) -> std::ops::Range<u32> {
        let count = |at: usize| self.topics.get(at).map_or(0, |(_, count)| *count);
        let size = size as usize;
        if size > self.topics.len() { 0..0 } else { count(size)..count(size - 1) }
    }
}

fn size(topics: &[(TopicId, u32)], index: u32) -> u32 {
    let with_index = topics.iter().take_while(|(_, count)| *count > index).count();
    u32::try_from(with_index).unwrap_or(u32::MAX)
}

pub(crate) fn partition(topic_id: TopicId, index: u32) -> Option<Partition> {
    Some(Partition { topic_id, index: PartitionIndex::new(index)? })
}

pub(crate) fn partitions_of(topic_id: TopicId) -> std::ops::RangeInclusive<Partition> {
    const FIRST: PartitionIndex = PartitionIndex::new(0).expect("0 is an index");
    const LAST: PartitionIndex =
        PartitionIndex::new(tenure_model::limits::TOPIC_PARTITIONS_MAX - 1)
            .expect("so is the last");
    Partition { topic_id, index: FIRST }..=Partition { topic_id, index: LAST }
}

fn families(input: &Input, members: &[(&MemberId, &Member)]) -> Vec<Family> {
    // Most members want the same topics, and share the list, which is read once.
    let mut by_wish: Vec<(*const BTreeSet<TopicName>, MemberAt)> =
        (0..).zip(members).map(|(at, (_, member))| (Arc::as_ptr(&member.topics), at)).collect();
    by_wish.sort_unstable();
    let mut names: Names<_> = input.topics.values().map(|topic| &topic.name).collect();
    let by_wish: Vec<_> = by_wish.chunk_by(|(one, _), (other, _)| one == other).collect();
    let mut wanted_by: Vec<Vec<usize>> = vec![Vec::new(); names.len()];
    for (wish, alike) in by_wish.iter().enumerate() {
        let topics = &members[alike[0].1 as usize].1.topics;
        for topic in topics.iter().filter_map(|topic| names.get_index_of(topic)) {
            wanted_by[topic].push(wish);
        }
    }
    let mut crowds: BTreeMap<&[usize], (usize, Rc<[MemberAt]>)> = BTreeMap::new();
    let mut together: BTreeMap<&TopicName, usize> = BTreeMap::new();
    for (set, topics) in input.co_partitioned.iter().enumerate() {
        together.extend(topics.iter().map(|topic| (topic, set)));
    }
    let mut of_set: BTreeMap<usize, usize> = BTreeMap::new();
    let mut families: Vec<Family> = Vec::new();
    for (topic_id, topic) in &input.topics {
        let wishes = &wanted_by[names.insert_full(&topic.name).0][..];
        let next = crowds.len();
        let (crowd, subscribers) = crowds.entry(wishes).or_insert_with(|| {
            let subscribers = wishes.iter().flat_map(|wish| by_wish[*wish]);
            let mut subscribers: Vec<_> = subscribers.map(|(_, member)| *member).collect();
            subscribers.sort_unstable();
            (next, subscribers.into())
        });
        let line = (*topic_id, topic.partition_count);
        let set = together.get(&topic.name);
        if let Some((set, at)) = set.and_then(|set| Some((set, *of_set.get(set)?))) {
            let family = &mut families[at];
            family.topics.push(line);
            if family.crowd != *crowd {
                let wants_both = |member: &&MemberAt| subscribers.binary_search(member).is_ok();
                let common = family.subscribers.iter().filter(wants_both);
                family.subscribers = common.copied().collect();
                // There are at most as many other crowds as topics.
                family.crowd = input.topics.len() + set;
            }
        } else {
            of_set.extend(set.map(|set| (*set, families.len())));
            families.push(Family {
                topics: vec![line],
                subscribers: Rc::clone(subscribers),
                crowd: *crowd,
                homes: Vec::new(),
                bound: BTreeMap::new(),
                nearness: Nearness::default(),
            });
        }
    }
    for family in &mut families {
        family.topics.sort_by_key(|(topic_id, count)| (std::cmp::Reverse(*count), *topic_id));
        family.nearness = Nearness::new(input, members, family);
    }
    families
}

/// A hash of both names (FNV-1a, then mixed): the same on every machine and in every version.
fn tie_break(group: &str, member: &str) -> u64 {
    let hash = const_fnv1a_hash::fnv1a_hash_str_64(&format!("{group}\0{member}"));
    let hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}
