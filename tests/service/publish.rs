//! Publishing through the outbox.

mod chain;
mod encoding;
mod faults;
mod keys;
mod moves;
mod privileges;
mod progress;
mod sharing;

use std::sync::Arc;

use tenure::postgres::Tx;
use tenure::postgres_sqlx::sqlx;
use tenure::prelude::*;
use tenure::testing::Drill;
use tenure::{NoTx, postgres_sqlx, sqlite};
use tenure_harness::pipeline::{Database, Output, Pipeline};
use tenure_harness::servers::unique_name;
use tenure_sink_postgres::tables;

use crate::embedded::{BILLS, Embed, RUNTIME, SCHEMA, bill, bills_database, bills_pipeline, start};

pub(crate) const EPOCH: &str = "SELECT epoch FROM tenure_fence WHERE resource LIKE 'outbox/%'";

/// The tables and functions of release 0.1.3.
const OUTBOX_0_1_3: &str = include_str!("publish/outbox-0.1.3.sql");

/// Lets the group `billing` publish to `invoices`, without a service.
fn install_outbox(db: &Database) {
    db.sql(tables::OUTBOX);
    db.sql("INSERT INTO tenure_outbox_topic VALUES ('billing', 'invoices', 1000)");
}

/// The SQLSTATE with which `statements` fail.
fn failure(db: &Database, statements: &str) -> String {
    db.sql(&format!(
        "CREATE OR REPLACE FUNCTION failure(statements text) RETURNS text LANGUAGE plpgsql AS \
         $$ BEGIN EXECUTE statements; RETURN 'none'; EXCEPTION WHEN OTHERS THEN RETURN SQLSTATE; END $$; \
         SELECT failure($statements${statements}$statements$)"
    ))
}

/// Publishes an amount, and then stores or rejects it.
async fn forward(cents: Message<i64>, tx: &mut Tx, topic: Arc<str>) -> Result<()> {
    tx.publish(&topic, "key", cents.value()).await?;
    bill(cents, tx).await
}

pub(crate) fn forwarding(
    pipeline: &Pipeline,
    output: &Output,
    variables: &[(&str, &str)],
) -> Service<Tx, Arc<str>> {
    let service = pipeline.service(variables).publishes(&output.topic);
    service.with_state(Arc::from(&*output.topic)).on(&*pipeline.name, forward)
}

/// Publishes as a web handler would.
fn publish_sql(pipeline: &Pipeline, output: &Output, key: &str, value: &str) -> String {
    OutputRecord::new(&output.topic).key(key).value(value).to_sql(&pipeline.name)
}

#[test]
fn only_committed_records_are_published_and_a_retried_letter_publishes_too() {
    async fn refund(
        cents: Message<i64>,
        tx: &mut postgres_sqlx::Tx,
        topic: Arc<str>,
    ) -> Result<()> {
        tx.execute(sqlx::query("SAVEPOINT draft")).await?;
        tx.publish(&topic, "key", "draft").await?;
        tx.execute(sqlx::query("ROLLBACK TO draft")).await?;
        Ok(tx.publish(&topic, "key", cents.value()).await?)
    }

    let Some(pipeline) = bills_pipeline(2) else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    pipeline.produce(0, &["1", "-2", "3", "x", "4"]);
    pipeline.produce(1, &["-5"]);
    let running = start(forwarding(&pipeline, &output, &[]));
    pipeline.db.reaches(BILLS, "1 3 4");
    pipeline.db.reaches("SELECT count(*) FROM tenure_dead_letter", "3");
    output.has(&pipeline, "1 3 4");

    let fixed =
        pipeline.service(&[]).publishes(&output.topic).with_state(Arc::from(&*output.topic));
    let letters = RUNTIME.block_on(fixed.on(&*pipeline.name, refund).dead_letters()).unwrap();
    assert_eq!(RUNTIME.block_on(letters.retry_all()).unwrap().handled, 2);
    output.has(&pipeline, "1 3 4 -2 -5");

    // A relay that stops sends what is committed, and hands over.
    pipeline.db.sql(&publish_sql(&pipeline, &output, "key", "6"));
    running.stop();
    assert_eq!(
        pipeline.db.sql("SELECT holder FROM tenure_fence WHERE resource LIKE 'outbox/%'"),
        "released"
    );
    output.has(&pipeline, "1 3 4 -2 -5 6");
}

