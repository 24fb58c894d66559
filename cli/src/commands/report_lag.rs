//! `tenure report-lag`: asks Kafka where partitions end and since when their next records wait, and tells the cluster.
//!
//! The coordinator knows how far groups are, and has no client of Kafka.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures::StreamExt as _;
use futures::future::join_all;
use tenure_kafka::KafkaSource;
use tenure_model::limits::REQUEST_PARTITIONS_MAX;
use tenure_model::{NextOffset, Partition, TopicId, TopicName};
use tenure_proto::convert::{partition, partition_to_wire};
use tenure_proto::v1;
use tenure_sdk::source::{ReadAhead, RecordSource, SourceError};
use tokio::time::{MissedTickBehavior, interval, timeout};

use crate::client::kafka::KafkaArgs;
use crate::client::{Cluster, ConnectArgs, Offsets, Ownership, QueryArgs};
use crate::error::Failure;
use crate::input::time::milliseconds_in;
use crate::render::{Output, now_ms};
use crate::signals::asked_to_stop;

/// Poll Kafka to report lag in seconds and the lag of unowned partitions.
#[derive(Debug, Args)]
#[command(after_help = "Examples:\n  tenure report-lag --kafka broker-1:9092")]
pub(crate) struct ReportLagArgs {
    #[command(flatten)]
    pub(crate) kafka: KafkaArgs,
    /// Polling interval, in milliseconds or with a unit.
    #[arg(long, default_value_t = 10_000, value_parser = milliseconds_in(100..=3_600_000))]
    pub(crate) interval_ms: u64,
    #[command(flatten)]
    pub(crate) connect: ConnectArgs,
}

/// Longest call to the cluster, in milliseconds.
const CALL_MS: u64 = 10_000;

/// Partitions of which a record is read at the same time.
const READS_MAX: usize = 64;

/// How long such a record is waited for.
const RECORD_WAIT: Duration = Duration::from_secs(2);

/// What is asked for at once of a partition of which one record is wanted, in bytes.
const FETCH_BYTES: (&str, &str) = ("fetch.message.max.bytes", "16384");

/// How long closing the Kafka client may take.
const CLOSE: Duration = Duration::from_secs(5);

pub(crate) async fn run(args: &ReportLagArgs) -> Result<(), Failure> {
    let asked = asked_to_stop();
    tokio::pin!(asked);
    let (name, value) = FETCH_BYTES;
    let mut settings = args.kafka.settings()?;
    let brokers = settings.bootstrap.clone();
    settings.extra.entry(name.to_owned()).or_insert_with(|| value.to_owned());
    "tenure-report-lag".clone_into(&mut settings.client_id);
    settings.headers = false;
    let source = KafkaSource::new(settings).map_err(|error| Failure::usage(error.to_string()))?;
    let source: Arc<dyn RecordSource> = Arc::new(source);
    let connect = args.connect.clone();
    let query =
        QueryArgs { connect, output: Output::Table, wide: false, timeout_ms: Some(CALL_MS) };
    let mut reporter = Reporter {
        cluster: Cluster::new(&query),
        source: Arc::clone(&source),
        looks: BTreeMap::new(),
        failing: BTreeSet::new(),
    };
    tracing::info!(kafka = brokers, interval_ms = args.interval_ms, "lag is reported");
    let mut rounds = interval(Duration::from_millis(args.interval_ms));
    rounds.set_missed_tick_behavior(MissedTickBehavior::Delay);
    loop {
        let round = async {
            rounds.tick().await;
            reporter.round().await;
        };
        tokio::select! {
            () = &mut asked => break,
            () = round => {}
        }
    }
    source.shutdown(CLOSE).await;
    Ok(())
}

struct Reporter {
    cluster: Cluster,
    source: Arc<dyn RecordSource>,
    /// What the last look at each group found.
    looks: BTreeMap<String, BTreeMap<Partition, Look>>,
    /// Groups that could not be reported; an empty name stands for all of them.
    failing: BTreeSet<String>,
}

impl Reporter {
    /// Looks at all groups once. What fails is told once, and tried again in the next round.
    async fn round(&mut self) {
        let listed = self.cluster.read(Ownership::list_groups, v1::ListGroupsRequest {}).await;
        let listed = listed.map_err(|failure| failure.message);
        let Some(listed) = self.note("", listed) else { return };
        let mut looks = std::mem::take(&mut self.looks);
        for v1::GroupSummary { group, .. } in listed.groups {
            let before = looks.remove(&group).unwrap_or_default();
            let reported = self.report(&group, &before).await;
            let now = self.note(&group, reported).unwrap_or(before);
            self.looks.insert(group, now);
        }
    }

    /// Tells in the log what fails and what works again.
    fn note<T>(&mut self, group: &str, outcome: Result<T, String>) -> Option<T> {
        match &outcome {
            Ok(_) if self.failing.remove(group) => tracing::info!(group, "lag is reported again"),
            Err(reason) if self.failing.insert(group.to_owned()) => {
                tracing::warn!(group, reason, "lag is not reported");
            }
            Ok(_) | Err(_) => {}
        }
        outcome.ok()
    }

