//! The Spring Boot starter compared with Spring Kafka. The listeners are in `tenure.spring.BenchWorker`.

use std::thread::sleep;
use std::time::{Duration, Instant};

use tenure_harness::cluster::Cluster;
use tenure_harness::feed::{Feed, Rate};
use tenure_harness::pipeline::Database;
use tenure_harness::process::Process;
use tenure_harness::servers::jvm::Module;
use tenure_harness::servers::{Kafka, Postgres};

use super::{BenchError, Bound, Measured, Options, Scenario, median, nodes};

pub(super) const SCENARIO: Scenario = Scenario {
    name: "jvm",
    about: "rate and pause after a kill of a Spring Boot listener, with Tenure and with Spring Kafka",
    run,
};

const PARTITIONS: u16 = 12;
const CONCURRENCY: u32 = 4;
const POOL_SIZE: u32 = 10;
const VALUE_BYTES: usize = 200;
const ROUNDS: u32 = 3;

/// Each kind of listener, with the records in each partition of its backlog.
const MODES: [(&str, u32); 2] = [("single", 6_000), ("batch", 60_000)];

/// The load during a kill. Its pause is the resolution of the result.
const STEADY: Rate = Rate { pause: Duration::from_millis(40), records: 1 };
const STEADY_WARM_UP: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(20);
const WAIT_MAX: Duration = Duration::from_secs(300);

const SCHEMA: &str = "CREATE TABLE handled (id bigserial PRIMARY KEY, partition_index int, value text, \
                      writer bigint, at timestamptz DEFAULT clock_timestamp())";

fn run(options: &Options) -> Result<Measured, BenchError> {
    let (bench, mut measured) = (Bench::start(options.is_small)?, Measured::default());
    let rounds = options.rounds.unwrap_or(if options.is_small { 1 } else { ROUNDS });
    nodes::note(&mut measured, &bench.cluster);
    measured.setup("partitions", PARTITIONS);
    measured.setup("concurrency", CONCURRENCY);
    measured.setup("pool_size", POOL_SIZE);
    measured.setup("rounds", rounds);

    let mut lowest = f64::INFINITY;
    for (mode, share) in MODES {
        let share = if options.is_small { share / 20 } else { share };
        lowest = lowest.min(compare_rates(&bench, mode, share, rounds, &mut measured)?);
    }
    measured.bounded("rate_ratio", lowest, Bound::AtLeast(0.55));

    let gaps = (0..rounds).map(|_| bench.kill_gap_ms("tenure-single"));
    let gaps = gaps.collect::<Result<Vec<_>, _>>()?;
    measured.bounded("kill_gap_ms", median(&gaps), Bound::AtMost(600.0));

    // This waits for Kafka's session timeout of 45 s.
    if !options.is_small {
        measured.metric("kafka_kill_gap_ms", bench.kill_gap_ms("kafka-single")?);
    }
    Ok(measured)
}

/// Returns the median ratio. The two libraries take turns on one backlog.
fn compare_rates(
    bench: &Bench,
    mode: &str,
    share: u32,
    rounds: u32,
    measured: &mut Measured,
) -> Result<f64, BenchError> {
    let topic = bench.kafka.new_topic("orders", PARTITIONS);
    let values = Vec::from_iter((0..share).map(|number| format!("{number:<VALUE_BYTES$}")));
    (0..PARTITIONS).for_each(|partition| bench.kafka.produce(&topic, partition, &values));

    let total = share * u32::from(PARTITIONS);
    let (mut tenure, mut kafka) = (Vec::new(), Vec::new());
    for _ in 0..rounds {
        tenure.push(bench.rate(&format!("tenure-{mode}"), &topic, total)?);
        kafka.push(bench.rate(&format!("kafka-{mode}"), &topic, total)?);
    }

    let ratio = median(&Vec::from_iter(tenure.iter().zip(&kafka).map(|(own, other)| own / other)));
    measured.metric(&format!("{mode}_rate_per_s"), median(&tenure));
    measured.metric(&format!("kafka_{mode}_rate_per_s"), median(&kafka));
    measured.metric(&format!("{mode}_rate_ratio"), ratio);
    Ok(ratio)
}

