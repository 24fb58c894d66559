//! Stored records that no handler selects, or whose partition or topic is gone.

use tenure::prelude::*;
use tenure::testing::Drill;
use tenure::{Transaction, mysql, postgres, sqlite};
use tenure_harness::pipeline::{Database, Dialect, Pipeline};

use super::letters::{LETTERS, letters, listed};
use super::{DEFERRED, HOUR, MAKE_DUE};
use crate::embedded::{Embed, RUNTIME, bills_pipeline, eventually, start};

pub(super) const DIALECTS: [Dialect; 3] = [Dialect::Postgres, Dialect::Mysql, Dialect::Sqlite];

/// Calls a function with the transaction type of a dialect.
macro_rules! with_transaction {
    ($dialect:expr, $function:ident($($argument:expr),*)) => {
        match $dialect {
            Dialect::Postgres => $function::<tenure::postgres::Tx>($($argument),*),
            Dialect::Mysql => $function::<tenure::mysql::Tx>($($argument),*),
            Dialect::Sqlite => $function::<tenure::sqlite::Tx>($($argument),*),
        }
    };
}
pub(super) use with_transaction;

pub(super) fn pipeline_on(dialect: Dialect, partition_count: u16) -> Option<Pipeline> {
    Pipeline::new(Database::new(dialect)?, partition_count)
}

pub(super) async fn ignore<X>(_: Message, _: &mut X) -> Result<()> {
    Ok(())
}

/// Defers the value `defer`, and rejects any other.
fn storing(topic: &str) -> Topic<()> {
    Topic::decoded(topic, |record: Message| async move {
        Err(if record.payload() == Some(b"defer") { retry_after(HOUR) } else { reject("invalid") })
    })
}

fn selecting_nothing(topic: &str) -> Topic<()> {
    Topic::raw(topic).when_header("type", "order.v2")
}

/// Stores each value in a partition, and leaves no running service.
pub(super) fn store<X: Transaction>(pipeline: &Pipeline, partition: i32, values: &[&str]) {
    pipeline.produce(partition, values);
    let running = start(pipeline.service::<X>(&[]).on(storing(&pipeline.name), ignore));
    reaches_offset(pipeline, values.len());
    running.stop();
}

pub(super) fn reaches_offset(pipeline: &Pipeline, offset: usize) {
    let committed = || {
        let partitions = pipeline.cluster.describe(&pipeline.name).ok()?.partitions;
        partitions.iter().filter_map(|info| info.committed).max()
    };
    eventually(committed, |committed| *committed == Some(offset as u64));
}

#[test]
fn due_record_that_no_handler_selects_becomes_a_letter_on_every_database() {
    fn check<X: Transaction>(pipeline: &Pipeline) {
        store::<X>(pipeline, 0, &["defer", "defer"]);
        pipeline.db.sql(MAKE_DUE);

        let variables = [("TENURE_DEAD_LETTERS_IN_A_ROW", "1")];
        let service =
            pipeline.service::<X>(&variables).on(selecting_nothing(&pipeline.name), ignore);
        let running = start(service);
        pipeline.db.reaches(DEFERRED, "");
        assert_eq!(pipeline.db.sql(LETTERS), "0 1");
        let reasons = pipeline.db.sql("SELECT DISTINCT reason FROM tenure_dead_letter");
        assert_eq!(reasons, r#"no handler selects the record; details: header "type" is absent"#);
        running.stop();
    }

    for dialect in DIALECTS {
        let Some(pipeline) = pipeline_on(dialect, 1) else { return };
        with_transaction!(dialect, check(&pipeline));
    }
}

#[test]
fn letter_that_an_operator_retries_and_no_handler_selects_returns_to_the_list() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    store::<postgres::Tx>(&pipeline, 0, &["reject"]);
    letters(&pipeline, "retry", &["--all", "-r", "test"]);

    let service =
        pipeline.service::<postgres::Tx>(&[]).on(selecting_nothing(&pipeline.name), ignore);
    let _running = start(service);
    pipeline.db.reaches(DEFERRED, "");
    assert_eq!(listed(&pipeline, &["--matching", "no handler selects"]).len(), 1);
}

#[test]
fn retry_in_code_keeps_a_letter_that_no_handler_selects_on_every_database() {
    macro_rules! retry {
        ($db:expr, $tx:ty) => {
            RUNTIME.block_on(async {
                let service = |topic: Topic<()>| {
                    let mut settings = Settings::new("billing").unwrap();
                    settings.database_url = Some($db.url.clone());
                    Service::<$tx>::new(settings).on(topic, ignore)
                };
                let drill = Drill::new(&$db.url).send("orders", "", "reject");
                drill.run(service(storing("orders"))).await.unwrap();

                let letters = service(selecting_nothing("orders")).dead_letters().await.unwrap();
                let id = letters.list(1).await.unwrap().remove(0).id;
                (letters.retry(&id).await, letters.retry_all().await.unwrap())
            })
        };
    }

    for dialect in DIALECTS {
        let Some(db) = Database::new(dialect) else { return };
        let (one, all) = match dialect {
            Dialect::Postgres => retry!(db, postgres::Tx),
            Dialect::Mysql => retry!(db, mysql::Tx),
            Dialect::Sqlite => retry!(db, sqlite::Tx),
        };
        assert_eq!((db.sql(LETTERS), all.handled), ("0".into(), 0), "{dialect:?}");
        assert!(one.unwrap_err().to_string().contains("no handler selects"));
        assert!(all.failed[0].1.contains("no handler selects"), "{all:?}");
    }
}

