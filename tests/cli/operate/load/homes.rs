//! The same service three times, with its offsets at the coordinator, in PostgreSQL and in Kafka.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rdkafka::consumer::{BaseConsumer, Consumer as _};
use rdkafka::error::KafkaError;
use rdkafka::producer::BaseRecord;
use rdkafka::{Message as _, Offset, TopicPartitionList};
use tenure_harness::figures::tell;
use tenure_harness::servers::{Kafka, Postgres};
use tenure_harness::wait::TIMEOUT;
use tenure_kafka::{KafkaSettings, KafkaSource};
use tenure_model::TopicName;
use tenure_sdk::consumer::{Backoff, Batch, ErrorPolicy, Then};
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::{BoxError, FencedSink};
use tenure_sdk::{Consumer, ConsumerBuilder, Limits, Owned, Stopper};
use tenure_sink_kafka::{KafkaSink, KafkaSinkSettings};
use tenure_sink_postgres::{PostgresSettings, PostgresSink};
use tokio::runtime::Runtime;

use super::records::Record;
use crate::operate::group::LEASE;

const LIMITS: Limits = Limits { records: 50, bytes: usize::MAX, wait: Duration::from_millis(20) };

/// The record that no handler can take, so that its partition waits for an operator.
const BAD: Record = (2, 20);

/// Set once handlers can take it.
pub(super) static IS_MENDED: AtomicBool = AtomicBool::new(false);

pub(super) const AT_COORDINATOR: &str = "at-coordinator";

fn check(index: u32, batch: &Batch) -> Result<(), BoxError> {
    let is_bad = batch.iter().any(|record| (index, record.offset.get()) == BAD);
    if is_bad && !IS_MENDED.load(Ordering::Relaxed) {
        Err("price is no number".into())
    } else {
        Ok(())
    }
}

/// A group with two members, ann and bob, and where its effects can be read.
pub(super) struct Group {
    pub(super) name: &'static str,
    pub(super) effects: Box<dyn Fn() -> Vec<Record> + Sync>,
    members: Vec<Stopper>,
}

impl Group {
    /// Ends its members, as a service ends that is told to.
    pub(super) fn stop(&self) {
        self.members.iter().for_each(|member| member.stop(TIMEOUT));
    }
}

/// What all members need.
pub(super) struct Service<'a> {
    pub(super) runtime: Runtime,
    pub(super) kafka: &'a Kafka,
    pub(super) topic: String,
    pub(super) nodes: Vec<String>,
}

