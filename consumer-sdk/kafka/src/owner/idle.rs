//! Makes idle partitions cheap, in a source with a budget.
//!
//! Every fetch request lists every partition, so a client with many needs a longer `fetch.wait.max.ms`. That delays no
//! record of an open partition, only the first fetch of a new one. librdkafka cannot change the setting of a running
//! client, so the client is replaced while there is nothing to read, and only by one that has reached the cluster.

use std::sync::Arc;
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use rdkafka::consumer::BaseConsumer;

use super::{Owner, WATCH_INTERVAL};
use crate::client::{Client, connected, drop_elsewhere};
use crate::connect::Context;
use crate::reader::PartitionReader;
use crate::settings::FETCH_WAIT;

const RETRY_PAUSE: Duration = Duration::from_secs(60);

/// The wait that suits a number of partitions; `None` for the default.
const fn wait_ms_for(partition_count: usize) -> Option<u32> {
    match partition_count {
        0..=64 => None,
        65..=400 => Some(100),
        _ => Some(300),
    }
}

#[derive(Default)]
pub(super) struct FetchWait {
    pub(super) current_ms: Option<u32>,
    successor: Option<Successor>,
    retry_at: Option<Instant>,
}

struct Successor {
    wait_ms: Option<u32>,
    connecting: JoinHandle<Option<BaseConsumer<Context>>>,
}

impl Owner {
    pub(super) fn adapt_fetch_wait(&mut self, now: Instant) {
        let Some(state) = &mut self.fetch_wait else { return };
        let is_idle = now - self.active_at >= WATCH_INTERVAL
            && self.readers.values().all(PartitionReader::is_caught_up);

        if let Some(successor) = state.successor.take_if(|next| next.connecting.is_finished()) {
            match successor.connecting.join() {
                Ok(Some(consumer)) if is_idle => {
                    (state.current_ms, state.retry_at) = (successor.wait_ms, None);
                    self.replace_client(consumer);
                }
                unused => drop_elsewhere(unused),
            }
        } else if is_idle && state.successor.is_none() && state.retry_at < Some(now) {
            self.connect_successor(now);
        }
    }

    fn connect_successor(&mut self, now: Instant) {
        let (Some(state), Some(reader)) = (&mut self.fetch_wait, self.readers.values().next())
        else {
            return;
        };
        // It shrinks only at half of a threshold.
        let count = self.readers.len();
        let wait_ms = state.current_ms.clamp(wait_ms_for(count), wait_ms_for(count * 2));
        if wait_ms == state.current_ms {
            return;
        }

        let mut config = self.settings.reader();
        if let Some(wait_ms) = wait_ms {
            config.set(FETCH_WAIT, wait_ms.to_string());
        }
        let (shared, topic) = (Arc::clone(&self.shared), reader.topic.clone());
        let connect = move || connected(&config, &shared.tokens, &topic);
        let spawned = thread::Builder::new().name("tenure-kafka-connect".into()).spawn(connect);

        state.successor = spawned.ok().map(|connecting| Successor { wait_ms, connecting });
        state.retry_at = Some(now + RETRY_PAUSE);
    }

    fn replace_client(&mut self, consumer: BaseConsumer<Context>) {
        tracing::debug!(partition_count = self.readers.len(), "changing {FETCH_WAIT}");
        drop_elsewhere(self.client.replace(Client::over(consumer, &self.waker)));
        self.client_count += 1;
        self.assign_open(&self.readers.keys().copied().collect::<Vec<_>>());
    }
}
