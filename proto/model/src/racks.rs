//! Where the replicas of partitions are.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::limits::{NAME_BYTES_MAX, RACK_SETS_MAX, REPLICA_RACKS_MAX};

/// The label that names a member's rack.
pub const RACK_LABEL: &str = "rack";

/// In which racks the replicas of a topic's partitions are.
///
/// Most partitions share their racks with others, so that each set of racks is kept once, and one byte for each partition.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaRacks {
    /// In the order in which partitions use them.
    sets: Vec<BTreeSet<String>>,
    /// Position of each partition's set. What is beyond the end is not known.
    positions: Vec<u8>,
}

impl ReplicaRacks {
    /// Takes the racks of each partition, in order. An empty set means that they are unknown.
    ///
    /// Where partitions have more than [`RACK_SETS_MAX`] different sets, the later ones count as not known, and so does a
    /// set with more than [`REPLICA_RACKS_MAX`] racks or with a name that no member can have.
    #[must_use]
    pub fn new(partitions: impl IntoIterator<Item = BTreeSet<String>>) -> Self {
        let mut known: BTreeMap<BTreeSet<String>, u8> = BTreeMap::new();
        let mut racks = Self::default();
        let mut known_count = 0;
        for mut set in partitions {
            let is_name = |name: &String| (1..=NAME_BYTES_MAX).contains(&name.len());
            if set.len() > REPLICA_RACKS_MAX || !set.iter().all(is_name) {
                set.clear();
            }
            // One place is kept for what is not known.
            if !known.contains_key(&set) && known.len() + 1 >= RACK_SETS_MAX {
                set.clear();
            }
            let next = u8::try_from(known.len()).unwrap_or(u8::MAX);
            let is_known = !set.is_empty();
            let position = *known.entry(set).or_insert_with_key(|set| {
                racks.sets.push(set.clone());
                next
            });
            racks.positions.push(position);
            if is_known {
                known_count = racks.positions.len();
            }
        }
        if known_count == 0 {
            return Self::default();
        }
        racks
    }

    /// Rebuilds the value from [`ReplicaRacks::sets`] and [`ReplicaRacks::positions`]. Returns `None` if they are
    /// inconsistent or exceed the limits.
    #[must_use]
    pub fn from_parts(sets: Vec<BTreeSet<String>>, positions: Vec<u8>) -> Option<Self> {
        let is_name = |name: &String| (1..=NAME_BYTES_MAX).contains(&name.len());
        let fits = sets.len() <= RACK_SETS_MAX
            && sets.iter().all(|set| set.len() <= REPLICA_RACKS_MAX && set.iter().all(is_name))
            && positions.iter().all(|position| usize::from(*position) < sets.len());
        fits.then_some(Self { sets, positions })
    }

    /// Whether nothing is known of any partition.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.positions.is_empty()
    }

    /// About how many bytes it has in a message or an entry.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        let names = self.sets.iter().flatten().map(|rack| rack.len() + 8);
        self.positions.len() + self.sets.len() * 8 + names.sum::<usize>()
    }

    /// The different sets of racks.
    #[must_use]
    pub fn sets(&self) -> &[BTreeSet<String>] {
        &self.sets
    }

    /// For each partition, the position of its set.
    #[must_use]
    pub fn positions(&self) -> &[u8] {
        &self.positions
    }

    /// The racks of one partition, or `None` if they are unknown.
    #[must_use]
    pub fn of(&self, index: u32) -> Option<&BTreeSet<String>> {
        let position = self.positions.get(usize::try_from(index).ok()?)?;
        self.sets.get(usize::from(*position)).filter(|set| !set.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn set(names: &str) -> BTreeSet<String> {
        names.split_whitespace().map(str::to_owned).collect()
    }

    #[test]
    fn each_set_of_racks_is_kept_once() {
        let racks = ReplicaRacks::new(["a b", "b c", "", "b a", "b c"].map(set));
        assert_eq!((racks.sets().len(), racks.positions()), (3, &[0, 1, 2, 0, 1][..]));
        assert_eq!((racks.of(3), racks.of(2), racks.of(5)), (Some(&set("a b")), None, None));
        assert!(ReplicaRacks::new(["", ""].map(set)).is_empty());
        let (sets, positions) = (racks.sets().to_vec(), racks.positions().to_vec());
        assert_eq!(ReplicaRacks::from_parts(sets.clone(), positions), Some(racks));
        assert_eq!(ReplicaRacks::from_parts(sets, vec![0, 3]), None);
    }

    #[test]
    fn what_does_not_fit_counts_as_not_known() {
        let many = ReplicaRacks::new((0..1000).map(|at| set(&format!("r{at}"))));
        assert_eq!(many.sets().len(), RACK_SETS_MAX);
        assert!(many.of(0).is_some() && many.of(999).is_none() && many.positions().len() == 1000);
        let crowd = (0..=REPLICA_RACKS_MAX).map(|at| format!("r{at}")).collect();
        let odd = ReplicaRacks::new([set("a"), crowd, set(&"x".repeat(250))]);
        assert!(odd.of(0).is_some() && odd.of(1).is_none() && odd.of(2).is_none());
    }
}
