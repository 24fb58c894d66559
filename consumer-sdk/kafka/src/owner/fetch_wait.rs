//! Chooses `fetch.wait.max.ms`, unless the user has set it. librdkafka cannot change it in a running client.
//!
//! A longer wait delays no record of an open partition, only the first fetch of a new one.

use super::Owner;
use crate::settings::FETCH_WAIT;

/// The default of Java's consumer.
const TIERED_STORAGE_MS: u32 = 500;

/// Every fetch request lists every partition, so many idle partitions need a longer wait. `None` is the default.
const fn wait_ms_for(partition_count: u32) -> Option<u32> {
    match partition_count {
        0..=64 => None,
        65..=400 => Some(100),
        _ => Some(300),
    }
}

impl Owner {
    /// Adapts a source with a budget to the size of its topics, before it reads any of them.
    pub(super) fn choose_fetch_wait(&mut self) {
        if self.budget.is_some() && self.readers.is_empty() {
            let partition_count = self.seen.values().copied().fold(0, u32::saturating_add);
            self.raise_fetch_wait(wait_ms_for(partition_count));
        }
    }

    /// Brokers before Kafka 3.8 cancel a read from tiered storage when the fetch wait is over.
    pub(super) fn allow_for_tiered_storage(&mut self) {
        if self.raise_fetch_wait(Some(TIERED_STORAGE_MS)) {
            tracing::warn!(
                "fetches return no records although a partition has some; raising {FETCH_WAIT} to \
                 {TIERED_STORAGE_MS}, which tiered storage needs before Kafka 3.8"
            );
        }
    }

    fn raise_fetch_wait(&mut self, wait_ms: Option<u32>) -> bool {
        let is_raised =
            wait_ms > self.fetch_wait_ms && !self.settings.extra.contains_key(FETCH_WAIT);
        if is_raised {
            self.fetch_wait_ms = wait_ms;
            self.replace_client();
        }
        is_raised
    }
}
