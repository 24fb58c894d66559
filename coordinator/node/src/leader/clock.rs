//! Cluster time at the raft leader.

use tenure_model::{AHEAD_MS_MAX, ClusterTime, Tick};

const NANOS_PER_MS: i128 = 1_000_000;

/// Runs with the node's own steady clock, but never further ahead of the applied cluster time than [`AHEAD_MS_MAX`].
///
/// What that limit cuts off is lost, not made up later. So time during which the raft leader, its machine or its majority
/// stood still hardly counts, and a clock that leaps does no harm.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct LeaderClock {
    /// How far cluster time is behind the node's clock, in nanoseconds. Only grows.
    behind: i128,
}

impl LeaderClock {
    /// Begins at the applied time. Call it once the first entry of the term is applied, never before: until then an
    /// earlier raft leader may have logged what this one does not know.
    pub fn begin(applied: ClusterTime, now: Tick) -> Self {
        Self { behind: i128::from(now.0) - nanos(applied) }
    }

    /// Cluster time at `now`, with everything up to `applied` applied.
    pub fn advance(&mut self, applied: ClusterTime, now: Tick) -> ClusterTime {
        let limit = nanos(applied.after(AHEAD_MS_MAX));
        self.behind = self.behind.max(i128::from(now.0) - limit);
        ClusterTime(millis((i128::from(now.0) - self.behind).div_euclid(NANOS_PER_MS)))
    }

    /// Cluster time at which a message was received. Rounded up, so that no lease is short by it.
    pub fn at_receipt(&self, receipt: Tick) -> ClusterTime {
        let time = i128::from(receipt.0) - self.behind;
        ClusterTime(millis((time + NANOS_PER_MS - 1).div_euclid(NANOS_PER_MS)))
    }

    /// When the node's clock reaches a moment of cluster time, if nothing holds it up.
    pub fn tick_of(&self, time: ClusterTime) -> Tick {
        Tick(u64::try_from((nanos(time) + self.behind).max(0)).unwrap_or(u64::MAX))
    }
}

fn nanos(time: ClusterTime) -> i128 {
    i128::from(time.0) * NANOS_PER_MS
}

fn millis(time: i128) -> u64 {
    u64::try_from(time.max(0)).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(ms: u64) -> Tick {
        Tick(ms * 1_000_000)
    }

    #[test]
    fn time_goes_on_from_the_applied_one_with_the_clock_of_the_node() {
        let mut clock = LeaderClock::begin(ClusterTime(500), at(70_000));
        assert_eq!(clock.advance(ClusterTime(500), at(70_000)), ClusterTime(500));
        assert_eq!(clock.advance(ClusterTime(500), at(71_500)), ClusterTime(2_000));
        assert_eq!(clock.at_receipt(at(71_000)), ClusterTime(1_500));
        assert_eq!(clock.at_receipt(Tick(71_000_000_001)), ClusterTime(1_501), "rounded up");
        assert_eq!(clock.tick_of(ClusterTime(2_500)), at(72_000));
    }

    #[test]
    fn what_passes_while_nothing_is_applied_is_lost_but_for_the_limit() {
        let mut clock = LeaderClock::begin(ClusterTime(0), at(0));
        assert_eq!(clock.advance(ClusterTime(0), at(60_000)), ClusterTime(2_000));
        assert_eq!(
            clock.advance(ClusterTime(2_000), at(60_100)),
            ClusterTime(2_100),
            "not made up"
        );
        assert_eq!(clock.at_receipt(at(59_000)), ClusterTime(1_000));
        assert_eq!(clock.at_receipt(at(1_000)), ClusterTime(0));
    }
}
