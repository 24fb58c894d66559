//! Commands that move or end a group's position, and the rows that they could leave behind.

use tenure::Transaction;
use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::pipeline::{Dialect, Pipeline};
use tenure_sink_postgres::tables;

use super::letters::{LETTERS, accept};
use super::unselected::{DIALECTS, ignore, pipeline_on, reaches_offset, store, with_transaction};
use super::{DEFERRED, MAKE_DUE, bill_later};
use crate::embedded::{BILLS, Embed, RUNTIME, bills_pipeline, eventually, start};

const OLD_ROWS: &str = "1 deferred record, 1 dead letter";

/// Requires the exit code of a command in which `@` stands for the group, and returns all its output.
#[track_caller]
fn run(pipeline: &Pipeline, command: &str, code: i32) -> String {
    // The `@` of a URL stays.
    let line = format!("{command} --timeout-ms 60s").replace(" @", &format!(" {}", pipeline.name));
    let output = pipeline.cluster.tenure(&Vec::from_iter(line.split(' ')));
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{command}: {text}");
    text
}

fn migration(pipeline: &Pipeline, command: &str) -> String {
    format!("{command} --home {} --kafka {} --apply", pipeline.db.url, pipeline.kafka.bootstrap())
}

fn service_of<X: Transaction>(pipeline: &Pipeline, group: &str) -> Service<X> {
    Service::new(pipeline.settings(group, &[]))
}

/// Leaves a deferred record at offset 0, a letter at offset 1, and no running service.
fn pipeline_with_rows(dialect: Dialect) -> Option<Pipeline> {
    let pipeline = pipeline_on(dialect, 1)?;
    with_transaction!(dialect, store(&pipeline, 0, &["defer", "reject"]));
    Some(pipeline)
}

/// Adds a row to the outbox that has waited for an hour.
fn publish(pipeline: &Pipeline, group: &str) {
    pipeline.db.sql(tables::OUTBOX);
    pipeline.db.sql(&format!(
        "INSERT INTO tenure_outbox (group_name, topic, header_names, header_values, published_at) \
         VALUES ('{group}', 'invoices', '{{}}', '{{}}', now() - interval '1 hour')"
    ));
}

#[test]
fn export_stops_at_stored_records_and_a_rename_carries_them_on_every_database() {
    fn handle_as<X: Transaction>(pipeline: &Pipeline, group: &str) {
        let running =
            start(service_of::<X>(pipeline, group).on(Topic::raw(&pipeline.name), ignore));
        pipeline.db.sql(MAKE_DUE);
        pipeline.db.reaches(DEFERRED, "");
        running.stop();
    }

    for dialect in DIALECTS {
        let Some(pipeline) = pipeline_with_rows(dialect) else { return };
        let export = migration(&pipeline, "export-kafka-group @ --kafka-group @-rename");
        let refusal = run(&pipeline, &export, 1);
        assert!(refusal.contains(OLD_ROWS), "{dialect:?}: {refusal}");

        run(&pipeline, &format!("{export} --move-rows-to @-new"), 0);
        let import = "import-kafka-group @-rename --group @-new --topic @";
        run(&pipeline, &migration(&pipeline, import), 0);
        let group = format!("{}-new", pipeline.name);
        with_transaction!(dialect, handle_as(&pipeline, &group));

        let letters = pipeline.db.sql("SELECT group_name, record_offset FROM tenure_dead_letter");
        assert_eq!(letters, format!("{group}|1"));
    }
}

#[test]
fn export_stops_at_outbox_rows_and_never_moves_them() {
    let Some(pipeline) = pipeline_with_rows(Dialect::Postgres) else { return };
    publish(&pipeline, &pipeline.name);
    let export = migration(&pipeline, "export-kafka-group @");
    let groups =
        "SELECT group_name FROM tenure_outbox UNION SELECT group_name FROM tenure_deferred";

    for options in ["", " --move-rows-to @-new"] {
        assert!(run(&pipeline, &format!("{export}{options}"), 1).contains("1 outbox row"));
    }
    assert!(run(&pipeline, &format!("{export} --leave-rows"), 0).contains("1 outbox row"));
    assert_eq!(pipeline.db.sql(groups), pipeline.name);
}

#[test]
fn letter_of_a_partition_that_its_new_group_has_never_read_can_be_retried() {
    let Some(pipeline) = pipeline_with_rows(Dialect::Postgres) else { return };
    pipeline.db.sql("UPDATE tenure_dead_letter SET group_name = 'renamed'");

    let service = service_of::<Tx>(&pipeline, "renamed").on(Topic::raw(&pipeline.name), ignore);
    let report = RUNTIME.block_on(async { service.dead_letters().await?.retry_all().await });
    assert_eq!((report.unwrap().handled, &*pipeline.db.sql(LETTERS)), (1, ""));
}

#[test]
fn delete_stops_at_stored_rows_or_says_that_it_has_not_checked() {
    let Some(pipeline) = pipeline_with_rows(Dialect::Postgres) else { return };
    let database = format!("--database {}", pipeline.db.url);

    for command in ["delete topic @ @ -r test", "delete group @ -r test"] {
        let unchecked = run(&pipeline, &format!("{command} --dry-run"), 0);
        assert!(unchecked.contains("not checked: deferred records"), "{unchecked}");
        assert!(run(&pipeline, &format!("{command} {database}"), 1).contains(OLD_ROWS));
    }

    let elsewhere = pipeline_on(Dialect::Postgres, 1).unwrap();
    store::<Tx>(&elsewhere, 0, &["reject"]);
    let wrong =
        run(&pipeline, &format!("delete group @ -r test --database {}", elsewhere.db.url), 1);
    assert!(wrong.contains("has no offset"), "{wrong}");

    let leaving = format!("delete group @ -r test {database} --leave-rows");
    assert!(run(&pipeline, &leaving, 0).contains(OLD_ROWS));
    assert_eq!([pipeline.db.sql(DEFERRED), pipeline.db.sql(LETTERS)], ["0", "1"]);
}

