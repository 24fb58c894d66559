//! Time as the two machines of the protocol see it.

use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// Moment on this process's own steady clock, in nanoseconds since an origin of its own.
///
/// Only differences mean anything, and only within one process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Tick(pub u64);

impl Tick {
    /// Adds `length`, saturating on overflow.
    #[must_use]
    pub fn after(self, length: Duration) -> Self {
        Self(self.0.saturating_add(u64::try_from(length.as_nanos()).unwrap_or(u64::MAX)))
    }

    /// Time from `earlier` to this moment; zero when `earlier` is later.
    #[must_use]
    pub const fn since(self, earlier: Self) -> Duration {
        Duration::from_nanos(self.0.saturating_sub(earlier.0))
    }
}

/// A monotonic clock that keeps counting while the machine is suspended.
pub trait Clock: Send + Sync + 'static {
    /// The moment now. Never runs backwards.
    fn now(&self) -> Tick;
}

/// Clock that a test moves by hand.
#[derive(Clone, Debug, Default)]
pub struct ManualClock(Arc<AtomicU64>);

impl ManualClock {
    /// Moves the clock forward.
    pub fn advance(&self, length: Duration) {
        self.0.fetch_add(u64::try_from(length.as_nanos()).unwrap_or(u64::MAX), Ordering::SeqCst);
    }
}

impl Clock for ManualClock {
    fn now(&self) -> Tick {
        Tick(self.0.load(Ordering::SeqCst))
    }
}

/// How far a raft leader's time may run ahead of the applied cluster time, in milliseconds. A longer pause of the
/// leader or its majority counts only up to this limit.
pub const AHEAD_MS_MAX: u64 = 2_000;

/// The time for which a Raft leader has served, in milliseconds since the cluster was bootstrapped.
///
/// It is part of the replicated state. It stops while there is no leader, never runs faster than real time, and
/// continues across elections. All deadlines use it; see `docs/reference/protocol.md`.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct ClusterTime(pub u64);

impl ClusterTime {
    /// Adds a duration in milliseconds, saturating on overflow.
    #[must_use]
    pub const fn after(self, length_ms: u64) -> Self {
        Self(self.0.saturating_add(length_ms))
    }

    /// Milliseconds from `earlier` to this moment; 0 when `earlier` is later.
    #[must_use]
    pub const fn since(self, earlier: Self) -> u64 {
        self.0.saturating_sub(earlier.0)
    }
}

impl fmt::Display for ClusterTime {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", self.0)
    }
}

/// Wall-clock time for audit and history, in milliseconds since 1970. No deadline rests on it.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize,
)]
pub struct Timestamp(pub u64);

impl fmt::Display for Timestamp {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}ms", self.0)
    }
}
