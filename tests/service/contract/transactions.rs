//! A handler means what it would mean in a plain loop.

use std::time::Duration;

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::pipeline::driver::Driver;
use tenure_harness::pipeline::{Dialect, Script};

/// Its first call for each name raises the SQLSTATE, or without one outlasts every timeout.
const FAIL_ONCE: &str = "
    CREATE TABLE effects (name text);
    CREATE FUNCTION fail_once(name regclass, code text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN
        IF nextval(name) > 1 THEN RETURN; END IF;
        IF code IS NULL THEN PERFORM pg_sleep(600); END IF;
        RAISE EXCEPTION 'the first call fails' USING ERRCODE = code;
    END $$";

pub(super) fn failure_of_a_record_repeats_no_other(driver: Driver) {
    let Some(pipeline) = driver.pipeline(2) else { return };
    let counted = Script::at(Handler).sleep(Duration::from_millis(1));
    let failures =
        [Script::at(Handler).reject("invalid"), Script::at(Handler).fail("not yet").times(2)];
    for (partition, failure) in (0..).zip(&failures) {
        for script in [&counted, &counted, failure, &counted] {
            pipeline.submit(partition, script);
        }
    }
    pipeline.flush();

    let variables = [("TENURE_IDLE_IN_TRANSACTION_TIMEOUT", "60s"), ("TENURE_LEASE_TTL", "5m")];
    let worker = driver.start(&pipeline, &variables);
    pipeline.audit();

    let calls = worker.process.lines().iter().filter(|line| line.starts_with("sleepers=")).count();
    assert_eq!(calls, 6);
    if driver.dialect == Dialect::Postgres {
        assert_eq!(pipeline.db.sql("SELECT count(DISTINCT xmin::text) FROM handled"), "7");
    }
}

pub(super) fn handler_catches_its_own_errors_but_no_conflict(driver: Driver) {
    let cases = [
        ("deadlock", "'40P01'"),
        ("serialization", "'40001'"),
        ("duplicate", "'23505'"),
        ("nowait", "'55P03'"),
    ];
    catch(driver, "5m", &cases, "deadlock serialization");
}

/// The lease bounds each statement.
pub(super) fn handler_catches_its_own_timeout_but_not_that_of_tenure(driver: Driver) {
    catch(driver, "6s", &[("timeout", "NULL")], "timeout");
}

/// Each case writes an effect under a savepoint and then fails once. Only those that are repeated keep their effect.
fn catch(driver: Driver, lease: &str, cases: &[(&str, &str)], repeated: &str) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    pipeline.db.sql(FAIL_ONCE);
    let writes = |name| {
        Script::at(Handler)
            .named(name)
            .catching_errors()
            .sql(&format!("INSERT INTO effects VALUES ('{name}')"))
    };

    for (name, code) in cases {
        pipeline.db.sql(&format!("CREATE SEQUENCE {name}"));
        pipeline.submit(0, &writes(name).sql(&format!("SELECT fail_once('{name}', {code})")));
    }
    pipeline.submit(
        0,
        &writes("own timeout").sql("SET LOCAL statement_timeout = 50").sql("SELECT pg_sleep(600)"),
    );
    pipeline.flush();

    let variables = [("TENURE_IDLE_IN_TRANSACTION_TIMEOUT", "60s"), ("TENURE_LEASE_TTL", lease)];
    let _worker = driver.start(&pipeline, &variables);

    pipeline.audit();
    assert_eq!(pipeline.db.sql("SELECT name FROM effects ORDER BY 1"), repeated);
}
