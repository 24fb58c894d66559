//! Runs, and the fence's functions. `contract/runs.rs` has the faults for each driver.

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::pipeline::{Database, Pipeline};
use tenure_sink_postgres::sql;

use crate::embedded::{Embed, bill, bills_database, bills_pipeline, start};

const FENCE_0_1_4: &str = include_str!("../compat/releases/0b50924/fences/postgres.txt");

const BILL_COUNTS: &str =
    "SELECT count(*), count(DISTINCT cents), count(DISTINCT xmin::text) FROM bills";
const VERSION: &str = "SELECT tenure_fence_version()";

/// Appends the amounts 1 to 20.
fn produce_backlog(pipeline: &Pipeline) {
    (1..=20).for_each(|cents| pipeline.send(0, "key", Some(&cents.to_string())));
    pipeline.flush();
}

/// The buffers that 500 transactions read after 5,500 others. `writes` uses their number, `n`.
fn buffer_count(db: &Database, resource: &str, writes: &str) -> u32 {
    let writes = writes.replace('@', resource);
    let fetched = "(SELECT sum(pg_stat_get_xact_blocks_fetched(oid)) FROM unnest(tables) AS oid)";
    db.sql(&format!("SET synchronous_commit = off; SELECT tenure_fence_take('{resource}', 'ann')"));

    db.sql(&format!(
        "DO $$ DECLARE
            tables oid[] := ARRAY(SELECT oid FROM pg_class WHERE relname LIKE 'tenure_fence%');
            total bigint := 0;
        BEGIN
            FOR n IN 0..5999 LOOP
                IF n >= 5500 THEN total := total - {fetched}; END IF;
                PERFORM {writes};
                IF n >= 5500 THEN total := total + {fetched}; END IF;
                COMMIT;
            END LOOP;
            PERFORM set_config('test.total', total::text, false);
        END $$"
    ));
    db.sql("SHOW test.total").parse().unwrap()
}

#[test]
fn old_snapshot_at_most_doubles_the_buffers_of_each_kind_of_write() {
    for writes in [
        "tenure_fence_start('@', 1, n, n, '1000', '60000', true, true), tenure_fence_set_leader('@', -1, 0); \
         SET CONSTRAINTS ALL IMMEDIATE; EXECUTE 'CLOSE tenure_transaction'",
        "tenure_fence_begin_many('{@}', '{1}', ARRAY[n], ARRAY[n], '{0}')",
        "tenure_fence_begin('@', 1), tenure_fence_end(n), tenure_fence_set_leader('@', n, 0)",
    ] {
        let Some(db) = bills_database() else { return };
        db.sql(sql::MIGRATE);
        let without = buffer_count(&db, "free", writes);

        let backup = Database::connect(&db.url);
        backup.sql("BEGIN ISOLATION LEVEL REPEATABLE READ; SELECT FROM bills");
        let with = buffer_count(&db, "held", writes);

        assert!(
            without > 0 && with <= 2 * without,
            "{writes}: {with} buffers instead of {without}"
        );
    }
}

#[test]
fn leader_epoch_is_stored_when_it_changes_and_a_registration_completes_the_pair() {
    let Some(db) = bills_database() else { return };
    db.sql(sql::MIGRATE);
    let take = "SELECT FROM tenure_fence_take('a', 'ann') WHERE epoch < 0; \
        SELECT next_offset, leader_epoch FROM tenure_fence_leader_epoch";
    let write = |sequence: u32, leader_epoch: u32| {
        db.sql(&format!(
            "SELECT tenure_fence_write('a', 1, {sequence} + 10), tenure_fence_set_leader('a', -1, {leader_epoch})"
        ));
        db.sql("SELECT xmin FROM tenure_fence_leader_epoch")
    };
    db.sql(take);

    let first = write(0, 5);
    assert_eq!(write(1, 5), first);
    let changed = write(2, 6);
    assert_eq!(write(3, 6), changed);
    assert_eq!(db.sql(take), "13|6");

    // An owner that stores no leader epoch must not inherit one.
    db.sql("SELECT tenure_fence_write('a', 2, 99)");
    assert_eq!(db.sql(take), "13|6");
}

#[test]
fn upgrade_waits_for_no_backup_and_creates_no_second_fence() {
    let Some(db) = bills_database() else { return };
    db.sql(&format!(
        "{FENCE_0_1_4}; CREATE SCHEMA app; SET search_path = app, public; SET lock_timeout = '1s'"
    ));
    let backup = Database::connect(&db.url);
    backup.sql("BEGIN; LOCK tenure_fence, tenure_fence_leader_epoch IN ROW EXCLUSIVE MODE");

    let path = db.sql(&format!("{}; SHOW search_path", sql::Fence::new("tenure_fence").migrate()));

    assert_eq!(path, "app, public");
    assert_eq!(db.sql(VERSION), sql::VERSION.to_string());
    assert_eq!(db.sql("SELECT next_offset FROM tenure_fence_take('orders/7', 'ann')"), "42");
}

#[test]
fn deferred_constraint_that_fails_at_a_link_blames_its_own_record() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.db.sql(
        "CREATE TABLE prices (cents bigint PRIMARY KEY);
         INSERT INTO prices SELECT generate_series(1, 20) EXCEPT SELECT 8;
         ALTER TABLE bills ADD FOREIGN KEY (cents) REFERENCES prices INITIALLY DEFERRED",
    );
    produce_backlog(&pipeline);
    let _service = start(pipeline.service(&[]).on(&*pipeline.name, bill));

    assert!(pipeline.why_of_shows("@ @/0", "at offset 7").contains("foreign key"));
    assert_eq!(pipeline.db.sql(BILL_COUNTS), "7|7|7");

    pipeline.db.sql("INSERT INTO prices VALUES (8)");
    pipeline.db.reaches(BILL_COUNTS, "20|20|20");
}

#[test]
fn commit_with_a_callback_is_flushed_although_synchronous_commit_is_off() {
    async fn mark(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
        cents.after_commit(async { Ok(()) });
        bill(cents, tx).await
    }
    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.db.sql(&format!(
        "ALTER DATABASE \"{}\" SET synchronous_commit = off;
         ALTER TABLE bills ADD written pg_lsn DEFAULT pg_current_wal_insert_lsn(),
             ADD flushed pg_lsn DEFAULT pg_current_wal_flush_lsn(),
             ADD setting text DEFAULT current_setting('synchronous_commit')",
        pipeline.db.name
    ));
    produce_backlog(&pipeline);

    let _service = start(pipeline.service(&[]).on(&*pipeline.name, mark));

    pipeline.db.reaches(BILL_COUNTS, "20|20|20");
    let unflushed = "SELECT a.cents FROM bills a JOIN bills b ON b.cents = a.cents + 1 WHERE b.flushed <= a.written";
    assert_eq!(pipeline.db.sql(unflushed), "");
    assert_eq!(pipeline.db.sql("SELECT DISTINCT setting FROM bills"), "off");
}
