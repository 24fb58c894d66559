//! An outage counts against no record, whatever the application makes of its error.
//!
//! Each record is a case. It meets its fault in its first calls, and must then be handled or be a dead letter.

mod cases;
mod drivers;

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tenure::prelude::*;
use tenure::sdk::consumer::{Backoff, ErrorPolicy, Then};
use tenure::{mysql, postgres, postgres_sqlx, sqlite};
use tenure_harness::pipeline::{Database, Pipeline};

use self::cases::{Case, Fault, Place};
use self::drivers::Driver;
use crate::embedded::{BILLS, Embed, bills_pipeline, eventually, start};

const PARTITION_COUNT: u16 = 4;
const LETTER_COUNT: &str = "SELECT count(*) FROM tenure_dead_letter";
const POSITION: &str = "SELECT sum(next_offset) FROM tenure_fence";

struct Scenario {
    url: String,
    cases: Vec<Case>,
    /// How often each case has been the only record of a call.
    call_counts: Vec<AtomicUsize>,
}

impl Scenario {
    /// The case of a record, if it fails in this call.
    fn failing(&self, index: usize, places: &[Place], is_alone: bool) -> Option<Case> {
        let case = Some(self.cases[index]).filter(|case| places.contains(&case.place))?;
        // A batch is split before a record is blamed, so an outage lasts until then.
        let count = self.call_counts[index].fetch_add(is_alone.into(), Ordering::SeqCst);
        (count < case.failure_count()).then_some(case)
    }
}

async fn handle<X: Driver>(
    batch: Vec<Message<usize>>,
    tx: &mut X,
    scenario: Arc<Scenario>,
) -> Result<()> {
    for index in batch.iter().map(|message| **message) {
        match scenario.failing(index, &[Place::Transaction, Place::Lookup], batch.len() == 1) {
            Some(case) if case.place == Place::Transaction => tx.fail(case).await?,
            Some(case) => X::fail_outside(&scenario.url, case).await?,
            None => tx.write(format!("INSERT INTO bills VALUES ({index})")).await?,
        }
    }
    Ok(())
}

async fn handle_one<X: Driver>(
    message: Message<usize>,
    tx: &mut X,
    scenario: Arc<Scenario>,
) -> Result<()> {
    handle(vec![message], tx, scenario).await
}

async fn before<X: Driver>(message: Message<usize>, scenario: Arc<Scenario>) -> Result<()> {
    match scenario.failing(*message, &[Place::Before], true) {
        Some(case) => X::fail_outside(&scenario.url, case).await,
        None => Ok(()),
    }
}

/// Runs `cases` in a service that tolerates no deferral and no failure of a record.
fn check<X: Driver>(cases: &[Case], takes_batches: bool) {
    let Some(db) = Database::new(X::DIALECT) else { return };
    db.sql("CREATE TABLE bills (cents bigint NOT NULL)");
    let Some(pipeline) = Pipeline::new(db, PARTITION_COUNT) else { return };
    for (index, partition) in (0..cases.len()).zip((0..PARTITION_COUNT).cycle()) {
        pipeline.send(partition.into(), "key", Some(&index.to_string()));
    }
    pipeline.flush();

    let scenario = Arc::new(Scenario {
        url: pipeline.db.url.clone(),
        cases: cases.to_vec(),
        call_counts: cases.iter().map(|_| AtomicUsize::new(0)).collect(),
    });
    let pause = Duration::from_millis(10);
    let policy = ErrorPolicy::retry(0, Backoff { first: pause, max: pause })
        .then(Then::dead_letter(async |_| Ok(())));
    let service = pipeline
        .service::<X>(&[("TENURE_ATTEMPTS_MAX", "1"), ("TENURE_DEAD_LETTERS_IN_A_ROW", "100")])
        .configure(move |builder| builder.on_error(policy))
        .with_state(Arc::clone(&scenario));
    let topic = Topic::json(&*pipeline.name)
        .before(4, move |message| before::<X>(message, Arc::clone(&scenario)));
    let running = start(if takes_batches {
        service.on_batch(topic, handle::<X>)
    } else {
        service.on(topic, handle_one::<X>)
    });

    // The fence table exists once a record is handled.
    eventually(|| pipeline.db.sql(BILLS), |bills| !bills.is_empty());
    pipeline.db.reaches(POSITION, &cases.len().to_string());
    running.stop();

    let bills = pipeline.db.rows(BILLS);
    let is_wrong =
        |(index, case): &(usize, &Case)| bills.contains(&index.to_string()) == case.is_rejection();
    let wrong = Vec::from_iter(cases.iter().enumerate().filter(is_wrong));
    assert!(wrong.is_empty(), "{} of {} cases: {wrong:?}", wrong.len(), cases.len());
    assert_eq!(pipeline.db.sql(LETTER_COUNT), (cases.len() - bills.len()).to_string());
}

#[test]
fn wrapped_outage_is_no_rejection_with_tokio_postgres() {
    check::<postgres::Tx>(&cases::of_server(), false);
}

#[test]
fn wrapped_outage_is_no_rejection_with_sqlx() {
    check::<postgres_sqlx::Tx>(&cases::of_server(), false);
}

#[test]
fn wrapped_outage_is_no_rejection_on_mariadb() {
    check::<mysql::Tx>(&cases::of_server(), false);
}

#[test]
fn wrapped_outage_is_no_rejection_on_sqlite() {
    check::<sqlite::Tx>(&cases::of_sqlite(), false);
}

#[test]
fn lost_connection_is_no_rejection_in_batches_that_share_a_transaction() {
    let mut cases = cases::of_server();
    cases.retain(|case| {
        case.place == Place::Transaction && matches!(case.fault, Fault::Lost | Fault::Constraint)
    });
    check::<postgres_sqlx::Tx>(&cases, true);
}

#[test]
fn rejection_counts_although_the_idle_timeout_has_closed_the_connection() {
    async fn slow<X: Driver>(_: Message<usize>, tx: &mut X) -> Result<()> {
        tx.write("SET LOCAL idle_in_transaction_session_timeout = 20".into()).await?;
        tokio::time::sleep(Duration::from_millis(300)).await;
        Err(reject("no such customer"))
    }

    let Some(pipeline) = bills_pipeline(1) else { return };
    pipeline.produce(0, &["1"]);
    let running = start(pipeline.service(&[]).on(&*pipeline.name, slow::<postgres::Tx>));
    pipeline.db.reaches("SELECT to_regclass('tenure_dead_letter')", "tenure_dead_letter");
    pipeline.db.reaches(LETTER_COUNT, "1");
    running.stop();

    pipeline.produce(0, &["2"]);
    let _running = start(pipeline.service(&[]).on(&*pipeline.name, slow::<postgres_sqlx::Tx>));
    pipeline.db.reaches(LETTER_COUNT, "2");
}
