//! A call has one deadline, which neither delays a takeover nor hides a lost connection.

use std::time::{Duration, Instant};

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::pipeline::driver::{BATCHES, Driver, Language, PARALLEL, STEPS};
use tenure_harness::pipeline::{
    Database, Dialect, LONG_LEASE, Pipeline, Script, Stage, TIMEOUT, Worker,
};
use tenure_harness::proxy::{Direction, Proxy};
use tenure_harness::servers::{PgBouncer, SERVICE, require};
use tenure_harness::wait::assert_elapsed;

use super::queued::with_trusted_superuser;

/// Twice the default lease, and more than every limit of Tenure's own statements.
const SLOW: Duration = Duration::from_secs(20);
const HOUR: Duration = Duration::from_secs(3600);

pub(super) const HANG_DEADLINE: (&str, &str) = ("TENURE_CALL_DEADLINE", "4s");

const TAKEOVER_MAX: Duration = Duration::from_secs(5);
const RECOVERY_MAX: Duration = Duration::from_secs(15);

/// A row for each of two partitions, and the duration of a slow statement.
const LOCKED_ROWS: &str = "
    CREATE TABLE counters (id int PRIMARY KEY, count int);
    INSERT INTO counters VALUES (0, 0), (1, 0);
    CREATE TABLE pauses (seconds int);
    INSERT INTO pauses VALUES (3600)";

pub(super) fn slow_handler_and_slow_statement_commit_after_one_call(driver: Driver) {
    slow_calls_commit(driver, &[]);
}

pub(super) fn slow_batches_after_a_step_commit_after_one_call(driver: Driver) {
    slow_calls_commit(driver, &[BATCHES, STEPS]);
}

/// The records are in two topics, because one batch could hold both otherwise.
fn slow_calls_commit(driver: Driver, variables: &[(&str, &str)]) {
    let Some(mut pipeline) = driver.pipeline(1) else { return };
    let other = pipeline.add_topic(1);
    pipeline.submit(0, &Script::at(Handler).sleep(SLOW));
    pipeline.submit_to(&other, 0, &counted().sql(&sleep_sql(driver, &SLOW.as_secs().to_string())));

    let worker = driver.start(&pipeline, &[variables, &[PARALLEL]].concat());

    pipeline.audit();
    assert_eq!(call_count(&worker), 2);
}

pub(super) fn call_is_cancelled_at_its_deadline_and_retried(driver: Driver) {
    let Some(pipeline) = driver.pipeline(2) else { return };
    pipeline.submit(0, &Script::at(Handler).sleep(HOUR).times(1));
    pipeline.submit(1, &Script::at(Handler).sql(&sleep_sql(driver, "3600")).times(1));

    let worker = driver.start(&pipeline, &[("TENURE_CALL_DEADLINE", "3s")]);

    pipeline.audit();
    worker.prints("cancelled at its deadline of 3");
    pipeline.db.reaches(sleepers(driver), "0");
}

/// The decoder and the `before` step, and on SQLite the handler, have a deadline only if it is set.
pub(super) fn any_call_is_cancelled_at_a_deadline_that_is_set(driver: Driver) {
    let Some(pipeline) = driver.pipeline(2) else { return };
    submit_hanging_calls(&pipeline, &[Stage::Decoder, Stage::Before]);
    let mut worker = driver.start(&pipeline, &[STEPS, HANG_DEADLINE]);
    pipeline.audit();

    submit_hanging_calls(&pipeline, &[Handler]);

    // A blocked thread keeps the lock of the file, so no replacement could write.
    if driver.language == Language::Python && driver.dialect == Dialect::Sqlite {
        worker.prints("hang beyond TENURE_CALL_DEADLINE");
        assert_eq!(worker.process.wait(TIMEOUT).unwrap().code(), Some(1));
    } else {
        pipeline.audit();
    }
}

/// Gives each stage a partition, with a record whose first call never returns between two others.
pub(super) fn submit_hanging_calls(pipeline: &Pipeline, stages: &[Stage]) {
    for (partition, stage) in (0..).zip(stages) {
        pipeline.submit(partition, &Script::default());
        pipeline.submit(partition, &Script::at(*stage).sleep(HOUR).times(1));
        pipeline.submit(partition, &Script::default());
    }
    pipeline.flush();
}

/// The Rust worker has two threads.
pub(super) fn process_exits_when_calls_block_all_its_threads(driver: Driver) {
    let Some(pipeline) = driver.pipeline(2) else { return };
    let variables = [PARALLEL, ("BLOCKING", "on"), ("TENURE_CALL_DEADLINE", "1s")];
    let mut worker = driver.start(&pipeline, &variables);

    (0..2).for_each(|partition| pipeline.submit(partition, &Script::at(Handler).sleep(HOUR)));

    worker.prints("move blocking calls to spawn_blocking");
    assert_eq!(worker.process.wait(TIMEOUT).unwrap().code(), Some(1));
}