impl Service<'_> {
    fn consumer(&self, group: &str, member: &str) -> ConsumerBuilder<CoordinatorOffsets> {
        let source = KafkaSource::new(KafkaSettings::new(self.kafka.bootstrap())).unwrap();
        let pause = Duration::from_millis(10);
        // The second run gets its records one by one, and stops at the bad one itself.
        let policy = ErrorPolicy::retry(1, Backoff { first: pause, max: pause }).then(Then::Park);
        let topics = vec![TopicName::new(&self.topic).unwrap()];
        Consumer::builder(group.parse().unwrap(), topics, Arc::new(source), self.nodes.clone())
            .member(member.parse().unwrap())
            // Longer than any wait: an owner whose lease runs out repeats what it had not committed.
            .lease(LEASE)
            .on_error(policy)
    }

    /// Starts the members of a group.
    fn run<S, F, R>(
        &self,
        group: &str,
        home: impl Fn(ConsumerBuilder<CoordinatorOffsets>) -> ConsumerBuilder<S>,
        handler: F,
    ) -> Vec<Stopper>
    where
        S: FencedSink,
        F: Fn(Owned<S>) -> R + Clone + Send + Sync + 'static,
        R: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let _guard = self.runtime.enter();
        let members = ["ann", "bob"].map(|member| {
            let consumer = home(self.consumer(group, member)).build().unwrap();
            let stopper = consumer.stopper();
            drop(self.runtime.spawn(consumer.run(handler.clone())));
            stopper
        });
        members.into()
    }

    pub(super) fn with_offsets_at_coordinator(&self) -> Group {
        let done = Arc::new(Mutex::new(Vec::new()));
        let notes = Arc::clone(&done);
        let handler = move |owned: Owned<CoordinatorOffsets>| {
            let notes = Arc::clone(&notes);
            async move {
                let index = owned.grant().partition.index.get();
                let (mut input, mut offsets) = owned.split();
                while let Some(batch) = input.next_batch(&LIMITS).await {
                    check(index, &batch)?;
                    let records = batch.iter().map(|record| (index, record.offset.get()));
                    notes.lock().unwrap().extend(records);
                    offsets.done_before(batch.next());
                }
                Ok(())
            }
        };
        let members = self.run(AT_COORDINATOR, |consumer| consumer, handler);
        let effects = Box::new(move || done.lock().unwrap().clone());
        Group { name: AT_COORDINATOR, effects, members }
    }

    pub(super) fn with_offsets_in_postgres(&self, postgres: &'static Postgres) -> Group {
        let database = postgres.new_database();
        postgres.sql(&database, "CREATE TABLE bill (partition bigint, record bigint)");
        let sink = self.runtime.block_on(async {
            let config = postgres.url_of(&database, postgres.port()).parse().unwrap();
            let sink = PostgresSink::connect(config, PostgresSettings::default()).await.unwrap();
            sink.migrate().await.unwrap();
            sink
        });
        let home = |consumer: ConsumerBuilder<_>| consumer.home(sink.clone());
        let members = self.run("in-postgres", home, |owned: Owned<PostgresSink>| async move {
            let index = owned.grant().partition.index.get();
            let (mut input, mut out) = owned.split();
            while let Some(batch) = input.next_batch(&LIMITS).await {
                check(index, &batch)?;
                let tx = out.begin().await?;
                for record in &batch {
                    let row: [&(dyn tokio_postgres::types::ToSql + Sync); 2] =
                        [&i64::from(index), &record.offset.signed()];
                    tx.execute("INSERT INTO bill VALUES ($1, $2)", &row).await?;
                }
                tx.commit(batch.next()).await?;
            }
            Ok(())
        });
        let record = |line: &str| {
            let (index, at) = line.split_once('|').unwrap();
            (index.parse().unwrap(), at.parse().unwrap())
        };
        let effects = Box::new(move || {
            let rows = postgres.sql(&database, "SELECT partition, record FROM bill");
            rows.lines().map(record).collect()
        });
        Group { name: "in-postgres", effects, members }
    }

    pub(super) fn with_offsets_in_kafka(&self, kafka: &'static Kafka) -> Group {
        kafka.warm_up_transactions();
        let copies = kafka.new_topic("copies", 1);
        let settings = KafkaSinkSettings {
            prefix: copies.clone(),
            ..KafkaSinkSettings::new(kafka.bootstrap())
        };
        let home =
            |consumer: ConsumerBuilder<_>| consumer.home(KafkaSink::new(settings.clone()).unwrap());
        let to = copies.clone();
        let members = self.run("in-kafka", home, move |owned: Owned<KafkaSink>| {
            let to = to.clone();
            async move {
                let index = owned.grant().partition.index.get();
                let (mut input, mut out) = owned.split();
                while let Some(batch) = input.next_batch(&LIMITS).await {
                    check(index, &batch)?;
                    let mut tx = out.begin().await?;
                    for record in &batch {
                        let copy = format!("{index} {}", record.offset);
                        tx.send(BaseRecord::to(&to).key("").payload(&copy).partition(0)).await?;
                    }
                    tx.commit(batch.next()).await?;
                }
                Ok(())
            }
        });
        let effects = Box::new(move || committed(kafka, &copies));
        Group { name: "in-kafka", effects, members }
    }
}

/// What a reader of committed records sees.
fn committed(kafka: &Kafka, topic: &str) -> Vec<Record> {
    let mut config = kafka.client_config();
    config.set("group.id", "reader").set("isolation.level", "read_committed");
    config.set("enable.auto.commit", "false").set("enable.partition.eof", "true");
    let reader: BaseConsumer = config.create().unwrap();
    let mut from = TopicPartitionList::new();
    from.add_partition_offset(topic, 0, Offset::Beginning).unwrap();
    reader.assign(&from).unwrap();
    let mut found = Vec::new();
    loop {
        match reader.poll(TIMEOUT).expect("the partition has an end") {
            Ok(message) => {
                let text = String::from_utf8(message.payload().unwrap().to_vec()).unwrap();
                let (index, at) = text.split_once(' ').unwrap();
                found.push((index.parse().unwrap(), at.parse().unwrap()));
            }
            Err(KafkaError::PartitionEOF(_)) => return found,
            Err(error) => tell(format_args!("reader: {error}")),
        }
    }
}
