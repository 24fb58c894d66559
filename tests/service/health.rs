//! Incidents as an operator meets them: an alert from Prometheus with the supplied rules, and then `tenure why`.

mod overload;
mod prometheus;

use std::sync::Arc;
use std::thread;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::mocking::MockCluster;
use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tenure_harness::apart;
use tenure_harness::pipeline::driver::{Driver, PARALLEL};
use tenure_harness::pipeline::{Database, Outcome, Pipeline, Script, Stage, Worker};
use tenure_harness::servers::python::Package;
use tenure_harness::servers::{Kafka, kafka, require};
use tenure_harness::truth::{Auditor, Subject};
use tenure_proto::v1::{GroupSummary, Health};

use self::prometheus::Prometheus;
use crate::embedded::{TIMEOUT, eventually};
use crate::members::{PYTHON, RUST};

const NO_PROGRESS: &str = "TenureNoProgress";

struct Incident {
    pipeline: Pipeline,
    prometheus: Arc<Prometheus>,
    driver: Driver,
}

type Case = (&'static str, fn(&Incident));

const CASES: [Case; 7] = [
    ("table lock", table_lock),
    ("open transaction", open_transaction),
    ("lost leader", lost_leader),
    ("vanished group", vanished_group),
    ("dead letters", dead_letter_flood),
    ("hanging handler", hanging_handler),
    ("ambiguous error", ambiguous_error),
];

/// These watch a trend or the absence of an alert for a minute. `tests/sim` plays them in virtual time.
const SLOW_CASES: [Case; 3] = [
    ("overload", overload::behind_recycled_connections),
    ("deferrals", overload::deferrals_and_a_pause),
    ("deployment", rolling_deployment),
];

#[test]
fn each_incident_alerts_and_why_names_its_cause() {
    apart::run("health::each_incident_alerts_and_why_names_its_cause", || run(&CASES, RUST));
}

#[test]
#[ignore = "full tier"]
fn overload_and_deferrals_are_reported_and_a_deployment_is_not() {
    let entry = "health::overload_and_deferrals_are_reported_and_a_deployment_is_not";
    apart::run(entry, || run(&SLOW_CASES, RUST));
}

#[test]
#[ignore = "full tier"]
fn each_incident_of_a_python_service_alerts_and_why_names_its_cause() {
    if require(Package::shared()).is_some() {
        let entry = "health::each_incident_of_a_python_service_alerts_and_why_names_its_cause";
        apart::run(entry, || run(&[&CASES[..], &SLOW_CASES].concat(), PYTHON));
    }
}

#[test]
#[ignore = "full tier"]
fn partition_on_a_failed_disk_of_a_real_broker_alerts() {
    let root = tempfile::tempdir().unwrap();
    let [metadata, disks @ ..] = ["metadata", "a", "b", "c"].map(|name| root.path().join(name));
    let list = disks.each_ref().map(|disk| disk.display().to_string()).join(",");
    let settings = format!("metadata.log.dir={}\nlog.dirs={list}\n", metadata.display());
    let Some(kafka) = require(Kafka::start_with(&settings)) else { return };
    let Some(db) = Database::postgres("") else { return };

    let pipeline = Pipeline::on(Box::leak(Box::new(kafka)), db, 3);
    let Some(prometheus) = require(Prometheus::start(pipeline.cluster.addresses())) else { return };
    let incident = Incident { pipeline, prometheus: Arc::new(prometheus), driver: RUST };
    let Pipeline { kafka, name, .. } = &incident.pipeline;

    lose_partition(&incident, kafka.bootstrap(), "it has no leader", || {
        let disk = disks.iter().find(|disk| disk.join(format!("{name}-1")).exists());
        std::fs::rename(disk.unwrap(), root.path().join("failed")).unwrap();

        let client: BaseProducer = kafka.client_config().create().unwrap();
        let leader = || {
            let metadata = client.client().fetch_metadata(Some(name), TIMEOUT).unwrap();
            metadata.topics()[0].partitions().iter().map(|partition| partition.leader()).min()
        };
        eventually(leader, |leader| *leader == Some(-1));
    });
}

/// The cases mostly wait, so they run at once.
fn run(cases: &[Case], driver: Driver) {
    let pipeline = || driver.pipeline(3);
    let Some(pipelines) = cases.iter().map(|_| pipeline()).collect::<Option<Vec<_>>>() else {
        return;
    };
    let Some(prometheus) = require(Prometheus::start(pipelines[0].cluster.addresses())) else {
        return;
    };
    let prometheus = Arc::new(prometheus);

    thread::scope(|scope| {
        for ((name, case), pipeline) in cases.iter().zip(pipelines) {
            let incident = Incident { pipeline, prometheus: Arc::clone(&prometheus), driver };
            let thread = thread::Builder::new().name((*name).to_owned());
            thread.spawn_scoped(scope, move || case(&incident)).unwrap();
        }
    });
}

impl Incident {
    fn start(&self, variables: &[(&str, &str)]) -> Worker {
        self.driver.start(&self.pipeline, variables)
    }

    /// Starts a worker, and waits until it has stored a record of each partition.
    fn start_and_settle(&self, variables: &[(&str, &str)]) -> Worker {
        let worker = self.start(variables);
        self.submit(&[0, 1, 2], &Script::default());
        self.pipeline.db.reaches("SELECT count(*) FROM handled", "3");
        worker
    }

    fn submit(&self, partitions: &[i32], script: &Script) {
        for partition in partitions {
            self.pipeline.submit(*partition, script);
        }
        self.pipeline.flush();
    }

    fn audit(&self, bootstrap: &str) -> Auditor {
        let Pipeline { cluster, kafka, name, db, .. } = &self.pipeline;
        let subject = Subject::new(cluster, kafka, std::slice::from_ref(name), Some(&db.url));
        Auditor::start(Subject { bootstrap: bootstrap.to_owned(), ..subject }, Duration::ZERO)
    }

    /// Requires that no view hides the waiting records, and that the group pages.
    #[track_caller]
    fn pages(&self, auditor: &Auditor) {
        auditor.until_judged();
        self.alerts(NO_PROGRESS);
    }

    #[track_caller]
    fn alerts(&self, name: &str) {
        eventually(|| self.prometheus.alerts(&self.pipeline.name), |fired| fired.contains(name));
    }

    fn summary(&self) -> GroupSummary {
        let described = self.pipeline.cluster.describe(&self.pipeline.name);
        described.unwrap_or_default().summary.unwrap_or_default()
    }

    #[track_caller]
    fn recovers(&self) {
        self.pipeline.audit();
        eventually(
            || self.summary(),
            |group| group.health() == Health::Healthy && group.no_progress_ms == Some(0),
        );
    }
}

fn table_lock(incident: &Incident) {
    let Incident { pipeline, .. } = incident;
    let _workers = [incident.start_and_settle(&[]), incident.start(&[])];
    let auditor = incident.audit(pipeline.kafka.bootstrap());
    let pid = pipeline.db.sql("BEGIN; LOCK handled IN SHARE MODE; SELECT pg_backend_pid()");
    incident.submit(&[0, 1, 2], &Script::default());

    incident.pages(&auditor);
    let why = pipeline.why_shows("holds a database lock on handled");
    assert!(why.contains(&format!("process {pid} (")) && !why.contains("offsets skip"), "{why}");

    pipeline.db.sql("COMMIT");
    incident.recovers();
}

fn open_transaction(incident: &Incident) {
    let Incident { pipeline, .. } = incident;
    let _worker = incident.start_and_settle(&[]);
    let auditor = incident.audit(pipeline.kafka.bootstrap());

    let mut config = pipeline.kafka.client_config();
    config.set("transactional.id", &pipeline.name).set("transaction.timeout.ms", "600000");
    let producer: BaseProducer = config.create().unwrap();
    producer.init_transactions(TIMEOUT).unwrap();
    producer.begin_transaction().unwrap();
    send(&producer, &pipeline.name, 1);
    incident.submit(&[1; 9], &Script::default());

    incident.pages(&auditor);
    pipeline.why_shows("a Kafka transaction is open at offset 1, and 10 records wait");
    assert_eq!(incident.summary().lag.unwrap().records, 10);

    producer.abort_transaction(TIMEOUT).unwrap();
    incident.recovers();
}

/// The shared broker must stay up, so this uses two of librdkafka's.
fn lost_leader(incident: &Incident) {
    // The pipeline's auditor reads the shared broker, where the topic stays empty.
    incident.pipeline.auditor.iter().for_each(Auditor::stop);

    let (kafka, topic) = (MockCluster::new(2).unwrap(), &incident.pipeline.name);
    kafka.create_topic(topic, 3, 1).unwrap();
    for (partition, broker) in [(0, 1), (1, 2), (2, 1)] {
        kafka.partition_leader(topic, partition, Some(broker)).unwrap();
    }

    let bootstrap = kafka.bootstrap_servers();
    lose_partition(incident, &bootstrap, "", || kafka.broker_down(2).unwrap());
}

/// Partition 1 becomes unavailable with an unread record.
fn lose_partition(incident: &Incident, bootstrap: &str, reason: &str, fail: impl FnOnce()) {
    let Incident { pipeline, .. } = incident;
    let worker = incident.start(&[("KAFKA_BOOTSTRAP", bootstrap), ("TENURE_LEASE_TTL", "60s")]);
    eventually(
        || incident.summary(),
        |group| group.lag.as_ref().is_some_and(|lag| lag.records == 0 && lag.unknown == 0),
    );
    let auditor = incident.audit(bootstrap);

    // The fetch that is in flight returns before the record exists.
    worker.process.pause();
    thread::sleep(Duration::from_secs(2));
    send(
        &ClientConfig::new().set("bootstrap.servers", bootstrap).create().unwrap(),
        &pipeline.name,
        1,
    );
    auditor.until_records_wait();
    fail();
    worker.process.resume();

    incident.pages(&auditor);
    pipeline.why_shows(&format!("Kafka cannot serve {}/1: {reason}", pipeline.name));
}

fn vanished_group(incident: &Incident) {
    let Incident { pipeline, .. } = incident;
    incident.start_and_settle(&[]).process.kill();
    let auditor = incident.audit(pipeline.kafka.bootstrap());
    incident.submit(&[0], &Script::default());

    incident.pages(&auditor);
    pipeline.why_shows("has no members");

    let _worker = incident.start(&[]);
    incident.recovers();
}

fn dead_letter_flood(incident: &Incident) {
    let Incident { pipeline, .. } = incident;
    let flood = |reason: &str| {
        for _ in 0..20 {
            incident.submit(&[0; 6], &Script::at(Stage::Decoder).reject(reason));
            incident.submit(&[0], &Script::default());
        }
    };
    let worker = incident.start_and_settle(&[]);
    flood(&format!("no such currency {}", "X".repeat(5_000)));

    incident.alerts("TenureDeadLetterFlood");
    let why = pipeline.why_shows("120 since the members started");
    let cause = why.lines().next().unwrap();
    assert!(
        cause.contains("/0@139: ") && cause.contains("no such currency") && cause.len() < 500,
        "{why}"
    );
    assert!(!incident.prometheus.alerts(&pipeline.name).contains(NO_PROGRESS));
    eventually(
        || pipeline.why("@ @/0"),
        |why| why.contains("the problem dead-letters of its group"),
    );

    worker.stop();
    let _discreet = incident.start(&[("TENURE_REPORT_REASONS", "off")]);
    flood("card 4111");
    let why = pipeline.why_shows("/0@279");
    assert!(!why.contains("4111"), "{why}");
    pipeline.audit();
}

fn hanging_handler(incident: &Incident) {
    let Incident { pipeline, .. } = incident;
    let variables =
        [PARALLEL, ("TENURE_CONNECTIONS_MAX", "2"), ("TENURE_SHARED_TRANSACTIONS", "off")];
    let worker = incident.start_and_settle(&variables);
    let auditor = incident.audit(pipeline.kafka.bootstrap());
    worker.close_gate("provider");
    incident.submit(&[0, 1, 2], &Script::at(Stage::Handler).gate("provider"));

    let why = pipeline.why_shows("is slow or hangs");
    assert!(why.contains("use all database connections") && !why.contains("fix the sink"), "{why}");
    assert!(why.contains("the record at offset 1 of "), "{why}");
    incident.pages(&auditor);

    worker.open_gate("provider");
    incident.recovers();
}

/// One record uses a missing column, which could also be an outage of the whole table.
fn ambiguous_error(incident: &Incident) {
    let Incident { pipeline, .. } = incident;
    let _worker = incident.start_and_settle(&[]);
    let broken = Script::at(Stage::Handler).sql("SELECT missing FROM handled");
    incident.submit(&[0], &broken.becomes(Outcome::Skipped));

    let why = pipeline.why_shows("the record at offset 1 keeps failing");
    assert!(!why.contains("offsets skip"), "{why}");

    let next = || {
        thread::sleep(Duration::from_millis(200));
        incident.submit(&[1], &Script::default());
        incident.summary().diagnosis.unwrap_or_default().next
    };
    eventually(next, |next| next.contains("offsets skip") && next.contains("--at 1 "));
    pipeline.operate("offsets skip @ @/0 --at 1");
    pipeline.audit();
    pipeline.why_shows("1 dead letter waits");
}

fn rolling_deployment(incident: &Incident) {
    let Incident { pipeline, prometheus, .. } = incident;
    let mut workers = vec![incident.start_and_settle(&[]), incident.start(&[])];
    let observe = || {
        incident.submit(&[0, 1], &Script::default());
        let (group, why) = (incident.summary(), pipeline.tenure("why @").stdout);
        assert!([Health::Healthy, Health::Notice].contains(&group.health()), "{group:?}");
        assert!(
            !String::from_utf8_lossy(&why).contains("unknown"),
            "{}",
            String::from_utf8_lossy(&why)
        );
    };

    // Partition 2 stays idle for longer than any threshold.
    for _ in 0..4 {
        workers.push(incident.start(&[]));
        observe();
        workers.remove(0).stop();
        observe();
        thread::sleep(Duration::from_secs(7));
    }

    incident.recovers();
    assert!(prometheus.has_scraped(&pipeline.name));
    assert_eq!(prometheus.alerts(&pipeline.name), [].into());
}

fn send(producer: &BaseProducer, topic: &str, partition: i32) {
    kafka::send(producer, BaseRecord::to(topic).partition(partition).payload(&b"{}"[..]));
    producer.flush(TIMEOUT).unwrap();
}
