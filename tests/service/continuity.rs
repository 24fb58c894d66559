//! A service without its coordinators, and the cost of everyday events.

mod alone;
mod connections;
mod cut_off;
mod everyday;
mod long;
mod outage;
mod warm;

use std::ops::Deref;
use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use tenure_harness::cluster::Cluster;
use tenure_harness::pipeline::driver::Driver;
use tenure_harness::pipeline::{LONG_LEASE, Pipeline, Script, Worker, eventually};
use tenure_harness::proxy::{Direction, Proxy};

use crate::members::{PYTHON, RUST, settle};

type Variables<'a> = &'a [(&'a str, &'a str)];

const SHORT_LEASE: (&str, &str) = ("TENURE_LEASE_TTL", "4s");

/// The epoch of every fence.
const EPOCHS: &str = "SELECT epoch FROM tenure_fence ORDER BY resource";

/// A pipeline whose workers have one driver.
struct WorkerGroup {
    pipeline: Pipeline,
    driver: Driver,
    partition_count: u16,
}

impl WorkerGroup {
    /// `None` if a server or Python is missing and the test is skipped.
    fn new(driver: Driver, partition_count: u16) -> Option<Self> {
        let pipeline = driver.pipeline(partition_count)?;
        wait_for_level_4(&pipeline.cluster);
        Some(Self { pipeline, driver, partition_count })
    }

    /// As [`WorkerGroup::new`], with a node that the test may kill.
    fn with_own_node(driver: Driver, partition_count: u16) -> Option<Self> {
        let mut group = Self::new(driver, partition_count)?;
        group.replace_cluster(Cluster::start(1));
        Some(group)
    }

    fn replace_cluster(&mut self, cluster: Cluster) {
        wait_for_level_4(&cluster);
        self.pipeline.cluster = Arc::new(cluster);
    }

    fn node(&mut self) -> &mut Cluster {
        Arc::get_mut(&mut self.pipeline.cluster).unwrap()
    }

    fn start(&self, variables: Variables<'_>) -> Worker {
        self.driver.start(self, variables)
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
        settle(&self.cluster, &self.name, count);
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

impl Deref for WorkerGroup {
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
