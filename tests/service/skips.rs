//! A record that an operator skips is kept, and has at most one effect.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::pipeline::Pipeline;

use crate::embedded::{BILLS, Embed, RUNTIME, Running, bill, bills_pipeline, eventually, start};

const LETTERS: &str = "SELECT record_offset, reason FROM tenure_dead_letter ORDER BY 1";
const KEPT: &str = "1|skipped by test: by-hand";
const SKIP: &str = "offsets skip @ @/0 --at 1 --reason by-hand --timeout-ms 60000";

async fn fail_at_two(cents: Message<i64>, tx: &mut Tx, is_fixed: Arc<AtomicBool>) -> Result<()> {
    anyhow::ensure!(*cents != 2 || is_fixed.load(Ordering::SeqCst), "no VAT rate");
    bill(cents, tx).await
}

/// Starts a service, which stalls at offset 1 until the flag is set.
fn stall(pipeline: &Pipeline, variables: &[(&str, &str)]) -> (Running, Arc<AtomicBool>) {
    let is_fixed = Arc::new(AtomicBool::new(false));
    let service = pipeline.service::<Tx>(variables).with_state(Arc::clone(&is_fixed));

    pipeline.produce(0, &["1", "2"]);
    let running = start(service.on(&*pipeline.name, fail_at_two));
    pipeline.db.reaches(BILLS, "1");
    (running, is_fixed)
}

#[track_caller]
fn preview_shows(pipeline: &Pipeline, command: &str, text: &str) -> String {
    eventually(|| pipeline.printed(&format!("{command} --dry-run")), |shown| shown.contains(text))
}

#[test]
fn skip_of_a_hanging_record_waits_for_its_result_unless_it_has_a_timeout() {
    async fn hang_at_two(cents: Message<i64>, tx: &mut Tx, hangs: Arc<AtomicBool>) -> Result<()> {
        if *cents == 2 {
            hangs.store(true, Ordering::SeqCst);
            std::future::pending::<()>().await;
        }
        bill(cents, tx).await
    }

    let Some(pipeline) = bills_pipeline(1) else { return };
    let hangs = Arc::new(AtomicBool::new(false));

    // The drain deadline is at least as long as the lease.
    let mut settings = pipeline.settings(&pipeline.name, &[]);
    settings.lease.ttl_ms = 25_000;
    let service = Service::<Tx>::new(settings).with_state(Arc::clone(&hangs));

    pipeline.produce(0, &["1", "2", "3"]);
    let _running = start(service.on(&*pipeline.name, hang_at_two));
    eventually(|| hangs.load(Ordering::SeqCst), |hangs| *hangs);

    let skip = "offsets skip @ @/0 --at 1 --reason by-hand --request-id hung";
    assert_eq!(pipeline.tenure(&format!("{skip} --timeout-ms 3s")).status.code(), Some(3));

    assert!(pipeline.printed(skip).contains("is kept as a dead letter"));
    let why = pipeline.why("@");
    assert!(!why.contains("has not finished") && !why.contains("no progress"), "{why}");
    assert_eq!(pipeline.db.sql(LETTERS), KEPT);
    pipeline.db.reaches(BILLS, "1 3");
}

#[test]
fn skip_of_a_hanging_record_leaves_the_next_one_diagnosed() {
    async fn hang_at_zero(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
        if *cents == 0 {
            std::future::pending::<()>().await;
        }
        bill(cents, tx).await
    }

    let Some(mut pipeline) = bills_pipeline(1) else { return };
    let name = pipeline.name.clone();

    // It would count the record that has finished beyond the offset as lag.
    pipeline.auditor = None;
    for (key, cents) in [("down", "0"), ("down", "0"), ("up", "3")] {
        pipeline.send(0, key, Some(cents));
    }
    pipeline.flush();

    let mut settings = pipeline.settings(&name, &[]);
    settings.lease.ttl_ms = 25_000;
    let topic = Topic::json(&name).parallel_keys(4);
    let _running = start(Service::<Tx>::new(settings).on(topic, hang_at_zero));
    pipeline.db.reaches(BILLS, "3");

    pipeline.why_shows(&format!("tenure offsets skip {name} {name}/0 --at 0"));
    pipeline.operate("offsets skip @ @/0 --at 0");
    pipeline.why_shows(&format!("tenure offsets skip {name} {name}/0 --at 1"));

    assert_eq!(pipeline.db.sql("SELECT record_offset FROM tenure_dead_letter"), "0");
    assert_eq!(pipeline.db.sql(BILLS), "3");
}

