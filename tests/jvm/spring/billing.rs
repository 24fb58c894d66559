//! Runs `examples/spring`, and sends it orders.

use std::ops::Range;
use std::time::Duration;

use rdkafka::producer::{BaseProducer, BaseRecord, Producer};
use tenure_harness::pipeline::{Database, Output, Pipeline, TIMEOUT};
use tenure_harness::process::Process;
use tenure_harness::servers::jvm::Module;
use tenure_harness::servers::{Kafka, require};

use crate::jdbc_url;

pub(super) const EXAMPLE: &str = "billing";
pub(super) const PARTITIONS: u16 = 6;

/// The rows of the example's listener, and those of the one in its tests, which Spring Kafka runs.
pub(super) const BY_TENURE: &str = "bill WHERE customer <> 'spring-kafka'";
pub(super) const BY_KAFKA: &str = "bill WHERE customer = 'spring-kafka'";

/// Spring Boot needs ten seconds of a processor, which it may share with many other tests.
const START_TIMEOUT: Duration = Duration::from_secs(300);

/// The example's topics and servers. The pipeline's name is that of the group and of the topic of orders.
pub(super) struct Billing {
    pub(super) pipeline: Pipeline,
    pub(super) invoices: Output,
    /// If set, the orders whose numbers it divides have a negative amount.
    pub(super) invalid_every: Option<u32>,
    rejected: Output,
    bootstrap: String,
    example: Module,
    producer: BaseProducer,
}

/// A process whose output is printed if the test fails.
pub(super) struct Member(pub(super) Process);

impl Billing {
    pub(super) fn new(db: Database) -> Option<Self> {
        let kafka = require(Kafka::shared())?;
        Self::on(kafka, kafka.bootstrap(), db)
    }

    /// The example connects to the listener `bootstrap` of `kafka`.
    pub(super) fn on(kafka: &'static Kafka, bootstrap: &str, db: Database) -> Option<Self> {
        let example = require(Module::built(EXAMPLE))?;

        // The auditor requires recent lags, which a member with a long lease or with a predecessor does not report.
        let mut pipeline = Pipeline::on(kafka, db, PARTITIONS);
        pipeline.auditor = None;
        // Flyway requires an empty schema.
        pipeline.db.sql("DROP TABLE handled");

        // A partition's share of one call of `send` is then one batch, which a consumer gets in one poll.
        let mut producer = kafka.client_config();
        producer.set("enable.idempotence", "true").set("linger.ms", "10000");

        Some(Self {
            pipeline,
            invoices: Output::new(kafka, 1, &[]),
            invalid_every: None,
            rejected: Output::new(kafka, 1, &[]),
            bootstrap: bootstrap.to_owned(),
            example,
            producer: producer.create().unwrap(),
        })
    }

    /// Returns when the application has started. Each property is `name=value`.
    pub(super) fn start(&self, properties: &[&str]) -> Member {
        let Pipeline { cluster, db, name, .. } = &self.pipeline;
        let common = [
            format!("spring.datasource.url={}", jdbc_url(db)),
            format!("spring.kafka.bootstrap-servers={}", self.bootstrap),
            format!("spring.kafka.consumer.group-id={name}"),
            format!("tenure.service.coordinators={}", cluster.addresses().join(",")),
            format!("billing.orders={name}"),
            format!("billing.invoices={}", self.invoices.topic),
            format!("billing.rejected={}", self.rejected.topic),
            "tenure.service.startup-timeout=2m".to_owned(),
            "logging.level.org.apache.kafka=warn".to_owned(),
        ];
        let properties = common.iter().map(String::as_str).chain(properties.iter().copied());

        let mut java = self.example.java("com.example.billing.BillingApplication");
        java.args(properties.map(|property| format!("--{property}")));
        let member = Member(Process::spawn("Spring Boot", &mut java));

        let has_started = |line: &str| line.contains("Started BillingApplication");
        assert!(member.0.wait_for_line(has_started, START_TIMEOUT).is_ok(), "it did not start");
        member
    }

    /// The members in Rust and Python read `kind` and `id`.
    pub(super) fn send(&self, numbers: Range<u32>) {
        for number in numbers {
            let is_invalid = self.invalid_every.is_some_and(|every| number.is_multiple_of(every));
            let amount = if is_invalid { "-1" } else { "12.50" };
            let order = format!(
                r#"{{"kind":"order","id":{number},"number":{number},"customer":"c3","amount":{amount}}}"#
            );
            let partition = i32::try_from(number % u32::from(PARTITIONS)).unwrap();
            let record = BaseRecord::to(&self.pipeline.name).partition(partition).key("c3");
            self.producer.send(record.payload(&order)).map_err(|(error, _)| error).unwrap();
        }
        self.producer.flush(TIMEOUT).unwrap();
    }

    /// The sorted order numbers of all published events, once there are at least `count`.
    pub(super) fn published(&self, count: usize) -> Vec<u32> {
        order_numbers(&self.invoices, count)
    }

    /// The same for the orders that the error handler has forwarded.
    pub(super) fn forwarded(&self, count: usize) -> Vec<u32> {
        order_numbers(&self.rejected, count)
    }

    /// Ends the lease of a process, unless the node has done so after its connection closed.
    pub(super) fn evict(&self, client: &str) {
        let members = self.pipeline.cluster.describe(&self.pipeline.name).unwrap().members;
        for found in members.iter().filter(|member| member.client == client) {
            self.pipeline.evict(&found.member);
        }
    }
}

impl Drop for Member {
    #[allow(clippy::print_stderr, reason = "the test runner captures it")]
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("{} printed:\n{}", self.0.name(), self.0.tail());
        }
    }
}

pub(super) fn numbers(rows: &[String]) -> Vec<u32> {
    rows.iter().map(|row| row.parse().unwrap()).collect()
}

fn order_numbers(topic: &Output, count: usize) -> Vec<u32> {
    let number = |value: Vec<u8>| {
        let event: serde_json::Value = serde_json::from_slice(&value).unwrap();
        event["id"].as_u64().or(event["number"].as_u64()).unwrap().try_into().unwrap()
    };

    let events = topic.wait_for(count).into_iter();
    let mut numbers = Vec::from_iter(events.map(|(_, event)| number(event.value.unwrap())));
    numbers.sort_unstable();
    numbers
}
