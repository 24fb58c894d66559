//! The Kafka client of the owner thread.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaResult;
use rdkafka::types::RDKafkaErrorCode;
use tenure_model::{Partition, TopicName};

use crate::connect::{Context, Tokens, create};
use crate::ffi::{
    FanIn, Fetch, FetchLimit, Messages, TopicHandle, Waker, cached_high, has_events, position,
    set_fetch_limit,
};
use crate::reader::PartitionReader;

/// Messages taken at once: those of one partition fill a batch of the default limits, so that none is taken apart.
pub(crate) const BATCH_MAX: usize = 500;
/// Topics that a client gets to know before anything of them is assigned.
const KNOWN_MAX: usize = 1000;
/// Events served at once, so that a storm of them leaves time for records.
const EVENTS_MAX: usize = 1000;
/// How often a client that readers keep alive is looked at.
const OUTLAST_INTERVAL: Duration = Duration::from_millis(100);

/// How long the response to a stopped partition's last fetch is expected, and how often it is looked for.
const LATE_RESPONSE_MAX: Duration = Duration::from_secs(5);
const DISCARD_INTERVAL: Duration = Duration::from_millis(20);

/// A consumer that reads assigned partitions through one queue.
///
/// Dropped, it fetches nothing more, and librdkafka's handle ends: at once, or on a thread of its own once readers let go
/// of the last message.
pub(crate) struct Client {
    assigned: BTreeMap<Partition, Fetch>,
    /// A response that was under way at the stop would otherwise stay in the partition's queue.
    stopped: Vec<(Instant, Fetch)>,
    discarded_at: Instant,
    known: BTreeMap<TopicName, TopicHandle>,
    /// The limits that were changed since its creation.
    pub(crate) limits: BTreeMap<FetchLimit, usize>,
    fan_in: FanIn,
    consumer: Arc<BaseConsumer<Context>>,
}

impl Client {
    pub(crate) fn new(
        config: &ClientConfig,
        tokens: &Tokens,
        waker: &Arc<Waker>,
    ) -> KafkaResult<Self> {
        let consumer: Arc<BaseConsumer<Context>> =
            Arc::new(create(config, Context::new(config, tokens))?);
        let fan_in = FanIn::new(&consumer, waker);
        Ok(Self {
            assigned: BTreeMap::new(),
            stopped: Vec::new(),
            discarded_at: Instant::now(),
            known: BTreeMap::new(),
            limits: BTreeMap::new(),
            fan_in,
            consumer,
        })
    }

    pub(crate) fn context(&self) -> &Context {
        self.consumer.context()
    }

    /// Fetches nothing more, and lets go of what was fetched and not taken.
    fn quiet(&mut self) {
        for partition in self.assigned.keys().copied().collect::<Vec<_>>() {
            self.unassign(partition);
        }
        self.stopped.drain(..).for_each(|(_, fetch)| fetch.discard());
        while !self.take(Duration::ZERO).is_empty() {}
    }

    /// Makes the client look for the topic's leaders in the background, so that an assignment finds them.
    pub(crate) fn get_to_know(&mut self, topic: &TopicName) {
        if self.known.len() < KNOWN_MAX
            && !self.known.contains_key(topic)
            && let Some(handle) = TopicHandle::new(&self.consumer, topic.as_str())
        {
            self.known.insert(topic.clone(), handle);
        }
    }

    /// Starts fetching a partition at the reader's position, which is validated if its leader epoch is known.
    pub(crate) fn assign(&mut self, reader: &PartitionReader) -> KafkaResult<()> {
        self.unassign(reader.partition);
        // A start reuses the queue, also under another topic ID.
        for (_, fetch) in self.stopped.extract_if(.., |(_, fetch)| fetch.index() == reader.index())
        {
            fetch.discard();
        }

        let (topic, epoch) = (reader.topic.as_str(), reader.history.epoch_before(reader.next));
        let fetch =
            Fetch::start(&self.consumer, topic, reader.index(), reader.next.signed(), epoch)?;
        fetch.forward(&self.fan_in);
        self.assigned.insert(reader.partition, fetch);
        Ok(())
    }

    /// Stops to fetch a partition. Messages of it that were fetched before are never taken after this returned.
    pub(crate) fn unassign(&mut self, partition: Partition) {
        if let Some(mut fetch) = self.assigned.remove(&partition) {
            // Outdated messages are freed only when they are taken from a queue.
            fetch.forward(&self.fan_in);
            fetch.stop();
            self.stopped.push((Instant::now(), fetch));
        }
    }

