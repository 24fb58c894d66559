//! Adapts the wait and the size of fetches, unless the user has set them.
//!
//! A longer wait delays no record of a partition that is being fetched, only the first fetch of a new one.

use std::time::Duration;

use super::Owner;
use super::budget::Budget;
use crate::ffi::FetchLimit;

/// The default of Java's consumer.
const TIERED_STORAGE_MS: usize = 500;

/// A source is idle if no record has arrived and no partition was assigned for this long.
const IDLE_AFTER: Duration = Duration::from_secs(1);

/// Every fetch request lists every partition, so many partitions need a longer wait.
const fn wait_ms_for(open_count: usize, is_idle: bool) -> usize {
    match open_count {
        0..=64 if !is_idle => 20,
        0..=400 => 100,
        _ => 300,
    }
}

impl Owner {
    /// Sets the limits of the next fetch requests. Only tiered storage changes those of a source without a budget.
    pub(super) fn adapt_fetches(&mut self) {
        let wait_ms = if self.has_tiered_storage {
            Some(TIERED_STORAGE_MS)
        } else {
            let is_idle = self.active_at.elapsed() >= IDLE_AFTER;
            self.budget.is_some().then(|| wait_ms_for(self.readers.len(), is_idle))
        };
        let bytes = self.budget.as_ref().map(Budget::fetch_bytes);

        for (limit, value) in [(FetchLimit::WaitMs, wait_ms), (FetchLimit::Bytes, bytes)] {
            if let (Some(client), Some(value)) = (&mut self.client, value)
                && !self.settings.extra.contains_key(limit.property())
            {
                client.set_limit(limit, value);
            }
        }
    }

    /// Brokers before Kafka 3.8 cancel a read from tiered storage when the fetch wait is over.
    pub(super) fn allow_for_tiered_storage(&mut self) {
        let property = FetchLimit::WaitMs.property();
        if !self.has_tiered_storage && !self.settings.extra.contains_key(property) {
            self.has_tiered_storage = true;
            tracing::warn!(
                "fetches return no records although a partition has some; raising {property} to \
                 {TIERED_STORAGE_MS}, which tiered storage needs before Kafka 3.8"
            );
        }
    }
}
