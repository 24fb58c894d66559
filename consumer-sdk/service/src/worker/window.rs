//! Decides which `before` step of a batch starts next. It performs no I/O.
//!
//! Steps start in offset order, except that each waits for the earlier steps of its key. A result is lost if the
//! partition ends before its commit, so steps run only a bounded distance ahead of the commits, and a planned move
//! still runs the steps that others have overtaken.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

/// Steps start freely for this long after the step of the first uncommitted record.
const LEAD_MAX: Duration = Duration::from_secs(1);

/// After that, the uncommitted steps are limited to this multiple of the concurrency.
const UNCOMMITTED_PER_PERMIT: usize = 4;

/// After that, a step also overtakes at most this many waiting steps of any key.
const OVERTAKEN_PER_KEY_MAX: u128 = 2;

/// Records are identified by their index in the batch, and times are measured from any fixed moment.
#[derive(Debug, Default)]
pub(super) struct Window {
    waiting: BTreeSet<usize>,
    /// The waiting records whose key has no earlier unfinished step.
    unblocked: BTreeSet<usize>,
    next_of_key: HashMap<usize, usize>,
    previous_of_key: HashMap<usize, usize>,
    /// When the step of each uncommitted record started.
    started: BTreeMap<usize, Duration>,
    uncommitted_max: usize,
    /// How long the remaining steps should take when the partition ends.
    drain_time: Duration,
    finished_count: u32,
    /// The sum of the durations of those steps.
    finished_time: Duration,
}

impl Window {
    /// `keys` has the records that need a step. Those without a key are independent of each other.
    pub(super) fn new<'a>(
        keys: impl Iterator<Item = (usize, Option<&'a [u8]>)>,
        concurrency: usize,
        drain_time: Duration,
    ) -> Self {
        let uncommitted_max = concurrency.saturating_mul(UNCOMMITTED_PER_PERMIT);
        let mut window = Self { uncommitted_max, drain_time, ..Self::default() };
        let mut last_of_key = HashMap::new();

        for (at, key) in keys {
            window.waiting.insert(at);
            if let Some(earlier) = key.and_then(|key| last_of_key.insert(key, at)) {
                window.next_of_key.insert(earlier, at);
                window.previous_of_key.insert(at, earlier);
            } else {
                window.unblocked.insert(at);
            }
        }
        window
    }

    /// The record whose step may start.
    pub(super) fn next(&self, now: Duration) -> Option<usize> {
        let next = *self.unblocked.first()?;
        let Some((_, since)) = self.started.range(..next).next() else { return Some(next) };

        let may_overtake = || self.first_barrier(next).is_none();
        let is_near = || self.started.range(..next).count() < self.uncommitted_max;
        (now.saturating_sub(*since) <= LEAD_MAX || (is_near() && may_overtake())).then_some(next)
    }

    pub(super) fn start(&mut self, now: Duration) -> Option<usize> {
        let at = self.next(now)?;
        self.waiting.remove(&at);
        self.unblocked.remove(&at);
        self.started.insert(at, now);
        Some(at)
    }

    pub(super) fn finish(&mut self, at: usize, now: Duration) {
        self.finished_count += 1;
        self.finished_time += now.saturating_sub(self.started.get(&at).copied().unwrap_or(now));

        let next = self.next_of_key.get(&at).filter(|next| self.waiting.contains(next));
        self.unblocked.extend(next);
    }

    /// The partition is ending. Only overtaken steps still start, so that the results behind them can commit.
    pub(super) fn drain(&mut self) {
        let last_started = self.started.last_key_value().map_or(0, |(at, _)| *at);
        self.close(self.first_barrier(last_started).unwrap_or(last_started));
    }

    /// Starts no step from `at` on.
    pub(super) fn close(&mut self, at: usize) {
        self.waiting.retain(|each| *each < at);
        self.unblocked.retain(|each| *each < at);
    }

    /// Notes that the first `count` records are committed.
    pub(super) fn committed(&mut self, count: usize) {
        self.started = self.started.split_off(&count);
    }

    /// Whether no further step will start.
    pub(super) fn is_exhausted(&self) -> bool {
        self.waiting.is_empty()
    }

    /// The first waiting record before `end` whose step would probably not finish within the drain time.
    fn first_barrier(&self, end: usize) -> Option<usize> {
        let depth = self.overtaken_per_key();
        let is_barrier = |at: &usize| {
            let earlier = (0..depth).try_fold(at, |at, _| self.previous_of_key.get(at));
            earlier.is_some_and(|earlier| self.waiting.contains(earlier))
        };
        self.waiting.range(..end).copied().find(is_barrier)
    }

    /// How many steps of a key fit into the drain time after its running one.
    fn overtaken_per_key(&self) -> u128 {
        let Some(mean) = self.finished_time.checked_div(self.finished_count) else { return 0 };
        let fitting = self.drain_time.as_millis() / mean.as_millis().max(1);
        fitting.saturating_sub(1).min(OVERTAKEN_PER_KEY_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const EARLY: Duration = Duration::ZERO;
    const LATE: Duration = Duration::from_secs(2);

    fn window(keys: &str) -> Window {
        Window::new(
            keys.as_bytes().chunks(1).map(|key| (key != b"-").then_some(key)).enumerate(),
            1,
            Duration::from_secs(10),
        )
    }

    fn start_all(window: &mut Window, now: Duration) -> Vec<usize> {
        std::iter::from_fn(|| window.start(now)).collect()
    }

    #[test]
    fn step_waits_for_its_key_and_none_starts_behind_a_failure() {
        let mut window = window("aab--b");
        assert_eq!(start_all(&mut window, EARLY), [0, 2, 3, 4]);

        window.close(2);
        window.finish(2, EARLY);
        window.finish(0, EARLY);

        assert_eq!(start_all(&mut window, EARLY), [1]);
        assert!(window.is_exhausted());
    }

    #[test]
    fn late_commit_limits_the_steps_behind_it() {
        for (keys, expected) in [("------", vec![1, 2, 3]), ("a-a---", vec![1])] {
            let mut window = window(keys);
            window.start(EARLY);
            assert_eq!(start_all(&mut window, LATE), expected);

            window.finish(0, LATE);
            window.committed(1);
            assert_eq!(start_all(&mut window, LATE).last(), Some(&5));
        }
    }

    /// The first step has taken `step_seconds`, and the second is late.
    fn after_one_step(keys: &str, step_seconds: u64) -> (Window, Duration) {
        let mut window = window(keys);
        let now = Duration::from_secs(step_seconds);
        window.start(EARLY);
        window.start(EARLY);

        window.finish(0, now);
        window.committed(1);
        (window, now)
    }

    #[test]
    fn step_overtakes_only_as_many_steps_of_a_key_as_a_shutdown_can_finish() {
        for (keys, step_seconds, expected) in
            [("-aaa-a-", 2, vec![4]), ("-aa-a-", 4, vec![3]), ("-aa-a-", 6, vec![])]
        {
            let (mut window, now) = after_one_step(keys, step_seconds);
            assert_eq!(start_all(&mut window, now), expected, "{keys} at {step_seconds} s");
        }
    }

    #[test]
    fn ending_partition_starts_only_the_overtaken_steps() {
        let (mut window, now) = after_one_step("-aa-a-", 2);
        assert_eq!(window.start(now), Some(3));

        window.drain();
        assert_eq!(window.start(now), None);
        window.finish(1, now);

        assert_eq!(start_all(&mut window, now), [2]);
        assert!(window.is_exhausted());
    }
}