struct Bench {
    module: Module,
    kafka: Kafka,
    postgres: Postgres,
    cluster: Cluster,
    is_small: bool,
}

impl Bench {
    fn start(is_small: bool) -> Result<Self, BenchError> {
        Ok(Self {
            module: Module::built("tenure-spring-boot4-tests")?,
            kafka: Kafka::start()?,
            postgres: Postgres::start()?,
            cluster: Cluster::start_with(nodes::COUNT, nodes::settings(is_small)),
            is_small,
        })
    }

    /// The first third of the backlog warms up the JVM.
    fn rate(&self, listener: &str, topic: &str, total: u32) -> Result<f64, BenchError> {
        let db = self.database();
        let worker = self.worker(listener, topic, &db);
        wait_for(&db, &format!("SELECT max(id) >= {total} FROM handled"), &worker)?;
        wait_for(&db, &format!("SELECT count(*) = {total} FROM handled"), &worker)?;

        let rate = "count(*) / extract(epoch FROM max(at) - min(at))";
        Ok(db.sql(&format!("SELECT {rate} FROM handled WHERE id > {}", total / 3)).parse()?)
    }

    /// The longest time between two rows of a partition, when one of two processes is killed.
    fn kill_gap_ms(&self, listener: &str) -> Result<f64, BenchError> {
        let (db, topic) = (self.database(), self.kafka.new_topic("orders", PARTITIONS));
        let [mut killed, survivor] = [(); 2].map(|()| self.worker(listener, &topic, &db));
        let feed = Feed::start(&self.kafka, &topic, PARTITIONS.into(), STEADY);

        let recent = "FROM handled WHERE at > now() - interval '200 ms'";
        let is_shared = format!(
            "SELECT count(DISTINCT writer) = 2 AND count(DISTINCT partition_index) = {PARTITIONS} {recent}"
        );
        wait_for(&db, &is_shared, &survivor)?;
        sleep(if self.is_small { Duration::ZERO } else { STEADY_WARM_UP });
        wait_for(&db, &is_shared, &survivor)?;

        let killed_at = db.sql("SELECT now()");
        killed.kill();
        let has_all = format!(
            "SELECT count(DISTINCT partition_index) = {PARTITIONS} FROM handled \
             WHERE writer = {} AND at > '{killed_at}'",
            survivor.pid()
        );
        wait_for(&db, &has_all, &survivor)?;
        drop(feed);

        let gaps = "SELECT at, at - lag(at) OVER (PARTITION BY partition_index ORDER BY at) AS gap FROM handled";
        let longest = format!(
            "SELECT 1000 * extract(epoch FROM max(gap)) FROM ({gaps}) AS gaps WHERE at > '{killed_at}'"
        );
        Ok(db.sql(&longest).parse()?)
    }

    fn database(&self) -> Database {
        let name = self.postgres.new_database();
        let db = Database::connect(&self.postgres.url_of(&name, self.postgres.port()));
        db.sql(SCHEMA);
        db
    }

    /// The group has the name of the database.
    fn worker(&self, listener: &str, topic: &str, db: &Database) -> Process {
        let (port, name) = (self.postgres.port(), &db.name);
        let properties = [
            format!("bench.topic={topic}"),
            format!("spring.datasource.url=jdbc:postgresql://127.0.0.1:{port}/{name}?user=tenure"),
            format!("spring.datasource.hikari.maximum-pool-size={POOL_SIZE}"),
            format!("spring.kafka.bootstrap-servers={}", self.kafka.bootstrap()),
            format!("spring.kafka.consumer.group-id={name}"),
            format!("spring.kafka.listener.concurrency={CONCURRENCY}"),
            "spring.kafka.consumer.auto-offset-reset=earliest".to_owned(),
            format!("tenure.service.coordinators={}", self.cluster.addresses().join(",")),
            // One connection is reserved for Tenure's own statements, and one for other topics.
            format!("tenure.service.connections-max={}", CONCURRENCY + 2),
        ];

        let options = ["-XX:TieredStopAtLevel=4", "-Xmx512m"];
        let mut java = self.module.java_with(&options, "tenure.spring.BenchWorker");
        java.arg(listener).args(properties.map(|property| format!("--{property}")));
        Process::spawn(listener, &mut java)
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
