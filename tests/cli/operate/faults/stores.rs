//! Sinks and sources that are away, or are not what they were.

use std::sync::Arc;
use std::time::Duration;

use tempfile::TempDir;
use tenure_harness::apart;
use tenure_harness::proxy::Proxy;
use tenure_harness::servers::{Kafka, Postgres, require, unique_name};
use tenure_harness::wait::{TIMEOUT, happens};
use tenure_kafka::mock::MockKafka;
use tenure_kafka::{KafkaSettings, KafkaSource};
use tenure_model::{NextOffset, TopicName};
use tenure_sdk::sink::BoxError;
use tenure_sdk::source::ResetPolicy;
use tenure_sdk::{Consumer, Limits, Owned};
use tenure_sink_postgres::{PostgresSettings, PostgresSink};
use tenure_sink_sqlite::{SqliteSettings, SqliteSink};

use crate::operate::scene::{Scene, lease, orders, read_on};

async fn write(owned: Owned<SqliteSink>) -> Result<(), BoxError> {
    let (mut input, mut out) = owned.split();
    while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
        out.begin().await?.commit(batch.next()).await?;
    }
    Ok(())
}

/// A group that keeps its offsets in SQLite, with a file that is changed by `sql` once it works.
fn changed_sink(fault: &'static str, sql: &'static str) -> (Scene, TempDir) {
    // The cluster reports the highest epoch that any sink has seen.
    let scene = Scene::alone(fault, 1);
    scene.append(1);
    let folder = TempDir::new().unwrap();
    let sink = scene.runtime.block_on(async {
        let file = folder.path().join("rows.db");
        let sink = SqliteSink::open(file, SqliteSettings::default()).await.unwrap();
        sink.migrate().await.unwrap();
        sink
    });
    scene.run(scene.consumer("ann").home(sink.clone()), write);
    scene.until_runs("ann", 1);
    let change = sink.with_connection(move |connection| connection.execute_batch(sql));
    scene.runtime.block_on(change).unwrap();
    scene.append(1);
    (scene, folder)
}

#[test]
fn sink_down() {
    let Some(postgres) = require(Postgres::shared()) else { return };
    let scene = Scene::new("sink-down", 1);
    let (proxy, database) = (Proxy::to_port(postgres.port()), postgres.new_database());
    let url = postgres.url_of(&database, proxy.port());
    let sink = scene.runtime.block_on(async {
        let settings = PostgresSettings::default();
        let sink = PostgresSink::connect(url.parse().unwrap(), settings).await.unwrap();
        sink.migrate().await.unwrap();
        sink
    });
    drop(proxy);
    let consumer = scene.consumer("ann").acquire_deadline(Duration::from_secs(1)).home(sink);
    scene.run(consumer, |_owned| async { Ok(()) });
    scene.says(&["orders/0"]);
}

#[test]
fn fence_table_missing() {
    let scene = Scene::new("fence-table-missing", 1);
    let folder = TempDir::new().unwrap();
    let open = SqliteSink::open(folder.path().join("rows.db"), SqliteSettings::default());
    let sink = scene.runtime.block_on(open).unwrap();
    scene.run(scene.consumer("ann").home(sink), write);
    scene.says(&["orders/0"]);
}

#[test]
fn fence_lost() {
    let (scene, _folder) = changed_sink("fence-lost", "DELETE FROM tenure_fence");
    scene.says(&["orders/0"]);
}

/// The cluster was founded while its clock was behind, so that a sink remembers higher epochs.
#[test]
fn clock_wrong() {
    let ahead = "UPDATE tenure_fence SET epoch = epoch + 100000000";
    let (scene, _folder) = changed_sink("clock-wrong", ahead);
    scene.says(&["orders/0"]);
}

#[test]
fn broker_down() {
    apart::run("operate::faults::stores::broker_down", lose_mock_broker);
}

fn lose_mock_broker() {
    let scene = Scene::new("broker-down", 1);
    let kafka = MockKafka::start(1).unwrap();
    kafka.create_topic("orders", 1).unwrap();
    let source = scene.runtime.block_on(async { source_of(&kafka.bootstrap()) });
    let (group, nodes) = (scene.fault.parse().unwrap(), scene.node.addresses().to_vec());
    let consumer = Consumer::builder(group, vec![orders()], Arc::new(source), nodes);
    scene.run(consumer.member("ann".parse().unwrap()).lease(lease(20_000)), read_on);
    scene.until_runs("ann", 1);
    drop(kafka);
    scene.says(&["orders/0"]);
}

fn source_of(bootstrap: &str) -> KafkaSource {
    KafkaSource::new(KafkaSettings::new(bootstrap)).unwrap()
}

#[test]
fn topic_recreated() {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let scene = Scene::new("topic-recreated", 1);
    let name = unique_name("orders");
    kafka.create_topic(&name, 1);
    let source = scene.runtime.block_on(async { source_of(kafka.bootstrap()) });
    let (group, nodes) = (scene.fault.parse().unwrap(), scene.node.addresses().to_vec());
    let topics = vec![TopicName::new(&name).unwrap()];
    let consumer = Consumer::builder(group, topics, Arc::new(source), nodes)
        .member("ann".parse().unwrap())
        .lease(lease(20_000))
        .topics_interval(Duration::from_millis(500));
    scene.run(consumer, read_on);
    scene.until_runs("ann", 1);
    kafka.delete_topic(&name);
    kafka.create_topic(&name, 1);
    scene.says(&[]);
}

/// The source forgot records that the group has not read yet.
#[test]
fn records_gone() {
    let scene = Scene::new("records-gone", 2);
    scene.append(3);
    let ann = scene.member("ann");
    let has_read = || scene.described()["partitions"][0]["committed"] == 3;
    assert!(happens(has_read));
    ann.stop(TIMEOUT);
    let has_left = || scene.described()["members"].as_array().is_some_and(Vec::is_empty);
    assert!(happens(has_left));
    scene.append(3);
    scene.source.delete_before(&orders(), NextOffset::new(5).unwrap());
    scene.member("bob");
    scene.says(&["orders/0"]);
}

#[test]
fn offset_missing() {
    let scene = Scene::new("offset-missing", 2);
    scene.append(1);
    scene.run(scene.consumer("ann").reset_policy(ResetPolicy::Fail), read_on);
    scene.says(&["orders/0"]);
}