#[test]
fn skipped_record_commits_with_its_offset_and_only_its_id_retries_it() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let (_running, is_fixed) = stall(&pipeline, &[("TENURE_DEAD_LETTERS_IN_A_ROW", "1")]);

    preview_shows(&pipeline, SKIP, "would be kept");
    assert!(pipeline.printed(SKIP).contains("is kept as a dead letter"));
    assert_eq!(pipeline.db.sql(LETTERS), KEPT);
    let id = pipeline
        .db
        .sql("SELECT id FROM tenure_dead_letter l, tenure_fence f WHERE l.xmin = f.xmin");
    assert!(id.ends_with("/0/1"), "{id}");

    // The streak still has room for one rejection.
    pipeline.produce(0, &["-3", "4"]);
    pipeline.db.reaches(BILLS, "1 4");

    is_fixed.store(true, Ordering::SeqCst);
    assert!(pipeline.letters_in_database("list @").contains("skipped by test"));
    for verb in ["discard", "retry"] {
        let printed = pipeline.letters_in_database(&format!("{verb} @ --all -r test"));
        assert!(printed.contains("left in place: 1 skipped record"), "{printed}");
    }
    let in_code =
        RUNTIME.block_on(pipeline.service(&[]).on(&*pipeline.name, bill).dead_letters()).unwrap();
    assert_eq!(RUNTIME.block_on(in_code.retry_all()).unwrap().handled, 0);
    assert_eq!(pipeline.db.sql(LETTERS), KEPT);

    pipeline.letters_in_database(&format!("retry @ --id={id} -r test"));
    pipeline.db.reaches(BILLS, "1 2 4");
    assert_eq!(pipeline.db.sql(LETTERS), "");
}

#[test]
fn undo_of_a_skip_recommends_the_retry_and_removes_the_copy() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let (_running, is_fixed) = stall(&pipeline, &[]);
    pipeline.printed(SKIP);
    pipeline.produce(0, &["3"]);
    pipeline.db.reaches(BILLS, "1 3");

    let preview = preview_shows(&pipeline, "offsets undo @ --reason test", "reprocesses 2");
    assert!(preview.contains("tenure letters retry") && preview.contains("/0/1 "), "{preview}");
    pipeline.operate("offsets undo @ --timeout-ms 60000");
    assert_eq!(pipeline.db.sql(LETTERS), KEPT);

    is_fixed.store(true, Ordering::SeqCst);
    pipeline.db.reaches(BILLS, "1 2 3 3");
    assert_eq!(pipeline.db.sql(LETTERS), "");
}

#[test]
fn skip_without_dead_letters_reports_that_it_keeps_nothing() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let _running = stall(&pipeline, &[("TENURE_DEAD_LETTERS_IN_A_ROW", "0")]);

    preview_shows(&pipeline, SKIP, "would not be kept");
    skip_keeps_nothing(&pipeline);
}

#[test]
fn record_that_the_database_refuses_is_still_skipped() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let _running = stall(&pipeline, &[]);

    pipeline.db.sql("ALTER TABLE tenure_dead_letter ADD CHECK (record_offset <> 1)");
    skip_keeps_nothing(&pipeline);
}

#[test]
fn record_that_kafka_cannot_deliver_is_still_skipped() {
    let Some(mut pipeline) = bills_pipeline(1) else { return };
    pipeline.auditor = None;
    let _running = stall(&pipeline, &[]);

    preview_shows(&pipeline, SKIP, "would be kept");
    pipeline.expire(0);
    preview_shows(&pipeline, SKIP, "may not be kept");
    skip_keeps_nothing(&pipeline);
}

#[track_caller]
fn skip_keeps_nothing(pipeline: &Pipeline) {
    let printed = pipeline.printed(SKIP);
    assert!(printed.contains("was not kept"), "{printed}");

    pipeline.produce(0, &["3"]);
    pipeline.db.reaches(BILLS, "1 3");
}
