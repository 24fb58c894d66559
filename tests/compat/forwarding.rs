//! The deferred records and the outbox that a release left are handled and sent once, and relays of two releases take turns.

pub(crate) mod recording;

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::Headers as _;
use rdkafka::{Message as _, Offset, TopicPartitionList};
use serde_json::Value;
use tenure::OutputRecord;
use tenure_harness::process::Process;
use tenure_harness::servers::Kafka;
use tenure_harness::servers::kafka::wait_for_markers;
use tenure_harness::wait::{TIMEOUT, eventually};

use crate::deployment::{Deployment, broker};
use crate::feed::{Feed, PARTITIONS};
use crate::nodes::Nodes;
use crate::release::{
    CURRENT, LAST, Release, WITH_NAMED_OUTBOX, WITH_OUTBOX, read_tree, succeed, write_tree,
};
use crate::sinks::Store;
use recording::{Recording, content, unsent};

const OUTBOX_ROWS: &str = "SELECT count(*) FROM tenure_outbox";
const DEFERRED_ROWS: &str = "SELECT count(*) FROM tenure_deferred";

#[test]
fn recorded_deferred_records_are_handled_and_the_outbox_is_sent_once() {
    let Some(kafka) = broker(1) else { return };
    let retried = WITH_NAMED_OUTBOX.iter().copied().map(Recording::Retried);
    let deferred = WITH_OUTBOX.iter().copied().map(Recording::Deferred);

    for recording in retried.chain(deferred) {
        for (driver, dump) in recording.dumps() {
            let Some(store) = Store::empty(driver) else { continue };
            store.load(&dump);
            store.column("UPDATE tenure_deferred SET due_ms = 0");

            resume(
                &Deployment::new(Nodes::start(CURRENT, 1, ""), store, &kafka),
                recording,
                driver,
            );
        }
    }
}

fn resume(shop: &Deployment<'_>, recording: Recording, driver: &str) {
    let case = format!("{driver} of {recording:?}");
    let relay_fence = recording.relay_fence(shop.kafka);
    let start = shop.kafka.end_offset("invoices", 0);
    if driver == "postgres" {
        relay_fence.load(&recording.relay_stamp());
    }

    let service = forwarder(shop, "current", CURRENT, driver);
    shop.reaches(DEFERRED_ROWS, "0", &service);

    let refunds = "SELECT content FROM bills WHERE cents < 0 ORDER BY cents DESC";
    assert_eq!(shop.store.column(refunds), [1, 2].map(content), "{case}");
    assert_eq!(shop.store.column("SELECT count(*) FROM bills"), ["3"], "{case}");

    // The release's row remains. Records of a previous topic ID, as these are, add none.
    if matches!(recording, Recording::Retried(_)) {
        let noted = shop.store.column("SELECT sum(record_count) FROM tenure_retried");
        assert_eq!(noted, ["1"], "{case}");
    }

    if driver == "postgres" {
        shop.reaches(OUTBOX_ROWS, "0", &service);
        let mut expected = unsent().to_vec();
        expected.extend(recording.deferred_amounts().iter().copied().map(invoice));
        assert_eq!(invoices(shop.kafka, start), expected, "{case}");
        assert_ne!(relay_fence.dump(), recording.relay_stamp().trim(), "{case}");
    }
}

#[test]
fn replay_finds_the_deferred_record_that_a_release_has_handled() {
    for recording in WITH_NAMED_OUTBOX.iter().copied().map(Recording::Retried) {
        for (driver, dump) in recording.dumps() {
            let Some(store) = Store::empty(driver) else { continue };
            store.load(&dump);
            let mut nodes = Nodes::at_recorded_ports();
            write_tree(&nodes.path("node-1"), read_tree(&recording.data_directory(driver)));
            nodes.run(1, CURRENT, "existing");
            nodes.wait_for_leader();

            // The second process has read nothing from the topic, so only `tenure_retried` has its record.
            let replay = "replay shop --label process=second --dry-run -r test -o json --database";
            let output = succeed(nodes.tenure(CURRENT, replay).arg(store.url()));

            let output: Value = serde_json::from_str(&output).unwrap();
            let found = &output["partitions"][0];
            assert_eq!(found["partition"], "orders/0", "{driver} of {recording:?}: {output}");
            assert_eq!(found["to"], 1, "{driver} of {recording:?}: {output}");
        }
    }
}

