//! A start beside a running application.

use tenure::Transaction;
use tenure::mysql::sqlx::{self, Connection, MySqlConnection};
use tenure::prelude::*;
use tenure_harness::pipeline::{Database, Dialect, Pipeline};

use crate::drill::bill_in_mysql;
use crate::embedded::{BILLS, Embed, RUNTIME, SCHEMA, bill, bills_pipeline, start};

const NO_PATIENCE: (&str, &str) = ("TENURE_STARTUP_TIMEOUT", "1ms");

/// `lock` runs statements in a new session, and returns that with the words that name it.
fn check_locked_scripts<X: Transaction, S>(
    pipeline: &Pipeline,
    lock: impl FnOnce(&'static str) -> (S, String),
    handled: impl Fn(Service<X>) -> Service<X>,
) {
    let script =
        |name: &str| format!("DROP TABLE IF EXISTS drafts; CREATE TABLE drafts ({name} int)");
    let service = |name, variables| handled(pipeline.service(variables)).schema(script(name));
    pipeline.produce(0, &["1"]);
    let first = start(service("known", &[]));
    pipeline.db.reaches(BILLS, "1");
    first.stop();

    let (_session, holder) = lock("BEGIN; INSERT INTO drafts VALUES (1)");
    pipeline.produce(0, &["2"]);
    let second = start(service("known", &[]));
    pipeline.db.reaches(BILLS, "1 2");
    second.stop();

    let added = || service("added", &[("TENURE_STARTUP_TIMEOUT", "3s")]);
    for third in [added(), added().wait_for_servers()] {
        let error = start(third).error();
        assert!(error.contains(&holder) && error.contains("within 3s"), "{error}");
    }
    // A statement that had remained in the lock's queue would block this one.
    pipeline.db.sql("INSERT INTO drafts (known) VALUES (2)");
}

#[test]
fn script_that_meets_a_lock_is_skipped_only_if_it_has_been_applied() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let lock = |statements| {
        let session = Database::connect(&pipeline.db.url);
        let holder = session.sql(&format!("{statements}; SELECT 'process ' || pg_backend_pid()"));
        (session, holder)
    };
    check_locked_scripts(&pipeline, lock, |service| service.on(&*pipeline.name, bill));
}

#[test]
fn script_that_meets_a_lock_is_skipped_only_if_it_has_been_applied_on_mariadb() {
    let Some(db) = Database::new(Dialect::Mysql) else { return };
    db.sql(SCHEMA);
    let Some(pipeline) = Pipeline::new(db, 1) else { return };
    let lock = |statements| {
        RUNTIME.block_on(async {
            let mut session = MySqlConnection::connect(&pipeline.db.url).await.unwrap();
            let name = sqlx::query_scalar("SELECT CONCAT('connection ', CONNECTION_ID())");
            let holder = name.fetch_one(&mut session).await.unwrap();
            sqlx::raw_sql(statements).execute(&mut session).await.unwrap();
            (session, holder)
        })
    };
    check_locked_scripts(&pipeline, lock, |service| service.on(&*pipeline.name, bill_in_mysql));
}

#[test]
fn script_that_is_given_up_ends_on_the_server() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let script = "SET LOCAL statement_timeout = 0; LOCK bills; SELECT pg_sleep(3600)";
    let service = pipeline.service(&[NO_PATIENCE]).on(&*pipeline.name, bill).schema(script);

    let ended = RUNTIME.block_on(service.dead_letters());

    assert!(ended.is_err_and(|error| error.to_string().contains("the schema")));
    pipeline.db.sql("SET lock_timeout = '20s'; INSERT INTO bills VALUES (1)");
}
