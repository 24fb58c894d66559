//! Succeeds a Kafka group that the user has not named, if it turns out to have a position.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use rdkafka::error::RDKafkaErrorCode;
use tenure_model::{NextOffset, Partition, TopicId, TopicName};
use tenure_sdk::Predecessor;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::BoxError;
use tenure_sdk::source::{RecordSource, async_trait};

use super::{KafkaPredecessor, call};
use crate::group::{GroupError, KafkaGroup};
use crate::mirror::MIRROR_METADATA;
use crate::settings::KafkaSettings;

const DECLINE: &str = "if that group is no predecessor, set TENURE_SUCCEEDS=none";

/// What the brokers report about a group's name. Not part of the public API.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Presence {
    /// There is no such group.
    Absent,
    /// This client may not describe the group.
    Denied,
    /// The group has no members.
    Empty,
    /// The group has members.
    Active,
}

/// A Kafka group that is a predecessor for the topics in which it has a position. Not part of the public API.
///
/// Only a partition without an offset causes a lookup, so a process that finds all offsets creates no client.
pub struct PossiblePredecessor {
    settings: KafkaSettings,
    name: String,
    settling_period: Duration,
    source: Arc<dyn RecordSource>,
    excluded: BTreeSet<TopicName>,
    /// Locked during a lookup, so that the partitions of a topic share it.
    findings: tokio::sync::Mutex<Findings>,
    /// Set once the group is known to exist.
    predecessor: OnceLock<KafkaPredecessor>,
    /// The partitions that this process has found without an offset, in a topic in which the group has a position.
    inherited: Mutex<BTreeSet<Partition>>,
}

#[derive(Default)]
struct Findings {
    is_absent: bool,
    has_position: BTreeMap<TopicId, bool>,
}

impl fmt::Debug for PossiblePredecessor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PossiblePredecessor").field("name", &self.name).finish_non_exhaustive()
    }
}

impl PossiblePredecessor {
    /// Succeeds the group `name`, except in the `excluded` topics.
    #[must_use]
    pub fn new(
        settings: &KafkaSettings,
        name: &str,
        settling_period: Duration,
        source: Arc<dyn RecordSource>,
        excluded: BTreeSet<TopicName>,
    ) -> Self {
        Self {
            settings: settings.clone(),
            name: name.to_owned(),
            settling_period,
            source,
            excluded,
            findings: tokio::sync::Mutex::default(),
            predecessor: OnceLock::new(),
            inherited: Mutex::default(),
        }
    }

    /// Queries the brokers for the group.
    ///
    /// # Errors
    ///
    /// Why the brokers have not responded.
    pub async fn presence(&self) -> Result<Presence, String> {
        if let Some(predecessor) = self.predecessor.get() {
            return call(&predecessor.group, presence).await;
        }

        let group =
            KafkaGroup::new(&self.settings, &self.name).map_err(|error| error.to_string())?;
        let mut predecessor = KafkaPredecessor::new(group).settling_period(self.settling_period);
        predecessor.may_be_absent = true;
        let found = call(&predecessor.group, presence).await;

        if let Ok(Presence::Empty | Presence::Active) = found {
            self.predecessor.get_or_init(|| predecessor);
        } else {
            // Closing a client blocks.
            tokio::task::spawn_blocking(move || drop(predecessor));
        }
        found
    }

    async fn has_position(&self, grant: &Grant) -> Result<bool, String> {
        let mut findings = self.findings.lock().await;
        if findings.is_absent || self.excluded.contains(&grant.topic) {
            return Ok(false);
        }
        if let Some(known) = findings.has_position.get(&grant.partition.topic_id) {
            return Ok(*known);
        }

        let has_position = match self.presence().await? {
            Presence::Absent | Presence::Denied => {
                findings.is_absent = true;
                false
            }
            // Its members may have processed records without a commit so far.
            Presence::Active => true,
            Presence::Empty => self.read_marks(&grant.topic).await?.contains(&false),
        };

        if has_position {
            tracing::info!(topic = %grant.topic, "succeeding Kafka group {}; {DECLINE}", self.name);
        }
        findings.has_position.insert(grant.partition.topic_id, has_position);
        Ok(has_position)
    }

