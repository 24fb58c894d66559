//! A successor continues from the records that it has prefetched.
//!
//! It waits only 250 ms for them. So a gate holds the old owner in its last record until the successor has fetched it.

use std::net::SocketAddr;

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::pipeline::driver::PARALLEL;
use tenure_harness::pipeline::{LONG_PAUSES, TIMEOUT};
use tenure_harness::servers::Kafka;
use tenure_harness::servers::kafka::KafkaProxy;
use tenure_harness::wait::until;

use super::*;

/// A hint for the prefetch needs frequent heartbeats, and so the default lease. This node never shortens it, and waits
/// for an owner at a gate.
const PATIENT_NODE: &str = "[cluster_settings]\nfence_grace_most = 0\ndrain_deadline_ms = 600000";

const PARTITIONS: u16 = 3;

/// Keeps the offsets of the first topic above those of the second, so that a fetch request is unambiguous.
const EARLIER_RECORDS: u64 = 10;

const GATE: &str = "last record";

#[test]
fn rust_successor_prefetches_at_a_join_and_at_a_shutdown() {
    deployment_is_warm(RUST);
}

#[test]
fn python_successor_prefetches_at_a_join_and_at_a_shutdown() {
    deployment_is_warm(PYTHON);
}

fn deployment_is_warm(driver: Driver) {
    let Some(mut group) = WorkerGroup::new(driver, PARTITIONS) else { return };
    group.replace_cluster(Cluster::start_with(1, PATIENT_NODE));
    let mut old = group.start(&[LONG_PAUSES, PARALLEL, ("TENURE_SHUTDOWN_TIMEOUT", "10m")]);
    (0..EARLIER_RECORDS).for_each(|_| group.submit_all());
    group.audit();

    // The successor also reads a second topic, so it takes one partition of the first.
    let end = EARLIER_RECORDS + 1;
    hold_at_gate(&group, &old, end);
    group.pipeline.add_topic(1);
    let broker = FetchRecorder::start(group.kafka);
    let new = group.start(&[("KAFKA_BOOTSTRAP", &broker.bootstrap())]);
    wait_for_prefetch(&group, &broker, 1, end);

    old.open_gate(GATE);
    group.settle(2);
    group.audit();
    metric_reaches(&new, "continued_early_total", |count| count == 1.0);

    let end = end + 1;
    hold_at_gate(&group, &old, end);
    old.process.terminate();
    wait_for_prefetch(&group, &broker, 2, end);

    old.open_gate(GATE);
    group.settle(1);
    group.flows();
    metric_reaches(&new, "continued_early_total", |count| count == 3.0);
    assert!(old.process.wait(TIMEOUT).is_some_and(|status| status.success()));
}

/// Appends a record to each partition, which then ends at `end`, and waits until the node knows that position.
fn hold_at_gate(group: &WorkerGroup, old: &Worker, end: u64) {
    old.close_gate(GATE);
    for partition in 0..PARTITIONS {
        group.submit(partition.into(), &Script::at(Handler).gate(GATE));
    }
    group.flush();

    let partitions = || group.cluster.describe(&group.name).unwrap().partitions;
    eventually(partitions, |all| {
        all.iter().filter(|info| info.topic == group.name).all(|info| info.position == Some(end))
    });
}

/// Waits until the successor has read up to `end` in the `count` partitions that move to it.
#[track_caller]
fn wait_for_prefetch(group: &WorkerGroup, broker: &FetchRecorder, count: usize, end: u64) {
    let moving = || {
        let mut partitions = group.cluster.describe(&group.name).unwrap().partitions;
        partitions.retain(|info| {
            info.topic == group.name
                && !info.target_member.is_empty()
                && info.target_member != info.member
        });
        Vec::from_iter(partitions.into_iter().map(|info| info.partition.unwrap().index))
    };
    for index in eventually(moving, |indexes| indexes.len() == count) {
        until("a prefetch", || broker.has_requested(index, end));
    }

    // The Kafka client passes all records on through one queue, so the prefetched ones precede this one.
    let second_topic = &group.topics[1];
    let rows = format!("SELECT count(*) FROM handled WHERE topic = '{second_topic}'");
    let rows_before = group.db.sql(&rows);
    group.submit_to(second_topic, 0, &Script::default());
    eventually(|| group.db.sql(&rows), |found| *found != rows_before);
}

/// A route to the broker that records the start of each request.
struct FetchRecorder {
    front: Proxy,
    _advertiser: KafkaProxy,
}

impl FetchRecorder {
    fn start(kafka: &Kafka) -> Self {
        let advertiser = KafkaProxy::start(kafka);
        let front = Proxy::start(advertiser.bootstrap().parse().unwrap());

        let endpoint = |address: SocketAddr| {
            [address.ip().to_string().as_bytes(), &u32::from(address.port()).to_be_bytes()].concat()
        };
        let broker = kafka.bootstrap().parse().unwrap();
        advertiser.replace(&endpoint(broker), &endpoint(front.address()));
        Self { front, _advertiser: advertiser }
    }

    fn bootstrap(&self) -> String {
        self.front.address().to_string()
    }

    /// Whether a client has fetched from `offset`. It does so only after it has queued the records before.
    fn has_requested(&self, index: u32, offset: u64) -> bool {
        /// The API key, which follows the size.
        const FETCH: [u8; 2] = [0, 1];

        // The leader epoch lies between the two.
        let is_wanted =
            |entry: &[u8]| entry[..4] == index.to_be_bytes() && entry[8..] == offset.to_be_bytes();
        self.front.uploads().iter().any(|(_, request)| {
            request.get(4..6) == Some(&FETCH[..]) && request.windows(16).any(is_wanted)
        })
    }
}
