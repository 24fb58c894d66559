//! Measures one worker in one phase.

use std::thread::sleep;
use std::time::{Duration, Instant, UNIX_EPOCH};

use tenure_harness::process::resident_mib;

use super::servers::{Servers, Worker};
use super::workers::Program;
use crate::BenchError;
use crate::orders::{Keys, Orders};
use crate::usage::TreeMeter;

pub(super) const RECORDS_PER_S: u32 = 300;

/// Time between a change of the load and its measurement.
const WARM_UP: Duration = Duration::from_secs(1);

/// Time without records after which a worker counts as idle.
const IDLE_AFTER: Duration = Duration::from_secs(5);

/// A part of the scenario `service`. They run in this order, on one topic that grows.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum)]
#[non_exhaustive]
pub enum Phase {
    /// Until each partition has written.
    Start,
    /// No records.
    Idle,
    /// 300 records/s.
    Steady,
    /// A backlog whose keys stay in one partition.
    Backlog,
    /// A backlog whose partitions update the same rows.
    SharedKeys,
}

type Figures = Result<Vec<(&'static str, f64)>, BenchError>;

impl Phase {
    pub(super) const fn programs(self) -> &'static [Program] {
        match self {
            Self::Idle => &[Program::Service],
            Self::Backlog => {
                &[Program::Plain, Program::Pipelined, Program::Service, Program::Queued]
            }
            Self::Steady | Self::SharedKeys => &[Program::Plain, Program::Service, Program::Queued],
            Self::Start => &[Program::Plain, Program::Service],
        }
    }

    pub(super) fn measure(
        self,
        servers: &Servers,
        program: Program,
        orders: &mut Orders,
        duration: Duration,
    ) -> Figures {
        let keys = if self == Self::SharedKeys { Keys::Shared } else { Keys::Partitioned };
        let worker = servers.worker(program, keys, orders)?;

        match self {
            Self::Start => {
                worker.catch_up(orders)?;
                Ok(vec![("start_s", worker.started.elapsed().as_secs_f64())])
            }
            Self::Idle => idle(&worker, orders, duration),
            Self::Steady => steady(servers, &worker, orders, duration),
            Self::Backlog => {
                let rate = backlog_rate(&worker, orders, duration)?;
                Ok(vec![("backlog_per_s", rate), ("rss_mib", resident_mib(worker.process.pid()).1)])
            }
            Self::SharedKeys => {
                Ok(vec![("shared_keys_per_s", backlog_rate(&worker, orders, duration)?)])
            }
        }
    }
}

fn idle(worker: &Worker, orders: &Orders, duration: Duration) -> Figures {
    worker.catch_up(orders)?;
    sleep(IDLE_AFTER);

    let meter = TreeMeter::start(worker.process.pid())?;
    sleep(duration);
    Ok(vec![("idle_core_share", meter.cpu_s()? / duration.as_secs_f64())])
}

fn steady(servers: &Servers, worker: &Worker, orders: &mut Orders, duration: Duration) -> Figures {
    worker.catch_up(orders)?;
    feed(orders, WARM_UP)?;

    let (since, transactions) = (UNIX_EPOCH.elapsed()?, worker.transactions()?);
    let database = TreeMeter::start(servers.postgres.pid())?;
    let own = TreeMeter::start(worker.process.pid())?;
    feed(orders, duration)?;
    worker.catch_up(orders)?;

    Ok(vec![
        ("db_core_share", database.cpu_s()? / duration.as_secs_f64()),
        ("steady_core_share", own.cpu_s()? / duration.as_secs_f64()),
        ("transactions_per_s", (worker.transactions()? - transactions) / duration.as_secs_f64()),
        ("steady_rss_mib", resident_mib(worker.process.pid()).1),
        ("latency_p99_ms", worker.latency_p99_ms(since)?),
    ])
}

fn feed(orders: &mut Orders, duration: Duration) -> Result<(), BenchError> {
    let count = (duration * RECORDS_PER_S).as_secs().try_into()?;
    orders.produce(count, Duration::from_secs(1) / RECORDS_PER_S)
}

/// Records per second after the first commit.
fn backlog_rate(worker: &Worker, orders: &Orders, duration: Duration) -> Result<f64, BenchError> {
    let first = worker.wait_for(1)?;
    let started = Instant::now();
    sleep(duration);

    let last = worker.written()?;
    if last >= orders.count.into() {
        return Err("the backlog ran out during the measurement: lower --seconds".into());
    }
    Ok((last - first) / started.elapsed().as_secs_f64())
}
