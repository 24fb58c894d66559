//! How long each partition has been without progress. The time belongs to the partition, so a new owner does not restart it.
//!
//! | a sample shows                                   | the wait                              |
//! |--------------------------------------------------|---------------------------------------|
//! | a higher committed offset                        | ends                                  |
//! | [`Evidence::NothingWaits`]                       | ends                                  |
//! | [`Evidence::Active`], for `ACTIVE_PROVES_MS`     | ends                                  |
//! | [`Evidence::Active`], for a shorter time         | continues, but does not start         |
//! | [`Evidence::Missing`]                            | starts or continues                   |

use std::collections::BTreeMap;

use tenure_model::{Partition, TopicId};

/// A member reports a lack of progress only after this time.
pub const STILL_REPORTED_MS: u64 = 5_000;

/// The shortest time without progress that is a problem. With a heartbeat's delay, it is reported within 30 s.
pub const NO_PROGRESS_MS_MIN: u64 = 20_000;

/// A new owner looks active until it has reported otherwise, which takes the time above and a heartbeat.
const ACTIVE_PROVES_MS: u64 = STILL_REPORTED_MS + 7_000;

/// What one sample shows about a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Evidence {
    /// A fresh end offset shows that all is committed, or no progress is expected.
    NothingWaits,
    /// Its owner runs it and reports no delay.
    Active,
    /// It has no running owner, or its owner has made no progress for `for_ms`.
    Missing { for_ms: u64 },
}

/// One partition in one sample.
#[derive(Clone, Copy, Debug)]
pub struct Sample {
    pub partition: Partition,
    /// Includes the records that are finished beyond the offset.
    pub committed: Option<u64>,
    pub evidence: Evidence,
}

/// The partitions of one group. Times are on the monotonic clock of this node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Waits {
    /// Ordered by partition.
    partitions: Vec<(Partition, Tracked)>,
    /// The last commit in each topic.
    topics: BTreeMap<TopicId, u64>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Tracked {
    committed: Option<u64>,
    committed_at: Option<u64>,
    waiting_since: Option<u64>,
    active_since: Option<u64>,
}

impl Tracked {
    fn is_passed_by(&self, committed: Option<u64>) -> bool {
        self.committed.is_some() && committed > self.committed
    }

    fn after(mut self, sample: Sample, now_ms: u64) -> Self {
        if self.is_passed_by(sample.committed) {
            (self.committed_at, self.waiting_since) = (Some(now_ms), None);
        }
        self.committed = sample.committed.or(self.committed);

        let active_since = self.active_since.take().unwrap_or(now_ms);
        match sample.evidence {
            Evidence::NothingWaits => self.waiting_since = None,
            Evidence::Active => {
                self.active_since = Some(active_since);
                self.waiting_since.take_if(|_| now_ms - active_since >= ACTIVE_PROVES_MS);
            }
            Evidence::Missing { for_ms } => {
                self.waiting_since.get_or_insert(now_ms.saturating_sub(for_ms));
            }
        }
        self
    }
}

impl Waits {
    /// The waits after `samples`, which are ordered by partition. Other partitions are dropped.
    #[must_use]
    pub fn after(&self, samples: Vec<Sample>, now_ms: u64) -> Self {
        let mut next = Self::default();
        for sample in samples {
            let tracked = self.get(sample.partition).unwrap_or_default().after(sample, now_ms);
            if let Some(at) = tracked.committed_at {
                let newest = next.topics.entry(sample.partition.topic_id).or_default();
                *newest = at.max(*newest);
            }
            next.partitions.push((sample.partition, tracked));
        }
        next
    }

    /// How long a partition has waited, unless `committed` is newer than the last sample and ends the wait.
    pub fn of(&self, partition: Partition, committed: Option<u64>, now_ms: u64) -> Option<u64> {
        let tracked = self.get(partition).filter(|tracked| !tracked.is_passed_by(committed))?;
        Some(now_ms.saturating_sub(tracked.waiting_since?))
    }

    /// The partitions that have waited for at least `bound_ms`, the longest wait first.
    pub fn longer_than(&self, bound_ms: u64, now_ms: u64) -> Vec<Partition> {
        let mut found = Vec::new();
        for (partition, tracked) in &self.partitions {
            let since = tracked.waiting_since;
            let since = since.filter(|since| now_ms.saturating_sub(*since) >= bound_ms);
            found.extend(since.map(|since| (since, *partition)));
        }
        found.sort_unstable();
        found.into_iter().map(|(_, partition)| partition).collect()
    }

    /// How long ago a partition's offset last advanced.
    pub fn commit_age(&self, partition: Partition, now_ms: u64) -> Option<u64> {
        Some(now_ms.saturating_sub(self.get(partition)?.committed_at?))
    }

    /// How long ago the offset of any partition of a topic last advanced.
    pub fn topic_commit_age(&self, topic: TopicId, now_ms: u64) -> Option<u64> {
        Some(now_ms.saturating_sub(*self.topics.get(&topic)?))
    }

    fn get(&self, partition: Partition) -> Option<Tracked> {
        let index = self.partitions.binary_search_by_key(&partition, |(known, _)| *known).ok()?;
        Some(self.partitions[index].1)
    }
}

#[cfg(test)]
mod tests {
    use tenure_model::PartitionIndex;

    use super::*;

    const MISSING: Evidence = Evidence::Missing { for_ms: 0 };

    /// The wait in seconds after a minute. `at` returns the offset and the evidence at each second.
    fn wait(at: fn(u64) -> (Option<u64>, Evidence)) -> Option<u64> {
        let partition =
            Partition { topic_id: TopicId::from_bits(7), index: PartitionIndex::new(0).unwrap() };
        let mut waits = Waits::default();
        for second in 0..=60 {
            let (committed, evidence) = at(second);
            waits = waits.after(vec![Sample { partition, committed, evidence }], second * 1_000);
        }
        waits.of(partition, None, 60_000).map(|ms| ms / 1_000)
    }

    #[test]
    fn wait_survives_owners_that_look_active_at_first() {
        let moving = |second| match second % 15 {
            0 => (None, MISSING),
            1..=8 => (Some(5), Evidence::Active),
            since => (Some(5), Evidence::Missing { for_ms: since * 1_000 }),
        };
        assert_eq!(wait(moving), Some(60));
    }

    #[test]
    fn wait_starts_when_the_owner_last_made_progress() {
        let stuck = |second| match second {
            ..50 => (Some(5), Evidence::Active),
            _ => (Some(5), Evidence::Missing { for_ms: (second - 43) * 1_000 }),
        };
        assert_eq!(wait(stuck), Some(17));
    }

    #[test]
    fn commit_empty_partition_or_lasting_activity_ends_a_wait() {
        assert_eq!(wait(|second| (Some(second / 55), MISSING)), Some(5));
        assert_eq!(
            wait(|second| (None, if second < 60 { MISSING } else { Evidence::NothingWaits })),
            None
        );
        assert_eq!(
            wait(|second| (None, if second < 48 { MISSING } else { Evidence::Active })),
            None
        );
    }
}
