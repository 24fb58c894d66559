//! A service without its coordinators, and the cost of everyday events.

mod connections;
mod cut_off;
mod everyday;
mod long;
mod outage;

use std::collections::BTreeSet;
use std::ops::Deref;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use tenure_harness::cluster::Cluster;
use tenure_harness::pipeline::{Database, Pipeline, Script, Worker, eventually};
use tenure_harness::proxy::{Direction, Proxy};
use tenure_harness::servers::python::Package;
use tenure_harness::servers::require;

type Variables<'a> = &'a [(&'a str, &'a str)];

const SHORT_LEASE: (&str, &str) = ("TENURE_LEASE_TTL", "4s");

/// Outlasts every wait of a test, so a member that is replaced was not waited for.
const LONG_LEASE: (&str, &str) = ("TENURE_LEASE_TTL", "10m");

/// The epoch of every fence.
const EPOCHS: &str = "SELECT epoch FROM tenure_fence ORDER BY resource";

#[derive(Clone, Copy)]
enum Language {
    Rust,
    Python,
}

impl Language {
    fn program(self) -> Command {
        let (mut program, arguments) = match self {
            Self::Rust => {
                (Command::new(env!("CARGO_BIN_EXE_contract-worker")), &["tokio_postgres"][..])
            }
            Self::Python => {
                (Package::shared().unwrap().python(), &["workers/python/worker.py", "psycopg"][..])
            }
        };
        program.args(arguments);
        program
    }
}

/// A pipeline whose workers are in one language.
struct Site {
    pipeline: Pipeline,
    language: Language,
    partition_count: u16,
}

impl Site {
    /// `None` if a server or Python is missing and the test is skipped.
    fn new(language: Language, partition_count: u16) -> Option<Self> {
        if let Language::Python = language {
            require(Package::shared())?;
        }
        let pipeline = Pipeline::new(Database::postgres("")?, partition_count)?;
        wait_for_level_4(&pipeline.cluster);
        Some(Self { pipeline, language, partition_count })
    }

    /// As [`Site::new`], with a node that the test may kill.
    fn with_own_node(language: Language, partition_count: u16) -> Option<Self> {
        let mut site = Self::new(language, partition_count)?;
        site.pipeline.cluster = Arc::new(Cluster::start(1));
        wait_for_level_4(&site.cluster);
        Some(site)
    }

    fn node(&mut self) -> &mut Cluster {
        Arc::get_mut(&mut self.pipeline.cluster).unwrap()
    }

    fn start(&self, variables: Variables<'_>) -> Worker {
        self.start_worker(self.language.program(), variables)
    }

    /// Starts a worker that reaches the node only through the returned proxy.
    fn start_behind_proxy(&self, variables: Variables<'_>) -> (Worker, Proxy) {
        let proxy = self.proxy();
        let address = proxy.address().to_string();
        (self.start(&[variables, &[("TENURE_COORDINATORS", &address)]].concat()), proxy)
    }

    fn proxy(&self) -> Proxy {
        Proxy::start(self.cluster.addresses()[0].parse().unwrap())
    }

    /// Waits until all partitions run where they belong, on `count` members.
    #[track_caller]
    fn settle(&self, count: usize) {
        let partitions = || self.cluster.describe(&self.name).map(|group| group.partitions);
        eventually(partitions, |partitions| {
            let Ok(partitions) = partitions else { return false };
            let owners = BTreeSet::from_iter(partitions.iter().map(|info| &info.member));
            owners.len() == count
                && partitions.iter().all(|info| info.acquired && info.member == info.target_member)
        })
        .unwrap();
    }

    /// Queues one record for each partition.
    fn submit_all(&self) {
        for partition in 0..self.partition_count {
            self.submit(partition.into(), &Script::default());
        }
    }

    /// Requires that each partition processes another record, and that all records so far count once.
    #[track_caller]
    fn flows(&self) {
        self.submit_all();
        self.audit();
    }
}

impl Deref for Site {
    type Target = Pipeline;

    fn deref(&self) -> &Pipeline {
        &self.pipeline
    }
}

fn wait_for_level_4(cluster: &Cluster) {
    eventually(|| cluster.status().map_or(0, |status| status.feature_level), |level| *level >= 4);
}

/// Drops all traffic without closing a connection.
fn cut_off(proxy: &Proxy) {
    proxy.hold(Direction::ToServer);
    proxy.hold(Direction::ToClient);
}

/// The value of `tenure_consumer_NAME`; 0 if it is not exported.
fn metric(worker: &Worker, name: &str) -> f64 {
    let metrics = worker.get("/metrics");
    let prefix = format!("tenure_consumer_{name}{{");
    let line = metrics.lines().find(|line| line.starts_with(&prefix));
    line.map_or(0.0, |line| line.rsplit(' ').next().unwrap().parse().unwrap())
}

#[track_caller]
fn metric_reaches(worker: &Worker, name: &str, holds: impl Fn(f64) -> bool) {
    eventually(|| metric(worker, name), |value| holds(*value));
}

#[track_caller]
fn outlives_its_lease(worker: &Worker) {
    metric_reaches(worker, "unconfirmed_seconds", |seconds| seconds > 0.0);
}

#[track_caller]
fn loses_all(worker: &Worker) {
    metric_reaches(worker, "partitions_owned", |count| count == 0.0);
}

fn is_ready(worker: &Worker) -> bool {
    worker.get("/ready").contains(" 200 ")
}
