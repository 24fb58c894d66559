//! How many rows a relay claims at once.

use std::time::Duration;

/// The most rows in a batch. A Kafka transaction has a fixed cost, so this bounds the rate of a topic.
pub(super) const BATCH_RECORDS: u32 = 4000;

/// A quarter of the time that a send may take.
const SLOW: Duration = Duration::from_millis(2500);

/// The size of the next batch. It shrinks only after a failure, because a slow send may be slow at any size.
#[derive(Debug)]
pub(super) struct Pace {
    limit: u32,
    /// One of this many next rows is refused by Kafka.
    suspect_count: u32,
}

impl Pace {
    pub(super) const fn new() -> Self {
        Self { limit: BATCH_RECORDS, suspect_count: 0 }
    }

    pub(super) fn limit(&self) -> u32 {
        match self.suspect_count {
            0 => self.limit,
            count => (count / 2).clamp(1, self.limit),
        }
    }

    pub(super) fn sent(&mut self, count: u32, took: Duration) {
        self.suspect_count = self.suspect_count.saturating_sub(count);
        let step = if took < SLOW { self.limit } else { self.limit / 8 + 1 };
        self.limit = (self.limit + step).min(BATCH_RECORDS);
    }

    /// A timeout is expensive, so the next attempt should not meet another.
    pub(super) fn failed(&mut self, count: u32, took: Duration) {
        self.limit = (count / if took < SLOW { 2 } else { 4 }).max(1);
    }

    /// A claim has failed, possibly because of its size.
    pub(super) fn claim_failed(&mut self, took: Duration) {
        if took >= SLOW {
            self.failed(self.limit, took);
        }
    }

    /// Starts a binary search for the refused row. The search also ends if only their sum was too large.
    pub(super) fn refused(&mut self, count: u32) {
        (self.suspect_count, self.limit) = (if count > 1 { count } else { 0 }, (count / 2).max(1));
    }
}
