//! The step outside the transaction.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, LazyLock, Mutex};
use std::time::Duration;

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure_harness::pipeline::Pipeline;

use crate::embedded::{BILLS, Embed, bills_pipeline, start};

#[derive(Default)]
struct Calls {
    /// The value and the idempotency key of each call.
    started: Vec<(i64, String)>,
    running_keys: Vec<Vec<u8>>,
    running_max: usize,
    has_overlapped_in_a_key: bool,
}

/// Doubles an amount slowly. Rejects a negative one, and fails three times for 1000.
async fn charge(cents: Message<i64>, calls: Arc<Mutex<Calls>>) -> Result<i64> {
    let (key, call) = (cents.key().unwrap().to_vec(), (*cents, cents.idempotency_key()));
    let is_repeated = {
        let calls = &mut *calls.lock().unwrap();
        calls.has_overlapped_in_a_key |= calls.running_keys.contains(&key);
        calls.running_keys.push(key.clone());
        calls.running_max = calls.running_max.max(calls.running_keys.len());

        let is_repeated = calls.started.iter().filter(|known| **known == call).count() >= 3;
        calls.started.push(call);
        is_repeated
    };

    tokio::time::sleep(Duration::from_millis(100)).await;
    calls.lock().unwrap().running_keys.retain(|running| *running != key);

    anyhow::ensure!(*cents != 1000 || is_repeated, "the payment provider is down");
    if *cents < 0 { Err(reject("declined")) } else { Ok(*cents * 2) }
}

async fn store(cents: Message<i64, i64>, tx: &mut Tx) -> Result<()> {
    tx.execute("INSERT INTO bills VALUES ($1)", &[cents.before()]).await?;
    Ok(())
}

fn service(pipeline: &Pipeline, calls: &Arc<Mutex<Calls>>) -> Service<Tx> {
    let calls = Arc::clone(calls);
    let topic =
        Topic::json(&pipeline.name).before(4, move |cents| charge(cents, Arc::clone(&calls)));
    pipeline.service(&[]).on(topic, store)
}

#[test]
fn steps_are_concurrent_up_to_the_bound_and_ordered_per_key() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    for value in 0..60 {
        pipeline.send(value / 5 % 2, &(value / 5).to_string(), Some(&value.to_string()));
    }
    pipeline.flush();

    let calls = Arc::default();
    let _running = start(service(&pipeline, &calls));
    pipeline.db.reaches("SELECT count(*), sum(cents) FROM bills", "60|3540");

    let calls = calls.lock().unwrap();
    let mut values = Vec::from_iter(calls.started.iter().map(|(value, _)| *value));
    values.sort_by_key(|value| value / 5);
    assert_eq!(values, Vec::from_iter(0..60));
    assert_eq!((calls.running_max, calls.has_overlapped_in_a_key), (4, false));
}

#[test]
fn failed_step_repeats_with_its_idempotency_key_before_its_successors_start() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    pipeline.produce(0, &["1", "-2", "1000", "3"]);
    let calls = Arc::default();
    let _running = start(service(&pipeline, &calls));

    pipeline.db.reaches(BILLS, "2 6 2000");
    assert_eq!(pipeline.db.sql("SELECT reason FROM tenure_dead_letter"), "declined");
    let (values, keys): (Vec<_>, BTreeSet<_>) = calls.lock().unwrap().started.drain(..).unzip();
    assert_eq!((values, keys.len()), (vec![1, -2, 1000, 1000, 1000, 1000, 3], 4));
}

#[test]
fn steps_stay_concurrent_after_an_error_of_the_handler() {
    static CALLS: LazyLock<Arc<Mutex<Calls>>> = LazyLock::new(Arc::default);
    static HAS_FAILED: AtomicBool = AtomicBool::new(false);

    async fn fail_once(cents: Message<i64, i64>, tx: &mut Tx) -> Result<()> {
        if *cents == 2 {
            anyhow::ensure!(HAS_FAILED.swap(true, Ordering::SeqCst), "a bug");
            CALLS.lock().unwrap().running_max = 0;
        }
        store(cents, tx).await
    }

    let Some(pipeline) = bills_pipeline(1) else { return };
    for value in (0..40).map(|value| value.to_string()) {
        pipeline.send(0, &value, Some(&value));
    }
    pipeline.flush();

    let topic = Topic::json(&pipeline.name).before(4, |cents| charge(cents, Arc::clone(&CALLS)));
    let _running = start(pipeline.service(&[]).on(topic, fail_once));
    pipeline.db.reaches("SELECT count(*), sum(cents) FROM bills", "40|1560");

    assert!(CALLS.lock().unwrap().running_max > 1);
}

#[test]
fn shutdown_commits_the_finished_steps_of_a_long_batch() {
    let Some(pipeline) = bills_pipeline(2) else { return };
    pipeline.produce(0, &["1"; 400]);
    let calls = Arc::default();
    let running = start(service(&pipeline, &calls));

    pipeline.db.reaches("SELECT count(*) > 1 FROM bills", "t");
    running.stop();

    let count = calls.lock().unwrap().started.len();
    assert!(count < 400);
    let stored = "SELECT (SELECT count(*) FROM bills), max(next_offset) FROM tenure_fence";
    assert_eq!(pipeline.db.sql(stored), format!("{count}|{count}"));
}
