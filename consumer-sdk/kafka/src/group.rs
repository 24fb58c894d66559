//! What an existing consumer group of Kafka has committed, to take it over from.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::time::{Duration, Instant};

use rdkafka::consumer::{CommitMode, Consumer};
use rdkafka::error::{KafkaError, RDKafkaErrorCode};
use rdkafka::{Offset, TopicPartitionList};
use tenure_model::{NextOffset, TopicName};
use tenure_sdk::source::TopicInfo;

use crate::connect::{RenewingClient, Tokens, missing_acl};
use crate::ffi::describe_group;
use crate::oauth::TokenProvider;
use crate::settings::{KafkaSettings, SettingsError};

/// Longest wait for one answer.
const TIMEOUT: Duration = Duration::from_secs(10);

const CREDENTIALS_CHECK_INTERVAL: Duration = Duration::from_secs(1);

/// Metadata of an offset that [`KafkaGroup::export`] has written.
const EXPORT_METADATA: &str = "tenure export";

/// Committed offsets with their metadata, by topic and partition index.
pub(crate) type Commits = BTreeMap<(TopicName, u32), (NextOffset, String)>;

/// Why a Kafka group could not be read.
#[derive(Debug, thiserror::Error)]
pub enum GroupError {
    /// A setting conflicts with the guarantees of this crate.
    #[error(transparent)]
    Settings(#[from] SettingsError),
    /// The brokers refused the request or did not respond.
    #[error("kafka group {group}: {source}")]
    Kafka {
        /// The group.
        group: String,
        /// The client's error.
        source: KafkaError,
    },
    /// The group has members, so its committed offsets may still change.
    #[error("kafka group {group} has members ({members}): stop them first")]
    HasMembers {
        /// The group.
        group: String,
        /// Their client ids, or a count.
        members: String,
    },
}

impl GroupError {
    pub(crate) fn code(&self) -> Option<RDKafkaErrorCode> {
        match self {
            Self::Kafka { source, .. } => source.rdkafka_error_code(),
            Self::Settings(_) | Self::HasMembers { .. } => None,
        }
    }
}

/// A Kafka consumer group. Its methods block the calling thread.
pub struct KafkaGroup {
    name: String,
    client: RenewingClient,
}

impl std::fmt::Debug for KafkaGroup {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("KafkaGroup").field("name", &self.name).finish_non_exhaustive()
    }
}

impl KafkaGroup {
    /// Creates a client for the group `name`, without joining it.
    ///
    /// # Errors
    ///
    /// [`GroupError`] when the settings are refused.
    pub fn new(settings: &KafkaSettings, name: &str) -> Result<Self, GroupError> {
        Self::open(settings, name, &settings.tokens())
    }

    /// Like [`KafkaGroup::new`], with OAUTHBEARER tokens from `provider`.
    ///
    /// # Errors
    ///
    /// As [`KafkaGroup::new`].
    pub fn with_token_provider(
        settings: &KafkaSettings,
        name: &str,
        provider: Arc<dyn TokenProvider>,
    ) -> Result<Self, GroupError> {
        Self::open(settings, name, &Tokens::new(provider))
    }

    fn open(settings: &KafkaSettings, name: &str, tokens: &Tokens) -> Result<Self, GroupError> {
        settings.validate()?;
        Self::connect(settings, name, "group", tokens)
            .map_err(|source| GroupError::Kafka { group: name.to_owned(), source })
    }

    pub(crate) fn connect(
        settings: &KafkaSettings,
        name: &str,
        purpose: &str,
        tokens: &Tokens,
    ) -> Result<Self, KafkaError> {
        let client =
            RenewingClient::new(settings.auxiliary(purpose).set("group.id", name), tokens)?;
        Ok(Self { name: name.to_owned(), client })
    }

    /// Describes the error of the last call, including a missing ACL or the reason why the client cannot connect.
    #[must_use]
    pub fn explain(&self, error: &GroupError) -> String {
        let GroupError::Kafka { source, .. } = error else { return error.to_string() };
        if source.rdkafka_error_code() == Some(RDKafkaErrorCode::GroupAuthorizationFailed) {
            return missing_acl("READ", "group", &self.name);
        }
        self.client.get().context().fault().map_or_else(|| error.to_string(), |fault| fault.message)
    }

    pub(crate) fn name(&self) -> &str {
        &self.name
    }

    fn failed(&self, source: KafkaError) -> GroupError {
        GroupError::Kafka { group: self.name.clone(), source }
    }

    /// Checks that the brokers list no members of the group.
    ///
    /// # Errors
    ///
    /// [`GroupError::HasMembers`], or [`GroupError::Kafka`] when no broker responds.
    pub fn check_is_empty(&self) -> Result<(), GroupError> {
        let members = self.members()?.unwrap_or_default();
        if members.is_empty() {
            return Ok(());
        }
        Err(GroupError::HasMembers { group: self.name.clone(), members: members.join(", ") })
    }

    /// Returns the committed offsets of `topics`. Partitions without an offset are omitted.
    ///
    /// # Errors
    ///
    /// [`GroupError::Kafka`]. A failed read is never reported as a missing offset.
    pub fn committed(
        &self,
        topics: &[TopicInfo],
    ) -> Result<BTreeMap<(TopicName, u32), NextOffset>, GroupError> {
        let partitions = topics
            .iter()
            .flat_map(|info| (0..info.partition_count).map(|index| (info.topic.clone(), index)));
        let commits = self.read(partitions)?;
        Ok(commits.into_iter().map(|(partition, (next, _))| (partition, next)).collect())
    }

