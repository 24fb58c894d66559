//! What a call holds in the database.

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::pipeline::{Dialect, LONG_LEASE, Script, eventually};

use super::{Driver, count_lines};

pub(super) fn slow_call_does_not_delay_an_index_on_another_table(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    let worker = driver.start(&pipeline, &[LONG_LEASE]);
    worker.close_gate("slow");
    pipeline.submit(0, &Script::at(Handler).gate("slow"));
    worker.reaches("slow");

    pipeline.db.sql("CREATE TABLE other (id int); SET lock_timeout = '10s'");
    pipeline.db.sql("CREATE INDEX CONCURRENTLY ON other (id)");

    worker.open_gate("slow");
    pipeline.audit();
}

/// Takes a lock, and fails in a statement before it can release it.
fn failing_under(lock: &str) -> Script {
    Script::at(Handler).sql(lock).sql("SELECT * FROM missing").times(1)
}

/// Hides the locks from the service, which refuses those that it sees.
const LOCKING_FUNCTIONS: &str = "\
    CREATE FUNCTION try_lock() RETURNS int LANGUAGE sql AS 'SELECT pg_try_advisory_lock(1)::int'; \
    CREATE FUNCTION share_lock() RETURNS void LANGUAGE sql AS 'SELECT pg_advisory_lock_shared(1)'";

pub(super) fn session_lock_is_refused_with_its_remedy(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    pipeline.submit(0, &Script::at(Handler).sql("SELECT pg_advisory_lock(1)").times(1));

    let worker = driver.start(&pipeline, &[LONG_LEASE]);

    worker.prints("use pg_advisory_xact_lock");
    pipeline.audit();
    assert_eq!(pipeline.db.sql("SELECT pg_try_advisory_lock(1)"), "t");
}

pub(super) fn failed_attempt_releases_its_session_locks(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    let try_lock = if driver.dialect == Dialect::Mysql {
        "SELECT GET_LOCK(database(), 0)"
    } else {
        pipeline.db.sql(LOCKING_FUNCTIONS);
        "SELECT try_lock()"
    };
    pipeline.submit(0, &failing_under(try_lock));

    let _worker = driver.start(&pipeline, &[LONG_LEASE]);

    pipeline.audit();
    pipeline.db.reaches(try_lock, "1");
}

pub(super) fn session_lock_on_the_applications_pool_is_kept_and_reported(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    pipeline.db.sql(LOCKING_FUNCTIONS);
    for _ in 0..2 {
        pipeline.submit(0, &failing_under("SELECT share_lock()"));
    }

    let worker = driver.start(&pipeline, &[LONG_LEASE]);

    pipeline.audit();
    worker.prints("holds an advisory lock");
    assert_eq!(pipeline.db.sql("SELECT pg_try_advisory_lock(1)"), "f");

    // A pool that hands out its connections in turn has two such sessions.
    let holders = "SELECT pid FROM pg_locks JOIN pg_database ON oid = database \
        WHERE locktype = 'advisory' AND objid = 1 AND datname = current_database()";
    for holder in pipeline.db.rows(holders) {
        let warning = format!("process {holder} holds an advisory lock");
        eventually(|| count_lines(&worker, &warning), |count| *count > 0);
    }
}
