//! Parallel keys, and the scheduler that they share with `before` steps. `contract/keys` has each driver and language.

mod balance;
mod drill;
mod pauses;
mod startup;
mod steps;
mod stored;
mod trials;

use std::sync::{Arc, Mutex};

use tenure::prelude::*;
use tenure_harness::pipeline::Pipeline;

use crate::embedded::{bills_pipeline, eventually};

/// The value and the attempt of each call.
#[derive(Clone, Default)]
struct Calls(Arc<Mutex<Vec<(i64, u32)>>>);

impl Calls {
    fn add<B>(&self, message: &Message<i64, B>) {
        self.0.lock().unwrap().push((*message.value(), message.attempt()));
    }

    fn values(&self) -> Vec<i64> {
        self.0.lock().unwrap().iter().map(|(value, _)| *value).collect()
    }

    fn attempts_of(&self, value: i64) -> Vec<u32> {
        let calls = self.0.lock().unwrap();
        calls.iter().filter(|call| call.0 == value).map(|(_, attempt)| *attempt).collect()
    }

    /// Waits for `count` calls with `value`.
    #[track_caller]
    fn wait_for(&self, value: i64, count: usize) {
        eventually(|| self.attempts_of(value), |attempts| attempts.len() >= count);
    }
}

/// One partition with these keys and values. `None` if the test is skipped.
fn pipeline_with(records: &[(&str, i64)]) -> Option<Pipeline> {
    let mut pipeline = bills_pipeline(1)?;

    // It would count the records that have finished beyond the offset as lag.
    pipeline.auditor = None;
    produce(&pipeline, records);
    Some(pipeline)
}

fn produce(pipeline: &Pipeline, records: &[(&str, i64)]) {
    for (key, value) in records {
        pipeline.send(0, key, Some(&value.to_string()));
    }
    pipeline.flush();
}

fn parallel(pipeline: &Pipeline) -> Topic<i64> {
    Topic::json(&pipeline.name).parallel_keys(4)
}
