//! Looks topics and watermarks up, on a client of its own: a question on the reader's connection would wait behind a
//! long-polling fetch.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use rdkafka::consumer::Consumer;
use rdkafka::error::{KafkaError, KafkaResult};
use rdkafka::types::RDKafkaErrorCode;
use rdkafka::{Offset, TopicPartitionList};
use tenure_model::{NextOffset, Partition, ReplicaRacks, TopicId, TopicName};
use tenure_sdk::source::{ResetPolicy, SourceError, TopicInfo};

use crate::connect::{RenewingClient, missing_acl};
use crate::convert::{is_final, is_unknown, request_error};
use crate::ffi::{Described, Operation, describe_topics};
use crate::mock::is_mock;
use crate::settings::KafkaSettings;
use crate::shared::Shared;

/// Whose start is asked for, and which.
pub(crate) type Asked = (TopicName, Partition, ResetPolicy);

/// Longest wait for one answer.
pub(crate) const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Longest wait for an answer that many wait for: one partition without a leader holds all of them up.
const STARTS_TIMEOUT: Duration = Duration::from_secs(1);
/// How long an answer may be used for an open.
const FRESH: Duration = Duration::from_secs(5);

/// How the names of the brokers' own topics begin.
const INTERNAL: &str = "__";

/// What the brokers report about some topics. A topic that is in none of the lists does not exist.
#[derive(Default)]
pub(crate) struct Survey {
    pub(crate) found: Vec<TopicInfo>,
    /// Topics that may exist, but could not be described.
    pub(crate) failed: BTreeMap<TopicName, SourceError>,
    /// What the ACLs do not allow on each topic.
    denied: BTreeMap<TopicName, Vec<Operation>>,
}

impl Survey {
    fn denies(&self, topic: &TopicName, operation: Operation) -> bool {
        self.denied.get(topic).is_some_and(|denied| denied.contains(&operation))
    }

    /// Returns a topic on which `operation` is allowed, or `None` if it does not exist.
    pub(crate) fn permitted(
        &mut self,
        topic: &TopicName,
        operation: Operation,
    ) -> Result<Option<&TopicInfo>, SourceError> {
        if self.denies(topic, operation) {
            return Err(SourceError::Fatal(
                missing_acl(operation.name(), "topic", topic.as_str()).into(),
            ));
        }
        if let Some(error) = self.failed.remove(topic) {
            return Err(error);
        }
        Ok(self.found.iter().find(|info| info.topic == *topic))
    }
}

pub(crate) struct Lookup {
    client: RenewingClient,
    shared: Arc<Shared>,
    /// Readable topics, and when they were described.
    known: Mutex<BTreeMap<TopicName, (Instant, TopicInfo)>>,
    said_no_ids: AtomicBool,
    cluster_id: OnceLock<String>,
    /// Why the brokers do not answer now.
    trouble: Mutex<Option<String>>,
}

impl Lookup {
    pub(crate) fn new(settings: &KafkaSettings, shared: Arc<Shared>) -> KafkaResult<Self> {
        let client = RenewingClient::new(&settings.auxiliary("lookup"), &shared.tokens)?;
        Ok(Self {
            client,
            shared,
            known: Mutex::default(),
            said_no_ids: AtomicBool::new(false),
            cluster_id: OnceLock::new(),
            trouble: Mutex::default(),
        })
    }

    pub(crate) const fn client(&self) -> &RenewingClient {
        &self.client
    }

    /// Notes whether the brokers answer.
    pub(crate) fn note_trouble(&self, trouble: Option<String>) {
        *self.trouble.lock().unwrap_or_else(PoisonError::into_inner) = trouble;
    }

