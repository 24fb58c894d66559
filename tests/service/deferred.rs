//! Records that are retried later, and the commands for operators.

mod letters;
mod position;
mod unselected;

use std::process::Command;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure::mysql::sqlx::{self, AssertSqlSafe};
use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure::testing::Drill;
use tenure::{NoTx, mysql, sqlite};
use tenure_harness::pipeline::{Database, Dialect, Pipeline};
use tenure_harness::process::tenure_bin;
use tenure_harness::servers::unique_name;

use crate::embedded::{BILLS, Embed, RUNTIME, SCHEMA, bill, bills_pipeline, eventually, start};

const DEFERRED: &str = "SELECT record_offset FROM tenure_deferred ORDER BY 1";
const MAKE_DUE: &str = "UPDATE tenure_deferred SET due_ms = 0";
const HOUR: Duration = Duration::from_secs(3600);

/// Stores an amount, and defers a negative one for an hour at its first attempt.
async fn bill_later(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
    tx.execute("INSERT INTO bills VALUES ($1)", &[cents.value()]).await?;
    if *cents < 0 && cents.attempt() == 1 {
        return Err(retry_after(HOUR).context("the order has not arrived"));
    }
    Ok(())
}

/// Stores `cents * 10 + attempt`, and defers the record `cents` times.
fn counted(cents: &Message<i64>) -> (String, Result<()>) {
    let attempt = i64::from(cents.attempt());
    let insert = format!("INSERT INTO bills VALUES ({})", **cents * 10 + attempt);
    let is_deferred = attempt <= **cents;
    (insert, if is_deferred { Err(retry_after(Duration::from_millis(20))) } else { Ok(()) })
}

async fn count_in_postgres(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
    let (insert, result) = counted(&cents);
    tx.execute(&insert, &[]).await?;
    result
}

async fn count_in_mysql(cents: Message<i64>, tx: &mut mysql::Tx) -> Result<()> {
    let (insert, result) = counted(&cents);
    tx.execute(sqlx::query(AssertSqlSafe(insert))).await?;
    result
}

async fn count_in_sqlite(cents: Message<i64>, tx: &mut sqlite::Tx) -> Result<()> {
    let (insert, result) = counted(&cents);
    tx.execute(&insert, []).await?;
    result
}

#[test]
fn attempts_are_counted_up_to_the_limit_on_every_database() {
    for dialect in [Dialect::Postgres, Dialect::Mysql, Dialect::Sqlite] {
        let Some(pipeline) = Database::new(dialect).and_then(|db| Pipeline::new(db, 2)) else {
            return;
        };
        pipeline.db.sql(SCHEMA);
        // More deferrals in a row than dead letters are allowed.
        pipeline.produce(0, &["1", "1", "2", "9", "0"]);
        pipeline.produce(1, &["2"]);

        let variables = [("TENURE_ATTEMPTS_MAX", "3"), ("TENURE_DEAD_LETTERS_IN_A_ROW", "1")];
        let topic = &*pipeline.name;
        let running = match dialect {
            Dialect::Postgres => start(pipeline.service(&variables).on(topic, count_in_postgres)),
            Dialect::Mysql => start(pipeline.service(&variables).on(topic, count_in_mysql)),
            Dialect::Sqlite => start(pipeline.service(&variables).on(topic, count_in_sqlite)),
        };

        pipeline.db.reaches(BILLS, "1 12 12 23 23");
        pipeline.db.reaches(DEFERRED, "");
        let letters = pipeline.db.sql("SELECT record_offset, reason FROM tenure_dead_letter");
        assert!(letters.starts_with("3|still deferred at attempt 3"), "{dialect:?}: {letters}");
        running.stop();
    }
}

