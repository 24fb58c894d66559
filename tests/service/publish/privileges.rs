//! Who can write Tenure's tables, and from which `search_path`.

use std::future::pending;
use std::time::Duration;

use tenure_harness::pipeline::driver::{RUST_LINK, link_program};
use tenure_harness::pipeline::{Database, Output, Pipeline};
use tenure_harness::servers::python::Package;
use tenure_harness::servers::{require, unique_name};
use tenure_sink_postgres::{sql, tables};
use tokio::time::timeout;

use super::chain::ORDERS;
use super::{OUTBOX_0_1_3, failure, forwarding};
use crate::embedded::{RUNTIME, bills_database, bills_pipeline, start};

const FENCE_0_1_4: &str = include_str!("../../compat/releases/0b50924/fences/postgres.txt");

const WARNING: &str = "other roles can write Tenure's tables";

/// The exit code, and the line of the check.
fn check(pipeline: &Pipeline) -> (Option<i32>, String) {
    let mut command = std::process::Command::new(tenure_harness::process::tenure_bin());
    let output = command.args(["sink", "check", &pipeline.db.url]).output().unwrap();
    let report = String::from_utf8(output.stdout).unwrap();
    let line = report.lines().find(|line| line.starts_with("other roles"));
    (output.status.code(), line.unwrap_or_else(|| panic!("{report}")).to_owned())
}

/// The tables and sequences of Tenure on which `role` has any privilege.
fn open_to(db: &Database, role: &str) -> String {
    db.sql(&format!(
        "SELECT DISTINCT relname FROM pg_class, aclexplode(relacl) \
         WHERE relname LIKE 'tenure%' AND grantee IN (0, '{role}'::regrole) ORDER BY 1"
    ))
}

#[test]
fn tables_of_a_service_take_no_default_grants_and_existing_grants_stay() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    let [anon, worker] = ["anon", "worker"].map(unique_name);
    let db = &pipeline.db;
    db.sql(&format!(
        "CREATE ROLE {anon}; CREATE ROLE {worker}; \
         ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO {anon}, {worker}; \
         ALTER DEFAULT PRIVILEGES GRANT ALL ON SEQUENCES TO {anon}; \
         ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO PUBLIC"
    ));
    let run_until = |values: &str| {
        let service = forwarding(&pipeline, &output, &[]);
        let running = start(service.schema("CREATE TABLE IF NOT EXISTS own (id int)"));
        pipeline.produce(0, &["1"]);
        output.has(&pipeline, values);
        running.stop();
    };

    run_until("1");
    assert_eq!(db.sql("SELECT count(*) FROM pg_tables WHERE tablename LIKE 'tenure%'"), "8");
    assert_eq!(open_to(db, &anon), "");
    assert_eq!(db.sql(&format!("SELECT has_table_privilege('{anon}', 'own', 'INSERT')")), "t");
    let may_call =
        format!("SELECT has_function_privilege('{anon}', 'tenure_fence_version()', 'EXECUTE')");
    assert_eq!(db.sql(&may_call), "t");

    // As in an upgrade, the service adds tables to those that an administrator has opened to a role.
    db.sql(&format!(
        "DROP TABLE tenure_fence_leader_epoch, tenure_deferred, tenure_retried; \
         GRANT UPDATE ON tenure_fence TO {worker}; GRANT DELETE ON tenure_dead_letter TO {worker}"
    ));
    run_until("1 1");
    assert_eq!(open_to(db, &anon), "");
    assert_eq!(
        open_to(db, &worker),
        "tenure_dead_letter tenure_deferred tenure_fence tenure_fence_leader_epoch tenure_retried"
    );
}

