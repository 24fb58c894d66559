//! Distinguishes the queue of a pooler such as PgBouncer from connections that have gone silent. Performs no I/O.
//!
//! A pooler serves the first statements of transactions in order. A request therefore counts as queued until a later one
//! has overtaken it, or until none has been served for [`STANDSTILL_MAX`].

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

const STANDSTILL_MAX: Duration = Duration::from_secs(30);

/// A younger request may be in transit, and two that are closer together may arrive in either order.
const TRANSIT_MAX: Duration = Duration::from_millis(400);

/// The transactions of one sink that have no response to their first statement yet.
#[derive(Debug, Default)]
pub(super) struct PoolerQueue {
    /// The start of each request that has not been overtaken.
    waiting: BTreeMap<u64, Instant>,
    unserved_since: Option<Instant>,
    last_number: u64,
}

impl PoolerQueue {
    pub(super) fn enter(&mut self, now: Instant) -> u64 {
        self.unserved_since.get_or_insert(now);
        self.last_number += 1;
        self.waiting.insert(self.last_number, now);
        self.last_number
    }

    pub(super) fn serve(&mut self, number: u64, now: Instant) {
        if let Some(served) = self.waiting.remove(&number) {
            self.waiting.retain(|_, started| *started + TRANSIT_MAX > served);
        }
        self.unserved_since = (!self.waiting.is_empty()).then_some(now);
    }

    pub(super) fn leave(&mut self, number: u64) {
        self.waiting.remove(&number);
    }

    /// Whether a queue explains why requests have no response.
    pub(super) fn explains_delay(&self, now: Instant) -> bool {
        self.has_queued_for(TRANSIT_MAX, now)
    }

    pub(super) fn has_queued_for(&self, period: Duration, now: Instant) -> bool {
        let oldest = self.waiting.values().next();
        oldest.is_some_and(|started| now - *started >= period)
            && self.unserved_since.is_some_and(|since| now - since < STANDSTILL_MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn request_is_queued_until_it_is_overtaken_or_nothing_moves() {
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);
        let mut queue = PoolerQueue::default();
        let [first, _, third] = [0, 1, 2].map(|second| queue.enter(at(second)));

        queue.serve(first, at(20));
        assert!(queue.explains_delay(at(49)));
        assert!(!queue.explains_delay(at(50)));

        queue.serve(third, at(51));
        assert!(!queue.explains_delay(at(52)));
    }
}
