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
use crate::world::{BILLS, RUNTIME, World, bill, eventually, start};

pub(super) const LETTERS: &str =
    "SELECT record_offset FROM tenure_dead_letter ORDER BY partition_index, 1";

/// Runs `tenure letters VERB GROUP ARGUMENTS`, and returns the exit code and all output.
fn run(world: &World, verb: &str, arguments: &[&str]) -> (i32, String) {
    let mut command = Command::new(tenure_bin());
    command.args(["letters", verb, &world.name]).args(arguments).env("DATABASE_URL", &world.db.url);
    let output = command.output().unwrap();
    (
        output.status.code().unwrap(),
        String::from_utf8([output.stdout, output.stderr].concat()).unwrap(),
    )
}

#[track_caller]
pub(super) fn letters(world: &World, verb: &str, arguments: &[&str]) -> String {
    let (code, text) = run(world, verb, arguments);
    assert_eq!(code, 0, "{text}");
    text
}

pub(super) fn listed(world: &World, arguments: &[&str]) -> Vec<Value> {
    let list: Value =
        serde_json::from_str(&letters(world, "list", &[arguments, &["-o", "json"]].concat()))
            .unwrap();
    list["letters"].as_array().unwrap().clone()
}

pub(super) async fn accept(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
    tx.execute("INSERT INTO bills VALUES ($1)", &[cents.value()]).await?;
    Ok(())
}

/// Leaves a dead letter at offset 0, and no running service.
fn world_with_a_letter() -> Option<World> {
    let world = World::new(1)?;
    world.produce(0, &["-1", "2"]);
    let running = start(world.service(&[]).on(&*world.name, bill));
    world.db.reaches(BILLS, "2");
    running.stop();
    Some(world)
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

    let Some(world) = World::new(2) else { return };
    let is_fixed = Arc::new(AtomicBool::new(false));
    world.produce(0, &["-1", "'); --\\\u{1b}[2Jü", "-3", "4"]);
    world.produce(1, &["-5", "6"]);
    let _running =
        start(world.service(&[]).with_state(Arc::clone(&is_fixed)).on(&*world.name, fixable));
    world.db.reaches(BILLS, "4 6");

    let second = format!("{}/1", world.name);
    for (selection, count) in [
        (&[][..], 4),
        (&["--partition", &second], 1),
        (&["--matching", "NEGATIVE"], 3),
        (&["--matching", "%"], 0),
        (&["--since", "1 hour ago"], 4),
        (&["--until", "1 hour ago"], 0),
        (&["--deferred"], 0),
    ] {
        assert_eq!(listed(&world, selection).len(), count, "{selection:?}");
    }
    assert!(letters(&world, "list", &["--limit", "1"]).contains("and 3 more"));

    let id = listed(&world, &[])[1]["id"].as_str().unwrap().to_owned();
    let shown = letters(&world, "show", &[&id]);
    assert!(shown.contains(r"'); --\\u{1b}[2Jü") && shown.contains("traceparent: 00-"), "{shown}");

    assert_eq!(run(&world, "discard", &["-r", "no selection"]).0, 2);
    assert_eq!(run(&world, "retry", &["--id", "absent", "-r", "test"]).0, 1);
    for verb in ["retry", "discard"] {
        assert!(
            letters(&world, verb, &["--all", "--dry-run", "-r", "test"]).contains("4 dead letters")
        );
    }
    assert_eq!(
        world.db.sql("SELECT count(*), to_regclass('tenure_deferred') FROM tenure_dead_letter"),
        "4|NULL"
    );

    is_fixed.store(true, Ordering::SeqCst);
    letters(&world, "discard", &["--id", &id, "-r", "it's $$ 100% garbage"]);
    letters(&world, "retry", &["--all", "-r", "fixed"]);
    world.db.reaches(BILLS, "-5 -1 4 6");
    world.db.reaches("SELECT record_offset, reason FROM tenure_dead_letter", "2|still broken");
    assert_eq!(world.db.sql(DEFERRED), "");
}

#[test]
fn operator_makes_a_deferred_record_due_or_discards_it() {
    let Some(world) = World::new(1) else { return };
    world.produce(0, &["-1", "-2", "3"]);
    let _running = start(world.service(&[]).on(&*world.name, bill_later));
    world.db.reaches(BILLS, "3");

    let id = listed(&world, &["--deferred"])[0]["id"].as_str().unwrap().to_owned();
    assert!(letters(&world, "show", &[&id]).contains("attempts"));
    letters(&world, "discard", &["--deferred", "--id", &id, "-r", "test"]);
    letters(&world, "retry", &["--deferred", "--all", "-r", "test"]);

    world.db.reaches(BILLS, "-2 3");
    assert_eq!(world.db.sql(DEFERRED), "");
}

/// Release c8639e2 does not check that its retry deletes a row, so only its fence stops it.
#[test]
fn command_fences_a_retry_in_code_that_has_already_read_the_letter() {
    let Some(world) = world_with_a_letter() else { return };
    let (has_read, gate) = (Arc::new(AtomicBool::new(false)), Arc::new(Semaphore::new(0)));
    let (reading, waiting) = (Arc::clone(&has_read), Arc::clone(&gate));
    let slow = Topic::json(&world.name).before(1, move |_: Message<i64>| {
        reading.store(true, Ordering::SeqCst);
        let waiting = Arc::clone(&waiting);
        async move { Ok(waiting.acquire().await.map(drop)?) }
    });
    let in_code = RUNTIME.block_on(world.service(&[]).on(slow, accept).dead_letters()).unwrap();
    let retry = RUNTIME.spawn(async move { in_code.retry_all().await });
    eventually(|| has_read.load(Ordering::SeqCst), |has_read| *has_read);

    letters(&world, "retry", &["--all", "-r", "test"]);
    gate.add_permits(1);

    let error = RUNTIME.block_on(retry).unwrap().unwrap_err().to_string();
    assert!(error.contains("fenced"), "{error}");
    let _running = start(world.service(&[]).on(&*world.name, accept));
    world.db.reaches(DEFERRED, "");
    assert_eq!(world.db.sql(BILLS), "-1 2");
}

#[test]
fn retried_letter_is_handled_once_whether_a_reset_comes_before_or_after() {
    for is_reset_first in [true, false] {
        let Some(world) = world_with_a_letter() else { return };
        let reset = || world.db.sql("TRUNCATE bills; UPDATE tenure_fence SET next_offset = 0");
        if is_reset_first {
            reset();
        }
        let printed = letters(&world, "retry", &["--all", "-r", "test"]);
        assert_eq!(printed.contains("left in place: 1"), is_reset_first, "{printed}");
        reset();

        let running = start(world.service(&[]).on(&*world.name, accept));
        world.db.reaches(BILLS, "-1 2");
        assert_eq!([world.db.sql(LETTERS), world.db.sql(DEFERRED)], ["", ""]);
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
        let world = World::of(pipeline);
        let drill = Drill::new(&world.db.url)
            .send("orders", "", r#""Überweisung (5 €) fehlt""#)
            .send("orders", "", r#""ΛΆΘΟΣ in der Straße""#);
        RUNTIME.block_on(drill.run(world.service(&[]).on("orders", refuse))).unwrap();

        for (text, count) in [
            ("überweisung", 1),
            ("(5 €) FEHLT", 1),
            ("λάθος", 1),
            ("STRAßE", 1),
            ("uberweisung", 0),
            (".*", 0),
        ] {
            assert_eq!(listed(&world, &["--matching", text]).len(), count, "{encoding}: {text}");
        }
    }
}
