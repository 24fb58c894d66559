//! The deferred records and the outbox that a release left are handled and sent once, and relays of two releases take turns.

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::message::{Header, Headers as _, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use tenure::OutputRecord;
use tenure_harness::process::Process;
use tenure_harness::servers::kafka::wait_for_markers;
use tenure_harness::servers::{Kafka, require};
use tenure_harness::wait::{TIMEOUT, eventually};

use crate::nodes::Nodes;
use crate::release::{CURRENT, LAST, Release, WITH_OUTBOX};
use crate::services::{Feed, PARTITIONS};
use crate::sinks::{CommittedFence, Store};

const DRIVERS: [&str; 3] = ["postgres", "mysql", "sqlite"];
const BINARY: &[u8] = b"'\\\0\xff";
const TIMESTAMP_MS: i64 = 1_700_000_000_000;

/// The Kafka group whose committed offset has the relay's last batch.
const RELAY_GROUP: &str = "tenure/shop/outbox/shop/invoices";

const OUTBOX_ROWS: &str = "SELECT count(*) FROM tenure_outbox";

#[test]
fn recorded_deferred_records_are_handled_and_the_outbox_is_sent_once() {
    for release in WITH_OUTBOX {
        let Some(kafka) = broker(1) else { return };

        for driver in DRIVERS {
            let Some(store) = Store::empty(driver) else { continue };
            store.load(
                &release.recorded(&format!("deferred/{driver}.sql"), || record(driver, release)),
            );
            store.column("UPDATE tenure_deferred SET due_ms = 0");
            if driver == "postgres" {
                let stamp = std::fs::read_to_string(release.file("deferred/relay.txt")).unwrap();
                relay_fence(&kafka).load(&stamp);
            }

            let shop = Shop { nodes: Nodes::start(CURRENT, 1, ""), store, kafka: &kafka, driver };
            let service = shop.start(CURRENT);
            shop.reaches("SELECT count(*) FROM tenure_deferred", "0", &service);

            let handled = [1, 2].map(content);
            let refunds = "SELECT content FROM bills WHERE cents < 0 ORDER BY cents DESC";
            assert_eq!(shop.store.column(refunds), handled, "{driver} of {release:?}");
            assert_eq!(shop.store.column("SELECT count(*) FROM bills"), ["3"]);

            if driver == "postgres" {
                shop.reaches(OUTBOX_ROWS, "0", &service);
                let expected = [unsent(), [invoice("-2"), invoice("-5")]].concat();
                assert_eq!(invoices(&kafka), expected, "{release:?}");
            }
        }
    }
}

#[test]
fn relays_of_the_last_release_and_of_this_one_take_turns_under_kills() {
    let Some(()) = LAST.require_source() else { return };
    let (Some(kafka), Some(store)) = (broker(PARTITIONS), Store::empty("postgres")) else { return };
    let shop =
        Shop { nodes: Nodes::start(CURRENT, 1, ""), store, kafka: &kafka, driver: "postgres" };

    let mut relay = shop.start(LAST);
    let feed = Feed::start(&kafka);
    for release in [CURRENT, LAST, CURRENT] {
        let successor = shop.start(release);
        shop.sends_more(&relay);
        relay.kill();
        relay = successor;
        relay.wait_for_line(|line| line.contains("this process relays"), TIMEOUT).unwrap();
    }
    shop.sends_more(&relay);

    let count = feed.end();
    shop.reaches("SELECT count(*) FROM bills", &count.to_string(), &relay);
    shop.reaches(OUTBOX_ROWS, "0", &relay);

    let amount = |record: OutputRecord| serde_json::from_slice(&record.value.unwrap()).unwrap();
    let mut amounts: Vec<u64> = invoices(&kafka).into_iter().map(amount).collect();
    amounts.sort_by_key(|amount| amount % u64::from(PARTITIONS));
    let mut expected = Vec::from_iter(1..=count);
    expected.sort_by_key(|amount| amount % u64::from(PARTITIONS));
    assert_eq!(amounts, expected, "each once, and those of a partition in order");
}

struct Shop<'a> {
    nodes: Nodes,
    store: Store,
    kafka: &'a Kafka,
    driver: &'a str,
}

