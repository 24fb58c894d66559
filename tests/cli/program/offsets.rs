//! Offsets that an operator moves while the group works: `tenure offsets` on a real Kafka.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use serde_json::Value;
use tenure_harness::feed::{Feed, Rate};
use tenure_harness::servers::{Kafka, Postgres, require, unique_name};
use tenure_harness::wait::{TIMEOUT, until};
use tenure_kafka::{KafkaSettings, KafkaSource};
use tenure_model::{GroupId, TopicName};
use tenure_sdk::consumer::{Backoff, ErrorPolicy, Stopped, Then};
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::{BoxError, FencedSink};
use tenure_sdk::{Consumer, ConsumerBuilder, Limits, Owned, Stopper};
use tenure_sink_postgres::{PostgresSettings, PostgresSink};
use tokio::runtime::Runtime;
use tokio::task::JoinHandle;

use super::{Dev, LEASE, said};

const GROUP: &str = "billing";

/// Of each partition a few hundred a second.
const RATE: Rate = Rate { pause: Duration::from_millis(10), records: 3 };

const SHORT: Limits = Limits { records: 50, bytes: usize::MAX, wait: Duration::from_millis(20) };

fn builder(dev: &Dev, kafka: &Kafka, topic: &str) -> ConsumerBuilder<CoordinatorOffsets> {
    Consumer::builder(
        GroupId::new(GROUP).unwrap(),
        vec![TopicName::new(topic).unwrap()],
        Arc::new(KafkaSource::new(KafkaSettings::new(kafka.bootstrap())).unwrap()),
        vec![dev.address.clone()],
    )
    .lease(LEASE)
}

pub(super) struct Member {
    stopper: Stopper,
    run: JoinHandle<Stopped>,
}

impl Member {
    pub(super) fn start<S, F, R>(
        runtime: &Runtime,
        consumer: ConsumerBuilder<S>,
        handler: F,
    ) -> Self
    where
        S: FencedSink,
        F: Fn(Owned<S>) -> R + Send + Sync + 'static,
        R: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let _guard = runtime.enter();
        let consumer = consumer.build().unwrap();
        let stopper = consumer.stopper();
        Self { stopper, run: runtime.spawn(async move { consumer.run(handler).await.unwrap() }) }
    }

    pub(super) fn stop(self, runtime: &Runtime) {
        self.stopper.stop(TIMEOUT);
        assert!(runtime.block_on(self.run).unwrap().clean);
    }
}

/// Rows and offset in one transaction.
pub(super) async fn bill(owned: Owned<PostgresSink>) -> Result<(), BoxError> {
    let epoch = owned.grant().epoch.signed();
    let partition = i64::from(owned.grant().partition.index.get());
    let (mut input, mut out) = owned.split();
    while let Some(batch) = input.next_batch(&SHORT).await {
        let tx = out.begin().await?;
        for record in &batch {
            let row: [&(dyn tokio_postgres::types::ToSql + Sync); 3] =
                [&partition, &record.offset.signed(), &epoch];
            tx.execute("INSERT INTO bill VALUES ($1, $2, $3)", &row).await?;
        }
        tx.commit(batch.next()).await?;
    }
    Ok(())
}

/// What came of the resets of all partitions that a command names, by partition.
pub(super) fn resets(answer: &Value) -> Vec<(u64, u64)> {
    let reset = |partition: &Value| {
        let reset = &partition["reset"];
        assert_eq!(reset["done"], true, "{answer}");
        (reset["from_offset"].as_u64().unwrap(), reset["to_offset"].as_u64().unwrap())
    };
    answer["partitions"].as_array().unwrap().iter().map(reset).collect()
}