#[test]
fn offset_commands_name_stored_rows_or_say_that_they_have_not_checked() {
    let Some(pipeline) = pipeline_with_rows(Dialect::Postgres) else { return };

    let exported = run(&pipeline, &format!("offsets export @ --sink {}", pipeline.db.url), 0);
    assert!(exported.contains(OLD_ROWS), "{exported}");
    for command in ["offsets export @", "offsets reset @ --to latest -r test"] {
        let text = run(&pipeline, command, 0);
        assert!(text.contains("not checked: deferred records"), "{text}");
    }
}

#[test]
fn replay_returns_to_a_deferred_record_that_the_selected_release_has_handled() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let release = |version| pipeline.service::<Tx>(&[("TENURE_LABELS", version)]);
    pipeline.produce(0, &["1", "-2", "3"]);
    let first = start(release("version=1").on(&*pipeline.name, bill_later));
    pipeline.db.reaches(BILLS, "1 3");
    first.stop();

    let faulty = start(release("version=2").on(&*pipeline.name, accept));
    pipeline.db.sql(MAKE_DUE);
    pipeline.produce(0, &["4"]);
    pipeline.db.reaches(BILLS, "-2 1 3 4");
    faulty.stop();

    let replay = "replay @ --label version=2 -r test";
    let unchecked = run(&pipeline, &format!("{replay} --dry-run"), 0);
    assert!(unchecked.contains("not checked: deferred records"), "{unchecked}");

    pipeline.db.sql("TRUNCATE bills");
    let _fixed = start(release("version=3").on(&*pipeline.name, accept));
    let replay = format!("{replay} --database {}", pipeline.db.url);
    run(&pipeline, &replay, 0);
    pipeline.db.reaches(BILLS, "-2 3 4");
    assert!(run(&pipeline, &replay, 1).contains("NOTHING_TO_DO"));
}

#[test]
fn replay_finds_a_release_that_has_handled_only_stored_records_on_every_database() {
    fn handle<X: Transaction>(pipeline: &Pipeline) {
        let service = pipeline.service::<X>(&[("TENURE_LABELS", "version=2")]);
        let running = start(service.on(Topic::raw(&pipeline.name), ignore));
        // Two transactions, so that the second widens what the first has noted.
        for (offset, left) in [(2, "1"), (1, "")] {
            pipeline.db.sql(&format!("{MAKE_DUE} WHERE record_offset = {offset}"));
            pipeline.db.reaches(DEFERRED, left);
        }
        running.stop();

        pipeline.produce(0, &["later"]);
        let next = start(pipeline.service::<X>(&[]).on(Topic::raw(&pipeline.name), ignore));
        reaches_offset(pipeline, 5);
        next.stop();
    }

    for dialect in DIALECTS {
        let Some(pipeline) = pipeline_on(dialect, 1) else { return };
        with_transaction!(dialect, store(&pipeline, 0, &["reject", "defer", "defer", "reject"]));
        with_transaction!(dialect, handle(&pipeline));

        let replay = format!("replay @ -r test --dry-run -o json --database {}", pipeline.db.url);
        let output = run(&pipeline, &format!("{replay} --label version=2"), 0);
        let (found, database) = output.split_once("note: stored records are read from").unwrap();
        assert!(database.contains(&pipeline.db.name), "{output}");

        let found: serde_json::Value = serde_json::from_str(found).unwrap();
        let figures = ["to", "records", "records_of_others"];
        assert_eq!(figures.map(|key| &found["partitions"][0][key]), [1, 2, 2], "{found}");
        run(&pipeline, &format!("{replay} --label version=3"), 1);
    }
}

#[test]
fn why_names_the_rows_of_a_stopped_group_and_of_an_undeclared_topic() {
    let Some(pipeline) = pipeline_with_rows(Dialect::Postgres) else { return };
    let group = format!("{}-new", pipeline.name);
    publish(&pipeline, &group);
    let settings = pipeline.settings(&group, &[("TENURE_RESET_POLICY", "earliest")]);
    let _running = start(Service::<Tx>::new(settings).on(Topic::raw(&pipeline.name), ignore));

    let why = pipeline.why_of_shows("@-new", "no process serves");
    assert!(why.contains(&format!("group {}: {OLD_ROWS}", pipeline.name)), "{why}");
    assert!(why.contains("topic invoices: 1 outbox row"), "{why}");

    // Rows that are not overdue are a notice, and a running group serves its own.
    let diagnosis =
        || pipeline.cluster.describe(&group).unwrap().diagnosis.map(|found| found.problem);
    assert_eq!(diagnosis().unwrap(), "rows-unserved");
    pipeline.db.sql("DELETE FROM tenure_outbox");
    eventually(diagnosis, |problem| problem.as_deref() == Some("rows-left"));
    let _old = start(pipeline.service::<Tx>(&[]).on(Topic::raw(&pipeline.name), ignore));
    eventually(diagnosis, Option::is_none);
}
