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

use crate::operate::group::{LEASE, OperatedGroup, orders, read_on};

async fn write(owned: Owned<SqliteSink>) -> Result<(), BoxError> {
    let (mut input, mut out) = owned.split();
    while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
        out.begin().await?.commit(batch.next()).await?;
    }
    Ok(())
}

/// A group that keeps its offsets in SQLite, with a file that is changed by `sql` once it works.
fn changed_sink(fault: &'static str, sql: &'static str) -> (OperatedGroup, TempDir) {
    // The cluster reports the highest epoch that any sink has seen.
    let operated = OperatedGroup::on_own_node(fault, 1);
    operated.append(1);
    let folder = TempDir::new().unwrap();
    let sink = operated.runtime.block_on(async {
        let file = folder.path().join("rows.db");
        let sink = SqliteSink::open(file, SqliteSettings::default()).await.unwrap();
        sink.migrate().await.unwrap();
        sink
    });
    operated.run(operated.consumer("ann").home(sink.clone()), write);
    operated.until_runs("ann", 1);
    let change = sink.with_connection(move |connection| connection.execute_batch(sql));
    operated.runtime.block_on(change).unwrap();
    operated.append(1);
    (operated, folder)
}

#[test]
fn sink_down() {
    let Some(postgres) = require(Postgres::shared()) else { return };
    let operated = OperatedGroup::new("sink-down", 1);
    let (proxy, database) = (Proxy::to_port(postgres.port()), postgres.new_database());
    let url = postgres.url_of(&database, proxy.port());
    let sink = operated.runtime.block_on(async {
        let settings = PostgresSettings::default();
        let sink = PostgresSink::connect(url.parse().unwrap(), settings).await.unwrap();
        sink.migrate().await.unwrap();
        sink
    });
    drop(proxy);
    let consumer = operated.consumer("ann").acquire_deadline(Duration::from_secs(1)).home(sink);
    operated.run(consumer, |_owned| async { Ok(()) });
    operated.says(&["orders/0"]);
}

#[test]
fn fence_table_missing() {
    let operated = OperatedGroup::new("fence-table-missing", 1);
    let folder = TempDir::new().unwrap();
    let open = SqliteSink::open(folder.path().join("rows.db"), SqliteSettings::default());
    let sink = operated.runtime.block_on(open).unwrap();
    operated.run(operated.consumer("ann").home(sink), write);
    operated.says(&["orders/0"]);
}

#[test]
fn fence_lost() {
    let (operated, _folder) = changed_sink("fence-lost", "DELETE FROM tenure_fence");
    operated.says(&["orders/0"]);
}

/// The cluster was founded while its clock was behind, so that a sink remembers higher epochs.
#[test]
fn clock_wrong() {
    let ahead = "UPDATE tenure_fence SET epoch = epoch + 100000000";
    let (operated, _folder) = changed_sink("clock-wrong", ahead);
    operated.says(&["orders/0"]);
}

#[test]
fn broker_down() {
    apart::run("operate::faults::stores::broker_down", lose_mock_broker);
}

fn lose_mock_broker() {
    let operated = OperatedGroup::new("broker-down", 1);
    let kafka = MockKafka::start(1).unwrap();
    kafka.create_topic("orders", 1).unwrap();
    let source = operated.runtime.block_on(async { source_of(&kafka.bootstrap()) });
    let (group, nodes) = (operated.fault.parse().unwrap(), operated.node.addresses().to_vec());
    let consumer = Consumer::builder(group, vec![orders()], Arc::new(source), nodes);
    operated.run(consumer.member("ann".parse().unwrap()).lease(LEASE), read_on);
    operated.until_runs("ann", 1);
    drop(kafka);
    operated.says(&["orders/0"]);
}

fn source_of(bootstrap: &str) -> KafkaSource {
    KafkaSource::new(KafkaSettings::new(bootstrap)).unwrap()
}

#[test]
fn topic_recreated() {
    let Some(kafka) = require(Kafka::shared()) else { return };
    let operated = OperatedGroup::new("topic-recreated", 1);
    let name = unique_name("orders");
    kafka.create_topic(&name, 1);
    let source = operated.runtime.block_on(async { source_of(kafka.bootstrap()) });
    let (group, nodes) = (operated.fault.parse().unwrap(), operated.node.addresses().to_vec());
    let topics = vec![TopicName::new(&name).unwrap()];
    let consumer = Consumer::builder(group, topics, Arc::new(source), nodes)
        .member("ann".parse().unwrap())
        .lease(LEASE)
        .topics_interval(Duration::from_millis(500));
    operated.run(consumer, read_on);
    operated.until_runs("ann", 1);
    kafka.delete_topic(&name);
    kafka.create_topic(&name, 1);
    operated.says(&[]);
}

/// The source forgot records that the group has not read yet.
#[test]
fn records_gone() {
    let operated = OperatedGroup::new("records-gone", 2);
    operated.append(3);
    let ann = operated.member("ann");
    let has_read = || operated.described()["partitions"][0]["committed"] == 3;
    assert!(happens(has_read));
    ann.stop(TIMEOUT);
    operated.until(|group| group.members.is_empty());
    operated.append(3);
    operated.source.delete_before(&orders(), NextOffset::new(5).unwrap());
    operated.member("bob");
    operated.says(&["orders/0"]);
}

#[test]
fn offset_missing() {
    let operated = OperatedGroup::new("offset-missing", 2);
    operated.append(1);
    operated.run(operated.consumer("ann").reset_policy(ResetPolicy::Fail), read_on);
    operated.says(&["orders/0"]);
}
