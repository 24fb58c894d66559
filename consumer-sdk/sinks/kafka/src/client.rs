//! The blocking side: one transactional producer, and the reader of its private group's offset.
//!
//! | step       | does                                                        | stops when          |
//! |------------|-------------------------------------------------------------|---------------------|
//! | Peek       | reads the stamp, so that a late owner disturbs nobody       | newer epoch         |
//! | Initialise | shuts out every earlier producer, ends its open transaction | the brokers refuse  |
//! | Read       | reads the stamp again, which nobody else can move any more  | newer epoch         |
//!
//! The last initialiser wins, whatever its epoch. That is safe because it looks at the stamp *after* it: a late one
//! finds the newer epoch and writes nothing, and what it shut out initialises again.

use std::fmt;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rdkafka::consumer::{CommitMode, Consumer, ConsumerGroupMetadata};
use rdkafka::error::{KafkaError, KafkaResult, RDKafkaErrorCode};
use rdkafka::producer::{Producer, ThreadedProducer};
use rdkafka::{Offset, TopicPartitionList};
use tenure_kafka::connect::{RequestClient, Tokens};
use tenure_kafka::mock::is_mock;
use tenure_model::Epoch;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{FenceRow, SinkError};

use crate::error::{classify, explain, explain_record};
use crate::events::{Events, create_producer};
use crate::settings::KafkaSinkSettings;
use crate::stamp;

/// Longest look before an initialisation; without an answer it goes on.
pub(crate) const PEEK_MAX: Duration = Duration::from_secs(1);
/// Longest wait for the abort of a transaction that is given up.
const ABORT_MAX: Duration = Duration::from_secs(5);
/// Timeout of an access check; below that of the consumer, which would hide the cause.
const CHECK_MAX: Duration = Duration::from_secs(6);

/// Moments of a registration or recovery, for tests that stop an owner between two of them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// About to initialise the producer.
    Initialise,
    /// Initialised; about to read the stamp.
    Read,
}

/// Called on a thread that may block.
pub(crate) type Hook = Arc<dyn Fn(Step, &Grant) + Send + Sync>;

/// What all grants of a sink share.
#[derive(Clone)]
pub(crate) struct Shared {
    pub(crate) tokens: Tokens,
    pub(crate) keep_alive_interval: Duration,
    pub(crate) peek_timeout: Duration,
    pub(crate) settings: KafkaSinkSettings,
    pub(crate) hook: Option<Hook>,
}

/// Why a transaction was not committed, as far as this side knows.
pub(crate) enum Uncommitted {
    /// The commit was never asked for.
    NotSent(SinkError),
    /// It was, and the answer is lost or proves nothing.
    InDoubt(SinkError),
}

/// What opening found.
pub(crate) enum Opened {
    /// The producer is the newest, and this was the stamp after that.
    Newest(Box<Session>, Option<FenceRow>),
    /// A newer epoch is registered.
    Newer(FenceRow),
}

/// What a last look at the stamp found.
pub(crate) enum Look {
    /// It was taken before; since then only this producer moves the stamp.
    Done,
    /// The stamp.
    Found(FenceRow),
    /// Nothing is committed.
    Absent,
}

/// An initialised producer. Every call may block.
pub(crate) struct Session {
    pub(crate) producer: ThreadedProducer<Events>,
    reader: Option<RequestClient>,
    /// A mock cluster discards the offsets of a transaction, so this client commits them again afterwards.
    mock_committer: Option<RequestClient>,
    group: ConsumerGroupMetadata,
    /// Where the offset is kept.
    topic: String,
    partition: i32,
    id: String,
    call_timeout: Duration,
    pub(crate) in_transaction: bool,
    /// Whether the open transaction has records. Until then the brokers do not know of it.
    pub(crate) has_records: bool,
    has_stray_request: bool,
}

impl fmt::Debug for Session {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Session").field("id", &self.id).finish_non_exhaustive()
    }
}

/// Transactional id, and id of the private group, of a grant's resource.
pub(crate) fn id_of(settings: &KafkaSinkSettings, grant: &Grant) -> String {
    format!("{}/{}", settings.prefix, grant.resource)
}

