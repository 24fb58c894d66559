//! What groups did while this node was the Raft leader: lag, throughput, moves and refused writes.
//!
//! It is kept in memory for metrics, diagnoses and the web UI. No assignment depends on it.

pub(crate) mod events;
pub(crate) mod observer;
pub(crate) mod series;
mod trend;

use parking_lot::Mutex;

/// Two locks, so that a commit or a heartbeat never waits for the sample of a large group.
#[derive(Default)]
pub(crate) struct Activity {
    pub(crate) events: Mutex<events::Events>,
    pub(crate) series: Mutex<series::Series>,
}
