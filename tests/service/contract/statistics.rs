//! Tenure's entries in `pg_stat_statements`, whose table serves the whole server.

use tenure_harness::pipeline::driver::{Driver, Language, SHARING};
use tenure_harness::pipeline::{Database, Dialect, Pipeline, Script};
use tenure_harness::servers::{Postgres, require};

const RUST: Driver =
    Driver { name: "tokio_postgres", language: Language::Rust, dialect: Dialect::Postgres };

const MESSAGE_COUNT: usize = 60;

/// The lease of a member that does not continue limits its statements.
const EXPIRING: [(&str, &str); 2] = [("TENURE_CONTINUE_FOR", "0s"), ("TENURE_LEASE_TTL", "10s")];

pub(super) fn statement_statistics_do_not_grow_with_messages(driver: Driver) {
    let Some((_server, pipeline)) = tracked_pipeline(driver) else { return };
    let _worker = driver.start(&pipeline, &EXPIRING);

    assert_few_new_entries(&pipeline);
}

#[test]
fn timeouts_of_shared_transactions_add_few_entries() {
    let Some((_server, pipeline)) = tracked_pipeline(RUST) else { return };
    let _worker = RUST.start(&pipeline, &[EXPIRING[0], EXPIRING[1], SHARING]);

    assert_few_new_entries(&pipeline);
}

fn tracked_pipeline(driver: Driver) -> Option<(Postgres, Pipeline)> {
    let mut server = require(Postgres::start())?;
    server.sql("postgres", "ALTER SYSTEM SET shared_preload_libraries = pg_stat_statements");
    server.restart();

    let db = Database::connect(&server.url());
    db.sql("CREATE EXTENSION pg_stat_statements");
    Some((server, driver.pipeline_on(db, 1)?))
}

/// Sends single messages, and then a backlog. Periodic queries and the steps of a timeout may be new.
fn assert_few_new_entries(pipeline: &Pipeline) {
    let entries = || pipeline.db.rows("SELECT queryid, query FROM pg_stat_statements");
    handle_singly(pipeline, 3);
    pipeline.audit();
    let before = entries();

    handle_singly(pipeline, MESSAGE_COUNT);
    pipeline.submit_together(&vec![(0, Script::default()); MESSAGE_COUNT]);
    pipeline.audit();

    let mut added = entries();
    added.retain(|entry| !before.contains(entry));
    assert!(before.iter().any(|entry| entry.contains("tenure_fence")), "{before:#?}");
    assert!(added.len() < MESSAGE_COUNT * 2 / 3, "{} new entries: {added:#?}", added.len());
}

fn handle_singly(pipeline: &Pipeline, count: usize) {
    const ROWS: &str = "SELECT count(*) FROM handled";
    let before: usize = pipeline.db.sql(ROWS).parse().unwrap();

    for number in 1..=count {
        pipeline.submit(0, &Script::default());
        pipeline.db.reaches(ROWS, &(before + number).to_string());
    }
}
