//! Evidence that a member is behind, and that it is slower than the others.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenure_model::{ClusterTime, Partition, TopicId};

use crate::leader::handler_times::{HandlerReport, Slowness};
use crate::leader::member_status::{Backlog, Held};

/// A member is behind while records wait this long for it.
const BEHIND_MS: u64 = 5_000;

/// How many times longer a record must take for a difference to count.
const SLOW_FACTOR: u64 = 3;

/// Shorter handler times are mostly noise.
const SLOW_US_MIN: u64 = 1_000;

#[derive(Clone, Debug, Default)]
pub(super) struct Pace {
    pub(super) report: Arc<HandlerReport>,
    /// The last record of the partition with the largest lag, whose wait is being timed.
    marker: Option<Marker>,
    pub(super) is_behind: bool,
    pub(super) slowness: Option<Slowness>,
    /// Since when it has been both behind and slow.
    pub(super) slow_since: Option<ClusterTime>,
}

#[derive(Clone, Copy, Debug)]
struct Marker {
    partition: Partition,
    end: u64,
    since: ClusterTime,
}

impl Pace {
    /// Applies the offsets of a heartbeat.
    pub(super) fn update(&mut self, report: &[Held], now: ClusterTime) {
        let waits = |marker: &Marker| {
            let held = report.iter().find(|held| held.partition == marker.partition);
            held.is_some_and(|held| held.progress() < marker.end && !held.only_waits())
        };
        let is_late = self.marker.is_some_and(|marker| now.since(marker.since) >= BEHIND_MS);
        if self.marker.as_ref().is_some_and(waits) {
            self.is_behind |= is_late;
            return;
        }

        let behind = report.iter().filter(|held| held.lag() > 0 && !held.only_waits());
        let largest = behind.max_by_key(|held| held.lag());
        self.marker = largest.and_then(|held| {
            Some(Marker { partition: held.partition, end: held.end_offset?, since: now })
        });
        self.is_behind &= is_late && self.marker.is_some();
    }

    /// Compares the member's times with the `typical` ones of its group.
    pub(super) fn compare(&mut self, typical: &BTreeMap<TopicId, u64>, now: ClusterTime) {
        self.slowness = self.report.topics.iter().find_map(|(&topic_id, time)| {
            let own_us = time.record_us()?;
            let typical_us = *typical.get(&topic_id)?;
            is_much_slower(own_us, typical_us).then_some(Slowness { topic_id, own_us, typical_us })
        });

        let is_slow = self.is_behind && self.slowness.is_some();
        self.slow_since = is_slow.then(|| self.slow_since.unwrap_or(now));
    }

    /// The backlog of a slow member, which matters even if it has few records.
    pub(super) fn slow_backlog(&self, report: &[Held]) -> Option<Backlog> {
        let largest = self.slow_since.and(self.marker)?.partition;
        let records = report.iter().map(Held::lag).fold(0, u64::saturating_add);
        Some(Backlog { records, largest, growth: None })
    }

    /// The partitions of its slow topic, the slowest first.
    pub(super) fn slowest(&self) -> Vec<Partition> {
        let topic_id = self.slowness.map(|slowness| slowness.topic_id);
        let all = self.report.partitions.keys().copied();

        let mut slowest = Vec::from_iter(all.filter(|at| Some(at.topic_id) == topic_id));
        slowest.sort_by_key(|partition| std::cmp::Reverse(self.record_us(*partition)));
        slowest
    }

    pub(super) fn record_us(&self, partition: Partition) -> Option<u64> {
        self.report.partitions.get(&partition)?.record_us()
    }
}

/// The members' median time for a record of each topic. Of two members, the faster counts.
pub(super) fn typical<'a>(members: impl Iterator<Item = &'a Pace>) -> BTreeMap<TopicId, u64> {
    let mut all: BTreeMap<TopicId, Vec<u64>> = BTreeMap::new();
    for (topic_id, time) in members.flat_map(|pace| &pace.report.topics) {
        all.entry(*topic_id).or_default().extend(time.record_us());
    }

    let median = |(topic_id, mut times): (TopicId, Vec<u64>)| {
        times.sort_unstable();
        Some((topic_id, times[times.len().checked_sub(1)? / 2]))
    };
    all.into_iter().filter_map(median).collect()
}

pub(super) const fn is_much_slower(own_us: u64, other_us: u64) -> bool {
    own_us >= SLOW_US_MIN && own_us >= other_us.saturating_mul(SLOW_FACTOR)
}
