//! The handler times that a member reports.

use std::collections::BTreeMap;

use tenure_model::{Partition, TopicId};

/// See `HandlerReport` in `membership.proto`.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HandlerReport {
    pub topics: BTreeMap<TopicId, HandlerTime>,
    pub partitions: BTreeMap<Partition, HandlerTime>,
    pub handled: u64,
    pub cpu_percent: u32,
    pub cpu_percent_max: u32,
    pub totals: BTreeMap<Partition, Totals>,
    pub absorbed_last_minute: u64,
    pub last_absorbed: String,
}

/// See `PartitionTotals` in `membership.proto`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Totals {
    pub records: u64,
    pub setbacks: u64,
    pub calls: u64,
    pub busy_us: u64,
}

/// The successful calls of one partition or topic within a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HandlerTime {
    pub window_ms: u64,
    pub records: u64,
    pub handler_us: u64,
    pub before_us: u64,
}

/// A topic whose records take one member much longer than the others.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Slowness {
    pub topic_id: TopicId,
    pub own_us: u64,
    pub typical_us: u64,
}

impl HandlerTime {
    /// The mean time for a record.
    pub const fn record_us(&self) -> Option<u64> {
        self.handler_us.saturating_add(self.before_us).checked_div(self.records)
    }
}

impl HandlerReport {
    /// The sum of all topics.
    pub fn total(&self) -> HandlerTime {
        self.topics.values().copied().sum()
    }
}

impl std::iter::Sum for HandlerTime {
    fn sum<I: Iterator<Item = Self>>(times: I) -> Self {
        times.fold(Self::default(), |sum, time| Self {
            window_ms: sum.window_ms.max(time.window_ms),
            records: sum.records.saturating_add(time.records),
            handler_us: sum.handler_us.saturating_add(time.handler_us),
            before_us: sum.before_us.saturating_add(time.before_us),
        })
    }
}
