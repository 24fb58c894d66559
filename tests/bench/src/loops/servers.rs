//! The servers, backlogs and JVMs that all rows share, and the group and database of each sample.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tenure_harness::cluster::Cluster;
use tenure_harness::pipeline::{Database, Dialect};
use tenure_harness::servers::{Kafka, Postgres, unique_name};

use super::case::{Calls, Case, Driver, Language, Load, Program, Setup, Size};
use super::keys;
use super::orders::{CUSTOMERS, RARE_TYPES};
use super::sample::{Figures, Sample};
use super::topic::{Shape, Topic};
use super::worker::{Job, Worker};
use crate::{BenchError, median, network, nodes};

const DELAY: Duration = Duration::from_millis(1);
const PROBE_COUNT: usize = 101;

/// How much smaller a backlog is with `--small`.
const SMALL_DIVISOR: u32 = 4;

/// Handlers of single records update `balances`. Batches and ORMs insert into `bills`.
const SCHEMA: &str = "
    CREATE TABLE balances (account int PRIMARY KEY, orders bigint, cents bigint, sent bigint);
    CREATE TABLE bills (id serial PRIMARY KEY, account int, cents bigint);
    CREATE TABLE offsets (partition_index int PRIMARY KEY, next_offset bigint)";

pub(super) struct Servers {
    pub(super) cluster: Cluster,
    kafka: Kafka,
    postgres: Postgres,
    delayed_port: u16,
    seed: u32,
    is_small: bool,
    backlogs: BTreeMap<Shape, Topic>,
    /// Each side has its own, so that the other's code does not shape its compilation.
    jvms: BTreeMap<Program, Worker>,
}

impl Servers {
    pub(super) fn start(seed: u32, is_small: bool) -> Result<Self, BenchError> {
        let mut postgres = Postgres::start()?;
        postgres.sql("postgres", "ALTER SYSTEM SET track_commit_timestamp = on");
        postgres.restart();

        Ok(Self {
            kafka: Kafka::start()?,
            cluster: Cluster::start_with(nodes::COUNT, nodes::settings(is_small)),
            delayed_port: network::delayed(postgres.port(), DELAY)?,
            postgres,
            seed,
            is_small,
            backlogs: BTreeMap::new(),
            jvms: BTreeMap::new(),
        })
    }

    /// The median time of a trivial query on the remote database, without load.
    pub(super) fn round_trip_ms(&self) -> f64 {
        let database = Database::connect(&self.postgres.url_of("postgres", self.delayed_port));
        let mut times_ms = Vec::new();
        for _ in 0..PROBE_COUNT {
            let started = Instant::now();
            database.sql("SELECT 1");
            times_ms.push(started.elapsed().as_secs_f64() * 1e3);
        }
        median(&times_ms)
    }

    /// The topic of a row, which [`Servers::release`] takes back.
    pub(super) fn topic(&mut self, setup: &Setup) -> Result<Topic, BenchError> {
        if setup.load != Load::Backlog {
            return Topic::create(&self.kafka, setup, self.seed);
        }

        let mut topic = match self.backlogs.remove(&Shape::of(setup)) {
            Some(topic) => topic,
            None => Topic::create(&self.kafka, setup, self.seed)?,
        };
        topic.fill(backlog_records(setup) / if self.is_small { SMALL_DIVISOR } else { 1 })?;
        Ok(topic)
    }

    pub(super) fn release(&mut self, setup: &Setup, topic: Topic) {
        if setup.load == Load::Backlog {
            self.backlogs.insert(Shape::of(setup), topic);
        } else {
            self.kafka.delete_topic(&topic.name);
        }
    }