    /// Whether the group has offsets in `topic`, and Tenure has written all of them.
    ///
    /// # Errors
    ///
    /// Why the brokers have not responded.
    pub async fn was_taken_over(&self, topic: &TopicName) -> Result<bool, String> {
        if self.presence().await? != Presence::Empty {
            return Ok(false);
        }

        let marks = self.read_marks(topic).await?;
        Ok(!marks.is_empty() && !marks.contains(&false))
    }

    /// For each of the group's offsets in `topic`, whether Tenure has taken it over or mirrored it.
    async fn read_marks(&self, topic: &TopicName) -> Result<Vec<bool>, String> {
        let predecessor = self.predecessor.get().expect("the group was found");
        let found = self.source.topics(std::slice::from_ref(topic)).await;
        let info = found.map_err(|error| error.to_string())?.pop();
        let info = info.ok_or_else(|| format!("topic {topic} was not found"))?;

        let partitions = (0..info.partition_count).map(move |index| (info.topic.clone(), index));
        let commits = call(&predecessor.group, |group| group.read(partitions)).await?;
        Ok(commits.values().map(|(_, metadata)| metadata.starts_with(MIRROR_METADATA)).collect())
    }

    fn inherited(&self) -> MutexGuard<'_, BTreeSet<Partition>> {
        self.inherited.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn predecessor_of(&self, partition: Partition) -> Option<&KafkaPredecessor> {
        self.predecessor.get().filter(|_| self.inherited().contains(&partition))
    }

    /// After a takeover, the group and its ACL may be removed while this process runs, so Kafka is not queried again.
    fn awaited_for(&self, partition: Partition) -> Option<&KafkaPredecessor> {
        self.predecessor_of(partition).filter(|found| !found.is_taken_over(partition))
    }
}

#[async_trait]
impl Predecessor for PossiblePredecessor {
    async fn final_offset(
        &self,
        grant: &Grant,
        home: Option<NextOffset>,
    ) -> Result<Option<NextOffset>, BoxError> {
        let failed =
            |error| format!("cannot look up Kafka group {}: {error}; {DECLINE}", self.name);
        if home.is_none() && self.has_position(grant).await.map_err(failed)? {
            self.inherited().insert(grant.partition);
        }

        // A restore can remove the offset of a partition that was taken over.
        let predecessor = match home {
            Some(_) => self.awaited_for(grant.partition),
            None => self.predecessor_of(grant.partition),
        };
        let Some(predecessor) = predecessor else { return Ok(None) };

        let offset = predecessor.final_offset(grant, home).await;
        offset.map_err(|reason| format!("{reason}; {DECLINE}").into())
    }

    async fn take_over(&self, grant: &Grant, home: Option<NextOffset>) -> Result<(), BoxError> {
        match self.awaited_for(grant.partition) {
            Some(predecessor) => predecessor.take_over(grant, home).await,
            None => Ok(()),
        }
    }

    fn is_taken_over(&self, partition: Partition) -> bool {
        self.awaited_for(partition).is_none()
    }

    async fn returned(&self, partition: Partition) -> String {
        match self.predecessor_of(partition) {
            Some(predecessor) => predecessor.returned(partition).await,
            None => std::future::pending().await,
        }
    }
}

fn presence(group: &KafkaGroup) -> Result<Presence, GroupError> {
    match group.members() {
        Ok(None) => Ok(Presence::Absent),
        Ok(Some(members)) if members.is_empty() => Ok(Presence::Empty),
        Ok(Some(_)) => Ok(Presence::Active),
        Err(error) => match error.code() {
            Some(RDKafkaErrorCode::GroupAuthorizationFailed) => Ok(Presence::Denied),
            // The mock brokers of `tenure demo` and the playground describe no groups.
            Some(RDKafkaErrorCode::UnsupportedFeature) => Ok(Presence::Absent),
            Some(_) | None => Err(error),
        },
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::KafkaSource;
    use crate::mock::MockKafka;

    #[tokio::test]
    async fn mock_brokers_have_no_predecessor() {
        let kafka = MockKafka::start(1).unwrap();
        let settings = KafkaSettings::new(kafka.bootstrap());
        let source = Arc::new(KafkaSource::new(settings.clone()).unwrap());

        let possible = PossiblePredecessor::new(&settings, "g", Duration::ZERO, source, [].into());

        assert_eq!(possible.presence().await, Ok(Presence::Absent));
    }
}