#[test]
fn relays_of_the_last_release_and_of_this_one_take_turns_under_kills() {
    let Some(()) = LAST.require_source() else { return };
    LAST.build("forwarder");
    let (Some(kafka), Some(store)) = (broker(PARTITIONS), Store::empty("postgres")) else { return };
    let shop = Deployment::new(Nodes::start(CURRENT, 1, ""), store, &kafka);
    let takes_over = |relay: &Process| {
        relay.wait_for_line(|line| line.contains("this process relays"), TIMEOUT).unwrap();
    };

    let mut relay = forwarder(&shop, "relay-0", LAST, "postgres");
    takes_over(&relay);
    let feed = Feed::start(&kafka);
    for (name, release) in [("relay-1", CURRENT), ("relay-2", LAST), ("relay-3", CURRENT)] {
        let successor = forwarder(&shop, name, release, "postgres");
        sends_more(&kafka, &relay);
        shop.kill(relay);
        relay = successor;
        takes_over(&relay);
    }
    sends_more(&kafka, &relay);

    let count = feed.end();
    shop.reaches("SELECT count(*) FROM bills", &count.to_string(), &relay);
    shop.reaches(OUTBOX_ROWS, "0", &relay);

    let amount = |record: OutputRecord| serde_json::from_slice(&record.value.unwrap()).unwrap();
    let mut amounts: Vec<u64> = invoices(&kafka, 0).into_iter().map(amount).collect();
    amounts.sort_by_key(|amount| amount % u64::from(PARTITIONS));
    let mut expected = Vec::from_iter(1..=count);
    expected.sort_by_key(|amount| amount % u64::from(PARTITIONS));
    assert_eq!(amounts, expected, "each once, and those of a partition in order");
}

fn forwarder(shop: &Deployment<'_>, name: &str, release: Release, driver: &str) -> Process {
    shop.spawn(name, release.forwarder().arg(driver))
}

#[track_caller]
fn sends_more(kafka: &Kafka, relay: &Process) {
    let end = || kafka.end_offset("invoices", 0);
    let before = end();
    eventually(|| (end(), relay.tail()), |(found, _)| *found > before + 100);
}

pub(crate) fn invoice(json: &str) -> OutputRecord {
    OutputRecord::new("invoices").key("key").value(json)
}

/// The committed records of `invoices` from the offset `start`, once no transaction is open.
pub(crate) fn invoices(kafka: &Kafka, start: i64) -> Vec<OutputRecord> {
    let mut config = kafka.client_config();
    config.set("group.id", "reader").set("enable.auto.commit", "false");
    config.set("isolation.level", "read_committed").set("enable.partition.eof", "true");
    let reader: BaseConsumer = config.create().unwrap();

    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset("invoices", 0, Offset::Offset(start)).unwrap();
    assert!(wait_for_markers(&kafka.client_config(), &partitions, TIMEOUT));
    reader.assign(&partitions).unwrap();

    let mut records = Vec::new();
    loop {
        let message = match reader.poll(TIMEOUT).unwrap() {
            Err(KafkaError::PartitionEOF(_)) => return records,
            message => message.unwrap(),
        };

        let mut record = OutputRecord::new("invoices");
        (record.key, record.value) =
            (message.key().map(Vec::from), message.payload().map(Vec::from));
        for header in message.headers().iter().flat_map(|headers| headers.iter()) {
            record.headers.push((header.key.to_owned(), header.value.map(Vec::from)));
        }
        records.push(record);
    }
}
