//! The records and tables of the scenarios `service` and `rates`.

use std::time::{Duration, Instant, UNIX_EPOCH};

use rand::rngs::StdRng;
use rand::{Rng, SeedableRng};
use rdkafka::producer::{BaseProducer, BaseRecord, Producer as _};
use tenure_harness::servers::{Kafka, kafka};

use crate::BenchError;

pub(super) const SCHEMA: &str = "
    CREATE TABLE balances (account int PRIMARY KEY, cents bigint NOT NULL, sent_at float8 NOT NULL);
    CREATE TABLE offsets (partition int PRIMARY KEY, next_offset bigint NOT NULL)";

pub(super) const UPSERT: &str = "INSERT INTO balances VALUES ($1, $2, $3) \
    ON CONFLICT (account) DO UPDATE SET cents = balances.cents + $2, sent_at = $3";

const CUSTOMERS: i32 = 12_000;
const MERCHANTS: i32 = 1_000;
const VALUE_BYTES: usize = 200;
const FLUSH_MAX: Duration = Duration::from_secs(120);

/// Which row an order updates.
#[derive(Clone, Copy, Debug, serde::Serialize, serde::Deserialize)]
pub(super) enum Keys {
    /// The customer's, whose orders are all in one partition.
    Partitioned,
    /// The merchant's, whose orders are in every partition.
    Shared,
}

#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct Order {
    pub(super) customer: i32,
    merchant: i32,
    /// Always 1, so that the sum of the balances counts the orders.
    pub(super) cents: i64,
    /// Unix time in seconds.
    pub(super) sent_at: f64,
}

impl Order {
    pub(super) const fn account(&self, keys: Keys) -> i32 {
        match keys {
            Keys::Partitioned => self.customer,
            Keys::Shared => self.merchant,
        }
    }
}

/// A topic and its producer.
pub(super) struct Orders {
    pub(super) topic: String,
    pub(super) count: u32,
    partition_count: i32,
    producer: BaseProducer,
    random: StdRng,
}

impl Orders {
    /// Creates a topic with one order in each partition.
    pub(super) fn create(kafka: &Kafka, partition_count: u16) -> Result<Self, BenchError> {
        let mut orders = Self {
            topic: kafka.new_topic("orders", partition_count),
            count: 0,
            partition_count: partition_count.into(),
            producer: kafka.client_config().set("enable.idempotence", "true").create()?,
            random: StdRng::seed_from_u64(1),
        };

        for customer in 0..orders.partition_count {
            orders.send(customer)?;
        }
        orders.producer.flush(FLUSH_MAX)?;
        Ok(orders)
    }

    /// Sends `count` orders of random customers, one per `interval`.
    pub(super) fn produce(&mut self, count: u32, interval: Duration) -> Result<(), BenchError> {
        let started = Instant::now();
        for number in 0..count {
            std::thread::sleep((interval * number).saturating_sub(started.elapsed()));
            let customer = self.random.random_range(0..CUSTOMERS);
            self.send(customer)?;
        }
        Ok(self.producer.flush(FLUSH_MAX)?)
    }

    fn send(&mut self, customer: i32) -> Result<(), BenchError> {
        let merchant = self.random.random_range(0..MERCHANTS);
        let sent_at = UNIX_EPOCH.elapsed()?.as_secs_f64();
        let mut value = serde_json::to_vec(&Order { customer, merchant, cents: 1, sent_at })?;
        value.resize(VALUE_BYTES, b' ');

        let record = BaseRecord::to(&self.topic).partition(customer % self.partition_count);
        kafka::send(&self.producer, record.payload(value.as_slice()));
        self.producer.poll(Duration::ZERO);
        self.count += 1;
        Ok(())
    }
}