#[test]
fn deferred_record_waits_for_its_time_and_for_a_paused_or_fenced_partition() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    pipeline.produce(0, &["-1", "2"]);
    let _running = start(pipeline.service(&[]).on(&*pipeline.name, bill_later));
    pipeline.db.reaches(BILLS, "2");
    let stored = pipeline.db.sql("SELECT attempts, due_ms / 1000 - extract(epoch FROM now()) > 3000, reason FROM tenure_deferred");
    assert!(stored.starts_with("1|t|the order has not arrived"), "{stored}");

    // Both records become due together, so the row of the other partition shows that the service has polled.
    pipeline.operate("pause @ @/0");
    let owner = || pipeline.cluster.describe(&pipeline.name).unwrap().partitions.remove(0).member;
    eventually(owner, String::is_empty);
    pipeline.produce(1, &["-3", "4"]);
    pipeline.db.reaches(BILLS, "2 4");
    pipeline.db.sql(MAKE_DUE);
    pipeline.db.reaches(BILLS, "-3 2 4");

    pipeline.operate("fence @ --wait");
    pipeline.operate("resume @ @/0");
    assert_eq!(pipeline.db.sql(BILLS), "-3 2 4");
    pipeline.operate("unfence @");
    pipeline.db.reaches(BILLS, "-3 -1 2 4");
    assert_eq!(pipeline.db.sql(DEFERRED), "");
}

#[test]
fn failing_or_panicking_deferred_record_blocks_nothing_and_keeps_its_attempts() {
    async fn broken(cents: Message<i64>, tx: &mut Tx, is_fixed: Arc<AtomicBool>) -> Result<()> {
        match (*cents, cents.attempt(), is_fixed.load(Ordering::SeqCst)) {
            (-1, 2, false) => panic!("a bug"),
            (-2, 2, false) => anyhow::bail!("the provider is down"),
            (-3, 2, false) => Ok(tx.execute("SELECT FROM absent", &[]).await.map(drop)?),
            _ => bill_later(cents, tx).await,
        }
    }

    let Some(pipeline) = bills_pipeline(1) else { return };
    let is_fixed = Arc::new(AtomicBool::new(false));
    pipeline.produce(0, &["-1", "-2", "-3", "-4", "5"]);
    let _running =
        start(pipeline.service(&[]).with_state(Arc::clone(&is_fixed)).on(&*pipeline.name, broken));
    pipeline.db.reaches(BILLS, "5");

    pipeline.db.sql(MAKE_DUE);
    pipeline.db.reaches("SELECT attempts, has_failed FROM tenure_deferred", "1|t 1|t 1|t");
    pipeline.produce(0, &["6"]);
    pipeline.db.reaches(BILLS, "-4 5 6");
    pipeline.why_shows("of 3 pending deferred rows, 3 were refused");

    is_fixed.store(true, Ordering::SeqCst);
    pipeline.db.sql(MAKE_DUE);
    pipeline.db.reaches(BILLS, "-4 -3 -2 -1 5 6");
}

#[test]
fn hanging_deferred_record_is_cancelled_and_named() {
    async fn hanging(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
        if cents.attempt() == 2 {
            tokio::time::sleep(HOUR).await;
        }
        bill_later(cents, tx).await
    }

    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.produce(0, &["-1", "5"]);
    let variables = [("TENURE_CALL_DEADLINE", "3s")];
    let _running = start(pipeline.service(&variables).on(&*pipeline.name, hanging));
    pipeline.db.reaches(BILLS, "5");

    pipeline.db.sql(MAKE_DUE);
    pipeline.db.reaches("SELECT has_failed, reason LIKE '%deadline%' FROM tenure_deferred", "t|t");
    pipeline.produce(0, &["6"]);
    pipeline.db.reaches(BILLS, "5 6");
}

