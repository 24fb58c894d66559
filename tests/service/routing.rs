//! Several event types on a topic, callbacks, and fencing another system.

mod near_misses;
mod patterns;

use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::body::Body;
use axum::extract::State;
use axum::http::{Request, StatusCode};
use axum::{Extension, Router};
use serde::Deserialize;
use tenure::prelude::*;
use tenure::sdk::grant::Grant;
use tenure::testing::Drill;
use tenure::{postgres, sqlite};
use tenure_harness::servers::free_port;
use tenure_sink_http::{Claim, FenceLayer, MemoryFences, Receiver, StampLayer, Tokens};
use tower_layer::Layer;
use tower_service::Service as _;

use crate::embedded::{
    BILLS, Embed, RUNTIME, SCHEMA, bill, bills_pipeline, eventually, get, start,
};

type Seen<T> = Arc<Mutex<Vec<T>>>;

#[derive(Deserialize)]
struct Refund {
    cents: i64,
}

async fn charge(cents: Message<i64, i64>, tx: &mut sqlite::Tx) -> Result<()> {
    tx.execute("INSERT INTO bills VALUES (?1)", [*cents.before()]).await?;
    Ok(())
}

async fn refund(refunds: Vec<Message<Refund>>, tx: &mut sqlite::Tx) -> Result<()> {
    for refund in refunds {
        tx.execute("INSERT INTO bills VALUES (?1)", [-refund.cents]).await?;
    }
    Ok(())
}

fn charges(kind: &str) -> Topic<i64, i64> {
    let double =
        |cents: Message<i64>| async move { if *cents == 0 { Err(skip()) } else { Ok(*cents * 2) } };
    Topic::json("events").when_header("type", kind).before(2, double)
}

fn service() -> Service<sqlite::Tx> {
    Service::new(Settings::new("billing").unwrap()).schema(SCHEMA)
}