    async fn report(
        &self,
        name: &str,
        before: &BTreeMap<Partition, Look>,
    ) -> Result<BTreeMap<Partition, Look>, String> {
        let described = self.cluster.describe(name).await.map_err(|failure| failure.message)?;
        let looks = look(&*self.source, &described, before, now_ms()).await;
        let looks = looks.map_err(|error| error.to_string())?;
        let ends = looks.iter().map(|(partition, look)| v1::PartitionEnd {
            partition: Some(partition_to_wire(*partition)),
            end_offset: look.end,
            position: look.position,
            waiting_ms: look.waiting_ms,
        });
        let ends: Vec<v1::PartitionEnd> = ends.collect();
        for ends in ends.chunks(REQUEST_PARTITIONS_MAX) {
            let request = v1::ReportEndsRequest { group: name.to_owned(), ends: ends.to_vec() };
            let reported = self.cluster.read(Offsets::report_ends, request).await;
            reported.map_err(|failure| failure.message)?;
        }

        // A denied topic is omitted above, so that it does not block the others.
        for known in &described.topics {
            if let (Ok(id), Ok(topic)) =
                (TopicId::parse(&known.topic_id), TopicName::new(&known.topic))
                && looks.keys().all(|partition| partition.topic_id != id)
            {
                self.source.check_access(&topic).await.map_err(|error| error.to_string())?;
            }
        }
        Ok(looks)
    }
}

/// What one look found of a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Look {
    at_ms: u64,
    end: u64,
    /// Where the group reads next; nothing: not known.
    position: Option<u64>,
    /// Timestamp of the record there, if it was read.
    record_ms: Option<u64>,
    /// How long it had waited.
    waiting_ms: Option<u64>,
}

/// Looks at the partitions of a group that the source has, each in the life of its topic that the group reads.
async fn look(
    source: &dyn RecordSource,
    group: &v1::DescribeGroupResponse,
    before: &BTreeMap<Partition, Look>,
    now_ms: u64,
) -> Result<BTreeMap<Partition, Look>, SourceError> {
    let names = group.topics.iter().filter_map(|topic| TopicName::new(&topic.topic).ok());
    let names: BTreeSet<TopicName> = names.collect();
    let topics = source.topics(&names.into_iter().collect::<Vec<_>>()).await?;
    // A group keeps its topic ID when the brokers start or stop reporting IDs.
    let mut names = BTreeMap::new();
    for known in &group.topics {
        if let Some(info) = topics.iter().find(|info| info.topic.as_str() == known.topic)
            && let Ok(id) = TopicId::parse(&known.topic_id)
            && (id == info.topic_id || [id, info.topic_id].contains(&TopicId::of_name(&info.topic)))
        {
            names.insert(id, &info.topic);
        }
    }
    // All at once: the source asks for them together.
    let ends = join_all(group.partitions.iter().map(async |info| {
        let partition = partition("partition", info.partition.as_ref()).ok()?;
        let topic = *names.get(&partition.topic_id)?;
        let end = source.find_end(topic, partition).await?;
        let before = before.get(&partition);
        let position = position(info, before);
        let found =
            Look { at_ms: now_ms, end: end.get(), position, record_ms: None, waiting_ms: None };
        Some((topic, partition, before, found))
    }));
    let found = futures::stream::iter(ends.await.into_iter().flatten());
    let looks = found.map(async |(topic, partition, before, found)| {
        (partition, found.wait(source, topic, partition, before).await)
    });
    Ok(looks.buffer_unordered(READS_MAX).collect().await)
}

/// The committed offset, else the position of an owner that does not report it, else the last one that was known.
fn position(info: &v1::PartitionInfo, before: Option<&Look>) -> Option<u64> {
    // What the coordinator remembers from an earlier reporter.
    let reported = || Some(info.end_offset?.saturating_sub(info.lag?.records));
    let known = info.committed.or(info.position).or_else(reported);
    known.or_else(|| before?.position)
}

impl Look {
    /// Finds out how long the next record has waited. Reads it only where the group is behind the end of the last look.
    async fn wait(
        mut self,
        source: &dyn RecordSource,
        topic: &TopicName,
        partition: Partition,
        before: Option<&Self>,
    ) -> Self {
        let Some(position) = self.position else { return self };
        self.waiting_ms = match before {
            _ if position >= self.end => Some(0),
            // It came since then: as if records came evenly.
            Some(before) if position >= before.end => {
                let since_ms = u128::from(self.at_ms.saturating_sub(before.at_ms));
                let (left, came) = (self.end - position, self.end - before.end);
                u64::try_from(since_ms * u128::from(left) / u128::from(came)).ok()
            }
            before => {
                let known = before.filter(|before| before.position == Some(position));
                self.record_ms = match known.and_then(|before| before.record_ms) {
                    Some(record_ms) => Some(record_ms),
                    None => record_time(source, topic, partition, position).await,
                };
                self.record_ms.map(|record_ms| self.at_ms.saturating_sub(record_ms))
            }
        };
        self
    }
}

