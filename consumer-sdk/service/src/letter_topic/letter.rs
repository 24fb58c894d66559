//! The form of a letter in a topic: the key and the value of its record, and headers with the rest.

use tenure_sdk::model::{GroupId, NextOffset, Partition, PartitionIndex, TopicId};
use tenure_sdk::source::Record;
use tenure_sink_kafka::rdkafka::message::{Header, OwnedHeaders};

/// The headers that name the origin of a letter.
const ORIGIN: [&str; 5] =
    ["tenure-id", "tenure-topic", "tenure-partition", "tenure-offset", "tenure-timestamp"];

/// `TOPIC/ID/TIMESTAMP` of a record that already had such headers, which its letter keeps.
const SOURCE: &str = "tenure-source";

pub(crate) struct Letter {
    /// As it was in its own topic.
    pub(crate) record: Record,
    pub(crate) reason: String,
    /// When it was rejected.
    pub(crate) time_ms: u64,
    /// In the topic of the letters.
    pub(crate) offset: u64,
}

impl Letter {
    /// `None` unless `stored` is a letter of `group`.
    pub(super) fn parse(stored: Record, group: &GroupId) -> Option<Self> {
        header(&stored, "tenure-group").filter(|name| *name == group.as_str())?;

        let source = header(&stored, SOURCE).and_then(|source| {
            let (topic, rest) = source.split_once('/')?;
            let (id, timestamp) = rest.rsplit_once('/')?;
            Some([topic, id, timestamp])
        });
        let keeps_origin = source.is_some();
        let named = || {
            ["tenure-topic", "tenure-id", "tenure-timestamp"]
                .map(|name| header(&stored, name).unwrap_or_default())
        };
        let [topic, id, timestamp] = source.unwrap_or_else(named);

        // A letter with damaged headers appears as a record of this topic, so that operators still find it.
        let (partition, offset) = parse_id(id).unwrap_or((stored.partition, stored.offset));
        let topic = topic.parse().ok();
        let timestamp_ms = timestamp.parse().ok();

        let mut letter = Self {
            reason: header(&stored, "tenure-reason").unwrap_or_default().to_owned(),
            time_ms: stored.timestamp_ms.and_then(|ms| ms.try_into().ok()).unwrap_or(0),
            offset: stored.offset.get(),
            record: Record {
                partition,
                offset,
                timestamp_ms,
                topic: topic.unwrap_or(stored.topic),
                ..stored
            },
        };
        let is_added = |name: &str| {
            ["tenure-group", "tenure-reason", SOURCE].contains(&name)
                || (!keeps_origin && ORIGIN.contains(&name))
        };
        letter.record.headers.retain(|(name, _)| !is_added(name));
        Some(letter)
    }
}

fn header<'a>(record: &'a Record, name: &str) -> Option<&'a str> {
    let (_, value) = record.headers.iter().rfind(|(key, _)| key == name)?;
    str::from_utf8(value.as_deref()?).ok()
}

fn parse_id(id: &str) -> Option<(Partition, NextOffset)> {
    let mut parts = id.split('/');
    let topic_id = TopicId::parse(parts.next()?).ok()?;
    let index = PartitionIndex::new(parts.next()?.parse().ok()?)?;
    Some((Partition { topic_id, index }, NextOffset::new(parts.next()?.parse().ok()?).ok()?))
}

/// The record's own headers, and then Tenure's. A letter that is rejected again keeps its origin, and does not grow.
pub(super) fn headers(record: &Record, group: &GroupId, reason: &str) -> OwnedHeaders {
    let mut added = vec![
        ("tenure-id", Some(record.idempotency_key())),
        ("tenure-group", Some(group.to_string())),
        ("tenure-topic", Some(record.topic.to_string())),
        ("tenure-partition", Some(record.partition.index.to_string())),
        ("tenure-offset", Some(record.offset.to_string())),
        ("tenure-timestamp", record.timestamp_ms.map(|ms| ms.to_string())),
        ("tenure-reason", Some(reason.to_owned())),
    ];
    if ["tenure-id", "tenure-topic"]
        .iter()
        .all(|name| record.headers.iter().any(|(key, _)| key == name))
    {
        let timestamp = record.timestamp_ms.map(|ms| ms.to_string()).unwrap_or_default();
        added.retain(|(name, _)| !ORIGIN.contains(name));
        added.push((
            SOURCE,
            Some(format!("{}/{}/{timestamp}", record.topic, record.idempotency_key())),
        ));
    }

    let mut headers = OwnedHeaders::new();
    for (key, value) in &record.headers {
        if key != SOURCE && added.iter().all(|(name, _)| name != key) {
            headers = headers.insert(Header { key, value: value.as_deref() });
        }
    }
    for (key, value) in &added {
        headers = headers.insert(Header { key, value: value.as_deref() });
    }
    headers
}
