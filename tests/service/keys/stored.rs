//! Deferred records and dead letters beyond the offset.

use std::time::Duration;

use tenure::postgres::Tx;
use tenure::prelude::*;

use super::{Calls, parallel, pipeline_with, produce};
use crate::embedded::{BILLS, Embed, bill, start};

const STUCK: i64 = 100;
const REJECTED: i64 = -1;
const DEFERRED: i64 = 7;
const SKIPPED: i64 = 9;

async fn decide(cents: Message<i64>, tx: &mut Tx, calls: Calls) -> Result<()> {
    calls.add(&cents);
    match *cents {
        STUCK if tx.query("SELECT FROM repairs", &[]).await?.is_empty() => {
            Err(pause(Duration::from_millis(100)))
        }
        DEFERRED if cents.attempt() == 1 => Err(retry_after(Duration::from_secs(3600))),
        SKIPPED => Err(skip()),
        _ => bill(cents, tx).await,
    }
}

#[test]
fn record_that_is_deferred_rejected_or_skipped_beside_a_stuck_key_is_finished() {
    let records = [("down", STUCK), ("a", REJECTED), ("a", DEFERRED), ("a", SKIPPED), ("a", 1)];
    let Some(pipeline) = pipeline_with(&records) else { return };
    let db = &pipeline.db;
    db.sql("CREATE TABLE repairs (id int)");
    pipeline.send(0, "a", Some("not JSON"));
    produce(&pipeline, &[("a", 2)]);
    let calls = Calls::default();
    let service =
        || pipeline.service(&[]).with_state(calls.clone()).on(parallel(&pipeline), decide);

    let first = start(service());
    db.reaches(BILLS, "1 2");
    first.stop();
    assert_eq!(db.sql("SELECT record_offset FROM tenure_deferred"), "2");

    // The deferred record is handled although the offset has not reached it.
    db.sql("UPDATE tenure_deferred SET due_ms = 0");
    let _second = start(service());
    db.reaches(BILLS, "1 2 7");
    assert_eq!(db.sql("SELECT next_offset FROM tenure_fence"), "0");

    db.sql("INSERT INTO repairs VALUES (1)");
    db.reaches("SELECT next_offset FROM tenure_fence", "7");
    assert_eq!(db.sql(BILLS), "1 2 7 100");
    assert_eq!(db.sql("SELECT record_offset FROM tenure_dead_letter ORDER BY 1"), "1 5");
    assert_eq!(db.sql("SELECT count(*) FROM tenure_deferred"), "0");
    assert_eq!(
        [REJECTED, DEFERRED, SKIPPED].map(|value| calls.attempts_of(value)),
        [vec![1], vec![1, 2], vec![1]]
    );
}

#[test]
fn ten_rejections_of_a_key_become_letters_with_one_call_each() {
    let values = Vec::from_iter(-10..0);
    let Some(pipeline) = pipeline_with(&Vec::from_iter(values.iter().map(|cents| ("a", *cents))))
    else {
        return;
    };
    let calls = Calls::default();
    let _running =
        start(pipeline.service(&[]).with_state(calls.clone()).on(parallel(&pipeline), decide));

    calls.wait_for(-1, 1);
    pipeline.db.reaches("SELECT next_offset FROM tenure_fence", "10");
    assert_eq!(calls.values(), values);
}
