//! Finds out whether the existing keys of an output topic are in other partitions than the relay would choose.
//!
//! A key that moves loses its order, and on a compacted topic its tombstone deletes nothing.

use std::fmt;
use std::time::Duration;

use futures::future::join_all;
use tenure_kafka::{KafkaSettings, KafkaSource, connect};
use tenure_sdk::model::{Partition, PartitionIndex, TopicName};
use tenure_sdk::source::{ReadAhead, RecordSource, ResetPolicy};
use tokio::time::timeout;

const PARTITIONS_MAX: u32 = 4;
const SAMPLE: ReadAhead = ReadAhead { records: 25, bytes: 256 * 1024 };
const READ_MAX: Duration = Duration::from_secs(10);

type Hash = fn(&[u8]) -> u32;

/// The partitioners of librdkafka, of which the first is the relay's default. Each also has a variant with `_random`.
const PARTITIONERS: [(&str, Hash); 3] =
    [("murmur2", murmur2), ("consistent", crc32fast::hash), ("fnv1a", fnv1a)];

/// A key, and the partition in which it was found.
type Placed = (Vec<u8>, u32);

/// The sampled keys that the relay would move.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Misplacement {
    moved_count: usize,
    sampled_count: usize,
    /// The partitioner that has placed all of them.
    matching: Option<&'static str>,
}

impl Misplacement {
    /// Whether the Kafka property `partitioner` can keep every key in its partition.
    pub(crate) const fn has_remedy(&self) -> bool {
        self.matching.is_some()
    }
}

impl fmt::Display for Misplacement {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{} of {} sampled keys would be published to another partition than their earlier records, so their order \
             and their tombstones would not hold: ",
            self.moved_count, self.sampled_count
        )?;
        match self.matching {
            Some(name) => {
                write!(
                    f,
                    "set the Kafka property partitioner={name}_random, which matches them all"
                )
            }
            None => f.write_str("another partitioner has placed them, or partitions were added"),
        }
    }
}

/// The value of the Kafka property `partitioner`.
pub(crate) fn chosen_partitioner(kafka: &KafkaSettings) -> Option<&str> {
    let found = kafka.extra.iter().find(|(key, _)| connect::canonical(key) == "partitioner");
    found.map(|(_, name)| name.as_str())
}

pub(super) async fn warn(kafka: KafkaSettings, topic: TopicName) {
    if let Some(misplacement) = sample(kafka, &topic).await {
        tracing::warn!(%topic, "{misplacement}");
    }
}

/// Reads the oldest records of a few partitions, which an earlier producer has most likely written.
pub(crate) async fn sample(kafka: KafkaSettings, topic: &TopicName) -> Option<Misplacement> {
    let partitioner = chosen_partitioner(&kafka).unwrap_or(PARTITIONERS[0].0).to_owned();

    let source = KafkaSource::new(kafka).ok()?;
    let found = source.topics(std::slice::from_ref(topic)).await.ok()?;
    let info = found.first().filter(|info| info.partition_count > 1)?;

    let indexes = (0..info.partition_count.min(PARTITIONS_MAX)).filter_map(PartitionIndex::new);
    let partitions = indexes.map(|index| Partition { topic_id: info.topic_id, index });
    let reads =
        partitions.map(|partition| timeout(READ_MAX, oldest_keys(&source, topic, partition)));
    let keys = Vec::from_iter(join_all(reads).await.into_iter().flatten().flatten().flatten());

    compare(&keys, info.partition_count, &partitioner)
}

async fn oldest_keys(
    source: &KafkaSource,
    topic: &TopicName,
    partition: Partition,
) -> Option<Vec<Placed>> {
    let first = source.start(topic, partition, ResetPolicy::Earliest).await.ok()?;
    source.find_end(topic, partition).await.filter(|end| *end > first)?;

    let mut stream = source.open(topic, partition, first, SAMPLE).await.ok()?;
    let mut records = Vec::new();
    while records.is_empty() {
        records = stream.recv().await?.into_records().ok()?;
    }

    let keys =
        records.iter().filter_map(|record| record.key.as_deref()).filter(|key| !key.is_empty());
    Some(keys.take(SAMPLE.records).map(|key| (key.to_vec(), partition.index.get())).collect())
}

/// `None` if `partitioner` keeps all keys in their partitions, or ignores keys.
fn compare(keys: &[Placed], partition_count: u32, partitioner: &str) -> Option<Misplacement> {
    let count_moved = |hash: Hash| {
        keys.iter().filter(|(key, index)| hash(key) % partition_count != *index).count()
    };
    let (_, hash) = PARTITIONERS.iter().find(|(name, _)| partitioner.starts_with(name))?;
    let moved_count = Some(count_moved(*hash)).filter(|count| *count > 0)?;

    let matching = PARTITIONERS.iter().find(|(_, hash)| count_moved(*hash) == 0);
    let matching = matching.map(|(name, _)| *name);
    Some(Misplacement { moved_count, sampled_count: keys.len(), matching })
}

/// `MurmurHash2` with Kafka's seed, without the sign bit.
fn murmur2(key: &[u8]) -> u32 {
    murmur2::murmur2(key, murmur2::KAFKA_SEED) & 0x7fff_ffff
}

/// As in Sarama, the magnitude of the signed hash.
fn fnv1a(key: &[u8]) -> u32 {
    const_fnv1a_hash::fnv1a_hash_32(key, None).cast_signed().unsigned_abs()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_keys_that_would_move_are_reported() {
        let keys = Vec::from_iter((0..30).map(|byte| (vec![byte], crc32fast::hash(&[byte]) % 6)));

        assert_eq!(compare(&keys, 6, "consistent_random"), None);
        assert_eq!(compare(&keys, 6, "random"), None);
        assert_eq!(compare(&[], 6, "murmur2"), None);
        assert!(compare(&keys, 6, "murmur2").unwrap().has_remedy());
        assert!(!compare(&keys, 7, "consistent").unwrap().has_remedy());
    }
}
