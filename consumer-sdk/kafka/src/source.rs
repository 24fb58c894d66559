//! The handle that others hold.

use std::sync::mpsc::Sender;
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use rdkafka::error::KafkaError;
use tenure_model::{NextOffset, Partition, TopicName};
use tenure_sdk::source::{
    Hindrance, ReadAhead, RecordSource, RecordStream, ResetPolicy, SourceError, TopicInfo,
    async_trait,
};
use tokio::sync::oneshot;

use crate::checker::Checker;
use crate::client::Client;
use crate::command::Command;
use crate::ends::Ends;
use crate::epochs::{Histories, History};
use crate::ffi::{Operation, Waker};
use crate::identity::Identities;
use crate::lookup::{LOOKUP_TIMEOUT, Lookup};
use crate::oauth::{TokenProvider, Tokens};
use crate::owner::Owner;
use crate::prober::Prober;
use crate::settings::{BUDGET_DEFAULTS, KafkaSettings, SettingsError};
use crate::shared::Shared;
use crate::starts::{Questions, Starts};

/// Why a source could not be made.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// A setting conflicts with the source's guarantees.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// librdkafka refuses the settings.
    #[error("kafka client cannot be made: {0}")]
    Client(#[from] KafkaError),
    /// The source's thread could not be started.
    #[error("thread of the kafka source cannot be started: {0}")]
    Thread(#[from] std::io::Error),
}

/// Reads Kafka partitions by explicit offsets. Needs a tokio runtime around its calls.
///
/// A stream buffers up to its [`ReadAhead`]. If its reader is slower than the broker, the source holds a further
/// backlog of as many bytes or four times as many records (at least 1024), plus one batch of 500 records. It then stops
/// fetching that partition until half of the backlog has been read.
///
/// Streams wait while the brokers are unreachable, which `tenure why` reports. A client that fails permanently is
/// replaced, and each open partition resumes at its position.
///
/// Open topics are looked up once a second. If a topic was recreated, its streams fail with
/// [`SourceError::OtherTopicId`]; until then, its new records may be delivered under the previous topic ID. If it was
/// deleted, they fail with [`SourceError::UnknownPartition`] after three lookups.
///
/// The end offset of an open partition is taken from fetch responses once a second, without an extra request. It
/// includes the records of an open transaction only until all earlier records have been read. Trailing offsets without
/// records are reported as [`Fetched::Passed`](tenure_sdk::source::Fetched).
///
/// The end offsets of silent partitions are queried every 4 s, to distinguish an idle partition from one that Kafka
/// cannot serve.
///
/// Partitions whose start is looked up at the same time share a request.
///
/// Dropping the source ends all streams.
pub struct KafkaSource {
    commands: Sender<Command>,
    waker: Arc<Waker>,
    shared: Arc<Shared>,
    histories: Histories,
    lookup: Mutex<Option<Arc<Lookup>>>,
    starts: Starts,
    _prober: Prober,
}

impl KafkaSource {
    /// Starts the source. Does not wait for a broker.
    ///
    /// # Errors
    ///
    /// [`StartError`] when the settings are refused or the machine has no thread left.
    pub fn new(settings: KafkaSettings) -> Result<Self, StartError> {
        let tokens = settings.tokens();
        Self::spawn(settings, tokens, None)
    }

    /// Starts a source whose streams together buffer about `budget_bytes`. Under a larger backlog the partitions take
    /// turns, so this suits handlers that share one bottleneck, such as a database.
    ///
    /// Each partition may exceed the budget by 16 KiB and one record. Records that wait for a stalled stream are dropped
    /// and fetched again if other partitions need the memory. The source adapts `fetch.max.bytes` and
    /// `fetch.wait.max.ms` to its load, unless they are set.
    ///
    /// # Errors
    ///
    /// As [`KafkaSource::new`].
    pub fn with_budget(
        mut settings: KafkaSettings,
        budget_bytes: usize,
    ) -> Result<Self, StartError> {
        for (key, value) in BUDGET_DEFAULTS {
            settings.extra.entry(key.into()).or_insert_with(|| value.into());
        }

        let tokens = settings.tokens();
        Self::spawn(settings, tokens, Some(budget_bytes))
    }

    /// Starts a source that takes its OAUTHBEARER tokens from `provider`.
    ///
    /// # Errors
    ///
    /// As [`KafkaSource::new`].
    pub fn with_token_provider(
        settings: KafkaSettings,
        provider: Arc<dyn TokenProvider>,
    ) -> Result<Self, StartError> {
        Self::spawn(settings, Tokens::new(provider), None)
    }

    fn spawn(
        settings: KafkaSettings,
        tokens: Tokens,
        budget_bytes: Option<usize>,
    ) -> Result<Self, StartError> {
        settings.validate()?;
        let shared = Arc::new(Shared {
            tokens,
            ends: Ends::default(),
            identities: Identities::default(),
            deferred: RwLock::default(),
        });
        let waker = Arc::new(Waker::default());
        let lookup = Arc::new(Lookup::new(&settings, Arc::clone(&shared))?);
        let client = Client::new(&settings.reader(), &shared.tokens, &waker)?;
        let (commands, queue) = std::sync::mpsc::channel();
        let checker = Checker::start(Arc::clone(&lookup), commands.clone(), Arc::clone(&waker))?;
        let owner = Owner::new(
            settings,
            Arc::clone(&waker),
            queue,
            checker,
            Arc::clone(&shared),
            client,
            budget_bytes,
        );
        std::thread::Builder::new().name("tenure-kafka".into()).spawn(move || owner.run())?;
        Ok(Self {
            _prober: Prober::start(&lookup, Arc::clone(&shared))?,
            commands,
            waker,
            shared,
            histories: Histories::default(),
            lookup: Mutex::new(Some(lookup)),
            starts: Starts::default(),
        })
    }

    /// Returns whether a topic exists. Not part of the public API.
    ///
    /// # Errors
    ///
    /// If the ACLs do not allow writing to it, or the lookup fails.
    #[doc(hidden)]
    pub async fn check_output(&self, topic: &TopicName) -> Result<bool, SourceError> {
        self.check(topic, Operation::Write).await
    }

    async fn check(&self, topic: &TopicName, operation: Operation) -> Result<bool, SourceError> {
        let topic = topic.clone();
        self.look_up(move |lookup| {
            let mut survey = lookup.survey(std::slice::from_ref(&topic))?;
            Ok(survey.permitted(&topic, operation)?.is_some())
        })
        .await
    }

    /// Hands a command to the owner thread; false when that has ended.
    pub(crate) fn send(&self, command: Command) -> bool {
        let sent = self.commands.send(command).is_ok();
        self.waker.wake();
        sent
    }

    /// Runs a look-up on a thread that may block. The time-outs inside are not always kept (librdkafka #4878), so
    /// there is one outside as well.
    async fn look_up<T: Send + 'static>(
        &self,
        ask: impl FnOnce(&Lookup) -> Result<T, SourceError> + Send + 'static,
    ) -> Result<T, SourceError> {
        let lookup = self.lookup.lock().unwrap_or_else(PoisonError::into_inner).clone();
        let lookup = lookup.ok_or_else(ended)?;
        let task = tokio::task::spawn_blocking(move || ask(&lookup));
        match tokio::time::timeout(LOOKUP_TIMEOUT * 3, task).await {
            Ok(Ok(answer)) => answer,
            Ok(Err(error)) => Err(SourceError::Fatal(error.into())),
            Err(elapsed) => Err(SourceError::Transient(elapsed.into())),
        }
    }

    /// Whether the partition may be opened without a look-up, which would cost a change of threads.
    fn knows(&self, topic: &TopicName, partition: Partition) -> bool {
        let lookup = self.lookup.lock().unwrap_or_else(PoisonError::into_inner);
        lookup.as_ref().is_some_and(|lookup| lookup.is_known(topic, partition))
    }

    fn drop_lookup(&self) {
        self.lookup.lock().unwrap_or_else(PoisonError::into_inner).take();
    }
}

