//! A topic, a Kafka group of the same name and a database for one test.

use std::ops::Range;
use std::process::Command;
use std::sync::LazyLock;

use rdkafka::consumer::{BaseConsumer, CommitMode, Consumer};
use rdkafka::{Offset, TopicPartitionList};
use tenure_harness::process::Process;
use tenure_harness::servers::{Kafka, Missing, Postgres, require};
use tenure_harness::wait::{TIMEOUT, eventually, happens};
use tenure_sink_postgres::sql;

use crate::languages::KIP_848;
use crate::languages::example::Example;

const PARTITION_COUNT: u16 = 2;

/// With KIP-848, the broker sets the session timeout.
static KAFKA: LazyLock<Result<Kafka, Missing>> = LazyLock::new(|| {
    Kafka::start_with(
        "group.consumer.min.session.timeout.ms=6000\ngroup.consumer.session.timeout.ms=6000\n\
         group.consumer.min.heartbeat.interval.ms=500\ngroup.consumer.heartbeat.interval.ms=500\n",
    )
});

pub(crate) struct Group {
    pub(crate) name: String,
    kafka: &'static Kafka,
    postgres: &'static Postgres,
    database: String,
    command: Vec<String>,
    /// Reads and sets the group's offsets without joining it.
    observer: BaseConsumer,
}

impl Group {
    pub(crate) fn new(example: &Example, properties: &str) -> Option<Self> {
        let postgres = require(Postgres::shared())?;
        let mut command = require((**example).clone())?;
        let kafka = require(match properties {
            KIP_848 => KAFKA.as_ref().map_err(Missing::clone),
            _ => Kafka::shared(),
        })?;

        let database = postgres.new_database();
        postgres.sql(&database, &sql::schema("tenure_fence"));
        postgres.sql(&database, "CREATE TABLE received (payload bytea)");

        let name = kafka.new_topic("orders", PARTITION_COUNT);
        let arguments =
            format!("{name} {name} bootstrap.servers={} {properties}", kafka.bootstrap());
        command.extend(arguments.split(' ').map(String::from));

        let observer = kafka.client_config().set("group.id", &name).create().unwrap();
        Some(Self { name, kafka, postgres, database, command, observer })
    }

    /// Starts a member. Functions in the schema `name` override the fence's for this member only.
    pub(crate) fn start(&self, name: &str) -> Process {
        let url = format!(
            "postgresql://127.0.0.1:{}/{}?user=tenure&options=-csearch_path%3D{name},public",
            self.postgres.port(),
            self.database
        );

        let mut command = Command::new(&self.command[0]);
        command.env("JDBC_URL", format!("jdbc:{url}")).env("DATABASE_URL", url);
        Process::spawn(name, command.args(&self.command[1..]))
    }

    /// Appends records that are unique in the topic to each partition.
    pub(crate) fn produce(&self, offsets: Range<u32>) {
        for index in 0..PARTITION_COUNT {
            let payloads = offsets.clone().map(|offset| format!("{index}/{offset}"));
            self.kafka.produce(&self.name, index, &Vec::from_iter(payloads));
        }
    }

    pub(crate) fn sql(&self, statements: &str) -> String {
        self.postgres.sql(&self.database, statements)
    }

    #[track_caller]
    pub(crate) fn wait_for(&self, member: &Process, query: &str, expected: &str) {
        let is_found = happens(|| self.sql(query) == expected);
        assert!(is_found, "{query}: {}, expected {expected}\n{}", self.sql(query), member.tail());
    }

    #[track_caller]
    pub(crate) fn wait_for_stored_offsets(&self, member: &Process, offset: i64) {
        let query = format!("SELECT count(*) FROM tenure_fence WHERE next_offset = {offset}");
        self.wait_for(member, &query, &PARTITION_COUNT.to_string());
    }

    #[track_caller]
    pub(crate) fn wait_for_kafka_offsets(&self, offset: i64) {
        let read = || {
            self.observer
                .committed_offsets(self.offsets(0), TIMEOUT)
                .ok()
                .map(|found| found.to_topic_map())
        };
        eventually(read, |found| *found == Some(self.offsets(offset).to_topic_map()));
    }

    /// Waits until the group is empty, and sets its offsets.
    #[track_caller]
    pub(crate) fn set_kafka_offsets(&self, offset: i64) {
        let offsets = self.offsets(offset);
        eventually(|| self.observer.commit(&offsets, CommitMode::Sync), Result::is_ok).unwrap();
    }

    fn offsets(&self, offset: i64) -> TopicPartitionList {
        let mut list = TopicPartitionList::new();
        for index in 0..PARTITION_COUNT {
            list.add_partition_offset(&self.name, index.into(), Offset::Offset(offset)).unwrap();
        }
        list
    }
}
