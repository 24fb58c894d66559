//! `tenure sink check postgres://…`.

use tenure_harness::servers::{Postgres, free_port, require};

use crate::check::{check, sink, text, verdict};

fn migrated(server: &Postgres) -> String {
    let database = server.new_database();
    server.sql(&database, &text(&sink(&["sql", "postgres"]).stdout));
    database
}

#[test]
fn migrated_postgres_passes_and_keeps_no_trace_of_the_trial() {
    let Some(server) = require(Postgres::shared()) else { return };
    let database = migrated(server);
    let (code, report) = check(&server.url_of(&database, server.port()));
    assert_eq!((code, report["usable"].as_bool()), (0, Some(true)));
    for name in ["bounds", "idle transaction", "stale write", "late registration", "clean-up"] {
        assert_eq!(verdict(&report, name), Some("ok"), "{name}");
    }
    assert_eq!(server.sql(&database, "SELECT count(*) FROM tenure_fence"), "0");
}

#[test]
fn trigger_of_parallel_keys_is_not_reported_as_foreign() {
    let Some(server) = require(Postgres::shared()) else { return };
    let database = migrated(server);
    server.sql(&database, &tenure_sink_postgres::sql::parallel_keys("tenure_fence"));

    let (code, report) = check(&server.url_of(&database, server.port()));

    assert_eq!((code, verdict(&report, "triggers")), (0, None));
}

#[test]
fn each_fault_of_a_postgres_is_found_at_the_check_that_is_named_after_it() {
    let Some(server) = require(Postgres::shared()) else { return };
    for (fault, name, expected) in [
        ("DROP TABLE tenure_fence CASCADE", "fence table", "fail"),
        ("ALTER TABLE tenure_fence DROP COLUMN sequence", "fence table", "fail"),
        ("ALTER TABLE tenure_fence SET UNLOGGED", "fence table", "fail"),
        ("ALTER TABLE tenure_fence DROP CONSTRAINT tenure_fence_pkey", "fence table", "fail"),
        ("DROP TABLE tenure_fence_leader_epoch", "leader epochs", "fail"),
        (
            "CREATE OR REPLACE FUNCTION tenure_fence_version() RETURNS int LANGUAGE sql AS 'SELECT 5'",
            "functions",
            "fail",
        ),
        ("ALTER TABLE tenure_fence ENABLE ROW LEVEL SECURITY", "row security", "fail"),
        (
            "CREATE FUNCTION nothing() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END';
             CREATE TRIGGER lost BEFORE UPDATE ON tenure_fence FOR EACH ROW EXECUTE FUNCTION nothing()",
            "triggers",
            "warn",
        ),
    ] {
        let database = migrated(server);
        server.sql(&database, fault);
        let (code, report) = check(&server.url_of(&database, server.port()));
        assert_eq!((code, verdict(&report, name)), (1, Some(expected)), "{fault}");
        let left = server.sql(
            &database,
            "SELECT count(*) FROM pg_tables WHERE tablename = 'tenure_fence'",
        );
        if left == "1" {
            assert_eq!(server.sql(&database, "SELECT count(*) FROM tenure_fence"), "0");
        }
    }
}

#[test]
fn settings_that_are_a_risk_are_warnings_and_do_not_fail_the_check() {
    let Some(server) = require(Postgres::shared()) else { return };
    let database = migrated(server);
    server.sql(
        &database,
        &format!(
            "ALTER ROLE CURRENT_USER IN DATABASE {database} SET default_transaction_read_only = on;
             ALTER DATABASE {database} SET default_transaction_isolation = 'serializable';
             ALTER DATABASE {database} SET synchronous_commit = off"
        ),
    );
    let (code, report) = check(&server.url_of(&database, server.port()));
    assert_eq!((code, verdict(&report, "writable")), (0, Some("warn")));
    assert_eq!(verdict(&report, "isolation"), Some("ok"));
    assert_eq!(verdict(&report, "stale write"), Some("ok"));
}

