//! Decoders and the forms of handlers.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tenure::NoTx;
use tenure::postgres::Tx;
use tenure::prelude::*;

use crate::embedded::{BILLS, Embed, bill, bills_pipeline, eventually, start};

#[test]
fn two_topics_have_their_own_handlers_and_an_option_receives_tombstones() {
    async fn bill_all(batch: Vec<Message<Option<i64>>>, tx: &mut Tx) -> Result<()> {
        let amounts = Vec::from_iter(batch.iter().map(|cents| **cents));
        tx.execute("INSERT INTO bills SELECT unnest($1::bigint[]) * 10", &[&amounts]).await?;
        if amounts.contains(&Some(-1)) { Err(reject("in a batch")) } else { Ok(()) }
    }

    let (Some(pipeline), Some(other)) = (bills_pipeline(2), bills_pipeline(2)) else { return };
    for topic in [&pipeline, &other] {
        topic.send(0, "key", None);
        topic.produce(0, &["1", "2"]);
    }
    other.produce(1, &["3", "4", "-1", "5"]);
    let _running =
        start(pipeline.service(&[]).on(&*pipeline.name, bill).on_batch(&*other.name, bill_all));

    pipeline.db.reaches(BILLS, "1 2 10 20 30 40 50 NULL");
    assert_eq!(
        pipeline
            .db
            .sql("SELECT record_offset, left(reason, 25) FROM tenure_dead_letter ORDER BY 1"),
        "0|the record is a tombstone 2|in a batch"
    );
}

#[test]
fn unavailable_decoder_pauses_the_partition_without_blaming_a_record() {
    static IS_UP: AtomicBool = AtomicBool::new(false);
    async fn decode(message: Message) -> Result<i64> {
        let cents = str::from_utf8(message.payload().unwrap())?.parse().map_err(reject)?;
        anyhow::ensure!(cents != 2 || IS_UP.load(Ordering::SeqCst), "the registry is down");
        Ok(cents)
    }

    let Some(pipeline) = bills_pipeline(2) else { return };
    pipeline.produce(0, &["1", "2", "x", "3"]);
    let _running = start(pipeline.service(&[]).on(Topic::decoded(&pipeline.name, decode), bill));

    let why = pipeline.why_shows("the decoder failed at offset 1: an error in the decoder");
    assert_eq!(why.contains("offsets skip"), why.contains("the record may be valid"), "{why}");
    pipeline.db.reaches(BILLS, "1");

    IS_UP.store(true, Ordering::SeqCst);
    pipeline.db.reaches(BILLS, "1 2 3");
    assert_eq!(pipeline.db.sql("SELECT record_offset FROM tenure_dead_letter"), "2");
}

#[test]
fn without_a_database_offsets_survive_a_restart_and_a_rejection_stops_the_partition() {
    type Seen = Arc<Mutex<Vec<i64>>>;
    async fn note(cents: Message<i64>, _: &mut NoTx, seen: Seen) -> Result<()> {
        if *cents < 0 {
            return Err(reject("negative amount"));
        }
        seen.lock().unwrap().push(*cents);
        Ok(())
    }

    let Some(pipeline) = bills_pipeline(2) else { return };
    let seen = Seen::default();
    let service = || pipeline.service(&[]).with_state(Arc::clone(&seen)).on(&*pipeline.name, note);

    pipeline.produce(0, &["1", "2"]);
    let first = start(service());
    eventually(|| seen.lock().unwrap().len(), |count| *count == 2);
    first.stop();

    pipeline.produce(0, &["3", "-4", "5"]);
    let _second = start(service());
    pipeline.why_shows("keeps no dead letters; set TENURE_DEAD_LETTER_TOPIC");
    assert_eq!(*seen.lock().unwrap(), [1, 2, 3]);
}

#[test]
fn without_a_database_a_shutdown_stops_between_two_messages() {
    /// Even between calls.
    static STEPS: AtomicUsize = AtomicUsize::new(0);
    async fn slow(_: Message<i64>, _: &mut NoTx) -> Result<()> {
        STEPS.fetch_add(1, Ordering::SeqCst);
        tokio::time::sleep(Duration::from_millis(200)).await;
        STEPS.fetch_add(1, Ordering::SeqCst);
        Ok(())
    }

    let Some(pipeline) = bills_pipeline(2) else { return };
    pipeline.produce(0, &["1"; 400]);
    let running = start(pipeline.service(&[]).on(&*pipeline.name, slow));
    eventually(|| STEPS.load(Ordering::SeqCst), |steps| *steps > 4);

    running.stop();
    assert_eq!(STEPS.load(Ordering::SeqCst) % 2, 0);
}