#[test]
fn first_matching_handler_gets_a_record_and_only_garbage_becomes_a_letter() {
    let refunds =
        Topic::json("events").when_field("meta.kind", "refund").when_field("meta.kind", "7");
    let service = service()
        .on(charges("charge").when_header("type", "fee"), charge)
        .on_batch(refunds, refund);

    let drill = Drill::new("sqlite::memory:")
        .send("events", "", "1")
        .header("type", "charge")
        .send("events", "", "2")
        .header("type", "fee")
        .send("events", "", "0")
        .header("type", "charge")
        .send("events", "", r#"{"meta": {"kind": "refund"}, "cents": 3}"#)
        .send("events", "", r#"{"meta": {"kind": 7}, "cents": 5, "large": 1e999}"#)
        .send("events", "", r#"{"meta": {"kind": "new"}}"#)
        .send("events", "", "[]")
        .send_raw("events", None, None)
        .send("events", "", "not JSON")
        .expect(BILLS, "-5\n-3\n2\n4");

    let report = RUNTIME.block_on(drill.run(service)).unwrap();
    assert_eq!(
        Vec::from_iter(report.dead_letters.iter().map(|letter| letter.record.offset.get())),
        [8]
    );
}

#[test]
fn handler_that_can_get_no_record_is_refused() {
    let general = || Topic::json("events").before(1, |_: Message<i64>| async { Ok(0) });
    let drill = || Drill::new("sqlite::memory:").send("events", "", "1");

    for first in [general(), charges("charge").when_header("type", "fee")] {
        let error =
            RUNTIME.block_on(drill().run(service().on(first, charge).on(charges("fee"), charge)));
        assert!(error.unwrap_err().to_string().contains("two handlers"));
    }
    let with_fallback = service().on(charges("fee"), charge).on(general(), charge);
    RUNTIME.block_on(drill().expect(BILLS, "0").run(with_fallback)).unwrap();
}

#[test]
fn handler_whose_tombstones_would_be_skipped_is_refused() {
    async fn count(message: Message<Option<Refund>>, tx: &mut sqlite::Tx) -> Result<()> {
        let cents = message.as_ref().map_or(0, |refund| refund.cents);
        tx.execute("INSERT INTO bills VALUES (?1)", [cents]).await?;
        Ok(())
    }

    let refunds = || service().on(Topic::json("events").when_field("kind", "refund"), count);
    let drill = Drill::new("sqlite::memory:").send_raw("events", None, None).expect(BILLS, "0");

    for refused in [
        refunds(),
        refunds().on("other", count),
        refunds().on(Topic::json("events").when_header("type", "fee"), count),
    ] {
        let error = RUNTIME.block_on(drill.clone().run(refused)).unwrap_err().to_string();
        assert!(error.contains("add a last handler for this topic"), "{error}");
    }
    for topic in ["events", "^ev"] {
        RUNTIME.block_on(drill.clone().run(refunds().on(topic, count))).unwrap();
    }
}

#[test]
fn other_event_types_are_counted_and_never_stop_a_partition() {
    async fn store(refund: Message<Refund>, tx: &mut postgres::Tx) -> Result<()> {
        tx.execute("INSERT INTO bills VALUES ($1)", &[&refund.cents]).await?;
        Ok(())
    }

    let Some(pipeline) = bills_pipeline(1) else { return };
    let address = format!("127.0.0.1:{}", free_port());
    pipeline.produce(0, &[r#"{"kind": "refund", "cents": 1}"#, r#"{"kind": "refund"}"#]);
    pipeline.produce(0, &[r#"{"kind": "new"}"#; 30]);
    pipeline.produce(0, &[r#"{"kind": "refund", "cents": 2}"#]);
    let topic = Topic::json(&pipeline.name).when_field("kind", "refund");
    let _running = start(pipeline.service(&[("TENURE_HTTP_LISTEN", &address)]).on(topic, store));

    pipeline.db.reaches(BILLS, "1 2");
    assert_eq!(pipeline.db.sql("SELECT record_offset FROM tenure_dead_letter"), "1");
    let series =
        format!("tenure_consumer_filtered_records_total{{group=\"{}\"}} 30", pipeline.name);
    eventually(|| get(&address, "/metrics"), |page| page.contains(&series));
}

#[test]
fn callback_runs_once_after_the_commit_and_never_after_a_rollback() {
    async fn notify(
        cents: Message<i64>,
        tx: &mut postgres::Tx,
        (url, seen): (String, Seen<i64>),
    ) -> Result<()> {
        let amount = *cents;
        cents.after_commit(async { anyhow::bail!("a callback that fails") });
        cents.after_commit(async move {
            let (client, connection) =
                postgres::tokio_postgres::connect(&url, postgres::tokio_postgres::NoTls).await?;
            tokio::spawn(connection);
            let is_visible =
                !client.query("SELECT FROM bills WHERE cents = $1", &[&amount]).await?.is_empty();
            seen.lock().unwrap().push(if is_visible { amount } else { 0 });
            Ok(())
        });

        if amount == 2 && cents.attempt() == 1 {
            return Err(retry_after(Duration::ZERO));
        }
        bill(cents, tx).await
    }

    let Some(pipeline) = bills_pipeline(2) else { return };
    let seen = Seen::default();
    pipeline.produce(0, &["1", "2", "-3", "4"]);
    pipeline.produce(1, &["5", "-6", "7"]);
    let address = format!("127.0.0.1:{}", free_port());
    let service = pipeline.service(&[("TENURE_HTTP_LISTEN", &address)]);
    let service = service.with_state((pipeline.db.url.clone(), Arc::clone(&seen)));
    let running = start(service.on(&*pipeline.name, notify));
    pipeline.db.reaches(BILLS, "1 2 4 5 7");

    let lost = format!("tenure_consumer_lost_callbacks_total{{group=\"{}\"}} 5", pipeline.name);
    eventually(|| get(&address, "/metrics"), |page| page.contains(&lost));
    running.stop();

    seen.lock().unwrap().sort_unstable();
    assert_eq!(*seen.lock().unwrap(), [1, 2, 4, 5, 7]);
}

/// A service behind the HTTP fence layer, on which a higher epoch raises the fence.
fn warehouse() -> Router {
    async fn ship(
        State(fences): State<MemoryFences<()>>,
        Extension(claim): Extension<Claim>,
    ) -> StatusCode {
        let mut transaction = fences.begin().await;
        if let Err(refusal) = claim.admit(&fences, &mut transaction).await {
            return refusal.status();
        }
        transaction.commit();
        StatusCode::OK
    }

    let (fences, receiver) =
        (MemoryFences::default(), Receiver { tokens: Tokens::Ignored, writes_raise: true });
    let router = Router::new().route("/ship", axum::routing::post(ship)).with_state(fences.clone());
    router.layer(FenceLayer::new(fences, receiver))
}

async fn ship(warehouse: Router, grant: &Grant) -> bool {
    let request = Request::post("/ship").body(Body::empty()).unwrap();
    // The lease of an earlier owner has ended, and only the receiver is to refuse it.
    let grant = Grant { lease: tenure::sdk::lease::Lease::endless(), ..grant.clone() };
    let response = StampLayer::new(&grant).unwrap().layer(warehouse).call(request);
    response.await.unwrap().status().is_success()
}

#[test]
fn grant_of_a_message_fences_an_earlier_owner_in_another_system() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let (warehouse, grants) = (warehouse(), Seen::<Grant>::default());

    for (cents, bills) in [("1", "1"), ("2", "1 2")] {
        let (warehouse, grants) = (warehouse.clone(), Arc::clone(&grants));
        let step = move |order: Message<i64>| {
            let (warehouse, grants) = (warehouse.clone(), Arc::clone(&grants));
            async move {
                assert_eq!(
                    (order.resource(), order.epoch()),
                    (&order.grant().resource, order.grant().epoch)
                );
                anyhow::ensure!(ship(warehouse, order.grant()).await);
                grants.lock().unwrap().push(order.grant().clone());
                Ok(())
            }
        };
        pipeline.produce(0, &[cents]);
        let running =
            start(pipeline.service(&[]).on(Topic::json(&pipeline.name).before(1, step), bill));
        pipeline.db.reaches(BILLS, bills);
        running.stop();
    }

    let grants = grants.lock().unwrap().clone();
    let (earlier, later) = (&grants[0], grants.last().unwrap());
    assert_eq!(
        pipeline.db.sql("SELECT resource, epoch FROM tenure_fence"),
        format!("{}|{}", later.resource, later.epoch.get())
    );
    assert!(!RUNTIME.block_on(ship(warehouse.clone(), earlier)));
    assert!(RUNTIME.block_on(ship(warehouse, later)));
}