#[test]
fn retry_of_a_record_that_is_discarded_meanwhile_rolls_back() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.produce(0, &["-1", "-2", "3"]);
    let _running = start(pipeline.service(&[]).on(&*pipeline.name, bill_later));
    pipeline.db.reaches(BILLS, "3");

    // The service reads both rows, and then waits for the lock.
    pipeline.db.sql("BEGIN; LOCK tenure_fence IN SHARE MODE");
    let server = tenure_harness::servers::Postgres::shared().unwrap();
    server.sql(&pipeline.db.name, MAKE_DUE);
    pipeline.db.reaches("SELECT count(*) > 0 FROM pg_locks WHERE relation = 'tenure_fence'::regclass AND NOT granted", "t");
    pipeline.db.sql("DELETE FROM tenure_deferred WHERE record_offset = 0; COMMIT");

    pipeline.db.reaches(DEFERRED, "");
    assert_eq!(pipeline.db.sql(BILLS), "-2 3");
}

#[test]
fn retry_of_a_letter_that_is_deleted_meanwhile_rolls_back_on_every_database() {
    macro_rules! retry {
        ($db:expr, $handler:expr) => {{
            let service = |topic| {
                let mut settings = Settings::new("billing").unwrap();
                settings.database_url = Some($db.url.clone());
                Service::new(settings).schema(SCHEMA).on::<i64, (), _>(topic, $handler)
            };
            let rejecting = Topic::decoded("orders", |_| async { Err(reject("invalid")) });
            RUNTIME
                .block_on(Drill::new(&$db.url).send("orders", "", "0").run(service(rejecting)))
                .unwrap();

            let shared = Arc::clone(&$db);
            let deleting = Topic::json("orders").before(1, move |_| {
                let shared = Arc::clone(&shared);
                async move {
                    Ok(drop(
                        std::thread::spawn(move || shared.sql("DELETE FROM tenure_dead_letter"))
                            .join(),
                    ))
                }
            });
            RUNTIME
                .block_on(async { service(deleting).dead_letters().await?.retry_all().await })
                .unwrap()
        }};
    }

    for dialect in [Dialect::Postgres, Dialect::Mysql, Dialect::Sqlite] {
        let Some(db) = Database::new(dialect).map(Arc::new) else { return };
        let report = match dialect {
            Dialect::Postgres => retry!(db, count_in_postgres),
            Dialect::Mysql => retry!(db, count_in_mysql),
            Dialect::Sqlite => retry!(db, count_in_sqlite),
        };
        assert_eq!(
            (report.handled, report.failed.len(), &*db.sql(BILLS)),
            (0, 1, ""),
            "{dialect:?}"
        );
    }
}

#[test]
fn deferred_record_is_handled_once_across_a_reset() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.produce(0, &["1", "-2", "3"]);
    let first = start(pipeline.service(&[]).on(&*pipeline.name, bill_later));
    pipeline.db.reaches(BILLS, "1 3");
    first.stop();

    async fn accept(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
        Ok(tx.execute("INSERT INTO bills VALUES ($1)", &[cents.value()]).await.map(drop)?)
    }
    pipeline
        .db
        .sql(&format!("TRUNCATE bills; UPDATE tenure_fence SET next_offset = 0; {MAKE_DUE}"));
    let _second = start(pipeline.service(&[]).on(&*pipeline.name, accept));

    pipeline.db.reaches(DEFERRED, "");
    pipeline.db.reaches(BILLS, "-2 1 3");
}

#[test]
fn role_that_cannot_create_the_table_waits_and_names_the_command() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let role = unique_name("payer");
    let script = |command: &str| {
        let output = Command::new(tenure_bin()).args(command.split(' ')).output().unwrap();
        String::from_utf8(output.stdout).unwrap()
    };
    pipeline.db.sql(&script("sink sql postgres"));
    pipeline.db.sql(&format!(
        "DROP TABLE tenure_deferred, tenure_retried; CREATE ROLE {role} LOGIN; REVOKE CREATE ON SCHEMA public FROM PUBLIC; \
         GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO {role}"
    ));
    let url = pipeline.db.url.replace("tenure@", &format!("{role}@"));
    pipeline.produce(0, &["-1", "2"]);
    let _running =
        start(pipeline.service(&[("DATABASE_URL", &url)]).on(&*pipeline.name, bill_later));

    pipeline.why_shows("`tenure sink sql postgres`");
    pipeline.db.sql(&script("sink sql postgres"));

    pipeline.db.reaches(BILLS, "2");
    assert_eq!(pipeline.db.sql(DEFERRED), "0");
}

