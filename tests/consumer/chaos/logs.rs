//! What the two sides say in their logs: the id of each handoff, and little while something is out of reach.

use std::collections::BTreeSet;
use std::thread;
use std::time::Duration;

use tenure_harness::apart;
use tenure_harness::cluster::{Cluster, LONG_LEASE};
use tenure_harness::figures::tell;
use tenure_harness::process::Process;
use tenure_harness::servers::{Kafka, require, unique_name};
use tenure_harness::wait::happens;
use tenure_model::LeaseSettings;

use crate::chaos::member::Member;

/// Shorter than [`OUTAGE`].
const SHORT_TTL_MS: u64 = 6_000;
const PARTITIONS: u16 = 4;

/// How long something is out of reach.
const OUTAGE: Duration = Duration::from_secs(8);

/// Most lines that a process may write about such an outage.
const LINES_MAX: usize = 40;

const ENTRY: &str = "chaos::logs::member_in_a_process_of_its_own";
const COORDINATOR: &str = "TENURE_CHAOS_COORDINATOR";
const TOPIC: &str = "TENURE_CHAOS_TOPIC";
const GROUP: &str = "TENURE_CHAOS_GROUP";
const TTL_MS: &str = "TENURE_CHAOS_TTL_MS";

/// Does nothing by itself: it is a member that logs, until it is killed.
#[test]
fn member_in_a_process_of_its_own() {
    if !apart::is_for(ENTRY) {
        return;
    }
    tracing_subscriber::fmt()
        .with_max_level(tracing::Level::INFO)
        .with_writer(std::io::stderr)
        .with_ansi(false)
        .init();
    let (group, topic) = (apart::told(GROUP), apart::told(TOPIC));
    let address = apart::told(COORDINATOR);
    let kafka = apart::told("KAFKA_BOOTSTRAP");
    let lease = LeaseSettings::for_ttl(apart::told(TTL_MS).parse().unwrap());
    let _member = Member::join(&kafka, &address, &group, &topic, lease, || {});
    thread::sleep(Duration::from_secs(300));
}

struct LoggedGroup {
    cluster: Cluster,
    topic: String,
    group: String,
    ttl_ms: u64,
}

impl LoggedGroup {
    fn new(kafka: &Kafka) -> Self {
        let cluster = Cluster::start_patient(1);
        let topic = kafka.new_topic("logs", PARTITIONS);
        Self { cluster, topic, group: unique_name("logs"), ttl_ms: LONG_LEASE.ttl_ms }
    }

    fn member(&self, kafka: &Kafka, name: &str) -> Process {
        let told = [
            ("KAFKA_BOOTSTRAP", kafka.bootstrap()),
            (COORDINATOR, &self.cluster.addresses()[0]),
            (TOPIC, &self.topic),
            (GROUP, &self.group),
            (TTL_MS, &self.ttl_ms.to_string()),
        ];
        apart::start(name, ENTRY, &told)
    }

    fn wait_for(&self, member: &Process, what: &str, count: usize) {
        let said = happens(|| with(member, what).len() >= count);
        assert!(said, "{}\n{}", member.tail(), self.cluster.output());
    }
}

/// Partition, epoch and handoff of each line that says `what`.
fn with(process: &Process, what: &str) -> BTreeSet<[String; 3]> {
    let field = |line: &str, name: &str| {
        let words = line.split(' ');
        words.filter_map(|word| word.strip_prefix(name)).next_back().map(str::to_owned)
    };
    let lines = process.lines().into_iter().filter(|line| line.contains(what));
    lines
        .filter_map(|line| {
            let field = |name| field(&line, name);
            let partition = field("partition=")?;
            // Members have the topic in a field of its own, as their metrics do.
            let partition =
                field("topic=").map_or(partition.clone(), |topic| format!("{topic}/{partition}"));
            Some([partition, field("epoch=")?, field("handoff=")?])
        })
        .collect()
}

#[test]
fn each_handoff_has_one_id_in_the_logs_of_the_coordinator_and_of_its_member() {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let logged = LoggedGroup::new(kafka);
    let all = usize::from(PARTITIONS);
    let ann = logged.member(kafka, "ann");
    logged.wait_for(&ann, "partition acquired", all);
    let bob = logged.member(kafka, "bob");
    logged.wait_for(&bob, "partition acquired", all / 2);
    logged.wait_for(&ann, "partition released", all / 2);
    logged.wait_for(logged.cluster.node(1), "partition granted", all + all / 2);
    let granted = with(logged.cluster.node(1), "partition granted");
    let acquired: BTreeSet<_> =
        [&ann, &bob].into_iter().flat_map(|member| with(member, "partition acquired")).collect();
    assert_eq!(granted, acquired, "{}\n{}\n{}", ann.tail(), bob.tail(), logged.cluster.output());
    // A move is two handoffs: what ann gives back bears the id under which she had got it.
    let given_back = with(&ann, "partition released");
    assert!(given_back.is_subset(&with(&ann, "partition acquired")), "{given_back:?}");
}

/// Lets the outage last and ends it; `process` must have written little meanwhile.
fn lines_during(process: &Process, what: &str, end: impl FnOnce()) {
    let before = process.lines().len();
    thread::sleep(OUTAGE);
    let said = process.lines().split_off(before);
    tell(format_args!("{what}: {} lines in {OUTAGE:?}", said.len()));
    end();
    assert!(said.len() <= LINES_MAX, "{what}: {} lines:\n{}", said.len(), said.join("\n"));
}

#[test]
#[ignore = "full tier"]
fn outage_of_the_coordinator_costs_a_member_few_lines_in_its_log() {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let mut logged = LoggedGroup { ttl_ms: SHORT_TTL_MS, ..LoggedGroup::new(kafka) };
    let all = usize::from(PARTITIONS);
    let member = logged.member(kafka, "ann");
    logged.wait_for(&member, "partition acquired", all);
    logged.cluster.kill(1);
    lines_during(&member, "without a coordinator", || logged.cluster.run(1));
    // It is back by itself.
    logged.wait_for(&member, "partition acquired", all + 1);
}

#[test]
#[ignore = "full tier"]
fn outage_of_kafka_costs_a_member_few_lines_in_its_log() {
    let Some(mut kafka) = require(Kafka::start()) else { return };
    let logged = LoggedGroup::new(&kafka);
    let member = logged.member(&kafka, "ann");
    logged.wait_for(&member, "partition acquired", usize::from(PARTITIONS));
    kafka.end();
    lines_during(&member, "without Kafka", || ());
}

#[test]
#[ignore = "full tier"]
fn node_without_a_majority_writes_few_lines_in_its_log() {
    let mut cluster = Cluster::start_patient(3);
    let (leader, _) = cluster.raft_leader();
    let others: Vec<u64> = (1..=3).filter(|node| *node != leader).collect();
    others.iter().for_each(|node| cluster.kill(*node));
    lines_during(cluster.node(leader), "without a majority", || ());
}
