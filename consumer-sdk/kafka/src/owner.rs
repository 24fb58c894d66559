//! The thread that owns the client, its queue and every stream.
//!
//! A batch of messages is always handed out in full before the next command is looked at, and both happen on this
//! thread: once a close is answered, nothing of the partition is in anyone's hands, and the next open starts clean.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::mpsc::{Receiver, RecvTimeoutError, TryRecvError};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::types::RDKafkaErrorCode;
use tenure_model::{NextOffset, Partition, TopicId, TopicName};
use tenure_sdk::repeats::{ANY_GROUP, is_new};
use tenure_sdk::source::SourceError;
use tenure_sdk::{Backoff, Pauses};

use self::budget::Budget;
use crate::checker::{CHECK_INTERVAL, Checker};
use crate::client::{BATCH_MAX, Client, drop_elsewhere};
#[cfg(test)]
use crate::command::Counts;
use crate::command::{Command, Stopped};
use crate::connect::missing_acl;
use crate::convert::{is_final, is_unknown, limit_advice};
use crate::ffi::{Message, Messages, Waker};
use crate::reader::{PartitionReader, Step};
use crate::settings::{KafkaSettings, RESPONSE_MAX};
use crate::shared::Shared;
use crate::shared_buffer::{Unread, WINDOW_BYTES};

mod budget;
mod fetch_limits;
mod opening;

/// Longest wait for records; events are served at least as often.
const WAIT_IDLE: Duration = Duration::from_millis(100);
/// Wait while a reader is behind: nothing tells when it takes a record.
const WAIT_BEHIND: Duration = Duration::from_millis(5);
const WATCH_INTERVAL: Duration = Duration::from_secs(1);
/// Pauses between two new clients.
const REBUILDS: Backoff =
    Backoff { first: Duration::from_millis(100), max: Duration::from_secs(10) };

/// State of the thread.
pub(crate) struct Owner {
    settings: KafkaSettings,
    waker: Arc<Waker>,
    commands: Receiver<Command>,
    checker: Checker,
    shared: Arc<Shared>,
    unread: Unread,
    budget: Option<Budget>,
    /// When a record last arrived, or a partition was assigned or resumed.
    active_at: Instant,
    has_tiered_storage: bool,
    /// Absent between a fatal error and the next attempt.
    client: Option<Client>,
    client_count: u64,
    readers: BTreeMap<Partition, PartitionReader>,
    /// Which open partition is meant by a topic's name and an index.
    routes: BTreeMap<String, BTreeMap<i32, Partition>>,
    /// The topics that were looked up. They are checked while nothing of them is open too, so that an open need not ask.
    seen: BTreeSet<TopicName>,
    /// Partitions that need a visit although nothing was fetched for them.
    waiting: BTreeSet<Partition>,
    events_at: Instant,
    watched_at: Instant,
    checked_at: Instant,
    rebuilt_at: Instant,
    rebuild_after: Duration,
    rebuilds: Pauses,
}

impl Owner {
    pub(crate) fn new(
        settings: KafkaSettings,
        waker: Arc<Waker>,
        commands: Receiver<Command>,
        checker: Checker,
        shared: Arc<Shared>,
        client: Client,
        budget_bytes: Option<usize>,
    ) -> Self {
        let now = Instant::now();
        Self {
            budget: budget_bytes.map(Budget::new),
            active_at: now,
            has_tiered_storage: false,
            settings,
            waker,
            commands,
            checker,
            shared,
            unread: Unread::new(budget_bytes.map_or(WINDOW_BYTES, budget::window_bytes)),
            client: Some(client),
            client_count: 1,
            readers: BTreeMap::new(),
            routes: BTreeMap::new(),
            seen: BTreeSet::new(),
            waiting: BTreeSet::new(),
            events_at: now,
            watched_at: now,
            checked_at: now,
            rebuilt_at: now,
            rebuild_after: REBUILDS.first,
            rebuilds: REBUILDS.start(),
        }
    }