#[test]
fn bytes_headers_and_tombstones_arrive_unchanged_on_the_partition_that_java_would_choose() {
    const HOSTILE: &[u8] = b"'); DROP TABLE bills; --\\\0\xff%s";
    fn records(topic: &str) -> [OutputRecord; 3] {
        let mut tombstone = OutputRecord::new(topic).key("21").header("it's", HOSTILE);
        tombstone.headers.extend([("it's".into(), None), (String::new(), Some(Vec::new()))]);
        [
            OutputRecord::new(topic).key("21").value(HOSTILE),
            tombstone,
            OutputRecord::new(topic).key("21").value("").header("last", ""),
        ]
    }
    async fn publish(_: Message<i64>, tx: &mut Tx, topic: Arc<str>) -> Result<()> {
        for record in records(&topic) {
            tx.publish_record(record).await?;
        }
        Ok(())
    }

    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 7, &[]);
    let (group, topic) = (&pipeline.name, &*output.topic);
    pipeline.produce(0, &["1"]);
    let _running = start(
        pipeline.service(&[]).publishes(topic).with_state(Arc::from(topic)).on(&**group, publish),
    );
    output.wait_for(3);

    for record in records(topic) {
        pipeline.db.sql(&record.to_sql(group));
    }
    pipeline.db.sql(&format!(
        r#"SELECT tenure_publish_json('{group}', '{topic}', '21', '["\\"]', '{{"a": "ü"}}')"#
    ));

    let json = OutputRecord::new(topic).key("21").value(r#"["\\"]"#).header("a", "ü");
    let (partitions, found): (Vec<_>, Vec<_>) = output.wait_for(7).into_iter().unzip();
    assert_eq!(found, [&records(topic)[..], &records(topic), &[json]].concat());
    // Kafka's own test has murmur2("21") = -973932308.
    assert_eq!(partitions, [(-973_932_308 & i32::MAX) % 7; 7]);
}

#[test]
fn savepoints_and_sql_functions_mix_with_a_handler_that_buffers() {
    async fn mix(
        case: Message<String>,
        tx: &mut Tx,
        (group, topic): (String, String),
    ) -> Result<()> {
        tx.publish(&topic, "key", &1).await?;
        match case.as_str() {
            "savepoint" => {
                tx.execute("SAVEPOINT draft", &[]).await?;
                tx.publish(&topic, "key", &0).await?;
                tx.execute("/* undo */ ROLLBACK TO draft", &[]).await?;
                tx.publish(&topic, "key", &2).await?;
            }
            "client" => {
                tx.client().batch_execute("SAVEPOINT draft").await?;
                tx.publish(&topic, "key", &0).await?;
                tx.client().batch_execute("ROLLBACK TO draft").await?;
                tx.publish(&topic, "key", &2).await?;
            }
            _ => drop(
                tx.query("SELECT tenure_publish_json($1, $2, 'key', '2')", &[&group, &topic])
                    .await?,
            ),
        }
        Ok(tx.publish(&topic, "key", &3).await?)
    }

    for case in [r#""savepoint""#, r#""client""#, r#""function""#] {
        let Some(pipeline) = bills_pipeline(1) else { return };
        let output = Output::new(pipeline.kafka, 1, &[]);
        pipeline.produce(0, &[case]);
        let service = pipeline.service(&[]).publishes(&output.topic);
        let _running = start(
            service
                .with_state((pipeline.name.clone(), output.topic.clone()))
                .on(&*pipeline.name, mix),
        );

        output.has(&pipeline, "1 2 3");
    }
}

#[test]
fn row_that_commits_late_with_an_early_id_is_sent() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    pipeline.produce(0, &["1"]);
    let _running = start(forwarding(&pipeline, &output, &[]));
    output.has(&pipeline, "1");

    pipeline.db.sql(&format!("BEGIN; {}", publish_sql(&pipeline, &output, "other", "late")));
    pipeline.produce(0, &["2", "3"]);
    output.wait_for(3);
    pipeline.db.sql("COMMIT");

    output.has(&pipeline, "1 2 3 late");
}

#[test]
fn oversized_record_fails_in_the_handler_and_the_largest_one_is_sent() {
    async fn pad(size: Message<usize>, tx: &mut Tx, topic: Arc<str>) -> Result<()> {
        tx.publish_record(OutputRecord::new(&*topic).value(vec![b'x'; *size])).await.map_err(reject)
    }

    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[("max.message.bytes", "5000")]);
    pipeline.produce(0, &["4900", "4901", "4900", "4900"]);
    let service =
        pipeline.service(&[]).publishes(&output.topic).with_state(Arc::from(&*output.topic));
    let _running = start(service.on(&*pipeline.name, pad));

    assert_eq!(output.wait_for(3).len(), 3);
    let letters = pipeline.db.sql("SELECT record_offset, reason FROM tenure_dead_letter");
    assert!(letters.starts_with("1|") && letters.contains("takes at most 5000"), "{letters}");
}