/// Timestamp of the first record from `position` on, in milliseconds since 1970.
async fn record_time(
    source: &dyn RecordSource,
    topic: &TopicName,
    partition: Partition,
    position: u64,
) -> Option<u64> {
    let read_ahead = ReadAhead { records: 1, ..ReadAhead::default() };
    let from = NextOffset::new(position).ok()?;
    let mut stream = source.open(topic, partition, from, read_ahead).await.ok()?;
    let first = async {
        while let Some(fetched) = stream.recv().await {
            if let Some(record) = fetched.into_records().ok()?.first() {
                return u64::try_from(record.timestamp_ms?).ok();
            }
        }
        None
    };
    let found = timeout(RECORD_WAIT, first).await;
    source.close(partition).await;
    found.ok().flatten()
}

#[cfg(test)]
mod tests {
    use tenure_sdk::testing::MemorySource;

    use super::*;
    use crate::client::kafka::kafka_settings;

    /// Looks at partition 0 of `orders`, of which `info` is known.
    async fn check(
        source: &MemorySource,
        info: v1::PartitionInfo,
        before: &BTreeMap<Partition, Look>,
        now_ms: u64,
        want: (u64, Option<u64>, Option<u64>),
    ) -> BTreeMap<Partition, Look> {
        let topic = TopicName::new("orders").unwrap();
        let partition = partition_to_wire(source.create_topic(&topic, 1)[0]);
        let topics = ["orders", "a-lock"].map(|name| v1::TopicInfo {
            topic: name.to_owned(),
            topic_id: TopicId::of_name(&TopicName::new(name).unwrap()).to_string(),
            ..v1::TopicInfo::default()
        });
        let other_life = v1::Partition { topic_id: TopicId::from_bits(7).to_string(), index: 0 };
        let others = v1::PartitionInfo { partition: Some(other_life), ..info.clone() };
        let group = v1::DescribeGroupResponse {
            topics: topics.into(),
            partitions: vec![v1::PartitionInfo { partition: Some(partition), ..info }, others],
            ..v1::DescribeGroupResponse::default()
        };
        let looks = look(source, &group, before, now_ms).await.unwrap();
        assert_eq!(looks.len(), 1, "the source has no other partition: {looks:?}");
        let look = looks.values().next().unwrap();
        assert_eq!((look.end, look.position, look.waiting_ms), want);
        looks
    }

    fn at(position: u64) -> v1::PartitionInfo {
        v1::PartitionInfo { position: Some(position), ..v1::PartitionInfo::default() }
    }

    #[tokio::test]
    async fn next_record_is_read_only_where_it_was_there_at_the_last_look() {
        let (source, topic) = (MemorySource::new(), TopicName::new("orders").unwrap());
        source.create_topic(&topic, 1);
        let append = |times: std::ops::Range<i64>| {
            for time in times {
                source.append_at(&topic, 0, "x", Some(time * 100)).unwrap();
            }
        };
        append(0..10);
        let none = BTreeMap::new();
        let first = check(&source, at(4), &none, 5_000, (10, Some(4), Some(4_600))).await;
        let again = check(&source, at(4), &first, 6_000, (10, Some(4), Some(5_600))).await;
        let done = check(&source, at(10), &again, 7_000, (10, Some(10), Some(0))).await;
        append(70..80);
        // Five of the ten that came within a second are left.
        let behind = check(&source, at(15), &done, 8_000, (20, Some(15), Some(500))).await;
        // Its owner is gone, and nobody else knows where it was.
        let info = v1::PartitionInfo::default();
        check(&source, info.clone(), &behind, 9_000, (20, Some(15), Some(1_500))).await;
        check(&source, info.clone(), &none, 9_000, (20, None, None)).await;
        // Another reporter has told the coordinator.
        let lag = Some(v1::Lag { records: 5, ..v1::Lag::default() });
        let info = v1::PartitionInfo { end_offset: Some(20), lag, ..info };
        check(&source, info, &none, 9_000, (20, Some(15), Some(1_500))).await;
    }

    #[test]
    fn settings_of_the_kafka_client_come_from_a_file_and_are_not_shown() {
        let folder = tempfile::tempdir().unwrap();
        let file = folder.path().join("kafka.properties");
        std::fs::write(&file, "# ours\nsecurity.protocol = SSL\n\nsasl.password=a=b\n").unwrap();
        let settings = kafka_settings("127.0.0.1:9092", Some(&file)).unwrap();
        let extra: Vec<(&str, &str)> =
            settings.extra.iter().map(|(name, value)| (name.as_str(), value.as_str())).collect();
        assert_eq!(extra, [("sasl.password", "a=b"), ("security.protocol", "SSL")]);
        std::fs::write(&file, "secret").unwrap();
        let refused = kafka_settings("127.0.0.1:9092", Some(&file)).unwrap_err();
        assert!(refused.message.ends_with("line 1 is not of the form NAME=VALUE"));
    }
}