    /// Runs until it is told to stop, or everyone who could tell it is gone.
    pub(crate) fn run(mut self) {
        let stopped = self.serve();
        // The streams end first, so that a client that hangs in its destructor keeps no reader waiting.
        self.readers.clear();
        self.unread.settle_all();
        self.client = None;
        if let Some(Err(())) = stopped.map(|reply| reply.send(())) {
            tracing::debug!("the Kafka source ended after its caller");
        }
    }

    fn serve(&mut self) -> Option<Stopped> {
        loop {
            loop {
                match self.commands.try_recv() {
                    Ok(Command::Stop { reply }) => return Some(reply),
                    Ok(command) => self.handle(command),
                    Err(TryRecvError::Empty) => break,
                    Err(TryRecvError::Disconnected) => return None,
                }
            }
            for partition in self.waiting.clone() {
                self.flush(partition);
            }
            self.start_turns();
            self.check_topics();
            self.adapt_fetches();
            let wait = if self.waiting.is_empty() { WAIT_IDLE } else { WAIT_BEHIND };
            let Some(client) = &mut self.client else {
                match self.commands.recv_timeout(wait) {
                    Ok(Command::Stop { reply }) => return Some(reply),
                    Ok(command) => self.handle(command),
                    Err(RecvTimeoutError::Timeout) => {}
                    Err(RecvTimeoutError::Disconnected) => return None,
                }
                self.rebuild();
                continue;
            };
            let messages = client.take(wait);
            let (is_idle, is_drained) = (messages.is_empty(), messages.len() < BATCH_MAX);
            self.dispatch(messages);
            if is_drained {
                self.end_turns();
            }
            self.unread.prune();
            if is_idle || self.events_at.elapsed() >= WAIT_IDLE {
                self.serve_events();
            }
            if self.watched_at.elapsed() >= WATCH_INTERVAL {
                self.watch();
            }
        }
    }

    fn handle(&mut self, command: Command) {
        match command {
            Command::Open { topic, partition, from, history, read_ahead, reply } => {
                let (mut reader, stream) =
                    PartitionReader::new(topic, partition, from, read_ahead, Instant::now());
                reader.history = history;
                if self.budget.is_some() {
                    reader.chunk_limit = reader.chunk_limit.min(budget::CHUNK_MAX);
                }
                // Nobody waits any more: what was opened for them must not stay open.
                if let Err(Ok(_)) = reply.send(self.open(reader).map(|()| stream)) {
                    self.close(partition);
                }
            }
            Command::Close { partition, reply } => {
                self.close(partition);
                if reply.send(()).is_err() {
                    tracing::debug!(%partition, "the close finished after its caller");
                }
            }
            Command::TopicSeen { topic, topic_id } => {
                self.fail_other_lives(&topic, topic_id);
                self.seen.insert(topic.clone());
                if let Some(client) = &mut self.client {
                    client.get_to_know(&topic);
                }
            }
            Command::TopicGone { topic } => {
                self.fail_deleted(&topic);
                self.seen.remove(&topic);
            }
            Command::Stop { .. } => unreachable!("the loop ends at a stop"),
            #[cfg(test)]
            Command::Break => self.client.as_ref().expect("a client").break_for_good(),
            #[cfg(test)]
            Command::Wait { begun, on } => {
                begun.send(()).expect("the test waits");
                on.recv().expect("the test goes on");
            }
            #[cfg(test)]
            Command::Count { reply } => {
                let (clients, open) = (self.client_count, self.readers.len());
                let limits = self.client.as_ref().map(|client| &client.limits);
                let fetch_wait_ms =
                    limits.and_then(|it| it.get(&crate::ffi::FetchLimit::WaitMs)).copied();
                reply.send(Counts { clients, open, fetch_wait_ms }).expect("the test waits");
            }
        }
    }

