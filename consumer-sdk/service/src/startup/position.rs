//! Decides where a partition without an offset starts. The reset policy applies only if nothing shows an earlier position.
//!
//! | Situation                                                     | Start                                      |
//! |---------------------------------------------------------------|--------------------------------------------|
//! | A predecessor is named                                        | At its offsets, unless they are outdated   |
//! | The database has only other groups' offsets for the topic     | Waits, unless the reset policy was chosen  |
//! | The Kafka group of `group.id`, or of the service's name, read | At its offsets, unless that was declined   |
//! | Otherwise                                                     | At the reset policy                        |
//!
//! A group that reads the topic in this process is not a former name, so its offsets make nobody wait.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use anyhow::{Result, bail};
use parking_lot::Mutex;
use tenure_kafka::{KafkaGroup, KafkaPredecessor, PossiblePredecessor, Presence};
use tenure_sdk::ConsumerBuilder;
use tenure_sdk::model::{GroupId, TopicName};
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::session::{CallError, CoordinatorClient};
use tenure_sdk::sink::rows::text;
use tenure_sdk::source::{RecordSource, TopicInfo};

use super::retry::{Kind, Problem, retry};
use super::source_problem;
use crate::home::Home;
use crate::settings::Settings;

type Builder = ConsumerBuilder<CoordinatorOffsets>;

/// The value of `TENURE_SUCCEEDS` that declines a succession.
const NO_PREDECESSOR: &str = "none";

const FETCH_MAX: Duration = Duration::from_secs(10);

/// The services of this process that succeed the group of their `group.id`.
static SUCCESSORS: Mutex<Vec<Successor>> = Mutex::new(Vec::new());

struct Successor {
    group: GroupId,
    /// The brokers and the `group.id`.
    kafka_group: (String, String),
    is_new: bool,
    /// Ends with the service.
    predecessor: Weak<PossiblePredecessor>,
}

/// The services of this process that have begun their start.
static SIBLINGS: Mutex<Vec<Weak<Sibling>>> = Mutex::new(Vec::new());

/// Shows the other services of this process what one reads, until it is dropped.
pub(crate) struct Sibling {
    group: GroupId,
    topics: Vec<TopicName>,
}

impl Sibling {
    pub(crate) fn announce(group: &GroupId, topics: &[TopicName]) -> Arc<Self> {
        let sibling = Arc::new(Self { group: group.clone(), topics: topics.to_vec() });

        let mut siblings = SIBLINGS.lock();
        siblings.retain(|other| other.strong_count() > 0);
        siblings.push(Arc::downgrade(&sibling));
        sibling
    }

    fn reads(group: &str, topic: &TopicName) -> bool {
        let siblings = SIBLINGS.lock();
        let mut running = siblings.iter().filter_map(Weak::upgrade);
        running.any(|other| other.group.as_str() == group && other.topics.contains(topic))
    }
}

/// For each topic, the groups whose offsets the database holds, without the siblings.
type Readers = BTreeMap<TopicName, BTreeSet<String>>;

/// Gives `builder` its predecessor, and the topics that must wait. `is_kafka` is false for a source of the user.
pub(crate) async fn decide<H: Home>(
    mut builder: Builder,
    database: &H,
    source: &Arc<dyn RecordSource>,
    is_kafka: bool,
    topics: &[TopicName],
    settings: &Settings,
) -> Result<Builder> {
    if settings.local {
        return Ok(builder);
    }
    let readers = find_readers(database, &**source, topics, settings).await?;
    let waiting = waiting_topics(&readers, settings);

    if let Some(name) = settings.succeeds.as_ref().filter(|name| *name != NO_PREDECESSOR) {
        let named = PossiblePredecessor::new(
            &settings.kafka,
            name,
            Duration::ZERO,
            Arc::clone(source),
            [].into(),
        );
        for topic in waiting.keys() {
            retry("Kafka", settings, || check_is_current(&named, name, topic)).await?;
        }

        let predecessor = KafkaPredecessor::new(KafkaGroup::new(&settings.kafka, name)?);
        return Ok(
            builder.succeeds(Arc::new(predecessor.settling_period(settings.settling_period)))
        );
    }

    if is_kafka && settings.succeeds.is_none() {
        let predecessor = Arc::new(PossiblePredecessor::new(
            &settings.kafka,
            settings.kafka_group.as_deref().unwrap_or(settings.group.as_str()),
            settings.settling_period,
            Arc::clone(source),
            waiting.keys().cloned().collect(),
        ));
        check_group_id::<H>(&predecessor, &readers, settings).await?;
        builder = builder.succeeds(predecessor);
    }
    Ok(builder.await_offsets(waiting))
}

