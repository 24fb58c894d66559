//! Which messages share a transaction, and what a message's own transaction contains.

use std::sync::{Arc, Mutex};

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure::testing::Drill;
use tenure_harness::pipeline::driver::PARALLEL;

use crate::embedded::{Embed, RUNTIME, bill, bills_database, bills_pipeline, start};

const INSERT: &str = "INSERT INTO bills VALUES ($1)";

/// The number of bills, and of the transactions that have written them.
const COUNTS: &str = "SELECT count(*) || '/' || count(DISTINCT xmin::text) FROM bills";

async fn queue_bill(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
    Ok(tx.queue(INSERT, &[cents.value()]).await?)
}

/// Runs a service on a backlog of the amounts 1 to 20, and returns the number of transactions.
fn count_transactions(
    variables: &[(&str, &str)],
    add: fn(Service<Tx>, Topic<i64>) -> Service<Tx>,
) -> Option<u32> {
    let pipeline = bills_pipeline(1)?;
    let amounts = Vec::from_iter((1..=20).map(|cents| cents.to_string()));
    pipeline.produce(0, &Vec::from_iter(amounts.iter().map(String::as_str)));

    let _service = start(add(pipeline.service(variables), Topic::json(&pipeline.name)));
    pipeline.db.reaches("SELECT count(*) FROM bills", "20");
    pipeline.db.sql(COUNTS).strip_prefix("20/").unwrap().parse().ok()
}

#[test]
fn messages_share_a_transaction_only_on_request() {
    let Some(default) = count_transactions(&[], |service, topic| service.on(topic, bill)) else {
        return;
    };
    let requested =
        count_transactions(&[], |service, topic| service.on(topic.share_transactions(true), bill));
    let queued = count_transactions(&[], |service, topic| service.on(topic, queue_bill));
    let forbidden =
        count_transactions(&[("TENURE_TRANSACTION_PER_MESSAGE", "off")], |service, topic| {
            service.on(topic.share_transactions(false), queue_bill)
        });

    assert_eq!((default, forbidden), (20, Some(20)));
    assert!(requested.unwrap() < 20 && queued.unwrap() < 20, "{requested:?}, {queued:?}");
}

