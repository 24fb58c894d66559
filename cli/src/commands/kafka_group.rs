//! What `import-kafka-group` and `export-kafka-group` share: the two groups, both without members.

pub(super) mod export;
mod home;
pub(super) mod import;
mod member;

use std::collections::BTreeMap;
use std::sync::Arc;

use tenure_kafka::{GroupError, KafkaGroup, KafkaSettings, KafkaSource};
use tenure_model::{ErrorCode, GroupId, NextOffset, TopicName};
use tenure_proto::v1;
use tenure_sdk::source::{RecordSource, SourceError, TopicInfo};

use crate::client::intent::Kind;
use crate::client::{Cluster, QueryArgs};
use crate::error::Failure;

/// Topic and partition index.
type Key = (TopicName, u32);

/// Offsets of the partitions that have one.
type Offsets = BTreeMap<Key, NextOffset>;

/// A Kafka group that had no members when its offsets were read.
struct KafkaSide {
    group: Arc<KafkaGroup>,
    topics: Vec<TopicInfo>,
    offsets: Offsets,
}

impl KafkaSide {
    async fn read(
        settings: &KafkaSettings,
        name: &str,
        topics: &[TopicName],
    ) -> Result<Self, Failure> {
        let group = Arc::new(KafkaGroup::new(settings, name).map_err(Failure::usage)?);
        let topics = describe_topics(settings, topics).await?;
        let mut side = Self { group, topics: topics.clone(), offsets: Offsets::new() };

        side.call(KafkaGroup::check_is_empty).await?;
        side.offsets = side.call(move |group| group.committed(&topics)).await?;
        Ok(side)
    }

    async fn call<T: Send + 'static>(
        &self,
        request: impl FnOnce(&KafkaGroup) -> Result<T, GroupError> + Send + 'static,
    ) -> Result<T, Failure> {
        let group = Arc::clone(&self.group);
        let task = tokio::task::spawn_blocking(move || {
            request(&group).map_err(|error| group.explain(&error))
        });
        task.await.map_err(Failure::failed)?.map_err(Failure::failed)
    }

    fn partitions(&self) -> impl Iterator<Item = Key> {
        self.topics
            .iter()
            .flat_map(|info| (0..info.partition_count).map(|index| (info.topic.clone(), index)))
    }

    /// Fails if the Kafka group has consumed records that the Tenure group has not.
    fn check_is_not_ahead_of(&self, home: &Offsets) -> Result<(), Failure> {
        let is_ahead =
            |(key, kafka): &(&Key, &NextOffset)| home.get(key).is_some_and(|home| *kafka > home);
        let ahead: Vec<_> = self.offsets.iter().filter(is_ahead).collect();
        let Some(&(key @ (topic, index), kafka)) = ahead.first() else { return Ok(()) };

        Err(Failure::failed(format!(
            "the Kafka group is ahead of Tenure in {} of {} partitions ({topic}/{index}: {kafka} in Kafka, {} in Tenure); \
             no offset was changed",
            ahead.len(),
            self.partitions().count(),
            home[key]
        )))
    }
}

async fn describe_topics(
    settings: &KafkaSettings,
    names: &[TopicName],
) -> Result<Vec<TopicInfo>, Failure> {
    let source = KafkaSource::new(settings.clone()).map_err(Failure::usage)?;
    let found = match source.topics(names).await {
        // The first TLS and SASL handshakes with a busy broker can outlast one look-up.
        Err(SourceError::Transient(_)) => source.topics(names).await,
        result => result,
    };
    let found = found.map_err(Failure::failed)?;

    if let Some(missing) = names.iter().find(|name| found.iter().all(|info| info.topic != **name)) {
        source.check_access(missing).await.map_err(Failure::failed)?;
        return Err(Failure::failed(format!("topic {missing} is not in Kafka"))
            .next("name existing topics with --topic"));
    }
    Ok(found)
}

fn topic_names<'a>(names: impl IntoIterator<Item = &'a String>) -> Result<Vec<TopicName>, Failure> {
    let parse = |name: &String| {
        TopicName::new(name).map_err(|error| Failure::usage(format!("--topic: {error}")))
    };
    names.into_iter().map(parse).collect()
}

/// Describes the Tenure group, if it exists. Members would hand their partitions to this process, and a fenced or
/// paused group grants none, so those are refused.
async fn describe_idle_group(
    query: &QueryArgs,
    group: &GroupId,
) -> Result<Option<v1::DescribeGroupResponse>, Failure> {
    let found = match Cluster::new(query).describe(group.as_str()).await {
        Ok(found) => found,
        Err(failure) if failure.has_code(ErrorCode::UnknownGroup) => return Ok(None),
        Err(failure) => return Err(failure),
    };

    if !found.members.is_empty() {
        return Err(Failure::failed(format!(
            "group {group} has {} members: stop them first",
            found.members.len()
        )));
    }
    if let Some(intent) =
        found.intents.iter().find(|intent| Kind::Fence.is_of(intent) || Kind::Pause.is_of(intent))
    {
        return Err(Failure::failed(format!(
            "a {} of group {group} by {} ({}) keeps partitions from this process: lift it first",
            intent.kind, intent.actor, intent.reason
        )));
    }
    if found
        .partitions
        .iter()
        .filter_map(|info| info.offset_reset.as_ref())
        .any(|reset| !reset.done)
    {
        return Err(Failure::failed(format!("group {group} has a pending offset reset"))
            .next("start a consumer to apply it, or cancel it with `tenure offsets undo`"));
    }
    Ok(Some(found))
}
