//! Which records become dead letters, and how they return.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::servers::free_port;

use crate::embedded::{
    BILLS, Embed, RUNTIME, TRACEPARENT, bill, bills_pipeline, eventually, get, start,
};

const LETTERS: &str = "SELECT record_offset FROM tenure_dead_letter ORDER BY 1";

async fn refund(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
    anyhow::ensure!(cents.traceparent() == Some(TRACEPARENT) && cents.key() == Some(b"key"));
    tx.execute("INSERT INTO bills VALUES ($1)", &[cents.value()]).await?;
    Ok(())
}

#[test]
fn retry_in_code_is_refused_while_the_group_is_paused_or_fenced() {
    async fn accept(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
        tx.execute("INSERT INTO bills VALUES ($1)", &[cents.value()]).await?;
        Ok(())
    }
    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.produce(0, &["-1", "2"]);
    let running = start(pipeline.service(&[]).on(&*pipeline.name, bill));
    pipeline.db.reaches(BILLS, "2");
    running.stop();
    let retry_all = || {
        let service = pipeline.service(&[]).on(&*pipeline.name, accept);
        RUNTIME.block_on(async { service.dead_letters().await?.retry_all().await }).unwrap()
    };

    // In a command, `@` stands for the group.
    let (user, address) =
        pipeline.db.url.trim_start_matches("postgres://").split_once('@').unwrap();
    let fence = format!("fence @ --sink postgres=postgres://{address}?user={user} --wait");
    for (stop, end) in [("pause @", "resume @"), (&fence, "unfence @")] {
        pipeline.operate(stop);
        let report = retry_all();
        assert!(report.handled == 0 && report.failed[0].1.contains("is paused"), "{report:?}");
        pipeline.operate(end);
    }

    assert_eq!(retry_all().handled, 1);
    assert_eq!(pipeline.db.sql(BILLS), "-1 2");
}

#[test]
fn rejected_and_undecodable_records_are_listed_and_retried_once() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    let hostile = "'); DROP TABLE bills; --\\\0ü";
    pipeline.produce(0, &["1", "-2", "3", hostile, "5", "-6"]);
    let running = start(pipeline.service(&[]).on(&*pipeline.name, bill));
    pipeline.db.reaches(BILLS, "1 3 5");
    pipeline.db.reaches(LETTERS, "1 3 5");

    let with_offset =
        "SELECT record_offset FROM tenure_dead_letter l, tenure_fence f WHERE l.xmin = f.xmin";
    assert!(pipeline.db.sql(with_offset).contains('5'));
    pipeline.db.sql(&tenure_sink_postgres::sql::guard("tenure_fence", "bills"));

    RUNTIME.block_on(async {
        let letters =
            pipeline.service(&[]).on(&*pipeline.name, refund).dead_letters().await.unwrap();
        let listed = letters.list(10).await.unwrap();
        assert_eq!(listed[0].reason, "negative amount");
        assert_eq!(listed[0].id, listed[0].record.idempotency_key());
        assert_eq!(listed[1].record.value.as_deref(), Some(hostile.as_bytes()));

        let (one, other) = tokio::join!(letters.retry(&listed[0].id), letters.retry(&listed[0].id));
        assert_ne!(one.is_ok(), other.is_ok(), "{one:?} {other:?}");
        let report = letters.retry_all().await.unwrap();
        assert_eq!((report.handled, &report.failed[0].0), (1, &listed[1].id));
    });
    assert_eq!(
        (pipeline.db.sql(BILLS), pipeline.db.sql(LETTERS)),
        ("-6 -2 1 3 5".into(), "3".into())
    );
    running.stop();
}

#[test]
fn too_many_dead_letters_stop_one_partition_and_the_process_stays_ready() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    pipeline.produce(0, &["x", "-1", "1", "x", "-1", "x", "2"]);
    let address = format!("127.0.0.1:{}", free_port());
    let variables = [("TENURE_DEAD_LETTERS_IN_A_ROW", "2"), ("TENURE_HTTP_LISTEN", &address)];
    let _running = start(pipeline.service(&variables).on(&*pipeline.name, bill));

    assert!(pipeline.why_shows("--at 5").contains("2 dead letters in a row"));
    pipeline.produce(1, &["9"]);
    pipeline.db.reaches(BILLS, "1 9");
    assert_eq!(pipeline.db.sql(LETTERS), "0 1 3 4");

    assert!(get(&address, "/ready").contains(" 200 "));
    let series = format!("tenure_consumer_dead_letters_total{{group=\"{}\"}} 4", pipeline.name);
    eventually(|| get(&address, "/metrics"), |page| page.contains(&series));

    pipeline.operate("offsets skip @ @/0 --at 5 --timeout-ms 60000");
    pipeline.db.reaches(BILLS, "1 2 9");
}

#[test]
fn errors_and_panics_are_retried_and_make_no_dead_letter() {
    async fn flaky(cents: Message<i64>, tx: &mut Tx, calls: Arc<AtomicUsize>) -> Result<()> {
        bill(cents, tx).await?;
        match calls.fetch_add(1, Ordering::SeqCst) {
            1 | 5 => panic!("a bug"),
            2 | 3 => anyhow::bail!("not yet"),
            _ => Ok(()),
        }
    }

    let Some(pipeline) = bills_pipeline(2) else { return };
    pipeline.produce(0, &["1", "2"]);
    pipeline.produce(1, &["3", "4"]);
    let _running =
        start(pipeline.service(&[]).with_state(Arc::default()).on(&*pipeline.name, flaky));

    pipeline.db.reaches(BILLS, "1 2 3 4");
    assert_eq!(pipeline.db.sql(LETTERS), "");
}

#[test]
fn outage_makes_no_dead_letter_even_if_the_handler_rejects_every_error() {
    async fn careless(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
        bill(cents, tx).await.map_err(|error| reject(error.to_string()))
    }

    let Some(pipeline) = bills_pipeline(2) else { return };
    pipeline.db.sql("ALTER TABLE bills RENAME TO renamed");
    pipeline.produce(0, &["1", "2"]);
    let _running = start(pipeline.service(&[]).on(&*pipeline.name, careless));

    let why = pipeline.why_shows("42P01");
    assert!(why.contains("a sink is unavailable") && !why.contains("offsets skip"), "{why}");
    let skip = pipeline.tenure("offsets skip @ @/0 --reason test");
    assert!(!skip.status.success(), "{skip:?}");
    pipeline.db.sql("ALTER TABLE renamed RENAME TO bills");
    pipeline.db.reaches(BILLS, "1 2");
    assert_eq!(pipeline.db.sql(LETTERS), "");
}

#[test]
fn dead_letter_that_a_replay_handles_cannot_be_retried_as_well() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    pipeline.produce(0, &["-1", "x"]);
    let first = start(pipeline.service(&[]).on(&*pipeline.name, bill));
    pipeline.db.reaches("SELECT to_regclass('tenure_dead_letter')", "tenure_dead_letter");
    pipeline.db.reaches(LETTERS, "0 1");

    first.stop();
    pipeline.db.sql("UPDATE tenure_fence SET next_offset = 0");
    let fixed = || pipeline.service(&[]).on(&*pipeline.name, refund);
    let letters = RUNTIME.block_on(fixed().dead_letters()).unwrap();
    assert_eq!(RUNTIME.block_on(letters.retry_all()).unwrap().handled, 0);

    let _second = start(fixed());
    pipeline.db.reaches(BILLS, "-1");
    assert_eq!(pipeline.db.sql(LETTERS), "1");
}
