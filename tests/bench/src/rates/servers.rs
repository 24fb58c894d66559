//! Starts the servers and a worker, and observes the worker through its database.

use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use tenure_harness::cluster::Cluster;
use tenure_harness::pipeline::Database;
use tenure_harness::process::Process;
use tenure_harness::servers::{Kafka, Postgres};

use super::case::{Case, Program, Row};
use super::progress::{self, READING_INTERVAL, Reading};
use super::workers::{JOB, Job};
use crate::languages::{Endpoints, Language};
use crate::orders::{Orders, SCHEMA};
use crate::usage::TreeMeter;
use crate::{BenchError, median, network, nodes};

const DELAY: Duration = Duration::from_millis(1);
const PROBE_COUNT: usize = 101;
const START_MAX: Duration = Duration::from_secs(120);
const START_POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Partitions advance unevenly, so beyond this share of the backlog one of them may have run out.
const BACKLOG_SHARE_MAX: f64 = 0.75;

const READ: &str = "SELECT (SELECT coalesce(sum(cents), 0) FROM balances), count(backend_xid) \
    FROM pg_stat_activity WHERE datname = current_database() AND backend_type = 'client backend'";

type Figures = Vec<(&'static str, f64)>;

pub(super) struct Servers {
    pub(super) kafka: Kafka,
    pub(super) cluster: Cluster,
    postgres: Postgres,
    delayed_port: u16,
}

impl Servers {
    pub(super) fn start(is_small: bool) -> Result<Self, BenchError> {
        let postgres = Postgres::start()?;
        let kafka = Kafka::start()?;
        let cluster = Cluster::start_with(nodes::COUNT, nodes::settings(is_small));
        let delayed_port = network::delayed(postgres.port(), DELAY)?;
        Ok(Self { kafka, cluster, postgres, delayed_port })
    }

    /// The median time of a trivial query on the workers' route, without load.
    pub(super) fn round_trip_ms(&self, row: Row) -> f64 {
        let database = Database::connect(&self.postgres.url_of("postgres", self.port(row)));
        let mut times_ms = Vec::new();
        for _ in 0..PROBE_COUNT {
            let started = Instant::now();
            database.sql("SELECT 1");
            times_ms.push(started.elapsed().as_secs_f64() * 1e3);
        }
        median(&times_ms)
    }

    /// Measures one program, with a new group and a new database.
    pub(super) fn sample(
        &self,
        case: &Case,
        program: Program,
        orders: &Orders,
    ) -> Result<Figures, BenchError> {
        let name = self.postgres.new_database();
        let database = Database::connect(&self.postgres.url_of(&name, self.postgres.port()));
        let last_partition = case.partition_count - 1;
        database.sql(SCHEMA);
        database
            .sql(&format!("INSERT INTO offsets SELECT generate_series(0, {last_partition}), 0"));

        let endpoints = Endpoints {
            bootstrap: self.kafka.bootstrap(),
            coordinators: self.cluster.addresses().join(","),
            topic: &orders.topic,
            database: &name,
            database_port: self.port(case.row),
        };
        let mut command = command(&endpoints, case, program)?;
        let started = Instant::now();
        let mut worker =
            Worker { started, process: Process::spawn("worker", &mut command), database };

        let figures = worker.measure(case, self.postgres.pid(), orders.count);
        let output = worker.process.tail();
        drop(worker);

        // Its vacuum and its dirty pages would count against a later program.
        self.postgres.sql("postgres", &format!("DROP DATABASE {name} WITH (FORCE)"));
        figures.map_err(|error| format!("{}: {error}\n{output}", program.name()).into())
    }

    fn port(&self, row: Row) -> u16 {
        match row {
            Row::Loopback | Row::Steps => self.postgres.port(),
            Row::Network => self.delayed_port,
        }
    }
}

fn command(
    endpoints: &Endpoints<'_>,
    case: &Case,
    program: Program,
) -> Result<Command, BenchError> {
    let partition_count = case.partition_count;
    let connection_count = case.connection_count();

    match (case.language, program) {
        (Language::Rust, _) => {
            let job = Job { program, partition_count, connection_count };
            let mut command = endpoints.rust("rates")?;
            command.env(JOB, serde_json::to_string(&job)?);
            Ok(command)
        }
        (Language::Python, Program::Plain | Program::Offset) => {
            let mut command = endpoints.python_peer("billing.py")?;
            command.arg(program.name());
            command.args([partition_count.to_string(), connection_count.to_string()]);
            Ok(command)
        }
        (Language::Python, Program::Tenure | Program::Before) => {
            let mut command = endpoints.python("billing.py")?;
            command.arg(program.name());
            Ok(command)
        }
        (Language::Spring, Program::Plain) => endpoints.spring_peer("bill", connection_count),
        (Language::Spring, Program::Offset) => {
            endpoints.spring_peer("bill-offset", connection_count)
        }
        (Language::Spring, Program::Tenure) => endpoints.spring("bill", connection_count),
        (Language::Spring, Program::Before) => {
            endpoints.tenure_listener("bill-before", connection_count)
        }
    }
}

/// A child process, which is killed on drop.
struct Worker {
    started: Instant,
    process: Process,
    database: Database,
}

impl Worker {
    fn measure(
        &mut self,
        case: &Case,
        server_pid: u32,
        backlog_records: u32,
    ) -> Result<Figures, BenchError> {
        let observer_pid: u32 = self.database.sql("SELECT pg_backend_pid()").parse()?;
        let mut readings = vec![self.first_commit()?];
        readings.extend(self.watch(case.warm_up)?);

        let sample_start = readings.len() - 1;
        let client = TreeMeter::start(self.process.pid())?;
        let server = TreeMeter::start(server_pid)?;
        let observer = TreeMeter::start(observer_pid)?;
        readings.extend(self.watch(case.sample)?);
        let client_s = client.cpu_s()?;
        let database_s = server.cpu_s()? - observer.cpu_s()?;

        let records = progress::records(&readings[sample_start..]);
        if progress::records(&readings) > BACKLOG_SHARE_MAX * f64::from(backlog_records) {
            return Err("the backlog is too small for this machine: raise `backlog_records`".into());
        }
        if records <= 0.0 {
            return Err("no record was committed during the sample".into());
        }

        let mut figures = progress::figures(&readings, sample_start);
        figures.push(("client_cpu_us", client_s * 1e6 / records));
        figures.push(("database_cpu_us", database_s * 1e6 / records));
        Ok(figures)
    }

    fn first_commit(&mut self) -> Result<Reading, BenchError> {
        while self.started.elapsed() < START_MAX {
            let reading = self.read()?;
            if reading.records > 0.0 {
                return Ok(reading);
            }
            sleep(START_POLL_INTERVAL);
        }
        Err(format!("no record was committed within {START_MAX:?}").into())
    }

    fn watch(&mut self, duration: Duration) -> Result<Vec<Reading>, BenchError> {
        let started = Instant::now();
        let mut readings = Vec::new();
        while started.elapsed() < duration {
            sleep(READING_INTERVAL);
            readings.push(self.read()?);
        }
        Ok(readings)
    }

    fn read(&mut self) -> Result<Reading, BenchError> {
        if let Some(status) = self.process.wait(Duration::ZERO) {
            return Err(format!("the worker ended with {status}").into());
        }

        // The query sees the commits before its start.
        let at_s = self.started.elapsed().as_secs_f64();
        let row = self.database.sql(READ);
        let (records, transactions) = row.split_once('|').ok_or("the query returned no row")?;
        Ok(Reading { at_s, records: records.parse()?, transactions: transactions.parse()? })
    }
}
