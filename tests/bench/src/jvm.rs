//! The batch listener of `tenure.spring.BenchWorker`, on Tenure and on Spring Kafka.

use std::thread::sleep;
use std::time::{Duration, Instant};

use tenure_harness::cluster::Cluster;
use tenure_harness::pipeline::Database;
use tenure_harness::process::Process;
use tenure_harness::servers::{Kafka, Postgres};

use super::{BenchError, Bound, Measured, Options, Scenario, nodes};
use crate::languages::{Endpoints, SPRING_CALLS_MAX};
use crate::stats::Rounds;

pub(super) const SCENARIO: Scenario = Scenario {
    name: "jvm",
    about: "rate of a Spring Boot batch listener, with Tenure and with Spring Kafka",
    run,
};

const PARTITIONS: u16 = 12;
const VALUE_BYTES: usize = 200;
const ROUNDS: u32 = 3;

/// The backlog of each partition.
const PARTITION_RECORDS: u32 = 60_000;

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const WAIT_MAX: Duration = Duration::from_secs(300);

const SCHEMA: &str = "CREATE TABLE handled (id bigserial PRIMARY KEY, partition_index int, value text, \
                      writer bigint, at timestamptz DEFAULT clock_timestamp())";

fn run(options: &Options) -> Result<Measured, BenchError> {
    let (bench, mut measured) = (Bench::start(options.is_small)?, Measured::default());
    let rounds = options.rounds.unwrap_or(if options.is_small { 1 } else { ROUNDS });
    nodes::note(&mut measured, &bench.cluster);
    measured.setup("partitions", PARTITIONS);
    measured.setup("concurrency", SPRING_CALLS_MAX);
    measured.setup("rounds", rounds);

    let share = if options.is_small { PARTITION_RECORDS / 20 } else { PARTITION_RECORDS };
    let topic = bench.kafka.new_topic("orders", PARTITIONS);
    let values = Vec::from_iter((0..share).map(|number| format!("{number:<VALUE_BYTES$}")));
    (0..PARTITIONS).for_each(|partition| bench.kafka.produce(&topic, partition, &values));

    let total = share * u32::from(PARTITIONS);
    let mut samples = Rounds::default();
    for _ in 0..rounds {
        let tenure = bench.rate(Library::Tenure, &topic, total)?;
        let kafka = bench.rate(Library::SpringKafka, &topic, total)?;
        samples.add("tenure_per_s", tenure);
        samples.add("kafka_per_s", kafka);
        samples.add("rate_ratio", tenure / kafka);
    }

    measured.rounds("batch", &samples, &[("rate_ratio", Bound::AtLeast(0.55))]);
    Ok(measured)
}

#[derive(Clone, Copy)]
enum Library {
    Tenure,
    SpringKafka,
}

struct Bench {
    kafka: Kafka,
    postgres: Postgres,
    cluster: Cluster,
}

impl Bench {
    fn start(is_small: bool) -> Result<Self, BenchError> {
        Ok(Self {
            kafka: Kafka::start()?,
            postgres: Postgres::start()?,
            cluster: Cluster::start_with(nodes::COUNT, nodes::settings(is_small)),
        })
    }

    /// The first third of the backlog warms up the JVM.
    fn rate(&self, library: Library, topic: &str, total: u32) -> Result<f64, BenchError> {
        let db = self.database();
        let worker = self.worker(library, topic, &db)?;
        wait_for(&db, &format!("SELECT max(id) >= {total} FROM handled"), &worker)?;
        wait_for(&db, &format!("SELECT count(*) = {total} FROM handled"), &worker)?;

        let rate = "count(*) / extract(epoch FROM max(at) - min(at))";
        Ok(db.sql(&format!("SELECT {rate} FROM handled WHERE id > {}", total / 3)).parse()?)
    }

    fn database(&self) -> Database {
        let name = self.postgres.new_database();
        let db = Database::connect(&self.postgres.url_of(&name, self.postgres.port()));
        db.sql(SCHEMA);
        db
    }

    fn worker(&self, library: Library, topic: &str, db: &Database) -> Result<Process, BenchError> {
        let endpoints = Endpoints {
            bootstrap: self.kafka.bootstrap(),
            coordinators: self.cluster.addresses().join(","),
            topic,
            database: &db.name,
            database_port: self.postgres.port(),
        };
        let mut command = match library {
            Library::Tenure => endpoints.spring("batch", SPRING_CALLS_MAX)?,
            Library::SpringKafka => endpoints.spring_peer("batch", SPRING_CALLS_MAX)?,
        };
        Ok(Process::spawn("worker", &mut command))
    }
}

fn wait_for(db: &Database, condition: &str, worker: &Process) -> Result<(), BenchError> {
    let started = Instant::now();
    while db.sql(condition) != "t" {
        if started.elapsed() > WAIT_MAX {
            return Err(
                format!("{condition} is false after {WAIT_MAX:?}:\n{}", worker.tail()).into()
            );
        }
        sleep(POLL_INTERVAL);
    }
    Ok(())
}
