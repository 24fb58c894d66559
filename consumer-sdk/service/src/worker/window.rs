//! Decides which `before` step of a batch starts next. It performs no I/O.
//!
//! Steps start in offset order, except that each waits for the earlier steps of its key. A result is lost if the
//! partition ends before its commit, so steps run only a bounded distance ahead of the commits.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::time::Duration;

/// Steps start freely for this long after the step of the first uncommitted record.
const LEAD_MAX: Duration = Duration::from_secs(1);

/// After that, the uncommitted steps are limited to this multiple of the concurrency, and none overtakes another.
const UNCOMMITTED_PER_PERMIT: usize = 4;

/// Records are identified by their index in the batch, and times are measured from any fixed moment.
#[derive(Debug, Default)]
pub(super) struct Window {
    waiting: BTreeSet<usize>,
    /// The waiting records whose key has no earlier unfinished step.
    unblocked: BTreeSet<usize>,
    next_of_key: HashMap<usize, usize>,
    /// When the step of each uncommitted record started.
    started: BTreeMap<usize, Duration>,
    uncommitted_max: usize,
}

impl Window {
    /// `keys` has the records that need a step. Those without a key are independent of each other.
    pub(super) fn new<'a>(
        keys: impl Iterator<Item = (usize, Option<&'a [u8]>)>,
        concurrency: usize,
    ) -> Self {
        let uncommitted_max = concurrency.saturating_mul(UNCOMMITTED_PER_PERMIT);
        let mut window = Self { uncommitted_max, ..Self::default() };
        let mut last_of_key = HashMap::new();

        for (at, key) in keys {
            window.waiting.insert(at);
            if let Some(earlier) = key.and_then(|key| last_of_key.insert(key, at)) {
                window.next_of_key.insert(earlier, at);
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

        let is_in_order = self.waiting.first() == Some(&next);
        let is_near = || self.started.range(..next).count() < self.uncommitted_max;
        (now.saturating_sub(*since) <= LEAD_MAX || (is_in_order && is_near())).then_some(next)
    }

    pub(super) fn start(&mut self, now: Duration) -> Option<usize> {
        let at = self.next(now)?;
        self.waiting.remove(&at);
        self.unblocked.remove(&at);
        self.started.insert(at, now);
        Some(at)
    }

    pub(super) fn finish(&mut self, at: usize) {
        let next = self.next_of_key.get(&at).filter(|next| self.waiting.contains(next));
        self.unblocked.extend(next);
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
        window.finish(2);
        window.finish(0);

        assert_eq!(start_all(&mut window, EARLY), [1]);
        assert!(window.is_exhausted());
    }

    #[test]
    fn late_commit_limits_the_steps_behind_it() {
        for (keys, expected) in [("------", vec![1, 2, 3]), ("a-a---", vec![1])] {
            let mut window = window(keys);
            window.start(EARLY);
            assert_eq!(start_all(&mut window, LATE), expected);

            window.finish(0);
            window.committed(1);
            assert_eq!(start_all(&mut window, LATE).last(), Some(&5));
        }
    }
}
