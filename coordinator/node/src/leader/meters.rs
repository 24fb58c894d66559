//! Counts records from positions that are looked at now and then.

use std::collections::BTreeMap;

use tenure_model::{ClusterTime, GroupId, Partition};

/// What the raft leader knows of loads.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupLoads {
    pub(super) groups: BTreeMap<GroupId, GroupLoad>,
    pub(super) next_look: ClusterTime,
}

/// What the raft leader knows of the load of one group.
#[derive(Clone, Debug, Default)]
pub(super) struct GroupLoad {
    pub(super) meter: Meter,
    /// Moves that the last plan for load was allowed and has not made; nothing while the group is even.
    pub(super) moves_left: Option<u64>,
    /// Whether the group was not even at the last look, although all moves were made that were allowed.
    pub(super) is_held_up: bool,
}

/// Looks within one window.
pub(super) const LOOKS: usize = 5;

/// A group whose members process fewer records than this each within a window, on average, is idle: where they differ, it
/// is noise.
const IDLE_RECORDS: u64 = 400;

/// A partition that does nothing counts as much as this part of the average one, so that no member gets all of those.
const IDLE_PART: u64 = 8;

/// Where a partition was at the last looks.
#[derive(Clone, Debug)]
struct Progress {
    /// The newest first.
    positions: [u64; LOOKS + 1],
    next: u64,
    /// How many of them are real.
    look_count: usize,
    /// Looks since its owner last named it.
    unheard_count: usize,
}

/// Counts the records of one group.
#[derive(Clone, Debug, Default)]
pub struct Meter(BTreeMap<Partition, Progress>);

impl Meter {
    /// Counts a partition anew from the next position that is heard.
    pub fn forget(&mut self, partition: Partition) {
        self.0.remove(&partition);
    }

    /// Takes in how far the owner of a partition is.
    pub fn hear(&mut self, partition: Partition, position: u64) {
        let progress = self.0.entry(partition).or_insert_with(|| Progress {
            positions: [position; LOOKS + 1],
            next: position,
            look_count: 0,
            unheard_count: 0,
        });
        // The last owner's word and the next one's may come within one look.
        let is_second = std::mem::take(&mut progress.unheard_count) == 0;
        progress.next = if is_second { progress.next.max(position) } else { position };
    }

    /// Ends a look: what was not heard since the last one stands still.
    pub fn look(&mut self) {
        for progress in self.0.values_mut() {
            progress.positions.rotate_right(1);
            progress.positions[0] = progress.next;
            progress.look_count = (progress.look_count + 1).min(LOOKS + 1);
            progress.unheard_count += 1;
        }
        self.0.retain(|_, progress| progress.unheard_count <= LOOKS);
    }

    /// Records that each partition went on within the last window; only those that are known for a whole one.
    pub fn records(&self) -> impl Iterator<Item = (Partition, u64)> {
        let known = self.0.iter().filter(|(_, progress)| progress.look_count > LOOKS);
        known.map(|(partition, progress)| {
            let [newest, .., oldest] = progress.positions;
            // Somebody may have reset the offset.
            (*partition, newest.saturating_sub(oldest))
        })
    }

    /// What partitions weigh; nothing where that is not known, or the group is idle.
    pub fn loads(&self, member_count: usize) -> BTreeMap<Partition, u64> {
        let mut loads: BTreeMap<Partition, u64> = self.records().collect();
        let sum = loads.values().fold(0_u64, |sum, records| sum.saturating_add(*records));
        if sum < IDLE_RECORDS.saturating_mul(member_count as u64) {
            return BTreeMap::new();
        }
        let idle = sum / loads.len().max(1) as u64 / IDLE_PART + 1;
        loads.values_mut().for_each(|load| *load = load.saturating_add(idle));
        loads
    }
}
