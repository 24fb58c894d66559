//! Three consumers copy a topic through faults, with every connection secured.

mod service;

use std::path::Path;
use std::process::Command;

use tempfile::TempDir;
use tenure_harness::cluster::{Cluster, LONG_DURATIONS};
use tenure_harness::effects::{Audit, Database, EFFECTS, HISTORY};
use tenure_harness::figures::tell;
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::servers::kafka::Access;
use tenure_harness::servers::{PgBouncer, Postgres, SERVICE, SecuredKafka, require};
use tenure_harness::wait::{TIMEOUT, happens};
use tenure_harness::zombie::{Answer, Judge, Line, OFFSET_TABLE, What, payload};
use tenure_sdk::session::Credentials;
use tokio::runtime::Runtime;

use super::pooler::compete;
use super::postgres::new_database;
use super::printed;

const PARTITIONS: u16 = 10;
/// Records of each partition in each of the five phases.
const PHASE_RECORDS: u64 = 1_000;

const ACCESS: &str = r#"
[[client]]
name = "worker"
role = "member"
groups = ["pipeline"]

[[client]]
name = "operator"
role = "admin"
groups = ["*"]
"#;

struct Pipeline {
    kafka: &'static SecuredKafka,
    topic: String,
    postgres: Postgres,
    database: String,
    pooler: PgBouncer,
    cluster: Cluster,
    certificates: TempDir,
    /// Records of each partition.
    produced: u64,
}

#[test]
fn fifty_thousand_records_are_copied_once_through_a_suspension_a_kill_and_a_database_restart() {
    let Some(mut pipeline) = Pipeline::start() else { return };
    let runtime = Runtime::new().unwrap();
    let _competitors = runtime.block_on(async { compete(&pipeline.url()) });
    let (steady, mut killed) = (pipeline.worker("steady", &[]), pipeline.worker("killed", &[]));
    let suspended = pipeline.worker("suspended", &["--point", "after-data", "--stops", "1"]);
    pipeline.wait_for_owners(3, &suspended);

    // The worker stops itself with SIGSTOP between its data and its commit, until others have copied its partitions.
    pipeline.produce();
    wait_for(&suspended, What::Stopping);
    assert!(happens(|| suspended.is_stopped()), "{}", suspended.tail());
    pipeline.cluster.evict("pipeline", |member| member.client == "suspended");
    pipeline.wait_for_copy(&steady);
    suspended.resume();
    pipeline.produce();
    wait_for(&suspended, What::Through);
    assert_late_writes_refused(&suspended);

    pipeline.produce();
    killed.kill();
    pipeline.cluster.evict("pipeline", |member| member.client == "killed");
    pipeline.wait_for_copy(&steady);

    pipeline.produce();
    pipeline.postgres.restart();
    pipeline.produce();
    pipeline.wait_for_copy(&steady);

    drop((steady, suspended));
    pipeline.cluster.evict("pipeline", |_| true);
    pipeline.fence();
    let audit = Audit::of(&pipeline.connect(), PARTITIONS.into(), pipeline.produced);
    tell(format_args!("{audit:?}"));
    assert_eq!((audit.produced, audit.faults()), (50_000, Vec::new()));
}

fn wait_for(worker: &Process, what: What) {
    let found = worker
        .wait_for_line(|text| Line::read(text).is_some_and(|line| line.what == what), TIMEOUT);
    found.unwrap_or_else(|error| panic!("{error}"));
}

fn assert_late_writes_refused(worker: &Process) {
    let lines = worker.lines().into_iter().filter_map(|text| Line::read(&text));
    let answers: Vec<Answer> = lines
        .filter(|line| line.judge == Some(Judge::Database))
        .filter_map(|line| line.answer)
        .collect();
    assert!(
        answers.contains(&Answer::Fenced) && !answers.contains(&Answer::Accepted),
        "{}",
        worker.tail()
    );
}

impl Pipeline {
    fn start() -> Option<Self> {
        let kafka = require(SecuredKafka::shared())?;
        let topic = kafka.admin().new_topic("pipeline", PARTITIONS);
        kafka.allow(SecuredKafka::USER, Access::ReadTopic(&topic));

        let postgres = require(Postgres::start_secured())?;
        let pooler = require(PgBouncer::start(postgres.port()))?;
        let database = new_database(&postgres);
        let tables = format!(
            "{EFFECTS}; {OFFSET_TABLE}; {HISTORY}
             GRANT INSERT ON effects, moves TO {SERVICE}; GRANT USAGE ON effects_id_seq, moves_id_seq TO {SERVICE}"
        );
        postgres.sql(&database, &tables);

        let certificates = TempDir::new().unwrap();
        let cluster = start_coordinators(certificates.path());
        Some(Self { kafka, topic, postgres, database, pooler, cluster, certificates, produced: 0 })
    }