    fn fail(&mut self, partition: Partition, error: SourceError) {
        self.unassign(partition);
        if let Some(reader) = self.readers.get_mut(&partition).filter(|reader| !reader.has_failed())
        {
            let topic = &reader.topic;
            tracing::warn!(%topic, partition = %partition.index, %error, "partition cannot continue");
            reader.fail(error);
            self.waiting.insert(partition);
        }
    }

    fn fail_other_lives(&mut self, topic: &TopicName, found: TopicId) {
        let route = self.routes.get(topic.as_str()).into_iter().flat_map(BTreeMap::values);
        let others: Vec<Partition> = route
            .filter(|partition| !self.shared.identities.is_same(topic, partition.topic_id, found))
            .copied()
            .collect();
        for partition in others {
            let wanted = partition.topic_id;
            self.fail(partition, SourceError::OtherTopicId { topic: topic.clone(), wanted, found });
        }
    }

    fn fail_deleted(&mut self, topic: &TopicName) {
        let route = self.routes.get(topic.as_str()).into_iter().flat_map(BTreeMap::values);
        for partition in route.copied().collect::<Vec<Partition>>() {
            let (topic, index) = (topic.clone(), partition.index.get());
            self.fail(partition, SourceError::UnknownPartition { topic, index });
        }
    }

    /// Hands messages to their partitions, each run of one partition at once.
    fn dispatch(&mut self, messages: Messages) {
        let now = Instant::now();
        let mark = |message: &Message| (message.topic_mark(), message.index(), message.is_error());
        let mut touched = BTreeSet::new();
        for run in messages.into_runs(|one, next| mark(one) == mark(next)) {
            let Some(first) = run.first() else { continue };
            let Some(partition) = self.route(first.topic(), first.index()) else {
                run.iter().for_each(unrouted);
                continue;
            };
            // These follow records that were dropped.
            if self.readers.get(&partition).is_some_and(PartitionReader::is_deferred) {
                continue;
            }
            if first.is_error() {
                for message in run.iter() {
                    self.partition_error(partition, message);
                }
                touched.insert(partition);
                continue;
            }
            self.accept(partition, run, now);
            touched.insert(partition);
        }
        for partition in touched {
            self.flush(partition);
        }
    }

    fn accept(&mut self, partition: Partition, mut run: Messages, now: Instant) {
        let open_count = self.readers.len();
        let Some(reader) = self.readers.get_mut(&partition).filter(|reader| !reader.has_failed())
        else {
            return;
        };
        self.active_at = now;
        if self.settings.headers {
            run.measure_headers();
        }

        let budget = self.budget.as_mut();
        let is_trimmed =
            budget.is_some_and(|it| it.trim(partition, reader.buffered(), &mut run, open_count));

        let accepted = reader.accept(run, self.settings.headers, &mut self.unread, now);
        if is_trimmed {
            // A message would keep the dropped records of its response in memory.
            self.unread.settle_all();
        }

        if let Err(error) = accepted {
            self.fail(partition, error);
        } else if is_trimmed {
            self.defer(partition);
        }
    }

    fn route(&self, topic: Option<&str>, index: i32) -> Option<Partition> {
        self.routes.get(topic?)?.get(&index).copied()
    }

