//! A handler means what it would mean in a plain loop.

use std::time::Duration;

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::pipeline::driver::Driver;
use tenure_harness::pipeline::{Dialect, LONG_LEASE, LONG_PAUSES, Pipeline, Script, Worker};
use tenure_harness::servers::unique_name;

/// `fail` raises the SQLSTATE, or without one outlasts every timeout. `fail_once` does so in its first call for a name.
const FAILURES: &str = "
    CREATE TABLE effects (name text);
    CREATE FUNCTION fail(code text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
        IF code IS NULL THEN PERFORM pg_sleep(600); END IF;
        RAISE EXCEPTION 'the statement fails' USING ERRCODE = code;
    END $$;
    CREATE FUNCTION fail_once(name regclass, code text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
        IF nextval(name) = 1 THEN PERFORM fail(code); END IF;
    END $$";

const EFFECTS: &str = "SELECT name FROM effects ORDER BY 1";

/// Makes the worker of JPA run a statement with `Session.doWork`, whose errors Hibernate leaves to the caller.
const AS_JDBC_WORK: &str = "/* doWork */";

/// `worker` has handled no record so far.
pub(super) fn failure_of_a_record_repeats_no_other(pipeline: &Pipeline, worker: &Worker) {
    let counted = Script::at(Handler).sleep(Duration::from_millis(1));
    let failures =
        [Script::at(Handler).reject("invalid"), Script::at(Handler).fail("not yet").times(2)];
    let mut backlog = Vec::new();
    for (partition, failure) in (0..).zip(&failures) {
        backlog.extend([&counted, &counted, failure, &counted].map(|it| (partition, it.clone())));
    }

    pipeline.submit_together(&backlog);
    pipeline.audit();

    // The worker prints this line after those of the backlog.
    worker.close_gate("counted");
    pipeline.submit(0, &Script::at(Handler).gate("counted"));
    worker.reaches("counted");
    let calls = worker.process.lines().iter().filter(|line| line.starts_with("sleepers=")).count();
    assert_eq!(calls, 6);

    worker.open_gate("counted");
    pipeline.audit();
    if pipeline.db.dialect == Dialect::Postgres {
        assert_eq!(pipeline.db.sql("SELECT count(DISTINCT xmin::text) FROM handled"), "8");
    }
}

/// An error that the handler may catch is raised at every call, so its record commits only if it is caught.
pub(super) fn handler_catches_its_own_errors_but_no_conflict(driver: Driver, pipeline: &Pipeline) {
    pipeline.db.sql(FAILURES);
    let is_jpa = driver.name == "spring_jpa";
    let prefix = if is_jpa { AS_JDBC_WORK } else { "" };

    let scripts = [
        catching("deadlock", prefix, &[&failing_once(pipeline, "deadlock", "'40P01'")]),
        catching("serialization", prefix, &[&failing_once(pipeline, "serialization", "'40001'")]),
        catching("duplicate", prefix, &["SELECT fail('23505')"]),
        catching("nowait", prefix, &["SELECT fail('55P03')"]),
        catching_own_timeout(prefix),
    ];
    pipeline.submit_together(&scripts.map(|script| (0, script)));
    pipeline.audit();
    // Tenure cannot see the errors that a handler catches from an adapter's library.
    let repeated = if driver.is_adapter() { "" } else { "deadlock serialization" };
    assert_eq!(pipeline.db.sql(EFFECTS), repeated);

    if is_jpa {
        failed_query_of_jpa_repeats_the_record(pipeline);
    }
}

/// Hibernate marks the transaction as rollback-only, so even the handler's own error fails the attempt.
fn failed_query_of_jpa_repeats_the_record(pipeline: &Pipeline) {
    pipeline.db.sql("DELETE FROM effects");

    for (name, code) in [("jpa_deadlock", "'40P01'"), ("jpa_duplicate", "'23505'")] {
        pipeline.submit(0, &catching(name, "", &[&failing_once(pipeline, name, code)]));
    }

    pipeline.audit();
    assert_eq!(pipeline.db.sql(EFFECTS), "jpa_deadlock jpa_duplicate");
}

/// JPA does not mark a transaction as rollback-only at a timeout.
pub(super) fn handler_has_the_isolation_level_and_the_timeouts_of_its_role(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    let role = unique_name("limited");
    pipeline.db.sql(&format!(
        "{FAILURES}; CREATE ROLE {role} LOGIN SUPERUSER; ALTER ROLE {role} SET statement_timeout = '2s'; \
         ALTER ROLE {role} SET lock_timeout = '7min'; ALTER ROLE {role} SET idle_in_transaction_session_timeout = '3min'; \
         ALTER ROLE {role} SET default_transaction_isolation = 'repeatable read'"
    ));
    let limits = "INSERT INTO effects SELECT current_setting(name) \
                  FROM unnest(ARRAY['statement_timeout', 'lock_timeout', 'transaction_isolation', \
                  'idle_in_transaction_session_timeout']) AS name";
    pipeline.submit(0, &Script::at(Handler).sql(limits));
    pipeline.submit(0, &catching("timeout", "", &["SELECT fail(NULL)"]));
    pipeline.submit(0, &catching_own_timeout(""));

    let url = pipeline.db.url.replace("tenure@", &format!("{role}@"));
    let _worker = driver.start(&pipeline, &[LONG_LEASE, ("DATABASE_URL", &url)]);

    pipeline.audit();
    assert_eq!(pipeline.db.sql(EFFECTS), "2s 3min 7min repeatable read");
}

pub(super) fn handler_catches_its_own_timeout_of_several_seconds(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    let statements = ["SET LOCAL statement_timeout = '3s'", "SELECT fail(NULL)"];
    pipeline.db.sql(FAILURES);
    pipeline.submit(0, &catching("own timeout", "", &statements));
    pipeline.flush();

    let _worker = driver.start(&pipeline, &[LONG_LEASE, LONG_PAUSES]);

    pipeline.audit();
    assert_eq!(pipeline.db.sql("SELECT count(*) FROM handled"), "1");
    assert_eq!(pipeline.db.sql("SELECT count(*) FROM effects"), "0");
}

/// Writes an effect under a savepoint, and returns there if a statement fails. Only a call without an error keeps it.
fn catching(name: &str, prefix: &str, statements: &[&str]) -> Script {
    let script = Script::at(Handler)
        .named(name)
        .catching_errors()
        .sql(&format!("INSERT INTO effects VALUES ('{name}')"));
    statements.iter().fold(script, |script, statement| script.sql(&format!("{prefix}{statement}")))
}

fn catching_own_timeout(prefix: &str) -> Script {
    catching("own timeout", prefix, &["SET LOCAL statement_timeout = 50", "SELECT fail(NULL)"])
}

/// Returns a statement that fails only at its first call.
fn failing_once(pipeline: &Pipeline, name: &str, code: &str) -> String {
    pipeline.db.sql(&format!("CREATE SEQUENCE {name}"));
    format!("SELECT fail_once('{name}', {code})")
}