#[test]
fn handler_that_shares_never_takes_in_the_message_of_one_that_does_not() {
    async fn store(event: Message<serde_json::Value>, tx: &mut Tx) -> Result<()> {
        tx.execute(INSERT, &[&event["cents"].as_i64()]).await?;
        Ok(())
    }
    let Some(pipeline) = bills_pipeline(2) else { return };
    for cents in 0..60 {
        let kind = if cents % 5 == 0 { "own" } else { "shared" };
        pipeline.send(cents % 2, "", Some(&format!(r#"{{"type": "{kind}", "cents": {cents}}}"#)));
    }
    pipeline.flush();

    let topic = |kind| Topic::json(&pipeline.name).when_field("type", kind);
    let service = pipeline.service(&[]).on(topic("own"), store);
    let _service = start(service.on(topic("shared").share_transactions(true), store));

    pipeline.db.reaches("SELECT count(*) FROM bills", "60");
    let sizes =
        "SELECT DISTINCT count(*) FROM bills GROUP BY xmin::text HAVING bool_or(cents % 5 = 0)";
    assert_eq!(pipeline.db.sql(sizes), "1");
    assert_ne!(pipeline.db.sql(COUNTS), "60/60");
}

#[test]
fn callback_runs_before_the_next_handler_of_its_partition() {
    type Events = Arc<Mutex<Vec<String>>>;
    async fn note(cents: Message<i64>, tx: &mut Tx, events: Events) -> Result<()> {
        let amount = *cents;
        events.lock().unwrap().push(format!("handler {amount}"));
        cents.after_commit(async move {
            events.lock().unwrap().push(format!("callback {amount}"));
            Ok(())
        });
        bill(cents, tx).await
    }
    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.produce(0, &["1", "2"]);

    let events = Events::default();
    let service =
        start(pipeline.service(&[]).with_state(Arc::clone(&events)).on(&*pipeline.name, note));
    pipeline.db.reaches("SELECT count(*) FROM bills", "2");
    service.stop();

    // A slow machine may repeat a handler.
    let mut events = events.lock().unwrap().clone();
    events.dedup();
    assert_eq!(events, ["handler 1", "callback 1", "handler 2", "callback 2"]);
}

#[test]
fn deferred_trigger_sees_the_settings_and_the_search_path_of_its_message() {
    async fn store(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
        let set =
            "SELECT set_config('app.tenant', $1, true), set_config('search_path', 't' || $1, true)";
        tx.query(set, &[&cents.to_string()]).await?;
        tx.execute("INSERT INTO public.bills VALUES ($1)", &[cents.value()]).await?;
        Ok(())
    }
    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.db.sql(
        "CREATE TABLE audit (line text);
         CREATE FUNCTION audit() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
             INSERT INTO public.audit
             VALUES (concat_ws('/', NEW.cents, current_setting('app.tenant'), current_setting('search_path')));
             RETURN NULL;
         END $$;
         CREATE CONSTRAINT TRIGGER audit AFTER INSERT ON bills DEFERRABLE INITIALLY DEFERRED
         FOR EACH ROW EXECUTE FUNCTION audit()",
    );
    pipeline.produce(0, &["1", "2", "3"]);

    let _service = start(pipeline.service(&[]).on(&*pipeline.name, store));

    pipeline.db.reaches("SELECT line FROM audit ORDER BY 1", "1/1/t1 2/2/t2 3/3/t3");
}

/// Reads a sum and writes it back, as code from a single loop may.
async fn add(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
    let sum: i64 = tx.query("SELECT sum, pg_sleep(0.005) FROM total", &[]).await?[0].get(0);
    tx.execute("UPDATE total SET sum = $1", &[&(sum + *cents)]).await?;
    bill(cents, tx).await
}

fn sum_of_40_ones(setup: &str, variables: &[(&str, &str)]) -> Option<String> {
    let pipeline = bills_pipeline(4)?;
    pipeline.db.sql("CREATE TABLE total AS SELECT 0::bigint AS sum");
    pipeline.db.sql(setup);
    (0..4).for_each(|partition| pipeline.produce(partition, &["1"; 10]));

    let _service = start(pipeline.service(variables).on(&*pipeline.name, add));
    pipeline.db.reaches("SELECT count(*) FROM bills", "40");
    Some(pipeline.db.sql("SELECT sum FROM total"))
}

#[test]
fn default_service_loses_no_update() {
    let Some(sum) = sum_of_40_ones("SELECT", &[]) else { return };
    assert_eq!(sum, "40");
}

#[test]
fn serialization_failures_on_one_row_are_repeated_until_all_records_commit() {
    let setup = "DO $$ BEGIN
        EXECUTE format('ALTER DATABASE %I SET default_transaction_isolation = serializable', current_database());
    END $$";
    let Some(sum) = sum_of_40_ones(setup, &[PARALLEL]) else { return };
    assert_eq!(sum, "40");
}

#[test]
fn why_suggests_batches_when_a_lagging_service_waits_for_commits() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.db.sql(
        "CREATE FUNCTION delay() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN PERFORM pg_sleep(0.2); RETURN NULL; END $$;
         CREATE CONSTRAINT TRIGGER delay AFTER INSERT ON bills DEFERRABLE INITIALLY DEFERRED
         FOR EACH ROW EXECUTE FUNCTION delay()",
    );
    pipeline.produce(0, &["1"; 5000]);

    let _service = start(pipeline.service(&[]).on(&*pipeline.name, bill));

    pipeline.why_shows("a batch handler or queued writes save commits");
}

#[test]
fn drill_shows_that_a_handler_has_begun_to_share() {
    let Some(db) = bills_database() else { return };
    let service = Service::new(Settings::new("billing").unwrap())
        .on("orders", queue_bill)
        .on("refunds", bill);

    let drill = Drill::new(&db.url).send("orders", "", "1").send("refunds", "", "2");
    let report = RUNTIME.block_on(drill.run(service)).unwrap();

    assert_eq!(report.sharing_topics, ["orders"]);
    assert!(report.to_string().contains("messages of orders share transactions"), "{report}");
}

#[test]
fn batch_handler_that_must_not_share_is_refused() {
    async fn ignore(_: Vec<Message<i64>>, _: &mut Tx) -> Result<()> {
        Ok(())
    }
    let topic = Topic::json("orders").share_transactions(false);
    let service = Service::new(Settings::new("billing").unwrap()).on_batch(topic, ignore);

    assert!(start(service).error().contains("remove share_transactions(false)"));
}