async fn find_readers<H: Home>(
    database: &H,
    source: &dyn RecordSource,
    topics: &[TopicName],
    settings: &Settings,
) -> Result<Readers> {
    let mut readers = Readers::new();
    if !H::ABILITIES.stores_records {
        return Ok(readers);
    }

    let describe = || async { source.topics(topics).await.map_err(|error| source_problem(&error)) };
    let fence = database.fence_table();
    for TopicInfo { topic, topic_id, .. } in retry("Kafka", settings, describe).await? {
        let infix = format!("/{topic_id}/");
        let query = format!(
            "SELECT resource FROM {fence} WHERE next_offset IS NOT NULL AND resource LIKE '%{infix}%'"
        );
        let select = || async { Ok(database.inspect(&query).await?) };
        let rows = retry("the database", settings, select).await?;

        let groups = rows.iter().filter_map(|row| text(row, 0)?.split_once(&infix));
        let groups = groups
            .map(|(group, _)| group.to_owned())
            .filter(|group| group == settings.group.as_str() || !Sibling::reads(group, &topic))
            .collect();
        readers.insert(topic, groups);
    }
    Ok(readers)
}

/// Returns the topics that a renamed group would process again, each with the text for `tenure why`.
fn waiting_topics(readers: &Readers, settings: &Settings) -> BTreeMap<TopicName, String> {
    let group = &settings.group;
    let mut waiting = BTreeMap::new();
    if settings.has_chosen_reset_policy() {
        return waiting;
    }

    for (topic, groups) in readers {
        let Some(other) = groups.first().filter(|_| !groups.contains(group.as_str())) else {
            continue;
        };
        let reason = format!(
            "the database has offsets of group {other} for this topic, and none of {group}. \
             After a rename, see \"Rename a group\" in docs/operate/groups.md; for a new group, \
             set TENURE_RESET_POLICY or TENURE_SUCCEEDS, or run `tenure offsets reset`"
        );
        waiting.insert(topic.clone(), reason);
    }
    waiting
}

/// A renamed group may still name the Kafka group that it took over long ago, under its former name.
async fn check_is_current(
    predecessor: &PossiblePredecessor,
    name: &str,
    topic: &TopicName,
) -> Result<(), Problem> {
    match predecessor.was_taken_over(topic).await {
        Ok(false) => Ok(()),
        Ok(true) => Err(Problem::new(
            Kind::Invalid,
            format!(
                "another group has taken over the Kafka group {name}, and may have read {topic} further: after a \
                 rename, see \"Rename a group\" in docs/operate/groups.md; to start at the offsets of {name} \
                 regardless, set TENURE_RESET_POLICY"
            ),
        )),
        Err(cause) => Err(Problem::new(Kind::Unreachable, cause)),
    }
}

/// Fails if a new group cannot take over the offsets of its `group.id`.
async fn check_group_id<H: Home>(
    predecessor: &Arc<PossiblePredecessor>,
    readers: &Readers,
    settings: &Settings,
) -> Result<()> {
    let Some(name) = &settings.kafka_group else { return Ok(()) };
    let is_new = if H::ABILITIES.stores_records {
        readers.values().all(|groups| !groups.contains(settings.group.as_str()))
    } else {
        !retry("the coordinator", settings, || has_offsets_at_coordinator(settings)).await?
    };

    register(Successor {
        group: settings.group.clone(),
        kafka_group: (settings.kafka.bootstrap.clone(), name.clone()),
        is_new,
        predecessor: Arc::downgrade(predecessor),
    })?;
    if is_new {
        retry("Kafka", settings, || check_access(predecessor, name)).await?;
    }
    Ok(())
}

async fn has_offsets_at_coordinator(settings: &Settings) -> Result<bool, Problem> {
    let client =
        CoordinatorClient::identified(settings.coordinators.clone(), settings.credentials.clone());

    match client.fetch(&settings.group, &[], FETCH_MAX).await {
        Ok(offsets) => Ok(offsets.iter().any(|offset| offset.next_offset.is_some())),
        // The group is unknown.
        Err(CallError::Refused(refused)) if !refused.code.is_retryable() => Ok(false),
        Err(error) => Err(Problem::new(Kind::Unreachable, error.to_string())),
    }
}

/// Only the first of two services would find the group's offsets unclaimed.
fn register(successor: Successor) -> Result<()> {
    let mut successors = SUCCESSORS.lock();
    successors.retain(|other| other.predecessor.strong_count() > 0);

    for other in successors.iter() {
        let is_shared =
            other.kafka_group == successor.kafka_group && other.group != successor.group;
        if is_shared && (other.is_new || successor.is_new) {
            bail!(
                "the services {} and {} share the group.id {}: remove that property, or set TENURE_SUCCEEDS \
                 of each to its Kafka group or to {NO_PREDECESSOR}",
                other.group,
                successor.group,
                successor.kafka_group.1
            );
        }
    }
    successors.push(successor);
    Ok(())
}

async fn check_access(predecessor: &PossiblePredecessor, name: &str) -> Result<(), Problem> {
    match predecessor.presence().await {
        Ok(Presence::Absent | Presence::Empty | Presence::Active) => Ok(()),
        Ok(Presence::Denied) => Err(Problem::new(
            Kind::Refused,
            format!(
                "the offsets of the group.id {name} may not be read: grant READ on that group, \
                 or set TENURE_SUCCEEDS={NO_PREDECESSOR} if it has none to take over"
            ),
        )),
        Err(cause) => Err(Problem::new(Kind::Unreachable, cause)),
    }
}
