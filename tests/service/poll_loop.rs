//! A process behaves like one poll loop. `contract/turns.rs` has each language.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure::{NoTx, Transaction};
use tenure_harness::pipeline::Pipeline;

use crate::embedded::{Embed, bill, bills_pipeline, eventually, start};

/// The partition of each message, for each call.
type Calls = Arc<Mutex<Vec<Vec<u32>>>>;

async fn note<X>(batch: Vec<Message<String>>, _: &mut X, calls: Calls) -> Result<()> {
    let partitions = batch.iter().map(|message| message.record().partition.index.get());
    calls.lock().unwrap().push(partitions.collect());
    Ok(())
}

/// Returns the calls of a batch handler for a backlog of `count` values of `length` bytes in each of four partitions.
fn batches<X: Transaction>(
    count: usize,
    length: usize,
    variables: &[(&str, &str)],
) -> Option<Vec<Vec<u32>>> {
    let pipeline = bills_pipeline(4)?;
    let value = format!("\"{}\"", "x".repeat(length));
    (0..4).for_each(|partition| pipeline.produce(partition, &vec![value.as_str(); count]));

    let calls = Calls::default();
    let service = pipeline.service::<X>(variables).with_state(Arc::clone(&calls));
    let _running = start(service.on_batch(&*pipeline.name, note::<X>));
    Some(eventually(|| calls.lock().unwrap().clone(), |calls| calls.concat().len() == 4 * count))
}

#[test]
fn batch_gets_the_requested_count_from_all_partitions_whatever_the_read_ahead() {
    let variables = [
        ("TENURE_BATCH_RECORDS", "20000"),
        ("TENURE_BATCH_WAIT", "1h"),
        ("TENURE_READ_AHEAD_RECORDS", "100"),
    ];

    for calls in [batches::<Tx>(5000, 10, &variables), batches::<NoTx>(5000, 10, &variables)] {
        let Some(calls) = calls else { return };
        assert_eq!(calls.len(), 1);
        assert_eq!(BTreeSet::from_iter(&calls[0]).len(), 4);
    }
}

#[test]
fn batch_ends_at_its_limit_of_bytes() {
    let Some(calls) = batches::<NoTx>(50, 10_000, &[("TENURE_BATCH_BYTES", "100000")]) else {
        return;
    };

    assert!(calls.iter().all(|call| call.len() <= 10), "{calls:?}");
    assert!(calls.iter().any(|call| call.len() >= 9), "{calls:?}");
}

#[test]
fn handler_of_single_messages_never_waits_for_a_batch() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let service = pipeline.service(&[("TENURE_BATCH_WAIT", "1h")]);
    let _running = start(service.on(&*pipeline.name, bill));

    pipeline.produce(0, &["7"]);

    pipeline.db.reaches("SELECT cents FROM bills", "7");
}

/// Takes as many milliseconds as the amount says.
async fn bill_slowly(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
    tokio::time::sleep(Duration::from_millis(cents.unsigned_abs())).await;
    bill(cents, tx).await
}

fn slow_service(pipeline: &Pipeline) -> Service<Tx> {
    pipeline.service(&[]).on(&*pipeline.name, bill_slowly)
}

#[test]
fn why_names_the_turn_that_limits_the_rate() {
    let Some(pipeline) = bills_pipeline(3) else { return };
    (0..3).for_each(|partition| pipeline.produce(partition, &["100"; 3000]));

    let _running = start(slow_service(&pipeline));

    let why = pipeline.why_shows("TENURE_ONE_AT_A_TIME=off");
    assert!(why.contains("before"), "{why}");
}

#[test]
fn partitions_behind_a_hanging_call_go_to_another_member() {
    let Some(pipeline) = bills_pipeline(4) else { return };
    let _first = start(slow_service(&pipeline));
    let _second = start(slow_service(&pipeline));
    crate::members::settle(&pipeline.cluster, &pipeline.name, 2);

    pipeline.produce(0, &["3600000"]);
    pipeline.why_of_shows("@ @/0", "has not finished the record at offset 0");
    (1..4).for_each(|partition| pipeline.produce(partition, &["1"]));

    pipeline.db.reaches("SELECT cents FROM bills", "1 1 1");
}
