//! The servers, and a group of workers that is observed through its database.

use std::collections::VecDeque;
use std::process::Command;
use std::sync::mpsc::{self, TryRecvError};
use std::thread::{JoinHandle, sleep};
use std::time::{Duration, Instant, UNIX_EPOCH};

use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use tenure_harness::cluster::{Cluster, block_on};
use tenure_harness::process::Process;
use tenure_harness::servers::{Kafka, Postgres, kafka};
use tenure_sink_postgres::PostgresUrl;
use tokio_postgres::Client;

use super::workers::{PROGRAM, Program, SCHEMA};
use super::{AFTERMATH, PARTITIONS};
use crate::languages::{Endpoints, SPRING_CALLS_MAX};
use crate::{BenchError, nodes};

/// Longer than the session timeout of a Kafka group.
const WAIT_MAX: Duration = Duration::from_secs(120);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The exit code of a JVM that has run its shutdown hooks after SIGTERM.
const JVM_TERMINATED: i32 = 143;

/// The time of a row's commit, in Unix seconds.
const COMMITTED_AT: &str = "extract(epoch FROM pg_xact_commit_timestamp(xmin))::float8";

pub(super) struct Servers {
    pub(super) cluster: Cluster,
    kafka: Kafka,
    postgres: Postgres,
}

impl Servers {
    pub(super) fn start(is_small: bool) -> Result<Self, BenchError> {
        let mut postgres = Postgres::start()?;
        postgres.sql("postgres", "ALTER SYSTEM SET track_commit_timestamp = on");
        postgres.restart();

        let kafka = Kafka::start()?;
        let cluster = Cluster::start_with(nodes::COUNT, nodes::settings(is_small));
        Ok(Self { cluster, kafka, postgres })
    }

    /// Kills all nodes, and starts them again after `length`.
    pub(super) fn interrupt_cluster(&mut self, length: Duration) -> Result<(), BenchError> {
        (1..=nodes::COUNT).for_each(|node| self.cluster.kill(node));
        sleep(length);

        (1..=nodes::COUNT).for_each(|node| self.cluster.run(node));
        self.cluster.wait_until_level();
        sleep(AFTERMATH);
        self.cluster.status()?;
        Ok(())
    }
}

fn command(endpoints: &Endpoints<'_>, program: Program) -> Result<Command, BenchError> {
    match program {
        Program::Spring => endpoints.spring("store", SPRING_CALLS_MAX),
        Program::SpringBefore => endpoints.tenure_listener("store-before", SPRING_CALLS_MAX),
        Program::Python | Program::PythonBefore => {
            let mut command = endpoints.python("everyday.py")?;
            command.args(program.has_step().then_some("before"));
            Ok(command)
        }
        Program::Rust
        | Program::RustBefore
        | Program::NoDatabase
        | Program::NoDatabaseTuned
        | Program::Kafka
        | Program::TunedEager
        | Program::TunedCooperative => {
            let mut command = endpoints.rust("everyday")?;
            command.env(PROGRAM, serde_json::to_string(&program)?);
            command
                .envs((program == Program::NoDatabaseTuned).then_some(("TENURE_LEASE_TTL", "3s")));
            Ok(command)
        }
    }
}

/// A topic with a steady producer, and its consumers.
pub(super) struct Group {
    program: Program,
    topic: String,
    database_name: String,
    database: Client,
    /// Oldest first.
    members: VecDeque<Process>,
    /// The producer stops when this is dropped, and returns the number of its records.
    producing: Option<(mpsc::Sender<()>, JoinHandle<u32>)>,
}

impl Group {
    pub(super) fn start(
        servers: &Servers,
        program: Program,
        records_per_s: u32,
    ) -> Result<Self, BenchError> {
        let postgres = &servers.postgres;
        let database_name = postgres.new_database();
        let url = postgres.url_of(&database_name, postgres.port());
        let database = block_on(url.parse::<PostgresUrl>()?.connect())?;
        block_on(database.batch_execute(SCHEMA))?;

        let topic = servers.kafka.new_topic("orders", PARTITIONS);
        let producer = servers.kafka.client_config().set("enable.idempotence", "true").create()?;
        let ((stop, stopped), name) = (mpsc::channel(), topic.clone());
        let thread = std::thread::spawn(move || produce(&producer, &name, records_per_s, &stopped));

        let (members, producing) = (VecDeque::new(), Some((stop, thread)));
        Ok(Self { program, topic, database_name, database, members, producing })
    }

    /// Starts a process, and waits until it has stored a record.
    pub(super) fn add_member(&mut self, servers: &Servers) -> Result<(), BenchError> {
        let endpoints = Endpoints {
            bootstrap: servers.kafka.bootstrap(),
            coordinators: servers.cluster.addresses().join(","),
            topic: &self.topic,
            database: &self.database_name,
            database_port: servers.postgres.port(),
        };
        let mut command = command(&endpoints, self.program)?;

        self.members.push_back(Process::spawn("worker", &mut command));
        self.wait_for_youngest()
    }

