//! Commands that move or end a group's position, and the rows that they could leave behind.

use tenure::Transaction;
use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::pipeline::Dialect;
use tenure_sink_postgres::tables;

use super::letters::{LETTERS, accept};
use super::unselected::{DIALECTS, ignore, reaches_offset, store, with_transaction, world_on};
use super::{DEFERRED, MAKE_DUE, bill_later};
use crate::world::{BILLS, RUNTIME, World, eventually, start};

const OLD_ROWS: &str = "1 deferred record, 1 dead letter";

/// Requires the exit code of a command in which `@` stands for the group, and returns all its output.
#[track_caller]
fn run(world: &World, command: &str, code: i32) -> String {
    // The `@` of a URL stays.
    let line = format!("{command} --timeout-ms 60s").replace(" @", &format!(" {}", world.name));
    let output = world.cluster.tenure(&Vec::from_iter(line.split(' ')));
    let text = String::from_utf8([output.stdout, output.stderr].concat()).unwrap();
    assert_eq!(output.status.code(), Some(code), "{command}: {text}");
    text
}

fn migration(world: &World, command: &str) -> String {
    format!("{command} --home {} --kafka {} --apply", world.db.url, world.kafka.bootstrap())
}

fn service_of<X: Transaction>(world: &World, group: &str) -> Service<X> {
    let lookup = |name: &str| Some(world.variables().into_iter().find(|(key, _)| *key == name)?.1);
    Service::new(Settings::from_variables(group, lookup).unwrap())
}

/// Leaves a deferred record at offset 0, a letter at offset 1, and no running service.
fn world_with_rows(dialect: Dialect) -> Option<World> {
    let world = world_on(dialect, 1)?;
    with_transaction!(dialect, store(&world, 0, &["defer", "reject"]));
    Some(world)
}

/// Adds a row to the outbox that has waited for an hour.
fn publish(world: &World, group: &str) {
    world.db.sql(tables::OUTBOX);
    world.db.sql(&format!(
        "INSERT INTO tenure_outbox (group_name, topic, header_names, header_values, published_at) \
         VALUES ('{group}', 'invoices', '{{}}', '{{}}', now() - interval '1 hour')"
    ));
}

#[test]
fn export_stops_at_stored_records_and_a_rename_carries_them_on_every_database() {
    fn handle_as<X: Transaction>(world: &World, group: &str) {
        let running = start(service_of::<X>(world, group).on(Topic::raw(&world.name), ignore));
        world.db.sql(MAKE_DUE);
        world.db.reaches(DEFERRED, "");
        running.stop();
    }

    for dialect in DIALECTS {
        let Some(world) = world_with_rows(dialect) else { return };
        let export = migration(&world, "export-kafka-group @ --kafka-group @-rename");
        let refusal = run(&world, &export, 1);
        assert!(refusal.contains(OLD_ROWS), "{dialect:?}: {refusal}");

        run(&world, &format!("{export} --move-rows-to @-new"), 0);
        let import = "import-kafka-group @-rename --group @-new --topic @";
        run(&world, &migration(&world, import), 0);
        let group = format!("{}-new", world.name);
        with_transaction!(dialect, handle_as(&world, &group));

        let letters = world.db.sql("SELECT group_name, record_offset FROM tenure_dead_letter");
        assert_eq!(letters, format!("{group}|1"));
    }
}

#[test]
fn export_stops_at_outbox_rows_and_never_moves_them() {
    let Some(world) = world_with_rows(Dialect::Postgres) else { return };
    publish(&world, &world.name);
    let export = migration(&world, "export-kafka-group @");
    let groups =
        "SELECT group_name FROM tenure_outbox UNION SELECT group_name FROM tenure_deferred";

    for options in ["", " --move-rows-to @-new"] {
        assert!(run(&world, &format!("{export}{options}"), 1).contains("1 outbox row"));
    }
    assert!(run(&world, &format!("{export} --leave-rows"), 0).contains("1 outbox row"));
    assert_eq!(world.db.sql(groups), world.name);
}

#[test]
fn letter_of_a_partition_that_its_new_group_has_never_read_can_be_retried() {
    let Some(world) = world_with_rows(Dialect::Postgres) else { return };
    world.db.sql("UPDATE tenure_dead_letter SET group_name = 'renamed'");

    let service = service_of::<Tx>(&world, "renamed").on(Topic::raw(&world.name), ignore);
    let report = RUNTIME.block_on(async { service.dead_letters().await?.retry_all().await });
    assert_eq!((report.unwrap().handled, &*world.db.sql(LETTERS)), (1, ""));
}

