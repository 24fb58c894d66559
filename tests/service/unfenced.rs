//! A handler that ends its transaction where Tenure cannot prevent it is reported, and its rows do not multiply.

use std::time::Duration;

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::pipeline::Pipeline;

use crate::embedded::{BILLS, Embed, bill, bills_pipeline, eventually, start};
use crate::letters::metric_reaches;

/// The amount whose handler ends the transaction.
const BAD: i64 = 13;

async fn escape(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
    if *cents == BAD {
        tx.client().batch_execute("ROLLBACK").await?;
    }
    bill(cents, tx).await
}

#[track_caller]
fn parks(pipeline: &Pipeline, attempt_count: u32, offset: u64) {
    let why =
        pipeline.why_shows(&format!("parked: in {attempt_count} attempts at offset {offset}"));
    assert!(why.contains("tenure resume"), "{why}");
}

#[test]
fn second_attempt_parks_the_partition_until_an_operator_or_a_new_process_retries() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    pipeline.produce(0, &["1", "13", "2"]);
    let first = start(pipeline.service(&[]).on(&*pipeline.name, escape));

    parks(&pipeline, 2, 1);
    pipeline.produce(1, &["3"]);
    pipeline.db.reaches(BILLS, "1 3 13 13");

    pipeline.operate("resume @ @/0");
    parks(&pipeline, 3, 1);
    assert_eq!(pipeline.db.sql(BILLS), "1 3 13 13 13");

    first.stop();
    let _fixed = start(pipeline.service(&[]).on(&*pipeline.name, bill));
    pipeline.db.reaches(BILLS, "1 2 3 13 13 13 13");
}

#[test]
fn shared_transaction_parks_only_the_partition_of_its_cause_which_can_be_skipped() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    pipeline.produce(0, &["1", "13", "2"]);
    pipeline.produce(1, &["3", "4"]);
    let service = pipeline.service(&[("TENURE_TRANSACTION_PER_MESSAGE", "off")]);
    let _running = start(service.on(&*pipeline.name, escape));

    parks(&pipeline, 2, 1);
    pipeline.db.reaches(BILLS, "1 3 4 13 13");

    pipeline.operate("offsets skip @ @/0 --at 1");
    pipeline.db.reaches(BILLS, "1 2 3 4 13 13");
}

#[test]
fn attempt_is_reported_although_its_retry_succeeds() {
    async fn escape_once(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
        if tx.query(BILLS, &[]).await?.is_empty() {
            escape(cents, tx).await
        } else {
            bill(cents, tx).await
        }
    }
    let Some(pipeline) = bills_pipeline(1) else { return };
    let service = pipeline.service(&[]).on(&*pipeline.name, escape_once);
    let metrics = service.metrics();
    pipeline.produce(0, &["13", "1"]);

    let _running = start(service);

    pipeline.db.reaches(BILLS, "1 13 13");
    pipeline
        .why_shows(&format!("rows of {}/0@0 may have committed outside the fence", pipeline.name));
    metric_reaches(&pipeline, "unfenced_attempts", 1);
    let series =
        format!("tenure_consumer_unfenced_attempts_total{{group=\"{}\"}} 1", pipeline.name);
    eventually(|| metrics.render(), |text| text.contains(&series));
}

#[test]
fn deferred_record_becomes_a_letter_at_its_second_attempt() {
    async fn escape_and_defer(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
        escape(cents, tx).await?;
        Err(retry_after(Duration::ZERO))
    }
    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.produce(0, &["13"]);

    let _running = start(pipeline.service(&[]).on(&*pipeline.name, escape_and_defer));

    pipeline.db.reaches("SELECT count(*) > 0 FROM bills", "t");
    pipeline.db.reaches(
        "SELECT count(*) FROM tenure_dead_letter WHERE reason LIKE '%outside the fence'",
        "1",
    );
    assert_eq!(pipeline.db.sql(BILLS), "13 13");
}

#[test]
fn refused_commits_lost_connections_and_reset_settings_do_not_count() {
    async fn fail_three_times(script: Message<String>, tx: &mut Tx) -> Result<()> {
        if tx.query("SELECT WHERE nextval('calls') % 4 = 0", &[]).await?.is_empty() {
            tx.client().batch_execute(&script).await?;
            anyhow::bail!("not yet");
        }
        Ok(tx.client().batch_execute("INSERT INTO bills VALUES (1)").await?)
    }
    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.db.sql("CREATE SEQUENCE calls");
    pipeline.produce(
        0,
        &[r#""COMMIT""#, r#""SELECT pg_terminate_backend(pg_backend_pid())""#, r#""RESET ALL""#],
    );

    let _running = start(pipeline.service(&[]).on(&*pipeline.name, fail_three_times));

    pipeline.db.reaches(BILLS, "1 1 1");
    metric_reaches(&pipeline, "unfenced_attempts", 0);
}
