//! Makes idle partitions cheap.
//!
//! Every fetch request lists every partition, so a client with many needs a longer `fetch.wait.max.ms`. That delays no
//! record of an open partition, only the first fetch of a new one. librdkafka cannot change the setting of a running
//! client, so the client is replaced while there is nothing to read.

use std::time::Instant;

use super::Owner;
use crate::client::{Client, drop_elsewhere};
use crate::settings::FETCH_WAIT;

/// The wait that suits a number of partitions; `None` for the default.
const fn fetch_wait_ms(partition_count: usize) -> Option<&'static str> {
    match partition_count {
        0..=64 => None,
        65..=400 => Some("100"),
        _ => Some("300"),
    }
}

impl Owner {
    pub(super) fn adapt_fetch_wait(&mut self, now: Instant) {
        let wanted = fetch_wait_ms(self.readers.len());
        if self.is_fetch_wait_set
            || wanted == self.settings.extra.get(FETCH_WAIT).map(String::as_str)
            || now - self.active_at < super::WATCH_INTERVAL
            || !self.readers.values().all(|reader| reader.is_caught_up())
        {
            return;
        }

        match wanted {
            Some(wait) => self.settings.extra.insert(FETCH_WAIT.into(), wait.into()),
            None => self.settings.extra.remove(FETCH_WAIT),
        };
        let client = match Client::new(&self.settings, &self.shared.tokens, &self.waker) {
            Ok(client) => client,
            Err(error) => return tracing::warn!(%error, "cannot change {FETCH_WAIT}"),
        };

        tracing::debug!(partition_count = self.readers.len(), wanted, "changing {FETCH_WAIT}");
        self.unread.settle_all();
        drop_elsewhere(self.client.replace(client));
        self.client_count += 1;
        self.assign_open(&self.readers.keys().copied().collect::<Vec<_>>());
    }
}
