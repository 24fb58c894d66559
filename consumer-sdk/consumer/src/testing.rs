//! Test kit: a coordinator, a source and a sink in memory, a clock that follows the runtime's, and a [`Drill`] that stops
//! a handler at each of its awaits.
//!
//! Use it to test handlers and sinks without a network. The test controls the coordinator, which has no elections,
//! lease expiry or replication.

mod coordinator;
mod drill;
mod memory;

use tenure_model::{Clock, Epoch, Tick};
use tokio::time::Instant;

pub use self::coordinator::MemoryCoordinator;
pub use self::drill::{Drill, DrillReport, Fault, STOPS_MAX};
pub use self::memory::{MemoryRow, MemorySink, MemorySource, MemoryWriter};
use crate::grant::Grant;
use crate::sink::conformance::grants;

/// The Tokio runtime's clock, which follows paused and advanced time. Create it within the runtime.
#[derive(Clone, Copy, Debug)]
pub struct RuntimeClock {
    origin: Instant,
}

impl RuntimeClock {
    /// Clock that starts now.
    #[must_use]
    pub fn new() -> Self {
        Self { origin: Instant::now() }
    }
}

impl Default for RuntimeClock {
    fn default() -> Self {
        Self::new()
    }
}

impl Clock for RuntimeClock {
    fn now(&self) -> Tick {
        // From 1, so that no moment is taken for a stopped lease.
        Tick(1).after(Instant::now().saturating_duration_since(self.origin))
    }
}

/// Grant of partition 0 of topic `t` in group `g` to member `m`, under `epoch`, with an endless lease.
///
/// # Panics
///
/// If `epoch` is out of range.
#[must_use]
pub fn grant_for_tests(epoch: u64) -> Grant {
    grants::of_partition("g", "t", "m", 0, Epoch::new(epoch).expect("an epoch"))
}