    /// Leader epoch of the transaction marker before `next`, if nothing later was taken from the partition.
    pub(crate) fn marker_epoch(&self, reader: &PartitionReader, next: i64) -> Option<i32> {
        let (offset, epoch) =
            position(self.consumer.client(), reader.topic.as_str(), reader.index());
        epoch.filter(|_| offset == next)
    }

    /// Takes what was fetched; waits up to `wait` for it.
    pub(crate) fn take(&mut self, wait: Duration) -> Messages {
        if !self.stopped.is_empty() && self.discarded_at.elapsed() >= DISCARD_INTERVAL {
            self.discarded_at = Instant::now();
            self.stopped.iter().for_each(|(_, fetch)| fetch.discard());
            self.stopped.retain(|(at, _)| at.elapsed() < LATE_RESPONSE_MAX);
        }
        self.fan_in.take(wait, BATCH_MAX)
    }

    /// Takes nothing more of a partition; what is fetched for it waits in its own queue, within the client's limits.
    pub(crate) fn pause(&self, partition: Partition) {
        if let Some(queue) = self.assigned.get(&partition) {
            queue.pause();
        }
    }

    /// Takes records of a kept partition again, first what waits in its queue.
    pub(crate) fn forward(&self, partition: Partition) {
        if let Some(queue) = self.assigned.get(&partition) {
            queue.forward(&self.fan_in);
        }
    }

    /// The number of records that wait in the client for a paused partition.
    pub(crate) fn queued_count(&self, partition: Partition) -> usize {
        self.assigned.get(&partition).map_or(0, Fetch::queued_count)
    }

    pub(crate) fn set_limit(&mut self, limit: FetchLimit, value: usize) {
        if self.limits.insert(limit, value) != Some(value) {
            set_fetch_limit(self.consumer.client(), limit, value);
        }
    }

    /// Last known high watermark of a partition.
    pub(crate) fn high(&self, reader: &PartitionReader) -> Option<i64> {
        cached_high(self.consumer.client(), reader.topic.as_str(), reader.index())
    }

    /// Serves logs, errors and token refreshes, which arrive only here.
    pub(crate) fn serve_events(&self) {
        serve_events(&self.consumer);
    }

    pub(crate) fn fatal(&self) -> Option<String> {
        let (code, text): (RDKafkaErrorCode, String) = self.consumer.client().fatal_error()?;
        Some(format!("{code}: {text}"))
    }

    #[cfg(test)]
    pub(crate) fn consumer_weak(&self) -> std::sync::Weak<BaseConsumer<Context>> {
        Arc::downgrade(&self.consumer)
    }

    #[cfg(test)]
    pub(crate) fn break_for_good(&self) {
        crate::ffi::break_client(self.consumer.client());
    }
}

impl Drop for Client {
    fn drop(&mut self) {
        // Readers have what they have, and get nothing more from it.
        if Arc::strong_count(self.fan_in.lent()) > 1 {
            self.quiet();
            outlast_readers(Arc::clone(&self.consumer), Arc::clone(self.fan_in.lent()));
        }
    }
}

/// Ends the consumer once nobody else has what is `lent`, on a thread of its own, and serves its events meanwhile: they
/// would pile up.
fn outlast_readers<T: Send + Sync + 'static>(consumer: Arc<BaseConsumer<Context>>, lent: Arc<T>) {
    let wait = move || {
        while Arc::strong_count(&lent) > 1 {
            std::thread::sleep(OUTLAST_INTERVAL);
            serve_events(&consumer);
        }
    };
    if let Err(error) = std::thread::Builder::new().name("tenure-kafka-end".into()).spawn(wait) {
        tracing::warn!(%error, "no thread for the end of a kafka client, it ends where the last record is let go");
    }
}

fn serve_events(consumer: &BaseConsumer<Context>) {
    // `poll` returns `None` both for an empty queue and for an event that the context has handled.
    for _ in (0..EVENTS_MAX).take_while(|_| has_events(consumer.client())) {
        drop(consumer.poll(Duration::ZERO));
    }
}

/// Drops something whose destructor may block.
pub(crate) fn drop_elsewhere<T: Send + 'static>(value: T) {
    let spawned =
        std::thread::Builder::new().name("tenure-kafka-drop".into()).spawn(move || drop(value));
    if let Err(error) = spawned {
        tracing::warn!(%error, "no thread to drop a kafka client on, it was dropped here");
    }
}