impl Session {
    /// Shuts out every earlier producer of the resource, unless an epoch above `ours` is registered.
    pub(crate) fn open(
        shared: &Shared,
        grant: &Grant,
        ours: Option<Epoch>,
    ) -> Result<Opened, SinkError> {
        let settings = &shared.settings;
        let is_newer = |row: &FenceRow| ours.is_some_and(|ours| row.epoch > ours);
        let id = id_of(settings, grant);
        let (topic, partition) = offset_key(settings, grant)?;
        let reader = RequestClient::new(&settings.reader(&id), &shared.tokens).map_err(classify)?;
        let group = reader.group_metadata().ok_or_else(|| {
            SinkError::Misconfigured("librdkafka gives no metadata of the private group".into())
        })?;
        let peeked = committed(
            &reader,
            &id,
            &topic,
            partition,
            shared.peek_timeout.min(settings.call_timeout),
        );
        match peeked {
            Ok(Some(row)) if is_newer(&row) => return Ok(Opened::Newer(row)),
            Err(error @ SinkError::Misconfigured(_)) => return Err(error),
            // No answer is no reason to wait: an open transaction that hides it is ended by the initialisation.
            Ok(_) | Err(_) => {}
        }
        shared.at(Step::Initialise, grant);
        let producer = initialise(shared, &id, settings.call_timeout)?;
        shared.at(Step::Read, grant);
        let row = committed(&reader, &id, &topic, partition, settings.call_timeout)?;
        if let Some(row) = row.as_ref().filter(|row| is_newer(row)) {
            return Ok(Opened::Newer(row.clone()));
        }

        // An initialised producer has the cluster's metadata.
        let cluster_id = producer.client().fetch_cluster_id(Duration::ZERO);
        let mock_committer = cluster_id
            .filter(|id| is_mock(id))
            .map(|_| RequestClient::new(&settings.reader(&id), &shared.tokens))
            .transpose()
            .map_err(classify)?;

        let call_timeout = settings.call_timeout;
        let session = Self {
            producer,
            reader: Some(reader),
            mock_committer,
            group,
            topic,
            partition,
            id,
            call_timeout,
            in_transaction: false,
            has_records: false,
            has_stray_request: false,
        };
        Ok(Opened::Newest(Box::new(session), row))
    }

    /// Reads the stamp once more and closes the reader, which is not needed any longer.
    pub(crate) fn last_look(&mut self) -> Result<Look, SinkError> {
        let Some(reader) = self.reader.take() else { return Ok(Look::Done) };
        let row = committed(&reader, &self.id, &self.topic, self.partition, self.call_timeout)?;
        Ok(row.map_or(Look::Absent, Look::Found))
    }

    /// Begins a transaction, or continues one that is open and has no records.
    pub(crate) fn begin(&mut self) -> Result<(), SinkError> {
        assert!(
            self.is_reusable(),
            "a producer with unfinished requests is replaced before its next transaction"
        );
        if self.in_transaction {
            return Ok(());
        }
        self.producer.context().connection.clear_fault();
        self.producer.context().reset();
        self.producer.begin_transaction().map_err(|error| self.cause(error))?;
        self.in_transaction = true;
        Ok(())
    }

    /// Commits the transaction with the offset and stamp of `row`.
    pub(crate) fn commit(&mut self, row: &FenceRow, within: Duration) -> Result<(), Uncommitted> {
        let deadline = Instant::now() + within.min(self.call_timeout);
        let left = || deadline.saturating_duration_since(Instant::now());
        let offsets = self.offsets(row).map_err(Uncommitted::NotSent)?;
        self.producer
            .send_offsets_to_transaction(&offsets, &self.group, left())
            .map_err(|error| Uncommitted::NotSent(self.cause(error)))?;
        self.flush_until(deadline);
        // From here on it is not this producer's to abort.
        (self.in_transaction, self.has_records) = (false, false);
        self.producer
            .commit_transaction(left().max(Duration::from_millis(100)))
            .map_err(|error| Uncommitted::InDoubt(self.cause(error)))?;
        self.has_stray_request = !self.producer.context().ended_cleanly();

        let Some(committer) = &self.mock_committer else { return Ok(()) };
        committer
            .commit(&offsets, CommitMode::Sync)
            .map_err(|error| Uncommitted::InDoubt(classify(error)))
    }