#[test]
fn startup_and_sink_check_name_the_roles_that_default_privileges_let_write() {
    let (Some(pipeline), Some(_)) = (bills_pipeline(1), require(Package::shared())) else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    let [anon, reader, web] = ["anon", "reader", "web"].map(unique_name);
    let warnings = |driver| {
        let worker = pipeline
            .start_worker(link_program(driver), &[("LINK", "1"), ("OUTPUT", &output.topic)]);
        worker.prints("startup checks passed");
        Vec::from_iter(worker.process.lines().into_iter().filter(|line| line.contains(WARNING)))
    };
    pipeline.db.sql(&format!(
        "{ORDERS}; CREATE ROLE {anon}; CREATE ROLE {reader}; CREATE ROLE {web}; \
         ALTER DEFAULT PRIVILEGES IN SCHEMA public GRANT ALL ON TABLES TO {anon}; \
         ALTER DEFAULT PRIVILEGES GRANT SELECT ON TABLES TO {reader}"
    ));
    pipeline.db.sql(&[sql::MIGRATE, tables::DEAD_LETTERS, tables::OUTBOX].concat());

    let rust = warnings(RUST_LINK).concat();
    pipeline.db.sql(&format!("GRANT INSERT ON tenure_outbox TO {web}"));
    let (code, checked) = check(&pipeline);
    assert!(code == Some(0) && checked.contains(" warn "), "{code:?}: {checked}");
    for text in [&rust, &warnings("psycopg").concat(), &checked] {
        for name in [&*anon, "tenure_fence,", "tenure_dead_letter", "tenure_outbox,"] {
            assert!(text.contains(name), "{name}: {text}");
        }
        assert!(!text.contains(&reader) && !text.contains(&web), "{text}");
    }

    pipeline.db.sql(checked.split('`').nth(1).unwrap());
    assert!(check(&pipeline).1.contains(" ok "));
    assert_eq!(warnings(RUST_LINK), [""; 0]);

    pipeline.db.sql("GRANT UPDATE ON tenure_fence TO PUBLIC");
    assert!(check(&pipeline).1.contains("FROM PUBLIC"));
}

/// Calls each function of `schema` from an empty path, and from one whose tables must stay empty.
fn call_all_functions(db: &Database, schema: &str, fence: &str) {
    let (f, publish) = (format!("{schema}.{fence}"), format!("{schema}.tenure_publish"));
    db.sql(&format!(
        "INSERT INTO {schema}.tenure_outbox_topic VALUES ('billing', 'invoices', 1000);
        CREATE SCHEMA tenant;
        CREATE TABLE tenant.tenure_outbox (LIKE {schema}.tenure_outbox INCLUDING ALL);
        CREATE TEMPORARY TABLE tenure_outbox (LIKE {schema}.tenure_outbox INCLUDING ALL);
        CREATE TABLE tenant.guarded (id int);
        CREATE TRIGGER guard BEFORE INSERT ON tenant.guarded EXECUTE FUNCTION {f}_guard()"
    ));

    for (epoch, path) in [(1, "''"), (2, "tenant")] {
        db.sql(&format!(
            "SET LOCAL search_path = {path};
            SELECT {f}_take('a', 'ann'), {f}_register('b', {epoch}, 'ann'), {f}_version();
            SELECT {f}_begin('a', {epoch}); INSERT INTO tenant.guarded VALUES (1); SELECT {f}_end({epoch});
            SELECT {f}_write('a', {epoch}, {epoch});
            SELECT {f}_begin_many('{{b}}', '{{{epoch}}}', ARRAY[{epoch} - 1], '{{7}}', '{{0}}');
            SELECT {f}_take('c', 'ann'), {f}_start('c', {epoch}, {epoch} - 1, 7, '1000', '60000', true, false);
            SET CONSTRAINTS ALL IMMEDIATE; CLOSE tenure_transaction;
            SELECT {publish}('billing', 'invoices', 'key', '1'), {publish}_json('billing', 'invoices', 'key', '2'),
                {publish}_json_text('billing', 'invoices', 'key', '3')"
        ));
    }

    let published = format!("SELECT count(*) FROM {schema}.tenure_outbox WHERE topic = 'invoices'");
    assert_eq!(db.sql(&published), "6");
    let unguarded = "SET LOCAL search_path = ''; INSERT INTO tenant.guarded VALUES (2)";
    assert_eq!(failure(db, unguarded), "TN001");
}