#[test]
fn database_that_an_operator_has_made_read_only_fails_the_check() {
    let Some(server) = require(Postgres::shared()) else { return };
    let database = migrated(server);
    server.sql(
        &database,
        &format!("ALTER DATABASE {database} SET default_transaction_read_only = on"),
    );

    let (code, report) = check(&server.url_of(&database, server.port()));

    assert_eq!((code, verdict(&report, "writable")), (1, Some("fail")));
}

#[test]
fn role_without_rights_and_server_that_is_not_there_fail_with_the_next_step() {
    let Some(server) = require(Postgres::shared()) else { return };
    let database = migrated(server);
    let role = tenure_harness::servers::unique_name("reader");
    server.sql(
        &database,
        &format!("CREATE ROLE {role} LOGIN; GRANT SELECT ON tenure_fence TO {role}"),
    );
    let url = format!("postgres://{role}@127.0.0.1:{}/{database}", server.port());
    let (code, report) = check(&url);
    assert_eq!((code, verdict(&report, "rights")), (1, Some("fail")));

    let (code, report) = check(&server.url_of(&database, free_port()));
    assert_eq!((code, verdict(&report, "connection")), (1, Some("fail")));
    assert!(report["checks"][0]["next"].is_string());
}

fn assert_guarded(server: &Postgres, database: &str, statement: &str) {
    let output = server.psql(database).args(["-c", statement]).output().unwrap();
    assert!(text(&output.stderr).contains("a write without an epoch"), "{statement}: {output:?}");
}

#[test]
fn printed_sql_works_for_any_table_name() {
    let Some(server) = require(Postgres::shared()) else { return };
    let database = server.new_database();

    for (typed, table) in [
        ("Orders", r#""Orders""#),
        ("Bills", "bills"),
        ("order", r#""order""#),
        (r#"public."a.b""#, r#""a.b""#),
        (r"it's $guard$; \ %s", r#""it's $guard$; \ %s""#),
    ] {
        let printed =
            text(&sink(&["sql", "postgres", "--table", "group", "--guard", typed]).stdout);
        server.sql(&database, &format!("CREATE TABLE {table} (id int); {printed}"));
        assert_guarded(server, &database, &format!("INSERT INTO {table} VALUES (1)"));
    }

    let output = sink(&["check", &server.url_of(&database, server.port()), "--table", "group"]);
    assert!(output.status.success(), "{}", text(&output.stdout));
}

#[test]
fn guard_covers_truncate_and_partitions() {
    let Some(server) = require(Postgres::shared()) else { return };
    let database = server.new_database();
    let guard = text(&sink(&["sql", "postgres", "--guard", "bill"]).stdout);
    server.sql(
        &database,
        &format!(
            "CREATE TABLE bill (id int) PARTITION BY LIST (id);
             CREATE TABLE early PARTITION OF bill FOR VALUES IN (1);
             {guard} {guard}
             CREATE TABLE late PARTITION OF bill FOR VALUES IN (2)"
        ),
    );

    for statement in [
        "TRUNCATE bill",
        "TRUNCATE early",
        "INSERT INTO early VALUES (1)",
        "INSERT INTO late VALUES (2)",
    ] {
        assert_guarded(server, &database, statement);
    }

    let fence = "SELECT tenure_fence_take('r', 'ann'); SELECT tenure_fence_begin('r', 1)";
    server.sql(&database, &format!("{fence}; INSERT INTO bill VALUES (1), (2)"));
}

#[test]
fn local_commits_are_not_reported_as_replicated_and_a_registration_waits_for_the_standby() {
    let Some(server) = require(Postgres::start()) else { return };
    let database = migrated(&server);
    server.sql(&database, "ALTER SYSTEM SET synchronous_commit = local");
    server.sql(&database, "ALTER SYSTEM SET synchronous_standby_names = '*'");
    server.sql(&database, "SELECT pg_reload_conf()");
    let _standby = server.start_standby().unwrap();

    let (_, report) = check(&server.url_of(&database, server.port()));
    assert_eq!(verdict(&report, "replicas"), Some("warn"), "{report:#}");

    let register =
        "SELECT current_setting('synchronous_commit') FROM tenure_fence_take('r', 'ann')";
    assert_eq!(server.sql(&database, register), "on");
}