#[test]
fn group_with_its_offsets_in_postgresql_reads_everything_once_more_after_a_reset_under_load() {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let Some(postgres) = require(Postgres::shared()) else { return };
    let (dev, topic, database) = (Dev::start(), unique_name("orders"), postgres.new_database());
    kafka.create_topic(&topic, 2);
    let sql = |text: &str| postgres.sql(&database, text);
    sql("CREATE TABLE bill (partition bigint, record bigint, epoch bigint)");
    let runtime = Runtime::new().unwrap();
    let sink = runtime.block_on(async {
        let config = postgres.url_of(&database, postgres.port()).parse().unwrap();
        let sink = PostgresSink::connect(config, PostgresSettings::default()).await.unwrap();
        sink.migrate().await.unwrap();
        sink
    });
    let member = || Member::start(&runtime, builder(&dev, kafka, &topic).home(sink.clone()), bill);
    let feed = Feed::start(kafka, &topic, 2, RATE);
    let (ann, bob) = (member(), member());
    let behind = "SELECT count(*) FROM tenure_fence WHERE next_offset > 300";
    until("rows of both partitions", || sql(behind) == "2");

    let reason = ["--reason", "prices were wrong", "--timeout-ms", "60000"];
    let wanted = [&["offsets", "reset", GROUP, "--to", "earliest"], &reason[..]].concat();
    let would = dev.json(&[&wanted[..], &["--dry-run"]].concat());
    assert_eq!(would["partitions"].as_array().unwrap().len(), 2, "{would}");
    let moved = resets(&dev.json(&wanted));
    assert!(moved.iter().all(|(from, to)| *from > 300 && *to == 0), "{moved:?}");
    let count = feed.end();
    let at_end = format!("SELECT count(*) FROM tenure_fence WHERE next_offset = {count}");
    until("the rest", || sql(&at_end) == "2");
    for (partition, (from, _)) in moved.iter().enumerate() {
        // Each record once under the epochs before the reset, and once after it.
        let wrong = format!(
            "SELECT count(*) FROM (SELECT record, count(*) AS times FROM bill WHERE partition = {partition} GROUP BY record) AS \
             rows WHERE times <> CASE WHEN record < {from} THEN 2 ELSE 1 END"
        );
        let all = format!("SELECT count(DISTINCT record) FROM bill WHERE partition = {partition}");
        assert_eq!((sql(&wrong), sql(&all)), ("0".to_owned(), count.to_string()), "{partition}");
    }
    let shown = said(&dev.run(&["offsets", "show", GROUP, "--wide"]));
    assert!(shown.contains("by ann: prices were wrong"), "{shown}");

    // Without a member it waits, and says so.
    ann.stop(&runtime);
    bob.stop(&runtime);
    let first = format!("{topic}/0");
    let stopped = [&["offsets", "reset", GROUP, &first, "--to", "7"], &reason[..]].concat();
    let waits = said(&dev.run(&stopped));
    assert!(waits.contains("the group has no members"), "{waits}");
    let why = said(&dev.run(&["why", GROUP, &first]));
    assert!(why.contains("its next owner resets its offset to 7"), "{why}");
    let cat = member();
    let line = || dev.json(&["partitions", GROUP])["partitions"][0]["offset_reset"].clone();
    until("the reset", || line()["done"] == true);
    assert_eq!((&line()["from_offset"], &line()["to_offset"]), (&count.into(), &7.into()));
    until("the rest once more", || sql(&at_end) == "2");
    let third = "SELECT min(record) FROM (SELECT record, count(*) AS times FROM bill WHERE partition = 0 GROUP BY record) AS rows \
                 WHERE times = 3";
    assert_eq!(sql(third), "7");
    cat.stop(&runtime);
}

#[test]
fn record_that_stands_still_is_left_out_and_the_offsets_of_the_coordinator_go_back_and_forth() {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let (dev, topic) = (Dev::start(), unique_name("orders"));
    kafka.create_topic(&topic, 1);
    let runtime = Runtime::new().unwrap();
    let (read, is_mended) = (Arc::new(Mutex::new(Vec::new())), Arc::new(AtomicBool::new(false)));
    let (notes, mended) = (Arc::clone(&read), Arc::clone(&is_mended));
    let handler = move |owned: Owned<CoordinatorOffsets>| {
        let (notes, mended) = (Arc::clone(&notes), Arc::clone(&mended));
        async move {
            let (mut input, mut offsets) = owned.split();
            while let Some(record) = input.next_record().await {
                if record.offset.get() == 50 && !mended.load(Ordering::SeqCst) {
                    return Err("bad row".into());
                }
                notes.lock().unwrap().push(record.offset.get());
                offsets.done(&record);
            }
            Ok(())
        }
    };
    let pause = Duration::from_millis(10);
    let policy = ErrorPolicy::retry(0, Backoff { first: pause, max: pause }).then(Then::Park);
    let feed = Feed::start(kafka, &topic, 1, RATE);
    let ann = Member::start(&runtime, builder(&dev, kafka, &topic).on_error(policy), handler);
    let line = || {
        let listed = dev.run(&["partitions", GROUP, "--output", "json"]);
        let listed: Value = serde_json::from_slice(&listed.stdout).unwrap_or_default();
        listed["partitions"][0].clone()
    };
    until("the bad row", || line()["error"].as_str().is_some_and(|said| said.contains("bad row")));

    let partition = format!("{topic}/0");
    let skip =
        ["offsets", "skip", GROUP, &partition, "--reason", "bad row", "--timeout-ms", "60000"];
    assert_eq!(resets(&dev.json(&skip)), [(50, 51)]);
    until("more records", || read.lock().unwrap().last().is_some_and(|last| *last > 200));
    until("no more errors", || line()["error"] == "");
    let refused = dev.run(&skip);
    assert_eq!(refused.status.code(), Some(1));
    assert!(said(&refused).contains("is not stalled"), "{}", said(&refused));

    is_mended.store(true, Ordering::SeqCst);
    let wanted = [
        "offsets",
        "reset",
        GROUP,
        &topic,
        "--to",
        "earliest",
        "--reason",
        "mended",
        "--timeout-ms",
        "60000",
    ];
    let moved = resets(&dev.json(&wanted));
    let [(from, 0)] = moved[..] else { panic!("{moved:?}") };
    let count = feed.end();
    until("the rest", || line()["committed"] == count);
    let once: Vec<u64> = (0..50).chain(51..from).chain(0..count).collect();
    assert!(*read.lock().unwrap() == once, "up to {from}, then again up to {count}");

    // Back to where it was, which reads the rest a third time.
    let undone = resets(&dev.json(&[
        "offsets",
        "undo",
        GROUP,
        "--reason",
        "enough",
        "--timeout-ms",
        "60000",
    ]));
    assert_eq!(undone, [(count, from)]);
    until("the rest", || line()["committed"] == count);
    assert_eq!(read.lock().unwrap()[once.len()..], (from..count).collect::<Vec<_>>());
    ann.stop(&runtime);
}