#[test]
fn reset_over_stored_records_that_no_handler_selects_keeps_them() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    store::<postgres::Tx>(&pipeline, 0, &["defer", "reject"]);
    pipeline.db.sql("UPDATE tenure_fence SET next_offset = 0");

    let service =
        pipeline.service::<postgres::Tx>(&[]).on(selecting_nothing(&pipeline.name), ignore);
    let _running = start(service);
    pipeline.db.reaches("SELECT next_offset FROM tenure_fence", "2");
    assert_eq!([pipeline.db.sql(DEFERRED), pipeline.db.sql(LETTERS)], ["0", "1"]);
}

#[test]
fn stored_record_outlives_another_one_that_has_taken_its_offset() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    store::<postgres::Tx>(&pipeline, 0, &["defer", "reject", "reject"]);
    // As after a log truncation, two rows hold older records than the log has at their offsets.
    pipeline.db.sql(
        "UPDATE tenure_deferred SET timestamp_ms = 1; UPDATE tenure_fence SET next_offset = 0; \
         UPDATE tenure_dead_letter SET timestamp_ms = 1 WHERE record_offset = 1",
    );

    let _running =
        start(pipeline.service::<postgres::Tx>(&[]).on(Topic::raw(&pipeline.name), ignore));
    pipeline.db.reaches("SELECT next_offset FROM tenure_fence", "3");
    assert_eq!([pipeline.db.sql(DEFERRED), pipeline.db.sql(LETTERS)], ["0", "1"]);
}

#[test]
fn without_dead_letters_a_record_that_no_handler_selects_stays_deferred_and_is_reported() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    store::<postgres::Tx>(&pipeline, 0, &["defer"]);
    pipeline.db.sql(MAKE_DUE);

    let service = pipeline.service::<postgres::Tx>(&[("TENURE_DEAD_LETTERS_IN_A_ROW", "0")]);
    let _running = start(service.on(selecting_nothing(&pipeline.name), ignore));
    pipeline.db.reaches("SELECT count(*) FROM tenure_deferred WHERE NOT has_failed", "0");
    assert_eq!(pipeline.db.sql(DEFERRED), "0");
    pipeline.why_shows("no handler selects the record");
}

#[test]
fn stored_records_of_a_partition_that_is_gone_become_letters_on_every_database() {
    fn restart<X: Transaction>(pipeline: &Pipeline) -> crate::embedded::Running {
        store::<X>(pipeline, 1, &["defer", "defer"]);
        pipeline.kafka.delete_topic(&pipeline.name);
        pipeline.kafka.create_topic(&pipeline.name, 1);
        pipeline.db.sql(&format!("{MAKE_DUE} WHERE record_offset = 0"));
        start(pipeline.service::<X>(&[]).on(Topic::raw(&pipeline.name), ignore))
    }

    // The services wait for their first check together.
    let mut all = Vec::new();
    for dialect in DIALECTS {
        let Some(pipeline) = pipeline_on(dialect, 2) else { return };
        all.push((with_transaction!(dialect, restart(&pipeline)), pipeline));
    }

    for (running, pipeline) in all {
        pipeline.db.reaches(DEFERRED, "1");
        let letters = pipeline.db.sql("SELECT record_offset, reason FROM tenure_dead_letter");
        assert!(letters.starts_with("0|the partition no longer exists"), "{letters}");
        running.stop();
    }
}

#[test]
fn stored_records_of_a_topic_become_letters_once_no_member_reads_it() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    store::<postgres::Tx>(&pipeline, 0, &["defer", "reject", "defer"]);
    pipeline.operate("pause @ @/0");
    let reader =
        start(pipeline.service::<postgres::Tx>(&[]).on(Topic::raw(&pipeline.name), ignore));
    let members = || pipeline.cluster.describe(&pipeline.name).unwrap().members.len();
    eventually(members, |count| *count == 1);

    // The row of a topic that no member reads shows that the second member has examined all rows.
    letters(&pipeline, "retry", &["--all", "-r", "test"]);
    pipeline.db.sql(MAKE_DUE);
    pipeline.db.sql("UPDATE tenure_deferred SET topic = 'retired' WHERE record_offset = 2");
    let other = pipeline.kafka.new_topic("other", 1);
    let _running = start(pipeline.service::<postgres::Tx>(&[]).on(Topic::raw(other), ignore));
    pipeline.db.reaches(LETTERS, "2");
    assert_eq!(pipeline.db.sql(DEFERRED), "0 1");

    reader.stop();
    pipeline.db.reaches(DEFERRED, "");
    assert_eq!(listed(&pipeline, &["--matching", "no member reads the topic"]).len(), 3);
}
