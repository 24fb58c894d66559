//! A topic of orders, and its producer.

use std::thread::sleep;
use std::time::{Duration, Instant, UNIX_EPOCH};

use prost::Message as _;
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::message::{Header, OwnedHeaders};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use tenure_harness::servers::Kafka;

use super::case::{Decoder, Keys, Load, Setup, Size};
use super::orders::{Order, Orders, PROTOBUF_PREFIX};
use crate::BenchError;

/// A backlog repeats this many orders, which is far more than one compressed batch holds.
const DISTINCT_ORDERS: u32 = 40_000;

const HEADERS: [&str; 5] = ["id", "type", "source", "tenant", "trace"];
const FLUSH_MAX: Duration = Duration::from_secs(120);
const QUEUE_FULL_WAIT: Duration = Duration::from_millis(10);

/// Rows with the same shape read the same backlog.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Shape {
    size: Size,
    is_protobuf: bool,
    partitions: u16,
    burst: Option<u32>,
}

impl Shape {
    pub(super) fn of(setup: &Setup) -> Self {
        let is_protobuf = setup.decoder == Decoder::Protobuf;
        let burst = setup.keys.map(|keys| keys.burst);
        Self { size: setup.size, is_protobuf, partitions: setup.partitions, burst }
    }
}

pub(super) struct Topic {
    pub(super) name: String,
    /// The records that were sent.
    pub(super) count: u32,
    /// Those of them whose customer is not down.
    pub(super) healthy_count: u32,
    keys: Option<Keys>,
    shape: Shape,
    orders: Orders,
    producer: BaseProducer,
}

impl Topic {
    /// Creates a topic with one order in each partition.
    pub(super) fn create(kafka: &Kafka, setup: &Setup, seed: u32) -> Result<Self, BenchError> {
        let mut config = kafka.client_config();
        config
            .set("enable.idempotence", "true")
            .set("batch.size", "131072")
            .set("linger.ms", if setup.load == Load::Backlog { "200" } else { "0" })
            .set("compression.type", if setup.size == Size::Large { "lz4" } else { "none" });
        let shape = Shape::of(setup);
        let mut topic = Self {
            name: kafka.new_topic("orders", setup.partitions),
            count: 0,
            healthy_count: 0,
            keys: setup.keys,
            shape,
            orders: Orders::new(seed, setup.size, shape.burst),
            producer: config.create()?,
        };

        for customer in 0..setup.partitions {
            let mut order = topic.orders.next(now_us());
            order.customer = customer.into();
            topic.send(&order, &topic.encode(&order)?)?;
        }
        topic.producer.flush(FLUSH_MAX)?;
        Ok(topic)
    }

    /// Adds orders until the topic has `count`.
    pub(super) fn fill(&mut self, count: u32) -> Result<(), BenchError> {
        let missing = count.saturating_sub(self.count);
        let mut records = Vec::new();
        for _ in 0..missing.min(DISTINCT_ORDERS) {
            let order = self.orders.next(now_us());
            records.push((self.encode(&order)?, order));
        }

        for (value, order) in records.iter().cycle().take(missing.try_into()?) {
            self.send(order, value)?;
        }
        Ok(self.producer.flush(FLUSH_MAX)?)
    }

    /// Sends orders at random times for `duration`.
    pub(super) fn trickle(&mut self, per_s: u32, duration: Duration) -> Result<(), BenchError> {
        let started = Instant::now();
        let mut due = Duration::ZERO;
        while due < duration {
            let mut order = self.orders.next(0);
            sleep(due.saturating_sub(started.elapsed()));

            order.sent = now_us();
            self.send(&order, &self.encode(&order)?)?;
            due += self.orders.interval(per_s);
        }
        Ok(self.producer.flush(FLUSH_MAX)?)
    }

    fn encode(&self, order: &Order) -> Result<Vec<u8>, BenchError> {
        if self.shape.is_protobuf {
            return Ok([&PROTOBUF_PREFIX[..], &order.encode_to_vec()].concat());
        }
        Ok(serde_json::to_vec(order)?)
    }

    fn send(&mut self, order: &Order, value: &[u8]) -> Result<(), BenchError> {
        let key = order.customer.to_string();
        let partition = order.customer % i32::from(self.shape.partitions);
        let mut record = BaseRecord::to(&self.name).partition(partition).key(&key).payload(value);
        if self.shape.size == Size::Large {
            let headers = HEADERS.iter().map(|key| Header { key, value: Some(&order.id) });
            record = record.headers(headers.fold(OwnedHeaders::new(), OwnedHeaders::insert));
        }

        while let Err((error, refused)) = self.producer.send(record) {
            if error != KafkaError::MessageProduction(RDKafkaErrorCode::QueueFull) {
                return Err(error.into());
            }
            self.producer.poll(QUEUE_FULL_WAIT);
            record = refused;
        }

        self.producer.poll(Duration::ZERO);
        self.count += 1;
        self.healthy_count +=
            u32::from(!self.keys.is_some_and(|keys| keys.is_down(order.customer)));
        Ok(())
    }
}

/// The clock of [`Order::sent`].
pub(super) fn now_us() -> i64 {
    UNIX_EPOCH.elapsed().unwrap_or_default().as_micros().try_into().unwrap_or(i64::MAX)
}
