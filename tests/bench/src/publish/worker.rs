//! The service of the scenario, which runs in a child process until it is killed.

use std::process::Command;
use std::sync::Arc;
use std::time::{Duration, Instant};

use tenure::postgres::Tx;
use tenure::{Message, OutputRecord, Publish, Service};
use tenure_harness::cluster::block_on;
use tenure_harness::process::Process;
use tenure_sink_postgres::PostgresUrl;
use tokio_postgres::Client;

use super::{Bench, WAIT_MAX};
use crate::BenchError;

/// The environment variable that holds a child's [`Job`] as JSON.
pub(super) const JOB: &str = "TENURE_BENCH_PUBLISH";

pub(super) const SCHEMA: &str =
    "CREATE TABLE bills (id bigint NOT NULL, body bytea); CREATE INDEX ON bills (id)";

const POLL_INTERVAL: Duration = Duration::from_millis(20);

#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct Job {
    /// Also the name of the database.
    pub(super) group: String,
    pub(super) input: String,
    pub(super) output: Option<String>,
}

#[tokio::main]
pub(super) async fn run(job: Job) -> Result<(), BenchError> {
    let service = job.output.iter().fold(Service::from_env(&job.group)?, Service::publishes);
    Ok(service
        .with_state(job.output.map(Arc::from))
        .on(tenure::Topic::json(job.input).share_transactions(true), bill)
        .run()
        .await?)
}

async fn bill(id: Message<i64>, tx: &mut Tx, output: Option<Arc<str>>) -> tenure::Result<()> {
    let body = id.payload().unwrap_or_default();
    tx.execute("INSERT INTO bills VALUES ($1, $2)", &[id.value(), &body]).await?;

    if let Some(topic) = output {
        tx.publish_record(OutputRecord::new(&*topic).key(id.to_string()).value(body)).await?;
    }
    Ok(())
}

/// A child process, which is killed on drop.
pub(super) struct Worker {
    pub(super) process: Process,
    database: Client,
}

impl Worker {
    pub(super) fn start(bench: &Bench, job: &Job) -> Result<Self, BenchError> {
        let url = bench.postgres.url_of(&job.group, bench.postgres.port());
        let database = block_on(url.parse::<PostgresUrl>()?.connect())?;

        let mut command = Command::new(std::env::current_exe()?);
        command
            .arg("publish")
            .env(JOB, serde_json::to_string(job)?)
            .env("DATABASE_URL", url)
            .env("TENURE_ONE_AT_A_TIME", "off")
            .env("KAFKA_BOOTSTRAP", bench.kafka.bootstrap())
            .env("TENURE_COORDINATORS", bench.cluster.addresses().join(","));
        Ok(Self { process: Process::spawn("worker", &mut command), database })
    }

    /// Waits until at least `count` orders are committed, and returns their number.
    pub(super) fn wait_for(&self, count: u32) -> Result<u32, BenchError> {
        let offsets = "SELECT coalesce(sum(next_offset), 0)::bigint FROM tenure_fence";
        self.wait_until(offsets, count, "orders")
    }

    /// Waits until `count` processes own partitions.
    pub(super) fn wait_for_owners(&self, count: u32) -> Result<u32, BenchError> {
        let owners =
            "SELECT count(DISTINCT holder) FROM tenure_fence WHERE resource NOT LIKE 'outbox%'";
        self.wait_until(owners, count, "owners")
    }

    fn wait_until(&self, query: &str, count: u32, subject: &str) -> Result<u32, BenchError> {
        let started = Instant::now();
        while started.elapsed() < WAIT_MAX {
            // The table is missing until the service has started.
            let found =
                block_on(self.database.query_one(query, &[])).map_or(0, |row| row.get::<_, i64>(0));
            if found >= count.into() {
                return Ok(found.try_into()?);
            }
            std::thread::sleep(POLL_INTERVAL);
        }
        Err(format!("fewer than {count} {subject} in {WAIT_MAX:?}:\n{}", self.process.tail())
            .into())
    }

    /// Each order's ID with the Unix time of its commit.
    pub(super) fn commit_times(&self) -> Result<Vec<(i64, f64)>, BenchError> {
        let query = "SELECT id, date_part('epoch', pg_xact_commit_timestamp(xmin)) FROM bills";
        let rows = block_on(self.database.query(query, &[]))?;
        Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
    }
}
