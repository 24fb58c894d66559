//! Coordinator processes that are restarted, wiped, stopped, cut off and run out of room, while members commit.

#![allow(
    clippy::unwrap_used,
    reason = "a test fails by panicking; clippy exempts only test functions"
)]

mod answers;
mod cuts;
mod disk;
mod elections;
mod failover;
mod majority;
mod readiness;
mod reigns;
mod rejoin;
mod restart;

use std::sync::{PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use tenure_harness::cluster::{Cluster, SHORT_LENGTHS};
use tenure_harness::load::Report;
use tenure_harness::tier::Tier;

/// Short elections, and a comparison of the nodes' states every second: one that differs stops.
const RAFT: &str = "[raft]
heartbeat_interval_ms = 100
election_timeout_min_ms = 500
election_timeout_max_ms = 1000
digest_interval_ms = 1000";

fn settings() -> String {
    format!("{SHORT_LENGTHS}\n{RAFT}\n")
}

/// The longest election timeout of [`calm_settings`].
const CALM_ELECTION: Duration = Duration::from_secs(4);

/// For a test that expects no election, also on a busy machine.
fn calm_settings() -> String {
    let (min_ms, max_ms) = (CALM_ELECTION.as_millis() * 3 / 4, CALM_ELECTION.as_millis());
    settings()
        .replace("min_ms = 500", &format!("min_ms = {min_ms}"))
        .replace("max_ms = 1000", &format!("max_ms = {max_ms}"))
}

/// The full tier asserts time bounds. There, tests that measure run by themselves, and the others beside each other.
static MACHINE: RwLock<()> = RwLock::new(());

fn measuring() -> Option<RwLockWriteGuard<'static, ()>> {
    (Tier::current() == Tier::Full).then(|| MACHINE.write().unwrap_or_else(PoisonError::into_inner))
}

fn beside_others() -> RwLockReadGuard<'static, ()> {
    MACHINE.read().unwrap_or_else(PoisonError::into_inner)
}

fn cluster(count: u64) -> Cluster {
    Cluster::start_with(count, &settings())
}

/// Nobody lost anything, and everything is owned under the epoch of the start.
fn assert_undisturbed(before: &Report, after: &Report) {
    assert!(after.complaints.is_empty(), "{:#?}", after.complaints);
    assert_eq!(after.epochs, before.epochs, "nothing has moved");
}
