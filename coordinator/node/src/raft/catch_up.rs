//! How recently this node had applied everything that the cluster had committed.
//!
//! Under load, a follower is always a few entries behind, so comparing the two current indexes would never succeed. The
//! node instead keeps one committed index as its target, and takes the next when it has applied that one.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

use super::types::Metrics;

/// This node's progress towards the Raft leader. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct CatchUp(Arc<Mutex<Progress>>);

impl CatchUp {
    /// Records the node's indexes. `contact` is when it last heard the leader, or as the leader a majority.
    pub(crate) fn observe(&self, metrics: &Metrics, contact: Instant) {
        // The library never restores this index from disk. Until a new leader commits an entry of its own term, it may be
        // lower than what the previous leader committed.
        let committed = metrics.cluster_committed;
        let committed = committed.filter(|id| id.leader_id.term == metrics.current_term);

        let latest = committed.map(|id| Target { index: id.index, as_of: contact });
        self.0.lock().advance(latest, metrics.last_applied.map(|id| id.index));
    }

    /// Whether the node has applied all entries that were committed at some moment of the last `period`.
    pub(crate) fn is_within(&self, period: Duration) -> bool {
        self.0.lock().complete_as_of.is_some_and(|moment| moment.elapsed() < period)
    }
}

#[derive(Default)]
struct Progress {
    target: Option<Target>,
    /// The time of the last target that was reached; `None` since the start of the process.
    complete_as_of: Option<Instant>,
}

/// The cluster's committed index at one moment.
#[derive(Clone, Copy)]
struct Target {
    index: u64,
    as_of: Instant,
}

impl Progress {
    fn advance(&mut self, latest: Option<Target>, applied: Option<u64>) {
        self.target = self.target.or(latest);

        if let Some(reached) = self.target.take_if(|target| applied >= Some(target.index)) {
            self.complete_as_of = Some(reached.as_of);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn follower_that_always_trails_is_complete_as_of_its_last_target() {
        let start = Instant::now();
        let second = |count| start + Duration::from_secs(count);
        let mut progress = Progress::default();
        let mut observe = |now, committed: Option<u64>, applied| {
            let latest = committed.map(|index| Target { index, as_of: second(now) });
            progress.advance(latest, Some(applied));
            progress.complete_as_of
        };

        assert_eq!(observe(0, None, 5), None, "its own log is no evidence");
        assert_eq!(observe(1, Some(10), 5), None);
        assert_eq!(observe(2, Some(20), 9), None);
        assert_eq!(observe(3, Some(30), 25), Some(second(1)));
        assert_eq!(observe(4, Some(40), 35), Some(second(1)));
        assert_eq!(observe(5, Some(50), 45), Some(second(4)));
        assert_eq!(observe(6, Some(50), 50), Some(second(6)));
    }
}
