//! The turn of a process that runs one call at a time.

use std::collections::VecDeque;

use tenure_model::Partition;

/// The service reports only longer waits.
const REPORTED_MS: u64 = 3_000;

#[derive(Default)]
pub(super) struct Turn {
    /// The holder, and then the waiting partitions, each with the time at which it began to wait.
    queue: VecDeque<(Partition, u64)>,
    /// When the last call ended.
    pub(super) free_since_ms: u64,
}

impl Turn {
    /// Queues `partition`, and returns whether it has the turn.
    pub(super) fn take(&mut self, partition: Partition, now_ms: u64) -> bool {
        if self.queue.iter().all(|(queued, _)| *queued != partition) {
            self.queue.push_back((partition, now_ms));
        }
        self.queue[0].0 == partition
    }

    pub(super) fn leave(&mut self, partition: Partition) {
        self.queue.retain(|(queued, _)| *queued != partition);
    }

    pub(super) fn is_awaited(&self) -> bool {
        self.queue.len() > 1
    }

    pub(super) fn long_waiting(&self, now_ms: u64) -> impl Iterator<Item = Partition> {
        let waiting = self.queue.iter().skip(1);
        waiting.filter(move |(_, since_ms)| now_ms - since_ms >= REPORTED_MS).map(|(at, _)| *at)
    }
}
