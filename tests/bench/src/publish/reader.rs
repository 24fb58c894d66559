//! Reads the committed records of an output topic.

use std::time::{Duration, Instant, UNIX_EPOCH};

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::{Message as _, Offset, TopicPartitionList};
use tenure_harness::servers::Kafka;

use super::{PARTITIONS, WAIT_MAX};
use crate::BenchError;

pub(super) struct Reader {
    consumer: BaseConsumer,
    count: u32,
}

impl Reader {
    pub(super) fn new(kafka: &Kafka, topic: &str) -> Result<Self, BenchError> {
        let mut config = kafka.client_config();
        config.set("group.id", "reader").set("enable.auto.commit", "false");
        config.set("isolation.level", "read_committed").set("fetch.queue.backoff.ms", "10");
        let consumer: BaseConsumer = config.create()?;

        let mut partitions = TopicPartitionList::new();
        for index in 0..PARTITIONS {
            partitions.add_partition_offset(topic, index.into(), Offset::Beginning)?;
        }
        consumer.assign(&partitions)?;
        Ok(Self { consumer, count: 0 })
    }

    /// Reads until `count` records have arrived in all, and passes each one's ID and Unix time of arrival to `note`.
    pub(super) fn read(
        &mut self,
        count: u32,
        mut note: impl FnMut((i64, f64)),
    ) -> Result<u32, BenchError> {
        let started = Instant::now();
        while self.count < count {
            if started.elapsed() > WAIT_MAX {
                return Err(format!("{} of {count} records in {WAIT_MAX:?}", self.count).into());
            }

            if let Some(Ok(record)) = self.consumer.poll(Duration::from_millis(100)) {
                let id = str::from_utf8(record.key().unwrap_or_default())?.parse()?;
                note((id, UNIX_EPOCH.elapsed()?.as_secs_f64()));
                self.count += 1;
            }
        }
        Ok(self.count)
    }
}
