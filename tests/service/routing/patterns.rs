//! Handlers for the topics that a pattern matches.

use std::time::Duration;

use tenure::prelude::*;
use tenure::testing::Drill;
use tenure::{postgres, sqlite};

use crate::embedded::{BILLS, Embed, RUNTIME, SCHEMA, bill, bills_pipeline, start};

#[test]
fn name_precedes_the_patterns_and_conditions_fall_through() {
    async fn add(cents: Message<i64>, tx: &mut sqlite::Tx, amount: i64) -> Result<()> {
        tx.execute("INSERT INTO bills VALUES (?1)", [amount + *cents]).await?;
        Ok(())
    }

    let service = Service::new(Settings::new("billing").unwrap())
        .schema(SCHEMA)
        .with_state(100)
        .on(r"^orders\.\d+$", add)
        .with_state(200)
        .on("^orders", add)
        .with_state(300)
        .on(Topic::json("orders.7").when_header("type", "rush"), add);

    let drill = Drill::new("sqlite::memory:")
        .send("orders.1", "", "1")
        .send("orders.eu", "", "2")
        .send("orders.7", "", "3")
        .header("type", "rush")
        .send("orders.7", "", "4");
    RUNTIME.block_on(drill.expect(BILLS, "101\n104\n202\n303").run(service)).unwrap();
}

#[test]
fn later_topics_are_read_from_their_start_and_an_output_is_never_read() {
    async fn forward(cents: Message<i64>, tx: &mut postgres::Tx, output: String) -> Result<()> {
        if *cents == 3 && cents.attempt() == 1 {
            return Err(retry_after(Duration::ZERO));
        }
        tx.execute("INSERT INTO bills VALUES ($1)", &[cents.value()]).await?;
        Ok(tx.publish(&output, "key", &(*cents * 100)).await?)
    }

    let Some(pipeline) = bills_pipeline(1) else { return };
    let [output, first, second] = ["out", "eu", "us"].map(|end| format!("{}.{end}", pipeline.name));
    pipeline.kafka.create_topic(&output, 1);
    let settings = [("TENURE_TOPICS_INTERVAL", "200ms")];
    let service = pipeline.service(&settings).publishes(&output).with_state(output.clone());
    let running = start(service.on(format!(r"^{}\.", pipeline.name), forward));

    pipeline.produce(0, &["9"]);
    pipeline.kafka.create_topic(&first, 1);
    pipeline.kafka.produce(&first, 0, &["1"]);
    pipeline.db.reaches(BILLS, "1");
    pipeline.db.reaches("SELECT count(*) FROM tenure_outbox", "0");

    // The lookup that finds this topic also lists the output, which has a record by now.
    pipeline.kafka.create_topic(&second, 2);
    pipeline.kafka.produce(&second, 1, &["2", "3"]);
    pipeline.db.reaches(BILLS, "1 2 3");
    running.stop();

    let read =
        format!("SELECT count(*) FROM tenure_fence WHERE resource LIKE '{}/%'", pipeline.name);
    assert_eq!((pipeline.db.sql(&read), pipeline.db.sql(BILLS)), ("3".into(), "1 2 3".into()));
}

#[test]
fn topic_that_appears_while_no_process_runs_is_read_from_its_start_under_latest() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let [old, new] = ["old", "new"].map(|end| format!("{}.{end}", pipeline.name));
    pipeline.kafka.create_topic(&old, 1);
    pipeline.kafka.produce(&old, 0, &["1"]);
    let run = || {
        let service = pipeline.service(&[("TENURE_RESET_POLICY", "latest")]);
        start(service.schema(SCHEMA).on(format!(r"^{}\.", pipeline.name), bill))
    };
    let first = run();
    pipeline.db.reaches("SELECT count(*) FROM pg_tables WHERE tablename = 'tenure_fence'", "1");
    pipeline.db.reaches("SELECT max(next_offset) FROM tenure_fence", "1");
    first.stop();

    pipeline.kafka.create_topic(&new, 1);
    pipeline.kafka.produce(&new, 0, &["2"]);
    let _second = run();

    pipeline.db.reaches(BILLS, "2");
}

#[test]
fn first_topic_of_a_pattern_is_read_from_its_start_by_a_later_process() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let run = || {
        let service = pipeline.service(&[("TENURE_RESET_POLICY", "latest")]);
        start(service.on(format!(r"^{}\.", pipeline.name), bill))
    };
    let first = run();
    pipeline.why_shows("no topic matches its patterns");
    first.stop();

    let topic = format!("{}.first", pipeline.name);
    pipeline.kafka.create_topic(&topic, 1);
    pipeline.kafka.produce(&topic, 0, &["1"]);
    let _second = run();

    pipeline.db.reaches(BILLS, "1");
}