#[test]
fn without_a_database_the_partition_waits_instead() {
    type Seen = Arc<std::sync::Mutex<Vec<i64>>>;
    async fn note(cents: Message<i64>, _: &mut NoTx, seen: Seen) -> Result<()> {
        let mut seen = seen.lock().unwrap();
        seen.push(*cents);
        if *seen == [1, 2] { Err(retry_after(Duration::from_millis(50))) } else { Ok(()) }
    }

    let Some(pipeline) = bills_pipeline(1) else { return };
    let seen = Seen::default();
    pipeline.produce(0, &["1", "2", "3"]);
    let _running =
        start(pipeline.service(&[]).with_state(Arc::clone(&seen)).on(&*pipeline.name, note));

    let calls = eventually(|| seen.lock().unwrap().clone(), |seen| seen.contains(&3));
    assert!(calls.ends_with(&[2, 3]) && calls.starts_with(&[1, 2]) && calls.len() > 3, "{calls:?}");
}

#[test]
fn drill_reports_and_retries_deferred_records_and_its_letters_can_be_retried() {
    let Some(db) = Database::postgres("") else { return };
    let service = || {
        let mut settings = Settings::new("billing").unwrap();
        settings.database_url = Some(db.url.clone());
        Service::new(settings).schema(SCHEMA)
    };
    let drill = Drill::new(&db.url).send("orders", "", "-1").send("orders", "", "2");

    let report = RUNTIME
        .block_on(drill.clone().expect_deferred(1).run(service().on("orders", bill_later)))
        .unwrap();
    assert_eq!((report.deferred[0].attempts, db.sql(BILLS)), (1, "2".into()));
    assert!(
        RUNTIME
            .block_on(drill.clone().expect_deferred(0).run(service().on("orders", bill_later)))
            .is_err()
    );

    db.sql("TRUNCATE bills");
    let retrying = drill.clone().retry_deferred().expect_deferred(0).expect(BILLS, "-1\n2");
    RUNTIME.block_on(retrying.run(service().on("orders", bill_later))).unwrap();

    async fn refund(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
        Ok(tx.execute("INSERT INTO bills VALUES ($1)", &[&-*cents]).await.map(drop)?)
    }
    db.sql("TRUNCATE bills");
    RUNTIME.block_on(async {
        drill.run(service().on("orders", bill)).await.unwrap();
        let letters = service().on("orders", refund).dead_letters().await.unwrap();
        assert_eq!(letters.retry_all().await.unwrap().handled, 1);
    });
    assert_eq!(db.sql(BILLS), "1 2");
}

#[test]
fn backlog_of_slow_due_records_takes_turns_with_the_topic() {
    async fn slow_when_due(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
        if cents.attempt() > 1 {
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
        bill_later(cents, tx).await
    }

    let Some(pipeline) = bills_pipeline(1) else { return };
    let _service = start(pipeline.service(&[]).on(&*pipeline.name, slow_when_due));
    pipeline.produce(0, &["1"]);
    pipeline.db.reaches(BILLS, "1");
    pipeline.produce(0, &["-1"; 400]);
    // The first deferral creates the table.
    pipeline.db.reaches("SELECT next_offset FROM tenure_fence", "401");
    assert_eq!(pipeline.db.sql("SELECT count(*) FROM tenure_deferred"), "400");

    pipeline.db.sql(MAKE_DUE);
    pipeline.db.reaches("SELECT count(*) > 1 FROM bills", "t");
    pipeline.produce(0, &["7"]);

    eventually(|| pipeline.db.rows(BILLS), |bills| bills.iter().any(|bill| bill == "7"));
    assert_ne!(pipeline.db.sql("SELECT count(*) FROM tenure_deferred"), "0");
}
