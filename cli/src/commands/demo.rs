//! The main job on real processes: three coordinators, Kafka, three workers, one SQLite file. `tenure demo` tells it as a
//! story, `tenure playground` leaves it to its user.

mod archiver;
mod audit;
mod bad_release;
mod cluster;
mod ledger;
mod orders;
mod overload;
mod playground;
mod processes;
mod story;
mod worker;

use std::time::{SystemTime, UNIX_EPOCH};

pub(crate) use playground::{PlaygroundArgs, run as run_playground};
pub(crate) use story::{DemoArgs, run};
pub(crate) use worker::{WorkerArgs, run as run_worker};

/// Wall clock in microseconds: all processes of the demo are on one machine.
fn now_us() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_micros()).unwrap_or(u64::MAX)
}