#[async_trait]
impl RecordSource for KafkaSource {
    async fn topics(&self, names: &[TopicName]) -> Result<Vec<TopicInfo>, SourceError> {
        let names = names.to_vec();
        let found = self.look_up(move |lookup| lookup.topics(&names)).await?;
        for info in &found {
            self.send(info.into());
        }
        Ok(found)
    }

    async fn check_access(&self, topic: &TopicName) -> Result<(), SourceError> {
        self.check(topic, Operation::Read).await.map(drop)
    }

    async fn topic_names(&self) -> Result<Vec<TopicName>, SourceError> {
        self.look_up(Lookup::names).await
    }

    async fn start(
        &self,
        topic: &TopicName,
        partition: Partition,
        policy: ResetPolicy,
    ) -> Result<NextOffset, SourceError> {
        let topic = topic.clone();
        let asked = (topic.clone(), partition, policy);
        let ask = |questions: Questions| {
            self.look_up(move |lookup| {
                questions.answer(lookup);
                Ok(())
            })
        };
        match self.starts.ask_together(asked, ask).await {
            Some(start) => Ok(start),
            None => self.look_up(move |lookup| lookup.start(&topic, partition, policy)).await,
        }
    }

    fn end_offset(&self, partition: Partition) -> Option<NextOffset> {
        self.shared.ends.of(partition, std::time::Instant::now())
    }