    fn url(&self) -> String {
        self.postgres.secured_url(&self.database, self.pooler.port())
    }

    fn connect(&self) -> Database {
        Database::connect(&self.postgres.url_of(&self.database, self.postgres.port()))
    }

    fn worker(&self, name: &str, arguments: &[&str]) -> Process {
        let mut command = Command::new(tenure_harness::process::beside_this("zombie-worker"));
        command.args(["--name", name, "--group", "pipeline", "--topic", &self.topic]);
        command
            .args(["--coordinators", &self.cluster.addresses().join(",")])
            .arg("--certificates")
            .arg(self.certificates.path());
        command
            .args(["--kafka", self.kafka.bootstrap()])
            .arg("--kafka-config")
            .arg(self.kafka.properties_file());
        // With --replays the worker skips nothing itself; --hold-ms keeps a backlog for the faults to interrupt.
        command.args(["--postgres", &self.url(), "--offsets", "sink", "--replays"]);
        command.args(["--batch-records", "200", "--hold-ms", "100"]).args(arguments);
        Process::spawn(name, command.env("RUST_LOG", "warn"))
    }

    fn wait_for_owners(&self, count: i64, worker: &Process) {
        let database = self.connect();
        let owners = || database.number("SELECT count(DISTINCT holder) FROM tenure_fence");
        assert!(happens(|| owners() >= Some(count)), "{}", worker.tail());
    }

    fn produce(&mut self) {
        let offsets = self.produced..self.produced + PHASE_RECORDS;
        for partition in 0..PARTITIONS {
            let payloads: Vec<String> =
                offsets.clone().map(|offset| payload(partition.into(), offset)).collect();
            self.kafka.admin().produce(&self.topic, partition, &payloads);
        }
        self.produced = offsets.end;
    }

    fn wait_for_copy(&self, worker: &Process) {
        let database = self.connect();
        let query =
            format!("SELECT count(*) FROM tenure_fence WHERE next_offset = {}", self.produced);
        let is_copied = || database.number(&query) == Some(PARTITIONS.into());
        assert!(happens(is_copied), "{}\n{}", worker.tail(), self.pooler.log_tail());
    }

    /// Runs `tenure fence --sink`. No consumer is left, so the command registers the epochs itself.
    fn fence(&self) {
        let newest = self.connect().number("SELECT max(epoch) FROM tenure_fence");
        let mut command = Command::new(tenure_bin());
        command.args(["fence", "pipeline", "--wait", "--reason", "test"]);
        command.args([
            "--authority",
            "authority.pem",
            "--certificate",
            "operator.pem",
            "--key",
            "operator.key",
        ]);
        command.env("TENURE_COORDINATORS", self.cluster.addresses().join(","));
        command.env("TENURE_FENCE_SINKS", format!("postgres={}", self.url()));

        let output = command.current_dir(&self.certificates).output().unwrap();
        assert!(output.status.success(), "{}", printed(&output));
        assert!(self.connect().number("SELECT min(epoch) FROM tenure_fence") > newest);
    }
}

fn start_coordinators(directory: &Path) -> Cluster {
    let nodes = [1, 2, 3].map(|node| format!("node {node} --host 127.0.0.1"));
    let others =
        ["authority --cluster tests", "client worker", "client operator"].map(String::from);
    for arguments in others.iter().chain(&nodes) {
        let output = Command::new(tenure_bin())
            .arg("certs")
            .args(arguments.split(' '))
            .arg("--dir")
            .arg(directory)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    let file = |name| directory.join(name);
    std::fs::write(file("access.toml"), ACCESS).unwrap();
    let settings = format!(
        "authority_file = {:?}\ncertificate_file = {:?}\nkey_file = {:?}\naccess_file = {:?}\n{LONG_DURATIONS}",
        file("authority.pem"),
        file("node-{node}.pem"),
        file("node-{node}.key"),
        file("access.toml"),
    );
    let operator = Credentials::new(file("authority.pem"))
        .certificate(file("operator.pem"), file("operator.key"));
    Cluster::start_secured(3, &settings, operator)
}
