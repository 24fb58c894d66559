//! Who has what.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Index;

use tenure_model::{MemberId, Partition, PartitionIndex, TopicId};

use crate::Move;
use crate::names::{Names, position};

/// No member.
pub(crate) const NOBODY: u32 = u32::MAX;

/// Partitions with their owners, in order. With a million of them, names and sorted maps would cost more than the plan: a
/// topic is a row of numbers.
#[derive(Clone, Default)]
pub struct Owners {
    members: Names<MemberId>,
    /// For each index the position of the owner in `members`, or [`NOBODY`].
    rows: BTreeMap<TopicId, Vec<u32>>,
    len: usize,
}

impl Owners {
    /// How many partitions have an owner.
    #[must_use]
    pub const fn len(&self) -> usize {
        self.len
    }

    /// Whether none has one.
    #[must_use]
    pub const fn is_empty(&self) -> bool {
        self.len == 0
    }

    /// Who has a partition.
    #[must_use]
    pub fn get(&self, partition: &Partition) -> Option<&MemberId> {
        let at = *self.row(partition.topic_id).get(partition.index.get() as usize)?;
        self.members.get_index(at as usize)
    }

    /// Whether somebody has a partition.
    #[must_use]
    pub fn contains_key(&self, partition: &Partition) -> bool {
        self.get(partition).is_some()
    }

    /// Gives a partition to a member.
    pub fn insert(&mut self, partition: Partition, member: MemberId) {
        let member = position(self.members.insert_full(member).0);
        let index = partition.index.get() as usize;
        let row = self.rows.entry(partition.topic_id).or_default();
        if row.len() <= index {
            row.resize(index + 1, NOBODY);
        }
        let before = std::mem::replace(&mut row[index], member);
        self.len += usize::from(before == NOBODY);
    }

    /// Takes a partition from whoever has it.
    pub fn remove(&mut self, partition: &Partition) {
        let row = self.rows.get_mut(&partition.topic_id);
        if let Some(owner) = row.and_then(|row| row.get_mut(partition.index.get() as usize)) {
            let before = std::mem::replace(owner, NOBODY);
            self.len -= usize::from(before != NOBODY);
        }
    }

    /// All partitions that have an owner, in order, with it.
    pub fn iter(&self) -> impl Iterator<Item = (Partition, &MemberId)> {
        let members = &self.members;
        self.rows.iter().flat_map(move |(topic_id, row)| {
            let owned = (0..).zip(row).filter(|(_, owner)| **owner != NOBODY);
            owned.filter_map(|(index, owner)| {
                let partition =
                    Partition { topic_id: *topic_id, index: PartitionIndex::new(index)? };
                Some((partition, &members[*owner as usize]))
            })
        })
    }

    /// Owners, in the order of their partitions.
    pub fn values(&self) -> impl Iterator<Item = &MemberId> {
        self.iter().map(|(_, member)| member)
    }

    /// Members that own or have owned something, by their numbers.
    pub(crate) const fn members(&self) -> &Names<MemberId> {
        &self.members
    }

    /// The owners of a topic's partitions, by index, as numbers. It may be shorter than the topic, or longer.
    pub(crate) fn row(&self, topic_id: TopicId) -> &[u32] {
        self.rows.get(&topic_id).map_or(&[], Vec::as_slice)
    }

    /// The number of a member.
    pub(crate) fn number(&mut self, member: &MemberId) -> u32 {
        let known = self.members.get_index_of(member);
        position(known.unwrap_or_else(|| self.members.insert_full(member.clone()).0))
    }

    /// Gives partitions of one topic, by their indices, to members, by their numbers, or to [`NOBODY`].
    pub(crate) fn change(
        &mut self,
        topic_id: TopicId,
        partition_count: u32,
        changes: impl Iterator<Item = (u32, u32)>,
    ) {
        let row = self.rows.entry(topic_id).or_default();
        row.resize(row.len().max(partition_count as usize), NOBODY);
        let (mut given, mut taken) = (0, 0);
        for (index, owner) in changes {
            let before = std::mem::replace(&mut row[index as usize], owner);
            given += usize::from(owner != NOBODY);
            taken += usize::from(before != NOBODY);
        }
        self.len = self.len + given - taken;
    }

    pub(crate) fn topics(&self) -> impl Iterator<Item = TopicId> {
        self.rows.keys().copied()
    }
}

/// The differences between who owns what and a target, sorted by partition.
#[must_use]
pub fn moves(current: &Owners, target: &Owners) -> Vec<Move> {
    let known = |member: &MemberId| current.members.get_index_of(member).map(position);
    let known: Vec<Option<u32>> = target.members().iter().map(known).collect();
    let mut moves = Vec::new();
    for topic_id in current.topics().chain(target.topics()).collect::<BTreeSet<_>>() {
        let (before, after) = (current.row(topic_id), target.row(topic_id));
        for index in 0..before.len().max(after.len()) {
            let from = before.get(index).copied().unwrap_or(NOBODY);
            let to = after.get(index).copied().unwrap_or(NOBODY);
            if (to == NOBODY && from == NOBODY) || known.get(to as usize) == Some(&Some(from)) {
                continue;
            }
            let Some(index) = u32::try_from(index).ok().and_then(PartitionIndex::new) else {
                break;
            };
            moves.push(Move {
                partition: Partition { topic_id, index },
                from: current.members().get_index(from as usize).cloned(),
                to: target.members().get_index(to as usize).cloned(),
            });
        }
    }
    moves
}

impl Extend<(Partition, MemberId)> for Owners {
    fn extend<I: IntoIterator<Item = (Partition, MemberId)>>(&mut self, lines: I) {
        lines.into_iter().for_each(|(partition, member)| self.insert(partition, member));
    }
}

impl FromIterator<(Partition, MemberId)> for Owners {
    fn from_iter<I: IntoIterator<Item = (Partition, MemberId)>>(lines: I) -> Self {
        let mut owners = Self::default();
        owners.extend(lines);
        owners
    }
}

impl Index<&Partition> for Owners {
    type Output = MemberId;

    fn index(&self, partition: &Partition) -> &MemberId {
        self.get(partition).expect("somebody has the partition")
    }
}

impl PartialEq for Owners {
    fn eq(&self, other: &Self) -> bool {
        self.len == other.len && moves(self, other).is_empty()
    }
}

impl Eq for Owners {}

impl fmt::Debug for Owners {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_map().entries(self.iter()).finish()
    }
}