    fn hindrance(&self, partition: Partition) -> Option<Hindrance> {
        self.shared.ends.hindrance(partition)
    }

    fn is_deferred(&self, partition: Partition) -> bool {
        self.shared.deferred.read().unwrap_or_else(PoisonError::into_inner).contains(&partition)
    }

    fn trouble(&self) -> Option<String> {
        self.lookup.lock().unwrap_or_else(PoisonError::into_inner).as_ref()?.trouble()
    }

    async fn open(
        &self,
        topic: &TopicName,
        partition: Partition,
        from: NextOffset,
        read_ahead: ReadAhead,
    ) -> Result<RecordStream, SourceError> {
        self.open_at_epoch(topic, partition, from, None, read_ahead).await
    }

    async fn open_at_epoch(
        &self,
        topic: &TopicName,
        partition: Partition,
        from: NextOffset,
        leader_epoch: Option<i32>,
        read_ahead: ReadAhead,
    ) -> Result<RecordStream, SourceError> {
        let topic = topic.clone();
        if !self.knows(&topic, partition) {
            let name = topic.clone();
            self.look_up(move |lookup| lookup.check_readable(&name, partition)).await?;
        }

        let history = History::default();
        history.record(from.signed(), leader_epoch);
        let (reply, opened) = oneshot::channel();
        self.send(Command::Open {
            topic,
            partition,
            from,
            history: history.clone(),
            read_ahead,
            reply,
        });

        let stream = opened.await.unwrap_or_else(|_| Err(ended()))?;
        self.histories.insert(partition, history);
        Ok(stream)
    }

    fn leader_epoch(&self, partition: Partition, next: NextOffset) -> Option<i32> {
        self.histories.get(partition)?.epoch_before(next)
    }

    fn divergence(&self, partition: Partition) -> Option<NextOffset> {
        self.histories.get(partition)?.divergence()
    }

    async fn close(&self, partition: Partition) {
        let (reply, closed) = oneshot::channel();
        self.send(Command::Close { partition, reply });
        if closed.await.is_err() {
            tracing::debug!(%partition, "kafka source had ended before the close");
        }
    }

    async fn shutdown(&self, deadline: Duration) {
        self.drop_lookup();
        let (reply, stopped) = oneshot::channel();
        self.send(Command::Stop { reply });
        match tokio::time::timeout(deadline, stopped).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => tracing::debug!("kafka source had ended before the shutdown"),
            Err(_) => {
                tracing::warn!(?deadline, "kafka client does not close, leaving it behind");
            }
        }
    }
}

impl Drop for KafkaSource {
    fn drop(&mut self) {
        self.drop_lookup();
        let (reply, _) = oneshot::channel();
        self.send(Command::Stop { reply });
    }
}

fn ended() -> SourceError {
    SourceError::Fatal("the kafka source has ended".into())
}

#[cfg(test)]
#[path = "source_tests.rs"]
mod tests;
