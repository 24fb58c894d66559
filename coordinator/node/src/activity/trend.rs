//! Measures whether one member keeps up with its partitions.
//!
//! A member has a backlog if its lag stayed above the number of records that it read during a whole window.
//! Positions are compared only within one grant, so a move or an offset reset is neither throughput nor growth.

use std::collections::{BTreeMap, VecDeque};

use tenure_model::{Epoch, Partition};

use crate::leader::member_status::{Backlog, Growth};
use crate::views::progress::{GrantProgress, MemberProgress};

/// The window is the cluster setting `stalled_after_ms` or three heartbeat intervals, within these bounds.
const WINDOW_MS_MIN: u64 = 5_000;
const WINDOW_MS_MAX: u64 = 300_000;

/// Throughput is an average, because positions change only with heartbeats.
const RATE_WINDOW_MS: u64 = 15_000;

/// A smaller lag is never a backlog. Each partition adds one, for a trailing transaction marker.
const BACKLOG_RECORDS_MIN: u64 = 100;

/// A lag of this size is reported without waiting for a whole window.
const LARGE_RECORDS: u64 = 100_000;

/// A measured backlog follows its partition for this many windows, which cover a move there and back.
const FOLLOW_WINDOWS: u64 = 3;

#[derive(Default)]
pub(super) struct Trend {
    grants: Vec<GrantProgress>,
    steps: VecDeque<Step>,
    window_ms: u64,
    /// Its largest lag was a backlog under an earlier grant, and is reported without waiting for a whole window.
    is_inherited: bool,
}

/// The largest partition of each recently measured backlog in a group, with its grant and the end of its validity.
#[derive(Default)]
pub(super) struct RecentBacklogs(BTreeMap<Partition, (Epoch, u64)>);

impl RecentBacklogs {
    /// Notes the backlog of a member, or passes that of an earlier owner on to it.
    pub(super) fn follow(&mut self, trend: &mut Trend, time_ms: u64) {
        let Some(GrantProgress { partition, epoch, .. }) = trend.largest() else { return };
        if trend.backlog().is_some_and(|backlog| backlog.growth.is_some()) {
            self.0.insert(partition, (epoch, time_ms + FOLLOW_WINDOWS * trend.window_ms));
        }
        trend.is_inherited = self.0.get(&partition).is_some_and(|(measured, _)| *measured < epoch);
    }

    pub(super) fn expire(&mut self, time_ms: u64) {
        self.0.retain(|_, (_, until_ms)| time_ms < *until_ms);
    }
}

/// A sample, and the change since the one before.
#[derive(Clone, Copy, Default)]
struct Step {
    time_ms: u64,
    lag: u64,
    read: u64,
    growth: i64,
}

impl Trend {
    pub(super) fn record(&mut self, progress: MemberProgress, time_ms: u64, stalled_after_ms: u64) {
        let mut step = Step { time_ms, ..Step::default() };
        for grant in &progress.grants {
            step.lag = step.lag.saturating_add(grant.lag.unwrap_or(0));

            let Ok(index) = self.grants.binary_search_by_key(&grant.epoch, |known| known.epoch)
            else {
                continue;
            };
            let before = self.grants[index];
            step.read = step.read.saturating_add(grant.position.saturating_sub(before.position));
            if let (Some(lag), Some(before)) = (grant.lag, before.lag) {
                step.growth = step.growth.saturating_add(lag.wrapping_sub(before).cast_signed());
            }
        }
        self.grants = progress.grants;
        self.steps.push_back(step);

        let window_ms = stalled_after_ms.max(progress.heartbeat_interval_ms.saturating_mul(3));
        self.window_ms = window_ms.clamp(WINDOW_MS_MIN, WINDOW_MS_MAX);
        while self.steps.get(1).is_some_and(|second| time_ms - second.time_ms >= self.window_ms) {
            self.steps.pop_front();
        }
    }

    #[allow(clippy::cast_precision_loss, reason = "a rate is approximate")]
    pub(super) fn records_per_second(&self) -> Option<f64> {
        let total = self.total(RATE_WINDOW_MS.max(self.window_ms / 2))?;
        (total.time_ms > 0).then(|| total.read as f64 * 1_000.0 / total.time_ms as f64)
    }