#[test]
fn delete_stops_at_stored_rows_or_says_that_it_has_not_checked() {
    let Some(world) = world_with_rows(Dialect::Postgres) else { return };
    let database = format!("--database {}", world.db.url);

    for command in ["delete topic @ @ -r test", "delete group @ -r test"] {
        let unchecked = run(&world, &format!("{command} --dry-run"), 0);
        assert!(unchecked.contains("not checked: deferred records"), "{unchecked}");
        assert!(run(&world, &format!("{command} {database}"), 1).contains(OLD_ROWS));
    }

    let elsewhere = world_on(Dialect::Postgres, 1).unwrap();
    store::<Tx>(&elsewhere, 0, &["reject"]);
    let wrong = run(&world, &format!("delete group @ -r test --database {}", elsewhere.db.url), 1);
    assert!(wrong.contains("has no offset"), "{wrong}");

    let leaving = format!("delete group @ -r test {database} --leave-rows");
    assert!(run(&world, &leaving, 0).contains(OLD_ROWS));
    assert_eq!([world.db.sql(DEFERRED), world.db.sql(LETTERS)], ["0", "1"]);
}

#[test]
fn offset_commands_name_stored_rows_or_say_that_they_have_not_checked() {
    let Some(world) = world_with_rows(Dialect::Postgres) else { return };

    let exported = run(&world, &format!("offsets export @ --sink {}", world.db.url), 0);
    assert!(exported.contains(OLD_ROWS), "{exported}");
    for command in ["offsets export @", "offsets reset @ --to latest -r test"] {
        let text = run(&world, command, 0);
        assert!(text.contains("not checked: deferred records"), "{text}");
    }
}

#[test]
fn replay_returns_to_a_deferred_record_that_the_selected_release_has_handled() {
    let Some(world) = World::new(1) else { return };
    let release = |version| world.service::<Tx>(&[("TENURE_LABELS", version)]);
    world.produce(0, &["1", "-2", "3"]);
    let first = start(release("version=1").on(&*world.name, bill_later));
    world.db.reaches(BILLS, "1 3");
    first.stop();

    let faulty = start(release("version=2").on(&*world.name, accept));
    world.db.sql(MAKE_DUE);
    world.produce(0, &["4"]);
    world.db.reaches(BILLS, "-2 1 3 4");
    faulty.stop();

    let replay = "replay @ --label version=2 -r test";
    let unchecked = run(&world, &format!("{replay} --dry-run"), 0);
    assert!(unchecked.contains("not checked: deferred records"), "{unchecked}");

    world.db.sql("TRUNCATE bills");
    let _fixed = start(release("version=3").on(&*world.name, accept));
    let replay = format!("{replay} --database {}", world.db.url);
    run(&world, &replay, 0);
    world.db.reaches(BILLS, "-2 3 4");
    assert!(run(&world, &replay, 1).contains("NOTHING_TO_DO"));
}

#[test]
fn replay_finds_a_release_that_has_handled_only_stored_records_on_every_database() {
    fn handle<X: Transaction>(world: &World) {
        let service = world.service::<X>(&[("TENURE_LABELS", "version=2")]);
        let running = start(service.on(Topic::raw(&world.name), ignore));
        // Two transactions, so that the second widens what the first has noted.
        for (offset, left) in [(2, "1"), (1, "")] {
            world.db.sql(&format!("{MAKE_DUE} WHERE record_offset = {offset}"));
            world.db.reaches(DEFERRED, left);
        }
        running.stop();

        world.produce(0, &["later"]);
        let next = start(world.service::<X>(&[]).on(Topic::raw(&world.name), ignore));
        reaches_offset(world, 5);
        next.stop();
    }

    for dialect in DIALECTS {
        let Some(world) = world_on(dialect, 1) else { return };
        with_transaction!(dialect, store(&world, 0, &["reject", "defer", "defer", "reject"]));
        with_transaction!(dialect, handle(&world));

        let replay = format!("replay @ -r test --dry-run -o json --database {}", world.db.url);
        let found = run(&world, &format!("{replay} --label version=2"), 0);
        let found: serde_json::Value = serde_json::from_str(&found).unwrap();
        let figures = ["to", "records", "records_of_others"];
        assert_eq!(figures.map(|key| &found["partitions"][0][key]), [1, 2, 2], "{found}");
        run(&world, &format!("{replay} --label version=3"), 1);
    }
}

#[test]
fn why_names_the_rows_of_a_stopped_group_and_of_an_undeclared_topic() {
    let Some(world) = world_with_rows(Dialect::Postgres) else { return };
    let group = format!("{}-new", world.name);
    publish(&world, &group);
    let _running = start(service_of::<Tx>(&world, &group).on(Topic::raw(&world.name), ignore));

    let why = world.why_of_shows("@-new", "no process serves");
    assert!(why.contains(&format!("group {}: {OLD_ROWS}", world.name)), "{why}");
    assert!(why.contains("topic invoices: 1 outbox row"), "{why}");

    // Rows that are not overdue are a notice, and a running group serves its own.
    let diagnosis = || world.cluster.describe(&group).unwrap().diagnosis.map(|found| found.problem);
    assert_eq!(diagnosis().unwrap(), "rows-unserved");
    world.db.sql("DELETE FROM tenure_outbox");
    eventually(diagnosis, |problem| problem.as_deref() == Some("rows-left"));
    let _old = start(world.service::<Tx>(&[]).on(Topic::raw(&world.name), ignore));
    eventually(diagnosis, Option::is_none);
}
