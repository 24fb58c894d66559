//! Calls of leases, offsets and watches, recorded while nodes are killed and stopped, and judged by an outside checker of
//! linearizability: could one resource, asked one call after the other, have answered so?

#![allow(
    clippy::unwrap_used,
    reason = "a test fails by panicking; clippy exempts only test functions"
)]

mod broken;
mod checker;
mod faults;
mod holder;
mod watcher;

use std::sync::Arc;
use std::time::Instant;

use serde::Serialize;
use tenure_harness::cluster::{Cluster, SHORT_LENGTHS, block_on};
use tenure_harness::figures::tell;
use tenure_harness::servers::require;
use tenure_harness::tier::{self, Tier};

use checker::Checker;

/// Histories of a full run.
const HISTORIES_FULL: usize = 200;

/// Resources that are asked for at the same time.
const AT_ONCE: usize = 10;

/// The most histories that are added until a fault has interrupted a call.
const ADDED_MAX: usize = 10 * AT_ONCE;

/// Short elections: the run is a series of them.
const RAFT: &str = "[raft]
heartbeat_interval_ms = 100
election_timeout_min_ms = 400
election_timeout_max_ms = 800";

/// One call as it was recorded. Times are in microseconds since the start of the run.
#[derive(Clone, Debug, Serialize)]
struct Call {
    client: usize,
    kind: Kind,
    outcome: Outcome,
    holder: String,
    epoch: u64,
    /// −1 where there is none.
    offset: i64,
    /// How long the lease may be used, from the call on.
    valid_us: u64,
    called_us: u64,
    returned_us: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Kind {
    Acquire,
    Renew,
    Verify,
    Release,
    Commit,
    Fetch,
    /// A watcher was told of the grant.
    Watch,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "lowercase")]
enum Outcome {
    Done,
    /// The lease is gone, by the coordinator's word.
    Lost,
    /// It may have happened, or may happen yet.
    Unknown,
}

/// Everything that was asked of one resource.
#[derive(Clone, Debug, Serialize)]
struct History {
    name: String,
    calls: Vec<Call>,
}

fn micros(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_micros()).unwrap()
}

#[test]
fn answers_under_faults_are_those_of_one_resource_asked_one_call_after_the_other() {
    let Some(checker) = require(Checker::build()) else { return };
    let mut cluster = Cluster::start_with(3, &format!("{SHORT_LENGTHS}\n{RAFT}\n"));
    let started = Instant::now();
    let watcher = watcher::start(cluster.addresses().to_vec(), started);
    let mut histories = Vec::new();
    let count = Tier::current().repetitions(HISTORIES_FULL);
    let seed = tier::seed();

    // A fault may fall between two calls.
    let wanted = |figures: Figures| if figures.unknown > 0 { count } else { count + ADDED_MAX };
    while histories.len() < wanted(Figures::of(&histories)) {
        let first = histories.len();
        let names = (first..first + AT_ONCE).map(|number| format!("history-{number}"));
        let client = Arc::new(cluster.client().clone());
        let recording = holder::record(names.collect(), client, started, seed);
        histories.extend(faults::during(&mut cluster, recording));
    }

    let mut grants = block_on(watcher.finish());
    for history in &mut histories {
        history.calls.extend(grants.remove(&history.name).unwrap_or_default());
    }
    let figures = Figures::of(&histories);
    tell(format_args!("{} histories: {figures:?}", histories.len()));
    let refused = checker.refused(&histories);
    assert!(refused.is_empty(), "no single resource answers so:\n{refused:#?}");
    let least = Figures { granted: count, lost: 1, unknown: 1, watched: count };
    assert!(figures.is_worth(&least), "{figures:?} are too few, of {least:?}");
}

#[test]
fn histories_that_no_single_resource_can_have_are_refused() {
    let Some(checker) = require(Checker::build()) else { return };
    let right = broken::right();
    assert!(checker.refused(&[right]).is_empty(), "the history that the others are made of");
    let wrong = broken::wrong();
    let refused: Vec<String> =
        checker.refused(&wrong).into_iter().map(|found| found.name).collect();
    let names: Vec<String> = wrong.into_iter().map(|history| history.name).collect();
    assert_eq!(refused, names);
    assert_eq!(names.len(), 10);
}

/// What a run was worth.
#[derive(Debug, Default)]
struct Figures {
    granted: usize,
    lost: usize,
    unknown: usize,
    watched: usize,
}

impl Figures {
    fn of(histories: &[History]) -> Self {
        let mut figures = Self::default();
        for call in histories.iter().flat_map(|history| &history.calls) {
            figures.granted += usize::from(call.kind == Kind::Acquire);
            figures.watched += usize::from(call.kind == Kind::Watch);
            figures.lost += usize::from(call.outcome == Outcome::Lost);
            figures.unknown += usize::from(call.outcome == Outcome::Unknown);
        }
        figures
    }

    const fn is_worth(&self, least: &Self) -> bool {
        self.granted >= least.granted
            && self.lost >= least.lost
            && self.unknown >= least.unknown
            && self.watched >= least.watched
    }
}