    fn partition_error(&mut self, partition: Partition, message: &Message) {
        let Some(code) = message.error() else { return };
        let Some(reader) = self.readers.get_mut(&partition) else { return };
        if code == RDKafkaErrorCode::PartitionEOF {
            let end = message.offset();
            if let Some(client) = self.client.as_ref().filter(|_| end > reader.next.signed()) {
                reader.history.record(end, client.marker_epoch(reader, end));
            }
            return reader.read_to(end);
        }
        let (topic, index) = (reader.topic.clone(), partition.index.get());
        if matches!(code, RDKafkaErrorCode::AutoOffsetReset | RDKafkaErrorCode::OffsetOutOfRange) {
            let wanted = reader.next;
            if message.is_truncation() {
                let divergence =
                    message.divergence().and_then(|at| NextOffset::from_signed(at).ok());
                reader.history.set_divergence(divergence);
                return self.fail(partition, SourceError::Truncated { topic, index, wanted });
            }

            // The partition was reopened after a reset. librdkafka still delivers the error of the earlier position, and
            // may have stopped the new fetch.
            if message.offset() != wanted.signed() && !reader.has_failed() {
                return self.assign_open(&[partition]);
            }

            tracing::info!(%topic, partition = index, reason = message.reason(), "offset out of range");
            self.fail(partition, SourceError::OutOfRange { topic, index, wanted });
        } else if is_unknown(code) {
            self.fail(partition, SourceError::UnknownPartition { topic, index });
        } else if code == RDKafkaErrorCode::TopicAuthorizationFailed {
            self.fail(
                partition,
                SourceError::Fatal(missing_acl("READ", "topic", topic.as_str()).into()),
            );
        } else if is_final(code) {
            let reason = message.reason();
            let text =
                format!("cannot read {topic}/{index}: {reason}{}", limit_advice(code, &reason));
            self.fail(partition, SourceError::Fatal(text.into()));
        } else {
            let reason = message.reason();
            if is_new(ANY_GROUP, "a fetch from Kafka failed", &reason) {
                tracing::info!(%topic, partition = index, %code, reason, "partition error that may pass");
            }
            reader.last_error = Some((reader.next, reason));
        }
    }

    /// Gives a reader what it has room for, and fetches less or more by it.
    fn flush(&mut self, partition: Partition) {
        let open_count = self.readers.len();
        let Some(reader) = self.readers.get_mut(&partition) else { return };
        if let Some(budget) = &self.budget {
            reader.limit_stream(budget.stream_bytes(open_count));
        }
        match reader.flush(Instant::now()) {
            Step::None => self.limit_paused(partition),
            Step::Pause => self.pause(partition),
            Step::Resume => self.resume(partition),
            Step::Unassign => {
                tracing::debug!(topic = %reader.topic, partition = %partition.index, "reader is behind, fetching stops");
                self.unassign(partition);
            }
            Step::Assign => self.assign_open(&[partition]),
            Step::Remove => self.close(partition),
        }
        if self.readers.get(&partition).is_some_and(PartitionReader::is_waiting) {
            self.waiting.insert(partition);
        } else {
            self.waiting.remove(&partition);
        }
    }

    fn pause(&mut self, partition: Partition) {
        self.shrink_fetches();
        if let Some(client) = &self.client {
            client.pause(partition);
        }
    }

    fn resume(&mut self, partition: Partition) {
        self.active_at = Instant::now();
        // The pause was short, so the handler is fast.
        if let Some(budget) = &mut self.budget {
            budget.shrunk_at = None;
        }
        if let Some(client) = &self.client {
            client.forward(partition);
        }
    }

    fn serve_events(&mut self) {
        self.events_at = Instant::now();
        let Some(client) = &self.client else { return };
        client.serve_events();
        if let Some(reason) = client.fatal() {
            self.discard_client(&reason);
        }
    }

    fn check_topics(&mut self) {
        if self.checked_at.elapsed() < CHECK_INTERVAL {
            return;
        }
        self.checked_at = Instant::now();
        let open = self.readers.values().map(|reader| &reader.topic);
        let topics: BTreeSet<&TopicName> = open.chain(&self.seen).collect();
        if !topics.is_empty() {
            self.checker.ask(topics.into_iter().cloned().collect());
        }
    }