    pub(super) fn backlog(&self) -> Option<Backlog> {
        let (records, total) = (self.steps.back()?.lag, self.total(self.window_ms)?);
        let tolerated = total.read.max(BACKLOG_RECORDS_MIN + self.grants.len() as u64);
        let has_lasted = total.time_ms >= self.window_ms && total.lag > tolerated;
        let is_evident = self.is_inherited || records >= LARGE_RECORDS;
        if !has_lasted && (records < tolerated || !is_evident) {
            return None;
        }

        let largest = self.largest()?.partition;
        let growth = Growth { records: total.growth, within_ms: total.time_ms };
        Some(Backlog { records, largest, growth: has_lasted.then_some(growth) })
    }

    fn largest(&self) -> Option<GrantProgress> {
        self.grants.iter().max_by_key(|grant| grant.lag).copied()
    }

    /// The newest steps that cover `duration_ms`, as one: their duration, lowest lag and total changes.
    fn total(&self, duration_ms: u64) -> Option<Step> {
        let mut total = Step { lag: self.steps.back()?.lag, ..Step::default() };
        for (step, before) in self.steps.iter().rev().zip(self.steps.iter().rev().skip(1)) {
            if total.time_ms >= duration_ms {
                break;
            }
            total.time_ms += step.time_ms - before.time_ms;
            total.lag = total.lag.min(before.lag);
            total.read = total.read.saturating_add(step.read);
            total.growth = total.growth.saturating_add(step.growth);
        }
        Some(total)
    }
}

#[cfg(test)]
mod tests {
    use tenure_model::{PartitionIndex, TopicId};

    use super::*;

    /// Samples one partition for a minute. `at` returns its epoch, position and lag at each second.
    fn observe(at: fn(u64) -> (u64, u64, u64)) -> Trend {
        let partition =
            Partition { topic_id: TopicId::from_bits(7), index: PartitionIndex::new(0).unwrap() };
        let mut trend = Trend::default();
        for second in 0..=60 {
            let (epoch, position, lag) = at(second);
            let grants = vec![GrantProgress {
                partition,
                epoch: Epoch::new(epoch).unwrap(),
                position,
                lag: Some(lag),
            }];
            let progress = MemberProgress {
                member: "ann".parse().unwrap(),
                heartbeat_interval_ms: 1_000,
                grants,
            };
            trend.record(progress, second * 1_000, 30_000);
        }
        trend
    }

    #[test]
    fn lasting_backlog_is_reported_with_its_growth() {
        let growth = |trend: Trend| trend.backlog().unwrap().growth.unwrap().records;
        assert_eq!(growth(observe(|second| (1, second * 10, second * 50))), 1_500);
        assert_eq!(growth(observe(|second| (1, second * 10, 4_500_000))), 0);
        assert_eq!(growth(observe(|second| (1, second * 10, 9_000 - second * 10))), -300);
    }

    #[test]
    fn busy_member_burst_and_transaction_marker_are_no_backlog() {
        assert_eq!(observe(|second| (1, second * 100_000, 200_000 + second)).backlog(), None);
        assert_eq!(observe(|second| (1, 0, second / 58 * 5_000)).backlog(), None);
        assert_eq!(observe(|_| (1, 7, 1)).backlog(), None);
    }

    #[test]
    fn large_lag_is_reported_before_its_trend_is_known() {
        let backlog = observe(|second| (1, second, second / 60 * 4_500_000)).backlog().unwrap();
        assert_eq!((backlog.records, backlog.growth), (4_500_000, None));
    }

    #[test]
    fn measured_backlog_follows_its_partition_for_a_while() {
        let mut recent = RecentBacklogs::default();
        recent.follow(&mut observe(|second| (1, second, 300)), 0);
        let mut reported = |mut trend: Trend, time_ms| {
            recent.expire(time_ms);
            recent.follow(&mut trend, time_ms);
            trend.backlog().map(|backlog| (backlog.records, backlog.growth))
        };

        let moved = || observe(|second| (2, 0, second / 58 * 350));
        let caught_up = observe(|_| (2, 0, 5));
        let burst_in_place = observe(|second| (1, 0, second / 58 * 350));

        assert_eq!(reported(moved(), 45_000), Some((350, None)));
        assert_eq!(reported(caught_up, 45_000), None);
        assert_eq!(reported(burst_in_place, 45_000), None);
        assert_eq!(reported(moved(), 90_000), None);
    }

    #[test]
    fn offset_reset_is_not_throughput() {
        assert_eq!(observe(|second| (1, second * 10, 0)).records_per_second(), Some(10.0));
        let reset = observe(|second| (1 + second / 55, second / 55 * 1_000_000, 0));
        assert_eq!(reset.records_per_second(), Some(0.0));
    }
}