pub(super) fn slow_call_that_blocks_another_is_named_instead_of_its_lock(driver: Driver) {
    let Some(pipeline) = driver.pipeline(2) else { return };
    let _worker = driver.start(&pipeline, &[PARALLEL]);
    let locking = Script::at(Handler).sql("SELECT pg_advisory_xact_lock(1)");
    pipeline.submit(0, &locking.clone().sql(&sleep_sql(driver, "3600")).times(1));
    pipeline.db.reaches(sleepers(driver), "1");
    pipeline.submit(1, &locking);

    let why = pipeline.why_of_shows("@ @/0", "has not finished the record at offset 0");

    assert!(!why.contains("pg_terminate_backend"), "{why}");
    pipeline.db.sql(&sleepers(driver).replace("count(*)", "pg_cancel_backend(pid)"));
    pipeline.audit();
}

pub(super) fn shutdown_lets_a_call_finish(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    pipeline.submit(0, &Script::at(Handler).sleep(Duration::from_secs(8)));
    let worker = driver.start(&pipeline, &[]);
    worker.prints("sleepers=1");

    worker.stop();

    assert_eq!(pipeline.db.sql("SELECT count(*) FROM handled"), "1");
}

pub(super) fn suspended_owner_with_row_locks_is_replaced(driver: Driver) {
    let Some(pipeline) = driver.pipeline(2) else { return };
    pipeline.db.sql(LOCKED_ROWS);
    replace_suspended_owner(driver, &pipeline, &pipeline.db.url);
}

pub(super) fn suspended_owner_with_row_locks_is_replaced_behind_a_pooler(driver: Driver) {
    let Some(server) = with_trusted_superuser() else { return };
    let Some(pooler) = require(PgBouncer::start(server.port())) else { return };
    let name = server.new_database();
    let db = Database::connect(&server.url_of(&name, server.port()));
    let Some(pipeline) = driver.pipeline_on(db, 2) else { return };
    pipeline.db.sql(&format!(
        "{LOCKED_ROWS}; GRANT CREATE ON SCHEMA public TO {SERVICE}; GRANT ALL ON handled, counters, pauses TO {SERVICE}; \
         GRANT ALL ON handled_id_seq TO {SERVICE}"
    ));

    replace_suspended_owner(driver, &pipeline, &server.secured_url(&name, pooler.port()));
}

/// The call of partition 0 is idle, and that of partition 1 is in a statement. Both have written a row.
fn replace_suspended_owner(driver: Driver, pipeline: &Pipeline, url: &str) {
    let variables = [LONG_LEASE, PARALLEL, ("DATABASE_URL", url)];
    let owner = driver.start(pipeline, &variables);
    let increment = |id: i32| format!("UPDATE counters SET count = count + 1 WHERE id = {id}");
    let pause = sleep_sql(driver, "(SELECT seconds FROM pauses)");
    owner.close_gate("idle");
    pipeline.submit(0, &Script::at(Handler).gate("idle").sql(&increment(0)));
    pipeline.submit(1, &Script::at(Handler).sql(&increment(1)).sql(&pause));
    owner.reaches("idle");
    pipeline.db.reaches(sleepers(driver), "1");
    pipeline.db.sql("UPDATE pauses SET seconds = 0");

    let member = pipeline.owner(0);
    owner.process.pause();
    pipeline.evict(&member);
    let _successor = driver.start(pipeline, &variables);
    let started = Instant::now();

    pipeline.db.reaches("SELECT count FROM counters", "1 1");
    assert_elapsed("the takeover", started.elapsed(), TAKEOVER_MAX);
    pipeline.db.reaches(sleepers(driver), "0");
    pipeline.audit();
}

/// No successor exists that could end the statement.
pub(super) fn statement_is_cancelled_when_the_lease_ends(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    let node = Proxy::start(pipeline.cluster.addresses()[0].parse().unwrap());
    let address = node.address().to_string();
    let variables = [("TENURE_COORDINATORS", &*address), ("TENURE_CONTINUE_FOR", "0s")];
    let worker = driver.start(&pipeline, &variables);
    pipeline.submit(0, &Script::at(Handler).sql(&sleep_sql(driver, "3600")).times(1));
    pipeline.db.reaches(sleepers(driver), "1");

    node.hold(Direction::ToServer);
    node.hold(Direction::ToClient);

    pipeline.db.reaches(sleepers(driver), "0");
    assert!(worker.prints("a call of the handler was cancelled").contains("offset=0"));
    node.release();
    pipeline.audit();
}

