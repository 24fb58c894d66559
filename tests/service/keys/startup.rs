//! What the start of a service refuses, and the privileges that it needs.

use std::process::Command;

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure::sqlite;
use tenure_harness::pipeline::{Database, Dialect, Pipeline};
use tenure_harness::process::tenure_bin;
use tenure_harness::servers::unique_name;
use tenure_sink_postgres::tables;

use super::{parallel, pipeline_with, produce};
use crate::drill::bill_in_mysql;
use crate::embedded::{BILLS, Embed, Running, bill, start};

const FENCE_0_1_7: &str = include_str!("../../compat/releases/e78e783/fences/postgres.txt");

const COMMAND: &str = "tenure sink sql postgres --parallel-keys";

const OFFSET: &str = "SELECT next_offset FROM tenure_fence WHERE resource LIKE '%/0'";

/// Requires that the service ends before it joins its group, with an error that names the option and `reason`.
#[track_caller]
fn assert_refused(pipeline: &Pipeline, service: Running, reason: &str) {
    let error = service.error().to_lowercase();

    assert!(error.contains("parallel") && error.contains(reason), "{error}");
    assert!(pipeline.cluster.describe(&pipeline.name).is_err());
}

#[test]
fn handlers_that_cannot_have_parallel_keys_are_refused_with_the_reason() {
    async fn bill_all(_: Vec<Message<i64>>, _: &mut Tx) -> Result<()> {
        Ok(())
    }
    let Some(pipeline) = pipeline_with(&[]) else { return };
    let service = || pipeline.service::<Tx>(&[]);
    let topic = || parallel(&pipeline);

    assert_refused(&pipeline, start(service().on_batch(topic(), bill_all)), "batch");
    assert_refused(&pipeline, start(service().on(topic().share_transactions(true), bill)), "shar");
    assert_refused(&pipeline, start(service().on(topic().parallel_keys(0), bill)), "");

    for other in [topic().parallel_keys(8), Topic::json(&pipeline.name)] {
        let both = service().on(topic().when_header("type", "created"), bill).on(other, bill);
        assert_refused(&pipeline, start(both), &pipeline.name.to_lowercase());
    }
}

#[test]
fn parallel_keys_are_refused_above_read_committed() {
    let Some(pipeline) = pipeline_with(&[]) else { return };

    for level in ["repeatable read", "serializable"] {
        let database = &pipeline.db.name;
        pipeline.db.sql(&format!(
            "ALTER DATABASE {database} SET default_transaction_isolation = '{level}'"
        ));

        let service = pipeline.service(&[]).on(parallel(&pipeline), bill);
        assert_refused(&pipeline, start(service), "read committed");
    }
}

#[test]
fn parallel_keys_are_refused_on_sqlite_and_mysql() {
    async fn bill_in_sqlite(_: Message<i64>, _: &mut sqlite::Tx) -> Result<()> {
        Ok(())
    }
    let Some(pipeline) = pipeline_with(&[]) else { return };

    let Some(file) = Database::new(Dialect::Sqlite) else { return };
    let service = pipeline.service(&[("DATABASE_URL", &file.url)]);
    assert_refused(&pipeline, start(service.on(parallel(&pipeline), bill_in_sqlite)), "postgresql");

    let Some(mariadb) = Database::new(Dialect::Mysql) else { return };
    let service = pipeline.service(&[("DATABASE_URL", &mariadb.url)]);
    assert_refused(&pipeline, start(service.on(parallel(&pipeline), bill_in_mysql)), "postgresql");
}

/// Creates a role that may only insert bills, and returns its name and its URL.
fn new_role(pipeline: &Pipeline) -> (String, String) {
    let role = unique_name("billing");
    pipeline.db.sql(&format!(
        "CREATE ROLE {role} LOGIN; GRANT INSERT ON bills TO {role}; REVOKE CREATE ON SCHEMA public FROM PUBLIC"
    ));

    let url = pipeline.db.url.replace("tenure@", &format!("{role}@"));
    (role, url)
}

/// Leaves markers beyond a failing record, and has a service without the option finish the partition.
fn leave_markers_and_remove_them(pipeline: &Pipeline, url: &str) {
    let service = || pipeline.service(&[("DATABASE_URL", url)]);
    pipeline.db.sql("TRUNCATE bills; ALTER TABLE bills ADD CONSTRAINT down CHECK (cents <> 10)");
    produce(pipeline, &[("down", 10), ("a", 20), ("b", -1), ("b", 30)]);

    let with_option = start(service().on(parallel(pipeline), bill));
    pipeline.db.reaches(BILLS, "20 30");
    pipeline.db.reaches("SELECT count(*) FROM tenure_fence_done", "1");
    with_option.stop();

    pipeline.db.sql("ALTER TABLE bills DROP CONSTRAINT down");
    let _without_option = start(service().on(&*pipeline.name, bill));
    pipeline.db.reaches(OFFSET, &pipeline.kafka.end_offset(&pipeline.name, 0).to_string());
    pipeline.db.reaches("SELECT count(*) FROM tenure_fence_done", "0");
    assert_eq!(pipeline.db.sql(BILLS), "10 20 30");
}

#[test]
fn role_without_privileges_runs_parallel_keys_after_the_printed_sql() {
    let Some(pipeline) = pipeline_with(&[]) else { return };
    let (_, url) = new_role(&pipeline);

    let error =
        start(pipeline.service(&[("DATABASE_URL", &url)]).on(parallel(&pipeline), bill)).error();
    let (_, sql) = error.split_once("run this SQL:").unwrap_or_else(|| panic!("{error}"));
    pipeline.db.sql(sql);

    leave_markers_and_remove_them(&pipeline, &url);
}

#[test]
fn role_that_may_not_upgrade_the_fence_needs_the_named_command_only_for_parallel_keys() {
    let Some(pipeline) = pipeline_with(&[("a", 1)]) else { return };
    let (role, url) = new_role(&pipeline);
    let service = || pipeline.service(&[("DATABASE_URL", &url)]);
    pipeline.db.sql(&format!(
        "{FENCE_0_1_7}; RESET ALL; {}; \
         GRANT SELECT, INSERT, UPDATE ON tenure_fence, tenure_fence_leader_epoch TO {role}; \
         GRANT SELECT, INSERT, DELETE ON tenure_dead_letter TO {role}; {}",
        tables::DEAD_LETTERS,
        tables::DEFERRED
    ));

    let without_option = start(service().on(&*pipeline.name, bill));
    pipeline.db.reaches(BILLS, "1");
    without_option.stop();
    assert_eq!(pipeline.db.sql("SELECT tenure_fence_version()"), "6");

    let error = start(service().on(parallel(&pipeline), bill)).error();
    assert!(error.contains(COMMAND), "{error}");
    let printed = Command::new(tenure_bin()).args(COMMAND.split(' ').skip(1)).output().unwrap();
    assert!(printed.status.success(), "{printed:?}");
    pipeline.db.sql(&String::from_utf8(printed.stdout).unwrap());

    leave_markers_and_remove_them(&pipeline, &url);
}