    /// Checks that the group is empty by committing its current offsets again. The brokers refuse that commit while the
    /// group has members of either protocol, even if they list none.
    ///
    /// # Errors
    ///
    /// [`GroupError::HasMembers`], or [`GroupError::Kafka`].
    pub fn check_takes_no_members(
        &self,
        committed: &BTreeMap<(TopicName, u32), NextOffset>,
    ) -> Result<(), GroupError> {
        if committed.is_empty() {
            return Ok(());
        }
        self.write(&self.read(committed.keys().cloned())?)
    }

    /// Commits `offsets`, so that the group's own consumers continue from there.
    ///
    /// # Errors
    ///
    /// [`GroupError::HasMembers`], or [`GroupError::Kafka`].
    pub fn export(
        &self,
        offsets: &BTreeMap<(TopicName, u32), NextOffset>,
    ) -> Result<(), GroupError> {
        let commits = offsets
            .iter()
            .map(|(partition, next)| (partition.clone(), (*next, EXPORT_METADATA.to_owned())));
        self.write(&commits.collect())
    }

    /// Returns the client IDs of the members, or `None` if the group does not exist.
    pub(crate) fn members(&self) -> Result<Option<Vec<String>>, GroupError> {
        self.request(|| {
            describe_group(self.client.get().client(), &self.name, TIMEOUT)
                .map_err(|(code, _)| KafkaError::GroupListFetch(code))
        })
    }

    /// Reads the commits of `partitions`, omitting those without one.
    pub(crate) fn read(
        &self,
        partitions: impl IntoIterator<Item = (TopicName, u32)>,
    ) -> Result<Commits, GroupError> {
        let mut asked = TopicPartitionList::new();
        for (topic, index) in partitions {
            asked.add_partition(topic.as_str(), i32::try_from(index).unwrap_or(i32::MAX));
        }
        let found = self.request(|| self.client.get().committed_offsets(asked.clone(), TIMEOUT))?;

        let mut commits = Commits::new();
        for element in found.elements() {
            element.error().map_err(|source| self.failed(source))?;
            if let Offset::Offset(offset) = element.offset()
                && let Ok(next) = NextOffset::from_signed(offset)
                && let Ok(topic) = TopicName::new(element.topic())
                && let Ok(index) = u32::try_from(element.partition())
            {
                commits.insert((topic, index), (next, element.metadata().to_owned()));
            }
        }
        Ok(commits)
    }

    /// Commits from outside the group, which the brokers accept only while it is empty.
    pub(crate) fn write(&self, commits: &Commits) -> Result<(), GroupError> {
        if commits.is_empty() {
            return Ok(());
        }

        let mut list = TopicPartitionList::with_capacity(commits.len());
        for ((topic, index), (next, metadata)) in commits {
            let mut element =
                list.add_partition(topic.as_str(), i32::try_from(*index).unwrap_or(i32::MAX));
            element
                .set_offset(Offset::Offset(next.signed()))
                .map_err(|source| self.failed(source))?;
            if !metadata.is_empty() {
                element.set_metadata(metadata);
            }
        }
        self.request(|| self.commit(list.clone()))
    }

    /// A commit waits for minutes while the brokers refuse the client, so it is abandoned once the credentials are renewed.
    fn commit(&self, list: TopicPartitionList) -> Result<(), KafkaError> {
        let (client, (sender, result)) = (self.client.get(), mpsc::channel());
        let committer = Arc::clone(&client);
        std::thread::Builder::new()
            .name("tenure-commit".into())
            .spawn(move || sender.send(committer.commit(&list, CommitMode::Sync)))
            .map_err(|_| KafkaError::ConsumerCommit(RDKafkaErrorCode::CriticalSystemResource))?;

        loop {
            match result.recv_timeout(CREDENTIALS_CHECK_INTERVAL) {
                Ok(committed) => return committed,
                Err(RecvTimeoutError::Timeout) if !client.context().is_outdated() => {}
                Err(_) => return Err(KafkaError::ConsumerCommit(RDKafkaErrorCode::Authentication)),
            }
        }
    }

    /// Sends a request, and repeats it while the group's coordinator moves or loads.
    fn request<T>(&self, send: impl Fn() -> Result<T, KafkaError>) -> Result<T, GroupError> {
        use RDKafkaErrorCode as Code;

        let deadline = Instant::now() + TIMEOUT;
        loop {
            let error = match send() {
                Ok(response) => {
                    self.client.get().context().clear_fault();
                    return Ok(response);
                }
                Err(error) => error,
            };

            match error.rdkafka_error_code() {
                Some(
                    Code::NotCoordinator
                    | Code::CoordinatorNotAvailable
                    | Code::CoordinatorLoadInProgress,
                ) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(50)),
                Some(
                    Code::UnknownMemberId | Code::IllegalGeneration | Code::RebalanceInProgress,
                ) => {
                    let members = "the brokers refuse a commit from outside".to_owned();
                    return Err(GroupError::HasMembers { group: self.name.clone(), members });
                }
                Some(_) | None => return Err(self.failed(error)),
            }
        }
    }
}