#[test]
fn record_that_kafka_refuses_holds_back_only_its_key_until_an_operator_acts() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[("max.message.bytes", "1000")]);
    pipeline.produce(0, &["0"]);
    let _running = start(forwarding(&pipeline, &output, &[]));
    output.has(&pipeline, "0");

    // As if the topic's limit had been lowered after the start.
    let raise = "UPDATE tenure_outbox_topic SET bytes_max = 9000";
    let large = "x".repeat(2000);
    let records = [("a", "a1"), ("a", &large), ("b", "b1"), ("a", "a3"), ("b", "b2")];
    let records = records.map(|(key, value)| publish_sql(&pipeline, &output, key, value));
    pipeline.db.sql(&format!("{raise}; {}", records.join(";")));

    pipeline.db.reaches(
        "SELECT length(record_value), error IS NOT NULL FROM tenure_outbox ORDER BY id",
        "2000|t 2|f",
    );
    assert_eq!(output.values(4), "0 a1 b1 b2");
    assert!(pipeline.why_shows("outbox").contains("too large"));

    pipeline
        .db
        .sql("UPDATE tenure_outbox SET record_value = 'a2', error = NULL WHERE error IS NOT NULL");
    output.has(&pipeline, "0 a1 b1 b2 a2 a3");
}

#[test]
fn undeclared_topic_is_an_outage_even_if_the_handler_rejects_every_error() {
    async fn careless(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
        tx.publish("invoices", "key", cents.value()).await.map_err(reject)
    }

    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.produce(0, &["1"]);
    let _running = start(pipeline.service(&[]).on(&*pipeline.name, careless));

    pipeline.why_shows("declare it with `publishes`");
    assert_eq!(pipeline.db.sql("SELECT count(*) FROM tenure_dead_letter"), "0");
    assert_eq!(pipeline.db.sql("SELECT to_regclass('tenure_outbox')"), "NULL");
}

#[test]
fn startup_refuses_other_databases_and_a_missing_topic() {
    async fn in_sqlite(_: Message<i64>, _: &mut sqlite::Tx) -> Result<()> {
        Ok(())
    }
    async fn nowhere(_: Message<i64>, _: &mut NoTx) -> Result<()> {
        Ok(())
    }

    let Some(pipeline) = bills_pipeline(1) else { return };
    let topic = &*pipeline.name;
    for error in [
        start(pipeline.service(&[]).publishes(topic).on(topic, in_sqlite)).error(),
        start(pipeline.service(&[]).publishes(topic).on(topic, nowhere)).error(),
    ] {
        assert!(error.contains("publishing requires PostgreSQL"), "{error}");
    }

    let error = start(pipeline.service(&[]).publishes("absent").on(topic, bill)).error();
    assert!(error.contains("topic absent does not exist"), "{error}");
}

#[test]
fn role_without_privileges_publishes_after_the_printed_sql() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let (output, role) = (Output::new(pipeline.kafka, 1, &[]), unique_name("publisher"));
    pipeline.db.sql(&format!("CREATE ROLE {role} LOGIN; GRANT INSERT ON bills TO {role}"));
    pipeline.db.sql("REVOKE CREATE ON SCHEMA public FROM PUBLIC");
    let url = pipeline.db.url.replace("tenure@", &format!("{role}@"));

    let error = start(forwarding(&pipeline, &output, &[("DATABASE_URL", &url)])).error();
    pipeline.db.sql(error.split_once("run this SQL:").unwrap().1);
    let may_defer = format!("SELECT has_table_privilege('{role}', 'tenure_deferred', 'INSERT')");
    assert_eq!(pipeline.db.sql(&may_defer), "t");
    assert_eq!(pipeline.db.sql(&may_defer.replace("deferred", "outbox")), "t");

    // An existing service begins to publish.
    pipeline.db.sql(&format!("REVOKE ALL ON tenure_outbox FROM {role}"));
    let error = start(forwarding(&pipeline, &output, &[("DATABASE_URL", &url)])).error();
    pipeline.db.sql(error.split_once("run this SQL:").unwrap().1);

    pipeline.produce(0, &["1"]);
    let _running = start(forwarding(&pipeline, &output, &[("DATABASE_URL", &url)]));
    output.has(&pipeline, "1");
}

#[test]
fn drill_asserts_published_records_without_kafka() {
    let Some(db) = bills_database() else { return };
    let run = |expected: &str| {
        let service = Service::new(Settings::new("billing").unwrap()).schema(SCHEMA);
        let service = service.publishes("invoices").with_state(Arc::from("invoices"));
        let drill = ["1", "-2", "3"]
            .iter()
            .fold(Drill::new(&db.url), |drill, cents| drill.send("orders", "", cents));
        RUNTIME.block_on(
            drill.expect_published("invoices", expected).run(service.on("orders", forward)),
        )
    };

    let report = run("key|1\nkey|3").unwrap();
    assert_eq!(report.published[0], OutputRecord::new("invoices").key("key").value("1"));
    let error = run("key|1").unwrap_err().to_string();
    assert!(error.contains(r#"returned "key|1\nkey|3""#), "{error}");
}
