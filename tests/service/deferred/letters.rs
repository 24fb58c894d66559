//! `tenure letters`.

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::Value;
use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure::testing::Drill;
use tenure_harness::pipeline::{Database, Pipeline};
use tenure_harness::process::tenure_bin;
use tokio::sync::Semaphore;

use super::{DEFERRED, bill_later};
use crate::embedded::{BILLS, Embed, RUNTIME, bill, bills_pipeline, eventually, start};

pub(super) const LETTERS: &str =
    "SELECT record_offset FROM tenure_dead_letter ORDER BY partition_index, 1";

/// Runs `tenure letters VERB GROUP ARGUMENTS`, and returns the exit code and all output.
fn run(pipeline: &Pipeline, verb: &str, arguments: &[&str]) -> (i32, String) {
    let mut command = Command::new(tenure_bin());
    command.args(["letters", verb, &pipeline.name]).args(arguments).envs(pipeline.variables());
    let output = command.output().unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

#[track_caller]
pub(super) fn letters(pipeline: &Pipeline, verb: &str, arguments: &[&str]) -> String {
    let (code, text) = run(pipeline, verb, arguments);
    assert_eq!(code, 0, "{text}");
    text
}

pub(super) fn listed(pipeline: &Pipeline, arguments: &[&str]) -> Vec<Value> {
    let list: Value =
        serde_json::from_str(&letters(pipeline, "list", &[arguments, &["-o", "json"]].concat()))
            .unwrap();
    list["letters"].as_array().unwrap().clone()
}

pub(super) async fn accept(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
    tx.execute("INSERT INTO bills VALUES ($1)", &[cents.value()]).await?;
    Ok(())
}

/// Leaves a dead letter at offset 0, and no running service.
fn pipeline_with_a_letter() -> Option<Pipeline> {
    let pipeline = bills_pipeline(1)?;
    pipeline.produce(0, &["-1", "2"]);
    let running = start(pipeline.service(&[]).on(&*pipeline.name, bill));
    pipeline.db.reaches(BILLS, "2");
    running.stop();
    Some(pipeline)
}

#[test]
fn operator_selects_shows_retries_and_discards_letters() {
    async fn fixable(cents: Message<i64>, tx: &mut Tx, is_fixed: Arc<AtomicBool>) -> Result<()> {
        match (*cents, is_fixed.load(Ordering::SeqCst)) {
            (-3, true) => anyhow::bail!("still broken"),
            (_, true) => accept(cents, tx).await,
            (_, false) => bill(cents, tx).await,
        }
    }

    let Some(pipeline) = bills_pipeline(2) else { return };
    let is_fixed = Arc::new(AtomicBool::new(false));
    pipeline.produce(0, &["-1", "'); --\\\u{1b}[2Jü", "-3", "4"]);
    pipeline.produce(1, &["-5", "6"]);
    let _running =
        start(pipeline.service(&[]).with_state(Arc::clone(&is_fixed)).on(&*pipeline.name, fixable));
    pipeline.db.reaches(BILLS, "4 6");

    let second = format!("{}/1", pipeline.name);
    for (selection, count) in [
        (&[][..], 4),
        (&["--partition", &second], 1),
        (&["--matching", "NEGATIVE"], 3),
        (&["--matching", "%"], 0),
        (&["--since", "1 hour ago"], 4),
        (&["--until", "1 hour ago"], 0),
        (&["--deferred"], 0),
    ] {
        assert_eq!(listed(&pipeline, selection).len(), count, "{selection:?}");
    }
    assert!(letters(&pipeline, "list", &["--limit", "1"]).contains("1 of 4; continue with"));

    let id = listed(&pipeline, &[])[1]["id"].as_str().unwrap().to_owned();
    let shown = letters(&pipeline, "show", &[&id]);
    assert!(shown.contains(r"'); --\\u{1b}[2Jü") && shown.contains("traceparent: 00-"), "{shown}");

    assert_eq!(run(&pipeline, "discard", &["-r", "no selection"]).0, 2);
    assert_eq!(run(&pipeline, "retry", &["--id", "absent", "-r", "test"]).0, 1);
    for verb in ["retry", "discard"] {
        assert!(
            letters(&pipeline, verb, &["--all", "--dry-run", "-r", "test"])
                .contains("4 dead letters")
        );
    }
    assert_eq!(
        pipeline
            .db
            .sql("SELECT count(*), (SELECT count(*) FROM tenure_deferred) FROM tenure_dead_letter"),
        "4|0"
    );

    is_fixed.store(true, Ordering::SeqCst);
    letters(&pipeline, "discard", &["--id", &id, "-r", "it's $$ 100% garbage"]);
    letters(&pipeline, "retry", &["--all", "-r", "fixed"]);
    pipeline.db.reaches(BILLS, "-5 -1 4 6");
    pipeline.db.reaches(
        "SELECT record_offset, reason FROM tenure_dead_letter",
        "2|an error in the handler; details: still broken",
    );
    assert_eq!(pipeline.db.sql(DEFERRED), "");
}

#[test]
fn operator_makes_a_deferred_record_due_or_discards_it() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.produce(0, &["-1", "-2", "3"]);
    let _running = start(pipeline.service(&[]).on(&*pipeline.name, bill_later));
    pipeline.db.reaches(BILLS, "3");

    let id = listed(&pipeline, &["--deferred"])[0]["id"].as_str().unwrap().to_owned();
    assert!(letters(&pipeline, "show", &[&id]).contains("attempts"));
    letters(&pipeline, "discard", &["--deferred", "--id", &id, "-r", "test"]);
    letters(&pipeline, "retry", &["--deferred", "--all", "-r", "test"]);

    pipeline.db.reaches(BILLS, "-2 3");
    assert_eq!(pipeline.db.sql(DEFERRED), "");
}