    /// Looks for readers that left and for partitions that stand still although they have records.
    fn watch(&mut self) {
        let now = Instant::now();
        self.watched_at = now;
        if self.budget.is_some() {
            // The window does not count the aborted records that a message keeps in memory with its response.
            self.unread.settle_all();
        }

        let Some(client) = &self.client else { return };
        let (mut gone, mut stalled, mut has_withheld) = (Vec::new(), Vec::new(), false);
        let (mut ends, mut deferred) = (BTreeMap::new(), BTreeSet::new());
        for (partition, reader) in &mut self.readers {
            let high = client.high(reader);
            ends.insert(*partition, reader.reading(high));
            if reader.is_gone() {
                gone.push(*partition);
            } else if reader.is_deferred() && reader.unread_for(now) < budget::EXCUSED_MAX {
                deferred.insert(*partition);
            } else if reader.is_stalled(high, now) {
                tracing::info!(
                    topic = %reader.topic, partition = %partition.index, position = %reader.next,
                    high_watermark = high, "no progress, reassigning"
                );
                stalled.push(*partition);
                has_withheld |= high.is_some() && !reader.is_caught_up();
            }
        }
        let (fault, is_outdated) =
            (client.context().recent_fault(), client.context().is_outdated());
        self.shared.ends.replace(ends, now);
        *self.shared.deferred.write().unwrap_or_else(PoisonError::into_inner) = deferred;
        gone.into_iter().for_each(|partition| self.close(partition));

        if is_outdated {
            tracing::info!("kafka credentials have changed, reconnecting");
            return self.replace_client();
        }
        // librdkafka reports a response above this limit as a broken connection.
        if fault.as_ref().is_some_and(|fault| fault.message.contains(RESPONSE_MAX)) {
            for partition in stalled {
                let text =
                    format!("a fetch response is larger than {RESPONSE_MAX}: raise that property");
                self.fail(partition, SourceError::Fatal(text.into()));
            }
            return;
        }

        self.assign_open(&stalled);
        if has_withheld && fault.is_none() {
            self.allow_for_tiered_storage();
        }
    }

    /// Continues with a new client at the positions of the readers.
    fn replace_client(&mut self) {
        self.unread.settle_all();
        drop_elsewhere(self.client.take());
        self.connect();
    }

    /// Lets go of a client that failed for good. Its destructor may hang, so it runs on a thread of its own.
    fn discard_client(&mut self, reason: &str) {
        let Some(client) = self.client.take() else { return };
        self.unread.settle_all();
        // A client that lived for long starts the back-off from its beginning.
        if self.rebuilt_at.elapsed() > REBUILDS.max * 2 {
            self.rebuilds.reset();
            self.rebuild_after = self.rebuilds.pause();
        }
        self.rebuilt_at = Instant::now();
        tracing::warn!(reason, again_in = ?self.rebuild_after, "the Kafka client failed permanently; creating a new one");
        drop_elsewhere(client);
    }

    fn rebuild(&mut self) {
        if self.rebuilt_at.elapsed() < self.rebuild_after {
            return;
        }
        self.rebuilt_at = Instant::now();
        self.rebuild_after = self.rebuilds.pause();
        self.connect();
    }

    fn connect(&mut self) {
        match Client::new(&self.settings.reader(), &self.shared.tokens, &self.waker) {
            Ok(client) => {
                self.client = Some(client);
                self.client_count += 1;
            }
            Err(error) => {
                tracing::warn!(%error, again_in = ?self.rebuild_after, "cannot make a kafka client");
                return;
            }
        }
        let open = self.readers.iter().filter(|(_, reader)| reader.is_assigned());
        let open: Vec<Partition> = open.map(|(partition, _)| *partition).collect();
        tracing::info!(
            partition_count = open.len(),
            client_count = self.client_count,
            "new kafka client, going on at the positions"
        );
        self.assign_open(&open);
    }
}

fn unrouted(message: &Message) {
    if let Some(code) = message.error().filter(|code| *code != RDKafkaErrorCode::PartitionEOF) {
        let reason = message.reason();
        if is_new(ANY_GROUP, "the Kafka client reported an error", &reason) {
            tracing::info!(%code, reason, "kafka error outside the open partitions");
        }
    }
}