    /// rust-rdkafka flushes before a commit too, but in steps of 100 ms. The commit reports whatever fails here.
    fn flush_until(&self, deadline: Instant) {
        while self.producer.flush(Duration::ZERO).is_err() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
        }
    }

    /// Whether the producer may begin another transaction. If not, a new producer epoch has to fence its requests. An
    /// abort would not do: it may be delayed like any other request.
    pub(crate) const fn is_reusable(&self) -> bool {
        !self.has_records && !self.has_stray_request
    }

    /// Commits a transaction of nothing but the offset and stamp of `row`. May be repeated after any error.
    pub(crate) fn stamp(&mut self, row: &FenceRow) -> Result<(), SinkError> {
        self.begin()?;
        self.commit(row, self.call_timeout).map_err(|uncommitted| match uncommitted {
            Uncommitted::NotSent(error) | Uncommitted::InDoubt(error) => error,
        })
    }

    /// The first record that was not delivered says more than the transaction that failed for it.
    fn cause(&self, error: KafkaError) -> SinkError {
        self.await_delivery_reports();
        let events = self.producer.context();
        match events.undelivered() {
            Some((code, topic)) => {
                explain_record(self.producer.client(), &events.connection, code, &topic)
            }
            None => explain(error, &events.connection, &self.id),
        }
    }

    /// A transaction fails before the event thread has seen the record that caused it.
    fn await_delivery_reports(&self) {
        if let Err(error) = self.producer.flush(PEEK_MAX) {
            tracing::debug!(id = self.id, %error, "delivery reports are outstanding");
        }
    }

    /// Explains why the producer does not accept a record for `topic`.
    pub(crate) fn refusal(&self, code: RDKafkaErrorCode, topic: &str) -> SinkError {
        self.await_delivery_reports();
        let events = self.producer.context();
        let (code, topic) = events.undelivered().unwrap_or_else(|| (code, topic.to_owned()));
        explain_record(self.producer.client(), &events.connection, code, &topic)
    }

    fn offsets(&self, row: &FenceRow) -> Result<TopicPartitionList, SinkError> {
        let mut list = TopicPartitionList::with_capacity(1);
        let mut element = list.add_partition(&self.topic, self.partition);
        element.set_offset(Offset::Offset(stamp::offset(row))).map_err(classify)?;
        element.set_metadata(stamp::write(row));
        Ok(list)
    }

    /// Gives the client back on a thread of its own: its end may take half a second or more.
    pub(crate) fn close(self: Box<Self>) {
        let ended = std::thread::Builder::new().name("tenure-kafka-close".into()).spawn(move || {
            if self.in_transaction {
                // Readers of committed records would wait for the time-out of the transaction.
                if let Err(error) = self.producer.abort_transaction(ABORT_MAX) {
                    tracing::debug!(id = self.id, %error, "open transaction is left to its time-out");
                }
            }
        });
        if let Err(error) = ended {
            tracing::warn!(%error, "no thread to close a Kafka client on");
        }
    }
}

impl Shared {
    fn at(&self, step: Step, grant: &Grant) {
        if let Some(hook) = &self.hook {
            hook(step, grant);
        }
    }
}

/// Checks the connection and the ACLs, under an ID that no partition has.
pub(crate) fn check_access(shared: &Shared, grant: &Grant) -> Result<(), SinkError> {
    let id = format!("{}/check", id_of(&shared.settings, grant));
    let (topic, partition) = offset_key(&shared.settings, grant)?;
    let reader =
        RequestClient::new(&shared.settings.reader(&id), &shared.tokens).map_err(classify)?;

    let started_at = Instant::now();
    drop(
        initialise(shared, &id, CHECK_MAX)
            .map_err(|error| explain_timeout(error, &reader, &topic))?,
    );
    let remaining = CHECK_MAX.saturating_sub(started_at.elapsed()).max(PEEK_MAX);
    fetch(&reader, &topic, partition, remaining)
        .map_err(|error| explain(error, reader.context(), &id))?;
    Ok(())
}