/// Release c8639e2 does not check that its retry deletes a row, so only its fence stops it.
#[test]
fn command_fences_a_retry_in_code_that_has_already_read_the_letter() {
    let Some(pipeline) = pipeline_with_a_letter() else { return };
    let (has_read, gate) = (Arc::new(AtomicBool::new(false)), Arc::new(Semaphore::new(0)));
    let (reading, waiting) = (Arc::clone(&has_read), Arc::clone(&gate));
    let slow = Topic::json(&pipeline.name).before(1, move |_: Message<i64>| {
        reading.store(true, Ordering::SeqCst);
        let waiting = Arc::clone(&waiting);
        async move { Ok(waiting.acquire().await.map(drop)?) }
    });
    let in_code = RUNTIME.block_on(pipeline.service(&[]).on(slow, accept).dead_letters()).unwrap();
    let retry = RUNTIME.spawn(async move { in_code.retry_all().await });
    eventually(|| has_read.load(Ordering::SeqCst), |has_read| *has_read);

    letters(&pipeline, "retry", &["--all", "-r", "test"]);
    gate.add_permits(1);

    let error = RUNTIME.block_on(retry).unwrap().unwrap_err().to_string();
    assert!(error.contains("fenced"), "{error}");
    let _running = start(pipeline.service(&[]).on(&*pipeline.name, accept));
    pipeline.db.reaches(DEFERRED, "");
    assert_eq!(pipeline.db.sql(BILLS), "-1 2");
}

#[test]
fn retried_letter_is_handled_once_whether_a_reset_comes_before_or_after() {
    for is_reset_first in [true, false] {
        let Some(pipeline) = pipeline_with_a_letter() else { return };
        let reset = || pipeline.db.sql("TRUNCATE bills; UPDATE tenure_fence SET next_offset = 0");
        if is_reset_first {
            reset();
        }
        let printed = letters(&pipeline, "retry", &["--all", "-r", "test"]);
        assert_eq!(printed.contains("left in place: 1"), is_reset_first, "{printed}");
        reset();

        let running = start(pipeline.service(&[]).on(&*pipeline.name, accept));
        pipeline.db.reaches(BILLS, "-1 2");
        assert_eq!([pipeline.db.sql(LETTERS), pipeline.db.sql(DEFERRED)], ["", ""]);
        running.stop();
    }
}

#[test]
fn matching_ignores_case_whatever_the_locale_and_encoding_of_the_database() {
    async fn refuse(reason: Message<String>, _: &mut Tx) -> Result<()> {
        Err(reject(reason.value().clone()))
    }

    for encoding in ["UTF8", "LATIN1", "SQL_ASCII"] {
        let options = format!("TEMPLATE template0 LOCALE 'C' ENCODING '{encoding}'");
        let Some(pipeline) = Database::postgres(&options).and_then(|db| Pipeline::new(db, 1))
        else {
            return;
        };
        let drill = Drill::new(&pipeline.db.url)
            .send("orders", "", r#""Überweisung (5 €) fehlt""#)
            .send("orders", "", r#""ΛΆΘΟΣ in der Straße""#);
        RUNTIME.block_on(drill.run(pipeline.service(&[]).on("orders", refuse))).unwrap();

        for (text, count) in [
            ("überweisung", 1),
            ("(5 €) FEHLT", 1),
            ("λάθος", 1),
            ("STRAßE", 1),
            ("uberweisung", 0),
            (".*", 0),
        ] {
            assert_eq!(listed(&pipeline, &["--matching", text]).len(), count, "{encoding}: {text}");
        }
    }
}
