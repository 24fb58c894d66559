//! Starts the servers and workers, and observes a worker through its database.

use std::process::Command;
use std::time::{Duration, Instant};

use tenure_harness::cluster::{Cluster, block_on};
use tenure_harness::process::Process;
use tenure_harness::servers::{Kafka, Postgres};
use tenure_sink_postgres::PostgresUrl;
use tokio_postgres::Client;

use super::workers::{JOB, Job, Program};
use crate::orders::{Keys, Orders, SCHEMA};
use crate::{BenchError, Options, network, nodes};

const WAIT_MAX: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub(super) struct Servers {
    pub(super) kafka: Kafka,
    pub(super) postgres: Postgres,
    pub(super) cluster: Cluster,
    /// Where workers reach the database.
    database_port: u16,
}

impl Servers {
    pub(super) fn start(options: &Options) -> Result<Self, BenchError> {
        let mut postgres = Postgres::start()?;
        postgres.sql("postgres", "ALTER SYSTEM SET track_commit_timestamp = on");
        postgres.restart();

        let kafka = Kafka::start()?;
        let cluster = Cluster::start_with(nodes::COUNT, nodes::settings(options.is_small));
        let database_port = network::delayed(postgres.port(), options.round_trip)?;
        Ok(Self { kafka, postgres, cluster, database_port })
    }

    /// Starts a worker with a new group and a new database.
    pub(super) fn worker(
        &self,
        program: Program,
        keys: Keys,
        orders: &Orders,
    ) -> Result<Worker, BenchError> {
        let group = self.postgres.new_database();
        let url = self.postgres.url_of(&group, self.postgres.port());
        let database = block_on(url.parse::<PostgresUrl>()?.connect())?;
        block_on(database.batch_execute(SCHEMA))?;

        let url = self.postgres.url_of(&group, self.database_port);
        let job = Job { program, keys, group, topic: orders.topic.clone() };
        let mut command = Command::new(std::env::current_exe()?);
        command
            .arg("service")
            .env(JOB, serde_json::to_string(&job)?)
            .env("DATABASE_URL", url)
            .env("KAFKA_BOOTSTRAP", self.kafka.bootstrap())
            .env("TENURE_COORDINATORS", self.cluster.addresses().join(","));
        Ok(Worker {
            started: Instant::now(),
            process: Process::spawn("worker", &mut command),
            database,
        })
    }
}

/// A child process, which is killed on drop.
pub(super) struct Worker {
    pub(super) started: Instant,
    pub(super) process: Process,
    database: Client,
}

impl Worker {
    /// The number of orders that are committed.
    pub(super) fn written(&self) -> Result<f64, BenchError> {
        self.number("SELECT coalesce(sum(cents), 0)::float8 FROM balances")
    }

    /// Waits until at least `count` orders are committed, and returns their number.
    pub(super) fn wait_for(&self, count: u32) -> Result<f64, BenchError> {
        let started = Instant::now();
        loop {
            let written = self.written()?;
            if written >= count.into() {
                return Ok(written);
            }
            if started.elapsed() > WAIT_MAX {
                let output = self.process.tail();
                return Err(
                    format!("{written} of {count} orders in {WAIT_MAX:?}:\n{output}").into()
                );
            }
            std::thread::sleep(POLL_INTERVAL);
        }
    }

    /// Waits until every order is committed, and fails if one was applied twice.
    pub(super) fn catch_up(&self, orders: &Orders) -> Result<(), BenchError> {
        let written = self.wait_for(orders.count)?;
        if written > orders.count.into() {
            return Err(format!("{written} orders were written, but {} sent", orders.count).into());
        }
        Ok(())
    }

    /// The p99 from send to commit, over the last order of each account that was sent after the Unix time `since`.
    pub(super) fn latency_p99_ms(&self, since: Duration) -> Result<f64, BenchError> {
        self.number(&format!(
            "SELECT 1000 * percentile_disc(0.99) WITHIN GROUP \
             (ORDER BY date_part('epoch', pg_xact_commit_timestamp(xmin)) - sent_at) \
             FROM balances WHERE sent_at >= {}",
            since.as_secs_f64()
        ))
    }

    /// The number of writing transactions that the server has run.
    pub(super) fn transactions(&self) -> Result<f64, BenchError> {
        self.number("SELECT txid_snapshot_xmax(txid_current_snapshot())::float8")
    }

    fn number(&self, query: &str) -> Result<f64, BenchError> {
        Ok(block_on(self.database.query_one(query, &[]))?.try_get(0)?)
    }
}
