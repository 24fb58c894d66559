//! The records that a drill runs at once, if their handler has parallel keys.

use std::time::Duration;

use parking_lot::Mutex;
use tenure_sdk::source::Record;
use tokio::time::{Instant, sleep};

/// How long the calls of a round wait for one that does not begin, such as that of an undecodable record.
const START_TIME: Duration = Duration::from_secs(1);

/// How long they then wait for the last one to read what it needs.
const READ_TIME: Duration = Duration::from_millis(100);

/// Divides `records` into rounds: consecutive ones of one topic and of different keys, up to its `parallel_count`.
pub(super) fn divide(
    records: Vec<Record>,
    parallel_count: impl Fn(&Record) -> usize,
) -> Vec<Vec<Record>> {
    let mut rounds = Vec::<Vec<Record>>::new();
    for record in records {
        let is_independent = |other: &Record| {
            other.topic == record.topic && (other.key.is_none() || other.key != record.key)
        };
        match rounds.last_mut() {
            Some(round)
                if round.len() < parallel_count(&record) && round.iter().all(is_independent) =>
            {
                round.push(record)
            }
            Some(_) | None => rounds.push(vec![record]),
        }
    }
    rounds
}

/// Holds back the commits of a round until all its calls have begun, so that none sees the rows of another by chance.
#[derive(Default)]
pub(super) struct Overlap {
    /// The number of calls that have not begun, and when commits may start.
    round: Mutex<Option<(usize, Instant)>>,
}

impl Overlap {
    pub(super) fn expect(&self, call_count: usize) {
        *self.round.lock() = Some((call_count, Instant::now() + START_TIME));
    }

    pub(super) fn end(&self) {
        *self.round.lock() = None;
    }

    pub(super) fn note_call(&self) {
        if let Some((missing_count @ 1.., commits_at)) = &mut *self.round.lock() {
            *missing_count -= 1;
            if *missing_count == 0 {
                *commits_at = Instant::now() + READ_TIME;
            }
        }
    }

    pub(super) async fn hold(&self) {
        while self.round.lock().is_some_and(|(_, commits_at)| Instant::now() < commits_at) {
            sleep(READ_TIME / 10).await;
        }
    }
}