    /// Why the brokers do not answer now; nothing while they do. Asks nobody.
    pub(crate) fn trouble(&self) -> Option<String> {
        self.trouble.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// Returns the topics that exist. One that is denied or not ready is omitted if another is found, so that it does
    /// not block the others.
    pub(crate) fn topics(&self, names: &[TopicName]) -> Result<Vec<TopicInfo>, SourceError> {
        let Survey { found, mut failed, .. } = self.survey(names)?;
        match failed.pop_first() {
            Some((_, error)) if found.is_empty() => Err(error),
            Some(_) | None => Ok(found),
        }
    }

    /// Asks the brokers. Blocks up to about twice [`LOOKUP_TIMEOUT`].
    pub(crate) fn survey(&self, names: &[TopicName]) -> Result<Survey, SourceError> {
        let mut survey = Survey::default();
        let names: BTreeSet<&TopicName> = names.iter().collect();
        if names.is_empty() {
            return Ok(survey);
        }

        let texts: Vec<&str> = names.iter().map(|name| name.as_str()).collect();
        let described = self.describe(&texts).map_err(|error| self.explain(error))?;
        self.client.get().context().clear_fault();

        for Described { name, outcome, mut denied } in described {
            let Some(&topic) = names.iter().find(|known| known.as_str() == name) else { continue };
            // Either operation would allow describing the topic.
            if outcome == Err(RDKafkaErrorCode::TopicAuthorizationFailed) {
                denied = vec![Operation::Read, Operation::Write];
            }
            survey.denied.insert(topic.clone(), denied);

            match outcome {
                Ok((_, racks)) if racks.is_empty() => {
                    let text = format!("topic {topic} has no partitions yet");
                    survey.failed.insert(topic.clone(), SourceError::Transient(text.into()));
                }
                Ok((id, racks)) => survey.found.push(self.info(topic, id, racks)),
                Err(code) if is_unknown(code) => {}
                Err(code) => {
                    let error = request_error(code, topic, 0, format!("topic {topic}: {code}"));
                    survey.failed.insert(topic.clone(), error);
                }
            }
        }
        self.remember(&names, &survey);
        Ok(survey)
    }

    /// Replaces a timeout with the reason why the client cannot connect.
    fn explain(&self, error: SourceError) -> SourceError {
        match (&error, self.client.get().context().fault()) {
            (SourceError::Transient(_), Some(fault)) if fault.is_permanent => {
                SourceError::Fatal(fault.message.into())
            }
            (SourceError::Transient(_), Some(fault)) => {
                SourceError::Transient(fault.message.into())
            }
            _ => error,
        }
    }

    /// Names of all topics but the brokers' own.
    pub(crate) fn names(&self) -> Result<Vec<TopicName>, SourceError> {
        let answer = self.client.get().fetch_metadata(None, LOOKUP_TIMEOUT);
        let answer = answer.map_err(|error| self.explain(SourceError::Transient(error.into())))?;
        let names = answer.topics().iter().map(|topic| topic.name());
        let names = names.filter(|name| !name.starts_with(INTERNAL));
        Ok(names.filter_map(|name| TopicName::new(name).ok()).collect())
    }

    /// Checks that the partition is there in the life that is meant; asks the brokers unless an answer is fresh.
    fn check(&self, topic: &TopicName, partition: Partition) -> Result<(), SourceError> {
        if self.is_known(topic, partition) {
            return Ok(());
        }
        let found = self.topics(std::slice::from_ref(topic))?;
        self.agrees(topic, found.first(), partition)
    }

    /// Checks that the partition exists and may be read. librdkafka reports a denied fetch only once per client.
    pub(crate) fn check_readable(
        &self,
        topic: &TopicName,
        partition: Partition,
    ) -> Result<(), SourceError> {
        let mut survey = self.survey(std::slice::from_ref(topic))?;
        self.agrees(topic, survey.permitted(topic, Operation::Read)?, partition)
    }

    /// Whether a fresh answer has the partition in the life that is meant. Asks nobody.
    pub(crate) fn is_known(&self, topic: &TopicName, partition: Partition) -> bool {
        let known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.get(topic).is_some_and(|(at, info)| {
            at.elapsed() < FRESH && self.agrees(topic, Some(info), partition).is_ok()
        })
    }

    /// First or next offset of a partition.
    pub(crate) fn start(
        &self,
        topic: &TopicName,
        partition: Partition,
        policy: ResetPolicy,
    ) -> Result<NextOffset, SourceError> {
        self.check(topic, partition)?;
        let index = partition.index.get();
        let kafka_index = i32::try_from(index).unwrap_or(i32::MAX);
        if let ResetPolicy::Timestamp(from_ms) = policy
            && let Some(found) = self.first_at(topic, index, kafka_index, from_ms)?
        {
            return Ok(found);
        }
        let answer =
            self.client.get().fetch_watermarks(topic.as_str(), kafka_index, LOOKUP_TIMEOUT);
        let (low, high) = answer.map_err(|error| match error.rdkafka_error_code() {
            Some(code) => request_error(code, topic, index, error.to_string()),
            None => SourceError::Transient(error.into()),
        })?;
        let offset = match policy {
            ResetPolicy::Earliest => low,
            // No record is that late: after the last one.
            ResetPolicy::Latest | ResetPolicy::Timestamp(_) => high,
            ResetPolicy::Fail => {
                return Err(SourceError::Fatal("the policy names no offset to look up".into()));
            }
        };
        NextOffset::from_signed(offset).map_err(|error| SourceError::Transient(error.into()))
    }

    /// First or next offsets of partitions, in one request to each broker. Nothing where none was found or the policy is
    /// another, and of a partition that is asked for twice or that no fresh answer has.
    pub(crate) fn starts(&self, asked: &[Asked]) -> KafkaResult<Vec<Option<NextOffset>>> {
        let mut list = TopicPartitionList::with_capacity(asked.len());
        let mut places = BTreeMap::new();
        for (place, (topic, partition, policy)) in asked.iter().enumerate() {
            let time = match policy {
                ResetPolicy::Earliest => Offset::Beginning,
                ResetPolicy::Latest => Offset::End,
                // The offset of a partition that the answer leaves out is the one that was asked with: a time.
                ResetPolicy::Timestamp(_) | ResetPolicy::Fail => continue,
            };
            let index = i32::try_from(partition.index.get()).unwrap_or(i32::MAX);
            if self.is_known(topic, *partition)
                && let Entry::Vacant(entry) = places.entry((topic.as_str(), index))
            {
                list.add_partition_offset(topic.as_str(), index, time)?;
                entry.insert(place);
            }
        }
        let mut found = vec![None; asked.len()];
        if places.is_empty() {
            return Ok(found);
        }
        let answer = self.client.get().offsets_for_times(list, STARTS_TIMEOUT);
        for one in answer?.elements() {
            if let (Ok(()), Offset::Offset(offset)) = (one.error(), one.offset())
                && let Some(place) = places.get(&(one.topic(), one.partition()))
            {
                found[*place] = NextOffset::from_signed(offset).ok();
            }
        }
        Ok(found)
    }

    /// The first record that is not before `from_ms`; nothing when there is none.
    fn first_at(
        &self,
        topic: &TopicName,
        index: u32,
        kafka_index: i32,
        from_ms: i64,
    ) -> Result<Option<NextOffset>, SourceError> {
        let failed = |error: KafkaError| match error.rdkafka_error_code() {
            Some(code) => request_error(code, topic, index, error.to_string()),
            None => SourceError::Transient(error.into()),
        };
        let mut asked = TopicPartitionList::with_capacity(1);
        asked
            .add_partition_offset(topic.as_str(), kafka_index, Offset::Offset(from_ms))
            .map_err(failed)?;
        let answer = self.client.get().offsets_for_times(asked, LOOKUP_TIMEOUT);
        let answer = answer.map_err(failed)?;
        let found = answer.find_partition(topic.as_str(), kafka_index);
        let found =
            found.ok_or_else(|| SourceError::Transient("no offset in the response".into()))?;
        found.error().map_err(failed)?;
        match found.offset() {
            Offset::Offset(offset) => NextOffset::from_signed(offset)
                .map(Some)
                .map_err(|error| SourceError::Transient(error.into())),
            Offset::End => Ok(None),
            other @ (Offset::Beginning
            | Offset::Stored
            | Offset::Invalid
            | Offset::OffsetTail(_)) => {
                Err(SourceError::Transient(format!("no offset but {other:?}").into()))
            }
        }
    }

    fn info(&self, topic: &TopicName, id: u128, racks: Vec<BTreeSet<String>>) -> TopicInfo {
        let topic_id = if id == 0 {
            if !self.said_no_ids.swap(true, Ordering::Relaxed) {
                tracing::info!(%topic, "broker has no topic ids: a topic that is created again will not be noticed");
            }
            TopicId::of_name(topic)
        } else {
            TopicId::from_bits(id)
        };
        let partition_count = u32::try_from(racks.len()).unwrap_or(u32::MAX);
        TopicInfo {
            topic: topic.clone(),
            topic_id,
            partition_count,
            racks: ReplicaRacks::new(racks),
        }
    }

    fn remember(&self, asked: &BTreeSet<&TopicName>, survey: &Survey) {
        let mut known = self.known.lock().unwrap_or_else(PoisonError::into_inner);
        known.retain(|topic, (at, _)| !asked.contains(topic) && at.elapsed() < FRESH);
        let readable =
            survey.found.iter().filter(|info| !survey.denies(&info.topic, Operation::Read));
        known.extend(readable.map(|info| (info.topic.clone(), (Instant::now(), info.clone()))));
    }

    /// Asks for ids where the cluster has them. An error never falls back on names: the same topic would change its
    /// id.
    fn describe(&self, names: &[&str]) -> Result<Vec<Described>, SourceError> {
        // Describing a topic waits for a controller.
        if is_mock(self.cluster_id()?) {
            return self.metadata(names);
        }
        match describe_topics(self.client.get().client(), names, LOOKUP_TIMEOUT) {
            Ok(described) => Ok(described),
            Err((
                RDKafkaErrorCode::UnsupportedFeature | RDKafkaErrorCode::UnsupportedVersion,
                _,
            )) => self.metadata(names),
            Err((code, text)) if is_final(code) => Err(SourceError::Fatal(text.into())),
            Err((code, text)) => Err(SourceError::Transient(format!("{text} ({code})").into())),
        }
    }

    /// Id of the cluster, asked for once.
    fn cluster_id(&self) -> Result<&str, SourceError> {
        if let Some(id) = self.cluster_id.get() {
            return Ok(id);
        }

        // In steps, so that rejected credentials are reported before the timeout.
        const STEPS: u32 = 10;
        for _ in 0..STEPS {
            if let Some(id) = self.client.get().client().fetch_cluster_id(LOOKUP_TIMEOUT / STEPS) {
                return Ok(self.cluster_id.get_or_init(|| id));
            }
            if self.client.get().context().has_permanent_fault() {
                break;
            }
        }
        Err(SourceError::Transient(
            "no Kafka broker responded in time: check the address and the network".into(),
        ))
    }

    /// Topics of a broker that cannot describe them, so without ids.
    fn metadata(&self, names: &[&str]) -> Result<Vec<Described>, SourceError> {
        let transient = |error: KafkaError| SourceError::Transient(error.into());
        let mut described = Vec::new();
        for name in names {
            let answer =
                self.client.get().fetch_metadata(Some(name), LOOKUP_TIMEOUT).map_err(transient)?;
            described.extend(answer.topics().iter().map(|topic| Described {
                name: topic.name().to_owned(),
                denied: Vec::new(),
                outcome: match topic.error() {
                    Some(code) => Err(code.into()),
                    // This answer has no racks.
                    None => Ok((0, vec![BTreeSet::new(); topic.partitions().len()])),
                },
            }));
        }
        Ok(described)
    }

    fn agrees(
        &self,
        topic: &TopicName,
        info: Option<&TopicInfo>,
        partition: Partition,
    ) -> Result<(), SourceError> {
        let (wanted, index) = (partition.topic_id, partition.index.get());
        match info {
            Some(info) if !self.shared.identities.is_same(topic, wanted, info.topic_id) => {
                Err(SourceError::OtherTopicId {
                    topic: topic.clone(),
                    wanted,
                    found: info.topic_id,
                })
            }
            Some(info) if index < info.partition_count => Ok(()),
            Some(_) | None => Err(SourceError::UnknownPartition { topic: topic.clone(), index }),
        }
    }
}