/// A broker that cannot create its transaction log lets the initialization time out, as an unreachable one does.
fn explain_timeout(error: SinkError, reader: &RequestClient, topic: &str) -> SinkError {
    let SinkError::Transient { source, .. } = &error else { return error };
    let Ok(metadata) = reader.fetch_metadata(Some(topic), PEEK_MAX) else { return error };

    SinkError::transient(format!(
        "{source}; Kafka responds, but not its transaction coordinator: check that the brokers' \
         transaction.state.log.replication.factor and transaction.state.log.min.isr are at most their number, which is {}",
        metadata.brokers().len()
    ))
}

/// Topic and partition under which the private group stores the offset.
fn offset_key(settings: &KafkaSinkSettings, grant: &Grant) -> Result<(String, i32), SinkError> {
    if let Some(anchor) = &settings.anchor {
        return Ok((anchor.clone(), 0));
    }
    let index = i32::try_from(grant.partition.index.get())
        .map_err(|error| SinkError::Misconfigured(format!("partition index: {error}")))?;
    Ok((grant.topic.to_string(), index))
}

/// Creates a producer and initialises it, again while a transaction of an earlier producer is being ended.
fn initialise(
    shared: &Shared,
    id: &str,
    call_timeout: Duration,
) -> Result<ThreadedProducer<Events>, SinkError> {
    const PAUSE: Duration = Duration::from_millis(20);
    let producer =
        create_producer(shared.settings.producer(id), &shared.tokens).map_err(classify)?;
    let deadline = Instant::now() + call_timeout;
    loop {
        let left = deadline.saturating_duration_since(Instant::now());
        match producer.init_transactions(left) {
            Ok(()) => return Ok(producer),
            Err(KafkaError::Transaction(error)) if error.is_retriable() && left > PAUSE => {
                std::thread::sleep(PAUSE);
            }
            Err(error) => return Err(explain(error, &producer.context().connection, id)),
        }
    }
}

fn committed(
    reader: &RequestClient,
    id: &str,
    topic: &str,
    partition: i32,
    within: Duration,
) -> Result<Option<FenceRow>, SinkError> {
    let list = fetch(reader, topic, partition, within)
        .map_err(|error| explain(error, reader.context(), id))?;
    let element = list
        .find_partition(topic, partition)
        .ok_or_else(|| SinkError::transient("the brokers' response omits the partition"))?;
    element.error().map_err(classify)?;
    match element.offset() {
        Offset::Offset(offset) => stamp::read(offset, element.metadata()).map(Some),
        // The brokers' word for no commit.
        Offset::Invalid => Ok(None),
        other @ (Offset::Beginning | Offset::End | Offset::Stored | Offset::OffsetTail(_)) => {
            Err(SinkError::Misconfigured(format!("the committed offset is {other:?}")))
        }
    }
}

/// Asks for the committed offset, again while the group's coordinator moves or loads.
fn fetch(
    reader: &RequestClient,
    topic: &str,
    partition: i32,
    within: Duration,
) -> KafkaResult<TopicPartitionList> {
    const PAUSE: Duration = Duration::from_millis(50);
    const PASSING: [RDKafkaErrorCode; 3] = [
        RDKafkaErrorCode::NotCoordinator,
        RDKafkaErrorCode::CoordinatorNotAvailable,
        RDKafkaErrorCode::CoordinatorLoadInProgress,
    ];
    let deadline = Instant::now() + within;
    loop {
        let mut list = TopicPartitionList::with_capacity(1);
        list.add_partition(topic, partition);
        let left = deadline.saturating_duration_since(Instant::now());
        match reader.committed_offsets(list, left) {
            Err(error)
                if left > PAUSE
                    && error.rdkafka_error_code().is_some_and(|code| PASSING.contains(&code)) =>
            {
                std::thread::sleep(PAUSE);
            }
            result => return result,
        }
    }
}
