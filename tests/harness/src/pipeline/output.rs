//! An output topic, as a reader of committed records sees it.

#![allow(clippy::unwrap_used, reason = "a test fails by panicking")]

use std::time::{Duration, Instant};

use rdkafka::admin::{
    AdminClient, AdminOptions, AlterConfig, NewTopic, ResourceSpecifier, TopicReplication,
};
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::message::{BorrowedMessage, Headers};
use rdkafka::{ClientConfig, Message, Offset, TopicPartitionList};
use tenure::OutputRecord;

use super::{Pipeline, TIMEOUT, eventually};
use crate::servers::{Kafka, kafka, unique_name};

/// A topic to which a service publishes.
pub struct Output {
    pub topic: String,
    client: ClientConfig,
    partition_count: u16,
}

impl Output {
    pub fn new(kafka: &Kafka, partition_count: u16, settings: &[(&str, &str)]) -> Self {
        let output =
            Self { topic: unique_name("output"), client: kafka.client_config(), partition_count };
        let mut new =
            NewTopic::new(&output.topic, partition_count.into(), TopicReplication::Fixed(1));
        new.config = settings.to_vec();

        let admin: AdminClient<_> = kafka.client_config().create().unwrap();
        let create = || kafka::block_on(admin.create_topics([&new], &AdminOptions::new())).unwrap();
        eventually(create, |results| results[0].is_ok());
        assert_eq!(kafka.end_offset(&output.topic, partition_count - 1), 0);
        output
    }

    /// Replaces the settings of the topic.
    pub fn configure(&self, settings: &[(&str, &str)]) {
        let mut change = AlterConfig::new(ResourceSpecifier::Topic(&self.topic));
        change.entries.extend(settings.iter().copied());

        let admin: AdminClient<_> = self.client.create().unwrap();
        let changed = kafka::block_on(admin.alter_configs([&change], &AdminOptions::new()));
        changed.unwrap().remove(0).unwrap();
    }

    /// Removes the records of a partition before `offset`, as retention does.
    pub fn trim(&self, partition: i32, offset: i64) {
        let mut offsets = TopicPartitionList::new();
        offsets.add_partition_offset(&self.topic, partition, Offset::Offset(offset)).unwrap();

        let admin: AdminClient<_> = self.client.create().unwrap();
        let trimmed =
            kafka::block_on(admin.delete_records(&offsets, &AdminOptions::new())).unwrap();
        trimmed.elements()[0].error().unwrap();
    }

    /// Waits until the outbox is empty, and requires exactly these values, separated by spaces.
    #[track_caller]
    pub fn has(&self, pipeline: &Pipeline, expected: &str) {
        let count = expected.split(' ').count();
        self.wait_for(count);
        pipeline.db.reaches("SELECT count(*) FROM tenure_outbox", "0");
        assert_eq!(self.values(count), expected);
    }

    /// All values, once there are at least `count`.
    #[track_caller]
    pub fn values(&self, count: usize) -> String {
        let values = self.wait_for(count).into_iter().map(|(_, record)| record.value.unwrap());
        Vec::from_iter(values.map(|value| String::from_utf8(value).unwrap())).join(" ")
    }

    /// All records with their partitions, once there are at least `count`.
    #[track_caller]
    pub fn wait_for(&self, count: usize) -> Vec<(i32, OutputRecord)> {
        let (consumer, started) = (self.reader(), Instant::now());
        let (mut records, mut are_at_end) = (Vec::new(), vec![false; self.partition_count.into()]);

        while records.len() < count || are_at_end.contains(&false) {
            assert!(started.elapsed() < TIMEOUT, "{} of {count} records", records.len());
            let (partition, is_at_end) = match consumer.poll(Duration::from_millis(100)) {
                Some(Ok(message)) => {
                    records.push((message.partition(), convert(&message)));
                    (message.partition(), false)
                }
                Some(Err(KafkaError::PartitionEOF(partition))) => (partition, true),
                Some(Err(_)) | None => continue,
            };
            are_at_end[usize::try_from(partition).unwrap()] = is_at_end;
        }
        records
    }

    fn reader(&self) -> BaseConsumer {
        let mut config = self.client.clone();
        config.set("group.id", "reader").set("enable.auto.commit", "false");
        config.set("isolation.level", "read_committed");
        config.set("enable.partition.eof", "true").set("fetch.wait.max.ms", "100");
        let consumer: BaseConsumer = config.create().unwrap();

        let mut partitions = TopicPartitionList::new();
        for index in 0..self.partition_count {
            partitions.add_partition_offset(&self.topic, index.into(), Offset::Beginning).unwrap();
        }
        consumer.assign(&partitions).unwrap();
        consumer
    }
}

fn convert(message: &BorrowedMessage<'_>) -> OutputRecord {
    let mut record = OutputRecord::new(message.topic());
    (record.key, record.value) = (message.key().map(Vec::from), message.payload().map(Vec::from));
    for header in message.headers().iter().flat_map(|headers| headers.iter()) {
        record.headers.push((header.key.to_owned(), header.value.map(Vec::from)));
    }
    record
}