    /// Measures one program, with a new group and a new database.
    pub(super) fn sample(
        &mut self,
        case: &Case,
        program: Program,
        topic: &mut Topic,
    ) -> Result<Figures, BenchError> {
        // A program would need too long for the records of an earlier trickle, and keep those of the keys that are down.
        if case.setup.keys.is_some() && case.setup.load != Load::Backlog {
            let earlier = std::mem::replace(topic, self.topic(&case.setup)?);
            self.release(&case.setup, earlier);
        }

        let database = case.setup.driver.map(|driver| self.database(driver, &case.setup));
        let database = database.transpose()?;
        let job = self.job(case, program, topic, database.as_ref());

        let started = Instant::now();
        let mut workers = self.workers(&job)?;
        let sample = Sample {
            job: &job,
            started,
            workers: &mut workers,
            database: database.as_ref(),
            postgres_pid: self.postgres.pid(),
            is_small: self.is_small,
        };
        let figures = sample.measure(topic).map_err(|error| {
            let output = Vec::from_iter(workers.iter().map(|worker| worker.process.tail()));
            format!("{error}\n{}", output.join("\n"))
        })?;

        for mut worker in workers {
            if job.language.is_jvm() {
                worker.stop()?;
                self.jvms.insert(program, worker);
            }
        }

        // Its vacuum and its dirty pages would count against a later program.
        if let Some(Database { dialect: Dialect::Postgres, name, .. }) = &database {
            self.postgres.sql("postgres", &format!("DROP DATABASE {name} WITH (FORCE)"));
        }
        Ok(figures)
    }

    fn workers(&mut self, job: &Job) -> Result<Vec<Worker>, BenchError> {
        let mut workers = Vec::new();
        if job.language.is_jvm() {
            workers.extend(self.jvms.remove(&job.program));
        }

        let count = if job.program == Program::Tenure { job.setup.processes } else { 1 };
        let has_successor = job.setup.keys.is_some_and(|keys| keys.is_deployed);
        while workers.len() < usize::from(count) + usize::from(has_successor) {
            workers.push(Worker::spawn(job)?);
        }
        Ok(workers)
    }

    fn job(
        &self,
        case: &Case,
        program: Program,
        topic: &Topic,
        database: Option<&Database>,
    ) -> Job {
        let setup = case.setup;
        let types = if setup.has_conditions { &RARE_TYPES[..] } else { &[] };
        let database_url = match database {
            Some(database) if setup.is_remote => {
                self.postgres.url_of(&database.name, self.delayed_port)
            }
            Some(database) => database.url.clone(),
            None => String::new(),
        };

        Job {
            language: if program == Program::ParallelConsumer {
                Language::Java
            } else {
                case.language
            },
            program,
            setup,
            loops: case.loop_count(),
            types: types.iter().map(ToString::to_string).collect(),
            statements: keys::statements(&setup),
            topic: topic.name.clone(),
            group: unique_name("loops"),
            bootstrap: self.kafka.bootstrap().to_owned(),
            coordinators: self.cluster.addresses().join(","),
            database_url,
        }
    }

    fn database(&self, driver: Driver, setup: &Setup) -> Result<Database, BenchError> {
        let database = if driver == Driver::Mysql {
            Database::new(Dialect::Mysql).ok_or("MariaDB is not installed")?
        } else if driver == Driver::Sqlite {
            Database::new(Dialect::Sqlite).ok_or("SQLite is missing")?
        } else {
            let name = self.postgres.new_database();
            Database::connect(&self.postgres.url_of(&name, self.postgres.port()))
        };
        database.sql(SCHEMA);

        // The accounts exist, so that a sample does not begin with inserts and end with updates.
        let rows = |count, rest| Vec::from_iter((0..count).map(|key| format!("({key}, {rest})")));
        let accounts = rows(CUSTOMERS, "0, 0, 0").join(",");
        let offsets = rows(setup.partitions.into(), "0").join(",");
        database.sql(&format!("INSERT INTO balances VALUES {accounts}"));
        database.sql(&format!("INSERT INTO offsets VALUES {offsets}"));
        Ok(database)
    }
}

/// Several times what a client reads ahead, and enough for the fastest program to leave a sample.
const fn backlog_records(setup: &Setup) -> u32 {
    match (setup.driver, setup.calls, setup.size) {
        _ if setup.keys.is_some() => 200_000,
        (None, _, Size::Large) => 600_000,
        (None, _, Size::Small) => 2_000_000,
        (Some(_), Calls::Single, _) => 400_000,
        (Some(_), Calls::Batch | Calls::Shared | Calls::Queued, _) => 1_200_000,
    }
}