#[test]
fn functions_work_under_any_search_path() {
    for (schema, fence) in [("public", "tenure_fence"), (r#""Our, own""#, "fence")] {
        let Some(db) = bills_database() else { return };
        db.sql(&format!(
            "CREATE SCHEMA IF NOT EXISTS {schema}; SET LOCAL search_path = {schema}; {}{}",
            sql::schema(fence),
            tables::OUTBOX
        ));
        call_all_functions(&db, schema, fence);
    }
}

/// Installs the tables and functions as release 0.1.3 does.
fn install_0_1_3(pipeline: &Pipeline) {
    pipeline.db.sql(&format!("{}{}{OUTBOX_0_1_3}", sql::MIGRATE, tables::DEAD_LETTERS));
    let reset = "SELECT format('ALTER ROUTINE %s RESET search_path;', oid::regprocedure) \
        FROM pg_proc WHERE proname LIKE 'tenure%'";
    pipeline.db.sql(&pipeline.db.sql(reset));
}

#[test]
fn service_upgrades_the_functions_of_0_1_3_and_keeps_the_version_of_the_fence() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    install_0_1_3(&pipeline);

    pipeline.produce(0, &["1"]);
    let running = start(forwarding(&pipeline, &output, &[]));
    output.has(&pipeline, "1");
    running.stop();

    assert_eq!(pipeline.db.sql("SELECT tenure_fence_version()"), sql::VERSION.to_string());
    call_all_functions(&pipeline.db, "public", "tenure_fence");
}

/// Runs a service that must refuse to start, and returns its error.
fn refusal(pipeline: &Pipeline, output: &Output, url: &str) -> String {
    let service =
        forwarding(pipeline, output, &[("DATABASE_URL", url), ("TENURE_STARTUP_TIMEOUT", "1s")]);
    let run = async { timeout(Duration::from_secs(60), service.run_until(pending())).await };
    format!("{:#}", RUNTIME.block_on(run).expect("the service has started").unwrap_err())
}

/// Runs the output of the command that `refusal` names.
fn run_named_command(pipeline: &Pipeline, refusal: &str) {
    let command = refusal.rsplit('`').nth(1).unwrap();
    assert_eq!(command, "tenure sink sql postgres --outbox");

    let mut program = std::process::Command::new(tenure_harness::process::tenure_bin());
    let printed = program.args(command.split(' ').skip(1)).output().unwrap().stdout;
    pipeline.db.sql(&String::from_utf8(printed).unwrap());
}

/// Creates a role that may use the existing tables and owns none, and returns its URL.
fn url_of_new_role(pipeline: &Pipeline) -> String {
    let role = unique_name("publisher");
    pipeline.db.sql(&format!(
        "CREATE ROLE {role} LOGIN; REVOKE CREATE ON SCHEMA public FROM PUBLIC; \
         GRANT SELECT, INSERT, UPDATE ON ALL TABLES IN SCHEMA public TO {role}; \
         GRANT DELETE ON tenure_outbox, tenure_dead_letter TO {role}"
    ));
    pipeline.db.url.replace("tenure@", &format!("{role}@"))
}

#[test]
fn role_that_may_not_upgrade_the_outbox_starts_after_the_named_command() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    install_0_1_3(&pipeline);
    let url = url_of_new_role(&pipeline);
    pipeline.db.sql(&format!(
        "INSERT INTO tenure_outbox (group_name, topic, record_key, record_value, header_names, header_values, error) \
         VALUES ('{}', '{}', 'key', '0', '{{}}', '{{}}', 'too large')",
        pipeline.name, output.topic
    ));
    pipeline.produce(0, &["1"]);

    let refused = refusal(&pipeline, &output, &url);
    assert!(refused.contains("the outbox is outdated"), "{refused}");
    run_named_command(&pipeline, &refused);

    let _running = start(forwarding(&pipeline, &output, &[("DATABASE_URL", &url)]));
    output.has(&pipeline, "0 1");
}

#[test]
fn role_that_may_neither_upgrade_the_fence_nor_call_new_functions_is_told_both() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let output = Output::new(pipeline.kafka, 1, &[]);
    pipeline.db.sql(&format!(
        "{FENCE_0_1_4}; RESET ALL; {}{}; ALTER DEFAULT PRIVILEGES REVOKE EXECUTE ON FUNCTIONS FROM PUBLIC",
        tables::DEAD_LETTERS,
        tables::OUTBOX
    ));
    let url = url_of_new_role(&pipeline);
    pipeline.produce(0, &["1"]);

    let refused = refusal(&pipeline, &output, &url);
    assert!(refused.contains("tenure_fence is older than version 6"), "{refused}");
    run_named_command(&pipeline, &refused);

    let refused = refusal(&pipeline, &output, &url);
    assert!(refused.contains("missing or not executable"), "{refused}");
    pipeline.db.sql(refused.split_once("Have an administrator run this SQL:").unwrap().1);

    let _running = start(forwarding(&pipeline, &output, &[("DATABASE_URL", &url)]));
    output.has(&pipeline, "1");
}