impl Shop<'_> {
    fn start(&self, release: Release) -> Process {
        let mut forwarder = release.forwarder();
        forwarder.arg(self.driver).env("DATABASE_URL", self.store.url());
        forwarder.env("KAFKA_BOOTSTRAP", self.kafka.bootstrap());
        Process::spawn(release.0, forwarder.env("TENURE_COORDINATORS", &self.nodes.addresses()[0]))
    }

    #[track_caller]
    fn reaches(&self, query: &str, expected: &str, service: &Process) {
        eventually(
            || (self.store.column(query), service.tail()),
            |(found, _)| found == &[expected],
        );
    }

    #[track_caller]
    fn sends_more(&self, relay: &Process) {
        let end = || self.kafka.end_offset("invoices", 0);
        let before = end();
        eventually(|| (end(), relay.tail()), |(found, _)| *found > before + 100);
    }
}

/// A private broker, because the recordings name the topics and the transactional ID.
fn broker(partition_count: u16) -> Option<Kafka> {
    let kafka = require(Kafka::start_with(""))?;
    kafka.create_topic("orders", partition_count);
    kafka.create_topic("invoices", 1);
    Some(kafka)
}

fn relay_fence(kafka: &Kafka) -> CommittedFence<'_> {
    CommittedFence { broker: kafka, group: RELAY_GROUP, topic: "invoices" }
}

/// Leaves one handled and two deferred records.
fn record(driver: &str, release: Release) -> String {
    let (kafka, store) = (broker(1).unwrap(), Store::empty(driver).unwrap());
    produce_orders(&kafka);

    let shop = Shop { nodes: Nodes::start(release, 1, ""), store, kafka: &kafka, driver };
    let mut service = shop.start(release);
    let has_tables = || shop.store.dump().contains("tenure_deferred");
    eventually(has_tables, |has_tables| *has_tables);
    shop.reaches("SELECT count(*) FROM tenure_deferred", "2", &service);

    if driver == "postgres" {
        interrupt_relay(&shop, &mut service);
        release.recorded("deferred/relay.txt", || relay_fence(&kafka).dump());
    }
    service.kill();
    shop.store.dump()
}

/// Leaves a row that Kafka already has, and [`unsent`] behind it.
fn interrupt_relay(shop: &Shop<'_>, service: &mut Process) {
    shop.reaches(OUTBOX_ROWS, "0", service);
    shop.store.column(
        "CREATE FUNCTION refuse() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'refused'; END $$; \
         CREATE TRIGGER refuse BEFORE DELETE ON tenure_outbox FOR EACH ROW EXECUTE FUNCTION refuse()",
    );

    shop.store.column(&invoice("\"sent\"").to_sql("shop"));
    eventually(|| invoices(shop.kafka).len(), |count| *count == 2);
    for record in unsent() {
        shop.store.column(&record.to_sql("shop"));
    }

    service.kill();
    shop.store.column("DROP FUNCTION refuse CASCADE");
    assert_eq!(shop.store.column("SELECT count(*), count(batch) FROM tenure_outbox"), ["3|1"]);
}

fn unsent() -> [OutputRecord; 2] {
    let mut tombstone = OutputRecord::new("invoices").key(BINARY).header("it's €", BINARY);
    tombstone.headers.push(("it's €".to_owned(), None));
    [tombstone, OutputRecord::new("invoices").value(BINARY)]
}

fn invoice(json: &str) -> OutputRecord {
    OutputRecord::new("invoices").key("key").value(json)
}

/// What the forwarder stores for the order at `offset`, in its second attempt.
fn content(offset: u64) -> String {
    let (origin, headers) = ((offset, Some(TIMESTAMP_MS), 2), [("it's €", Some(BINARY))]);
    format!("{origin:?} {:?} {headers:?}", Some(BINARY))
}

fn produce_orders(kafka: &Kafka) {
    let producer: BaseProducer =
        kafka.client_config().set("enable.idempotence", "true").create().unwrap();

    for cents in ["1", "-2", "-5"] {
        let headers = OwnedHeaders::new().insert(Header { key: "it's €", value: Some(BINARY) });
        let record = BaseRecord::to("orders").key(BINARY).payload(cents).headers(headers);
        producer.send(record.timestamp(TIMESTAMP_MS)).map_err(|(error, _)| error).unwrap();
    }
    producer.flush(TIMEOUT).unwrap();
}

/// The committed records of `invoices`, once no transaction is open.
fn invoices(kafka: &Kafka) -> Vec<OutputRecord> {
    let mut config = kafka.client_config();
    config.set("group.id", "reader").set("enable.auto.commit", "false");
    config.set("isolation.level", "read_committed").set("enable.partition.eof", "true");
    let reader: BaseConsumer = config.create().unwrap();

    let mut partitions = TopicPartitionList::new();
    partitions.add_partition_offset("invoices", 0, Offset::Beginning).unwrap();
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
