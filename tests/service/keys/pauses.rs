//! `pause` and `retry_after` without a database. They hold up a key with parallel keys, and otherwise the partition.

use std::time::{Duration, Instant};

use tenure::NoTx;
use tenure::prelude::*;
use tenure_harness::pipeline::{Output, Pipeline};

use super::{Calls, parallel, pipeline_with};
use crate::embedded::{Embed, Running, start};

const WAITING: i64 = 0;
const SAME_KEY: i64 = 1;
const OTHER_KEY: i64 = 2;
const RECORDS: [(&str, i64); 3] = [("down", WAITING), ("down", SAME_KEY), ("up", OTHER_KEY)];

const DELAY: Duration = Duration::from_millis(100);
const THREE_ATTEMPTS: (&str, &str) = ("TENURE_ATTEMPTS_MAX", "3");

/// More than a record has attempts.
const PAUSE_COUNT: usize = 5;

async fn pause_for_a_while(value: Message<i64>, _: &mut NoTx, calls: Calls) -> Result<()> {
    calls.add(&value);
    let waits = *value == WAITING && calls.attempts_of(WAITING).len() <= PAUSE_COUNT;
    if waits { Err(pause(DELAY).context("the endpoint is down")) } else { Ok(()) }
}

async fn always_retry(value: Message<i64>, _: &mut NoTx, calls: Calls) -> Result<()> {
    calls.add(&value);
    if *value == WAITING { Err(retry_after(DELAY).context("the endpoint is down")) } else { Ok(()) }
}

fn topic(pipeline: &Pipeline, has_parallel_keys: bool) -> Topic<i64> {
    if has_parallel_keys { parallel(pipeline) } else { Topic::json(&pipeline.name) }
}

fn start_retrying(
    pipeline: &Pipeline,
    has_parallel_keys: bool,
    variables: &[(&str, &str)],
) -> (Calls, Running) {
    let calls = Calls::default();
    let service = pipeline.service(variables).with_state(calls.clone());
    (calls, start(service.on(topic(pipeline, has_parallel_keys), always_retry)))
}

/// Requires one call for each other record, and that those which had to wait have followed the last call of `WAITING`.
#[track_caller]
fn assert_order(calls: &Calls, has_parallel_keys: bool) {
    calls.wait_for(SAME_KEY, 1);
    calls.wait_for(OTHER_KEY, 1);
    let values = calls.values();

    let after_the_wait = values.rsplit(|value| *value == WAITING).next().unwrap();
    let expected: &[i64] = if has_parallel_keys { &[SAME_KEY] } else { &[SAME_KEY, OTHER_KEY] };
    assert_eq!(after_the_wait, expected, "{values:?}");
    assert_eq!([SAME_KEY, OTHER_KEY].map(|value| calls.attempts_of(value)), [[1], [1]]);
}

#[test]
fn pause_holds_its_key_or_its_partition_and_is_no_attempt() {
    for has_parallel_keys in [true, false] {
        let Some(pipeline) = pipeline_with(&RECORDS) else { return };
        let calls = Calls::default();
        let service = pipeline.service(&[THREE_ATTEMPTS]).with_state(calls.clone());

        let started = Instant::now();
        let _running = start(service.on(topic(&pipeline, has_parallel_keys), pause_for_a_while));

        assert_order(&calls, has_parallel_keys);
        assert_eq!(calls.attempts_of(WAITING), [1; PAUSE_COUNT + 1]);
        assert!(started.elapsed() >= DELAY * u32::try_from(PAUSE_COUNT).unwrap());
    }
}

#[test]
fn retry_after_counts_attempts_in_order_and_ends_in_a_letter() {
    for has_parallel_keys in [true, false] {
        let Some(pipeline) = pipeline_with(&RECORDS) else { return };
        let letters = Output::new(pipeline.kafka, 1, &[]);
        let variables = [THREE_ATTEMPTS, ("TENURE_DEAD_LETTER_TOPIC", &letters.topic)];

        let (calls, _running) = start_retrying(&pipeline, has_parallel_keys, &variables);

        assert_order(&calls, has_parallel_keys);
        assert_eq!(calls.attempts_of(WAITING), [1, 2, 3]);
        assert_eq!(letters.values(1), WAITING.to_string());
    }
}

#[test]
fn retry_after_keeps_pausing_without_a_letter_topic() {
    for has_parallel_keys in [true, false] {
        let Some(pipeline) = pipeline_with(&RECORDS) else { return };

        let (calls, running) = start_retrying(&pipeline, has_parallel_keys, &[THREE_ATTEMPTS]);
        calls.wait_for(WAITING, 6);
        running.stop();

        assert_eq!(calls.attempts_of(WAITING)[..3], [1, 2, 3]);
        assert_eq!(calls.attempts_of(SAME_KEY).len(), 0);
        assert_eq!(calls.attempts_of(OTHER_KEY).len(), usize::from(has_parallel_keys));
        assert_eq!(pipeline.cluster.group(&pipeline.name).partitions[0].committed.unwrap_or(0), 0);
    }
}