/// The session at the server still holds the fence and the row of the first call.
pub(super) fn call_on_a_silent_connection_is_repeated_on_a_new_one(driver: Driver) {
    let Some(pipeline) = driver.pipeline(2) else { return };
    let (proxy, url) = pipeline.db.proxy();
    let worker = driver.start(&pipeline, &[PARALLEL, ("DATABASE_URL", &url)]);
    worker.close_gate("inserted");
    pipeline.submit(0, &Script::at(Handler).gate("inserted").sql("SELECT 1"));
    worker.reaches("inserted");

    // Only another open connection can reveal the silence.
    pipeline.submit(1, &Script::default());
    pipeline.db.reaches("SELECT count(*) FROM handled", "1");

    proxy.hold_open_connections();
    worker.open_gate("inserted");
    let started = Instant::now();

    pipeline.audit();
    assert_elapsed("the recovery", started.elapsed(), RECOVERY_MAX);
}

/// All other connections work, so only the state of the session at the server reveals the silence.
pub(super) fn commit_on_a_silent_connection_is_resolved_on_a_new_one(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    let (proxy, mut url) = pipeline.db.proxy();
    // MySQL offers TLS by default, which would hide the commit from the proxy.
    if driver.dialect == Dialect::Mysql {
        url.push_str("?ssl-mode=disabled");
    }

    let worker = driver.start(&pipeline, &[("DATABASE_URL", &url)]);
    worker.close_gate("inserted");
    pipeline.submit(0, &Script::at(Handler).gate("inserted"));
    worker.reaches("inserted");

    proxy.hold_answers_after(b"COMMIT");
    worker.open_gate("inserted");
    assert!(proxy.answer_kept(TIMEOUT), "the worker does not commit");
    let started = Instant::now();
    pipeline.submit(0, &Script::default());

    pipeline.audit();
    assert_elapsed("the recovery", started.elapsed(), RECOVERY_MAX);
}

pub(super) fn slow_commit_is_not_given_up(driver: Driver) {
    commit_slowly(driver, "on");
}

pub(super) fn slow_commit_is_not_given_up_without_track_activities(driver: Driver) {
    commit_slowly(driver, "off");
}

/// A deferred trigger makes the commit slower than the limit for a silent one.
fn commit_slowly(driver: Driver, track_activities: &str) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    let name = pipeline.db.sql("SELECT current_database()");
    pipeline.db.sql(&format!("ALTER DATABASE {name} SET track_activities = {track_activities}"));
    pipeline.db.sql(
        "CREATE FUNCTION pause() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN PERFORM pg_sleep(9); RETURN NULL; END'; \
         CREATE CONSTRAINT TRIGGER pause AFTER INSERT ON handled INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION pause()",
    );
    pipeline.submit(0, &counted());

    let worker = driver.start(&pipeline, &[]);

    pipeline.audit();
    assert_eq!(call_count(&worker), 1);
    assert!(!worker.process.lines().concat().contains("stopped responding"));
}

/// New connections are silent too, so the service cannot tell whether the statement runs.
pub(super) fn silent_database_is_named_instead_of_the_handler(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    let (proxy, url) = pipeline.db.proxy();
    let worker = driver.start(&pipeline, &[("DATABASE_URL", &url)]);
    worker.close_gate("inserted");
    pipeline.submit(0, &Script::at(Handler).gate("inserted").sql("SELECT 1"));
    worker.reaches("inserted");

    proxy.hold(Direction::ToServer);
    proxy.hold(Direction::ToClient);
    worker.open_gate("inserted");

    pipeline.why_of_shows("@ @/0", "the database does not respond to");
    proxy.release();
    pipeline.audit();
}

/// A script whose calls [`call_count`] counts.
fn counted() -> Script {
    Script::at(Handler).sleep(Duration::from_millis(1))
}

fn call_count(worker: &Worker) -> usize {
    worker.process.lines().iter().filter(|line| line.starts_with("sleepers=")).count()
}

fn sleep_sql(driver: Driver, seconds: &str) -> String {
    let function = if driver.dialect == Dialect::Mysql { "SLEEP" } else { "pg_sleep" };
    format!("SELECT {function}({seconds})")
}

/// A query for the number of sleeping statements.
fn sleepers(driver: Driver) -> &'static str {
    if driver.dialect == Dialect::Mysql {
        return "SELECT count(*) FROM information_schema.processlist WHERE state = 'User sleep' AND db = database()";
    }
    "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'PgSleep' AND datname = current_database()"
}