    /// Waits until that member has stored a record that was sent after this call.
    pub(super) fn wait_for_youngest(&self) -> Result<(), BenchError> {
        let pid = self.members.back().ok_or("the group is empty")?.pid();
        let recent = format!("handled WHERE pid = {pid} AND sent_at > {}", now()?);
        self.wait_for(&format!("SELECT count(*) > 0 FROM {recent}"))
    }

    pub(super) fn stop_oldest(&mut self) -> Result<(), BenchError> {
        let mut oldest = self.members.pop_front().ok_or("the group is empty")?;
        oldest.terminate();
        match oldest.wait(WAIT_MAX) {
            Some(status) if status.success() || status.code() == Some(JVM_TERMINATED) => Ok(()),
            status => Err(format!("a worker ended with {status:?}:\n{}", oldest.tail()).into()),
        }
    }

    pub(super) fn kill_oldest(&mut self) -> Result<(), BenchError> {
        self.members.pop_front().ok_or("the group is empty")?.kill();
        Ok(())
    }

    /// Suspends a member until the others have all partitions.
    pub(super) fn suspend_youngest(&mut self) -> Result<(), BenchError> {
        let youngest = self.members.back().ok_or("the group is empty")?;
        youngest.pause();
        let replaced = self.catch_up();
        youngest.resume();
        replaced
    }

    /// Waits until every partition has stored a record that was sent after this call.
    pub(super) fn catch_up(&self) -> Result<(), BenchError> {
        let recent = format!("handled WHERE sent_at > {}", now()?);
        self.wait_for(&format!("SELECT count(DISTINCT partition) = {PARTITIONS} FROM {recent}"))
    }

    /// The longest time between two commits of one partition, during `event` and until the group has recovered.
    pub(super) fn gap_ms(
        &mut self,
        event: impl FnOnce(&mut Self) -> Result<(), BenchError>,
    ) -> Result<f64, BenchError> {
        let since = now()?;
        event(self)?;
        sleep(AFTERMATH);
        self.catch_up()?;

        let commits = format!("SELECT DISTINCT partition, {COMMITTED_AT} AS at FROM handled");
        let gap = "at - lag(at) OVER (PARTITION BY partition ORDER BY at) AS gap";
        let gaps = format!("SELECT at, {gap} FROM ({commits}) commits");
        self.number(&format!("SELECT max(gap) * 1000 FROM ({gaps}) gaps WHERE at > {since}"))
    }

    /// Stops the producer and waits for all its records. Returns how many were stored twice, which only an unfenced program may do.
    pub(super) fn finish(mut self) -> Result<f64, BenchError> {
        let (stop, thread) = self.producing.take().ok_or("the producer has stopped")?;
        drop(stop);
        let produced = thread.join().map_err(|_panic| "the producer panicked")?;

        let distinct = "count(DISTINCT (partition, record_offset))";
        self.wait_for(&format!("SELECT {distinct} = {produced} FROM handled"))?;
        let repeated =
            self.number(&format!("SELECT (count(*) - {distinct})::float8 FROM handled"))?;
        if repeated > 0.0 && self.program.is_fenced() {
            return Err(format!("{repeated} records were stored twice").into());
        }
        Ok(repeated)
    }

    fn number(&self, query: &str) -> Result<f64, BenchError> {
        Ok(block_on(self.database.query_one(query, &[]))?.try_get(0)?)
    }

    fn wait_for(&self, condition: &str) -> Result<(), BenchError> {
        let started = Instant::now();
        while !block_on(self.database.query_one(condition, &[]))?.try_get::<_, bool>(0)? {
            if started.elapsed() > WAIT_MAX {
                let output = Vec::from_iter(self.members.iter().map(Process::tail)).join("\n");
                return Err(format!("still false after {WAIT_MAX:?}: {condition}\n{output}").into());
            }
            sleep(POLL_INTERVAL);
        }
        Ok(())
    }
}

fn now() -> Result<f64, BenchError> {
    Ok(UNIX_EPOCH.elapsed()?.as_secs_f64())
}

/// Sends the current time to one partition after the other.
fn produce(
    producer: &BaseProducer,
    topic: &str,
    records_per_s: u32,
    stopped: &mpsc::Receiver<()>,
) -> u32 {
    let started = Instant::now();
    let interval = Duration::from_secs(1) / records_per_s;
    let mut count = 0;

    for partition in (0..i32::from(PARTITIONS)).cycle() {
        if stopped.try_recv() == Err(TryRecvError::Disconnected) {
            break;
        }
        sleep((interval * count).saturating_sub(started.elapsed()));

        let value = format!("{:.6}", now().unwrap_or_default());
        kafka::send(producer, BaseRecord::to(topic).partition(partition).payload(value.as_bytes()));
        producer.poll(Duration::ZERO);
        count += 1;
    }

    // A record that is not delivered fails the audit.
    drop(producer.flush(WAIT_MAX));
    count
}
