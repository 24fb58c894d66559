//! What a process has done with each partition. The coordinator compares new members with settled ones by it.

use std::collections::BTreeMap;

use tenure_model::Partition;
use tenure_model::limits::PARTITION_TOTALS_MAX;
use tenure_proto::convert::partition_to_wire;
use tenure_proto::v1;

use super::times::Spent;

/// The totals of a partition outlast its grant, so that a new Raft leader learns its past. Beyond the limit, they are a
/// sample.
#[derive(Debug, Default)]
pub struct Totals(BTreeMap<Partition, v1::PartitionTotals>);

impl Totals {
    /// Counts records from the topic, of which `setback_count` were rejected or deferred.
    pub fn add_records(&mut self, partition: Partition, count: u64, setback_count: u64) {
        if let Some(totals) = self.of(partition) {
            totals.records += count;
            totals.setbacks += setback_count;
        }
    }

    /// Counts a successful call or `before` step.
    pub fn add_call(&mut self, partition: Partition, spent: Spent) {
        self.add_calls(partition, spent.records.min(1), spent);
    }

    /// Counts `count` successful calls, which together have taken `spent`.
    pub fn add_calls(&mut self, partition: Partition, count: u64, spent: Spent) {
        if let Some(totals) = self.of(partition) {
            totals.calls += count;
            totals.busy_us += u64::try_from(spent.total().as_micros()).unwrap_or(0);
        }
    }

    /// Returns the report, after it has made room by forgetting partitions that have moved.
    pub fn report(&mut self, is_owned: impl Fn(&Partition) -> bool) -> Vec<v1::PartitionTotals> {
        if self.0.len() == PARTITION_TOTALS_MAX {
            self.0.retain(|partition, _| is_owned(partition));
        }
        self.0.values().cloned().collect()
    }

    fn of(&mut self, partition: Partition) -> Option<&mut v1::PartitionTotals> {
        let has_room = self.0.len() < PARTITION_TOTALS_MAX || self.0.contains_key(&partition);
        let new = || v1::PartitionTotals {
            partition: Some(partition_to_wire(partition)),
            ..Default::default()
        };
        has_room.then(|| self.0.entry(partition).or_insert_with(new))
    }
}
