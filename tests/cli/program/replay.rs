//! A bad release, whose records come again: offsets at the coordinator, and in PostgreSQL.

use std::ops::Range;
use std::sync::{Arc, Mutex};

use serde_json::{Value, json};
use tenure_harness::servers::{Postgres, require};
use tenure_harness::wait::until;
use tenure_model::{GroupId, MemberId, TopicName};
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::{BoxError, FencedSink};
use tenure_sdk::testing::MemorySource;
use tenure_sdk::{Consumer, ConsumerBuilder, Limits, Owned};
use tenure_sink_postgres::{PostgresSettings, PostgresSink};
use tokio::runtime::Runtime;

use super::offsets::{Member, bill, resets};
use super::{Dev, LEASE, said};

const GROUP: &str = "billing";

/// Up to which record each release came, one after the other. The second one is bad.
const RELEASES: [(&str, u64); 3] = [("1.4.1", 100), ("1.4.2", 250), ("1.4.3", 300)];

const REPLAY: [&str; 8] =
    ["replay", GROUP, "--label", "version=1.4.2", "--reason", "wrong VAT", "--timeout-ms", "60000"];

/// Runs the releases, and has the records of the bad one handled again. `read` gives the records in the order in which they
/// were handled.
fn has_the_records_of_a_bad_release_handled_again<S, F, R>(
    runtime: &Runtime,
    home: impl Fn(ConsumerBuilder<CoordinatorOffsets>) -> ConsumerBuilder<S>,
    handler: F,
    read: impl Fn() -> Vec<u64>,
) where
    S: FencedSink,
    F: Fn(Owned<S>) -> R + Clone + Send + Sync + 'static,
    R: Future<Output = Result<(), BoxError>> + Send + 'static,
{
    let (dev, source) = (Dev::start(), MemorySource::new());
    let topic = TopicName::new("orders").unwrap();
    // One partition of a source that knows no ids would pass for a named resource.
    source.create_topic(&topic, 2);
    let start = |version: &str| {
        let consumer = Consumer::builder(
            GroupId::new(GROUP).unwrap(),
            vec![topic.clone()],
            Arc::new(source.reader()),
            vec![dev.address.clone()],
        )
        .member(MemberId::new(&format!("v{version}")).unwrap())
        .label("version".parse().unwrap(), version)
        .lease(LEASE);
        Member::start(runtime, home(consumer), handler.clone())
    };
    let append = |records: Range<u64>| {
        records.for_each(|_| source.append(&topic, 0, "x").map(drop).unwrap());
    };
    let mut running: Option<Member> = None;
    let mut written = 0;
    for (version, end) in RELEASES {
        if let Some(before) = running.take() {
            before.stop(runtime);
        }
        running = Some(start(version));
        append(written..end);
        until("its records", || read().len() as u64 == end);
        written = end;
    }

    let dry_run = [&REPLAY[..], &["--dry-run"]].concat();
    let would = json!([{
        "partition": "orders/0",
        "to": 100,
        "records": 150,
        "records_of_others": 50,
        "others": ["v1.4.3"],
        "left_out": 0,
        "known_from": null,
    }]);
    // Where a sink keeps the offset, heartbeats say how far the owner is.
    until("all records of others", || dev.json(&dry_run)["partitions"] == would);
    let shown = said(&dev.run(&dry_run));
    let says =
        "150 records that members with version=1.4.2 handled would be reprocessed, and 50 that";
    assert!(shown.contains(says), "{shown}");
    assert_eq!(read().len(), 300, "a dry run changes nothing");

    // The token of a preview confirms no other selection.
    let preview = dev.json(&dry_run);
    let confirm = ["--confirm", preview["confirm"].as_str().unwrap()];
    let other = ["replay", GROUP, "--label", "version=1.4.1", "--reason", "wrong VAT"];
    let refused = said(&dev.run(&[&other[..], &confirm].concat()));
    assert!(refused.contains("STALE_TARGET"), "{refused}");

    assert_eq!(resets(&dev.json(&[&REPLAY[..], &confirm].concat())), [(300, 100)]);
    until("the records once more", || read().len() == 500);
    let all: Vec<u64> = (0..300).chain(100..300).collect();
    assert_eq!(read(), all);

    // Nobody has handled them last who is meant.
    let again = dev.run(&REPLAY);
    assert_eq!(again.status.code(), Some(1));
    let nothing = said(&again);
    assert!(nothing.contains("NOTHING_TO_DO: members with version=1.4.2 handled no"), "{nothing}");

    let history = dev.json(&["history", GROUP, "orders/0"]);
    let grants = history["grants"].as_array().unwrap().iter().map(|grant| {
        let number = |name: &str| grant[name].as_u64();
        let version = grant["labels"]["version"].as_str().unwrap();
        (version, number("first_offset").unwrap(), number("next_offset"))
    });
    let wanted = [
        ("1.4.1", 0, Some(100)),
        ("1.4.2", 100, Some(250)),
        ("1.4.3", 250, Some(300)),
        ("1.4.3", 100, None),
    ];
    assert_eq!(grants.collect::<Vec<_>>(), wanted);
    let shown = said(&dev.run(&["history", GROUP, "orders/0", "--wide"]));
    assert!(shown.contains("100 to 249") && shown.contains("version=1.4.2"), "{shown}");

    append(300..350);
    until("the last records", || read().len() == 550);
    let undo = ["offsets", "undo", GROUP, "--reason", "enough", "--timeout-ms", "60000"];
    assert_eq!(resets(&dev.json(&undo)), [(350, 300)]);
    until("those after it once more", || read().len() == 600);
    running.unwrap().stop(runtime);
}

#[test]
fn records_of_a_bad_release_are_handled_again_with_offsets_at_the_coordinator() {
    let read = Arc::new(Mutex::new(Vec::new()));
    let notes = Arc::clone(&read);
    let handler = move |owned: Owned<CoordinatorOffsets>| {
        let notes = Arc::clone(&notes);
        async move {
            let (mut input, mut offsets) = owned.split();
            while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
                offsets.commit(batch.next()).await?;
                notes.lock().unwrap().extend(batch.iter().map(|record| record.offset.get()));
            }
            Ok(())
        }
    };
    let runtime = Runtime::new().unwrap();
    let so_far = || read.lock().unwrap().clone();
    has_the_records_of_a_bad_release_handled_again(&runtime, |builder| builder, handler, so_far);
}

#[test]
fn records_of_a_bad_release_are_handled_again_with_offsets_in_postgresql() {
    let Some(postgres) = require(Postgres::shared()) else { return };
    let database = postgres.new_database();
    let sql = |text: &str| postgres.sql(&database, text);
    sql("CREATE TABLE bill (partition bigint, record bigint, epoch bigint)");
    let runtime = Runtime::new().unwrap();
    let sink = runtime.block_on(async {
        let config = postgres.url_of(&database, postgres.port()).parse().unwrap();
        let sink = PostgresSink::connect(config, PostgresSettings::default()).await.unwrap();
        sink.migrate().await.unwrap();
        sink
    });
    let read = || {
        let records = sql("SELECT json_agg(record ORDER BY epoch, record) FROM bill");
        let records: Value = serde_json::from_str(&records).unwrap_or_default();
        records.as_array().into_iter().flatten().filter_map(Value::as_u64).collect()
    };
    let home = |builder: ConsumerBuilder<CoordinatorOffsets>| builder.home(sink.clone());
    has_the_records_of_a_bad_release_handled_again(&runtime, home, bill, read);
}
