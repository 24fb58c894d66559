//! Compares the rows and the dead letters with the scripts in the topics.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use rdkafka::consumer::{BaseConsumer, Consumer};
use rdkafka::error::KafkaError;
use rdkafka::{Message, Offset, TopicPartitionList};
use serde::Deserialize;

use super::{Dialect, Outcome, Output, Pipeline, TIMEOUT, eventually};
use crate::servers::kafka::wait_for_markers;

/// A record's topic, partition and offset.
type Position = (String, i32, i64);

/// The number of problems that a failed audit lists.
const PROBLEMS_MAX: usize = 30;

/// The part of a script that the audit reads.
#[derive(Deserialize)]
struct Expectation {
    name: String,
    outcome: Outcome,
    /// The whole value of its record.
    #[serde(skip)]
    bytes: Vec<u8>,
    #[serde(skip)]
    key: Option<Vec<u8>>,
}

/// What the database holds.
struct Stored {
    /// In the order of their insertion.
    rows: Vec<Position>,
    /// The number of rows and of dead letters of each record.
    counts: BTreeMap<Position, (usize, usize)>,
}

pub(super) fn schema(dialect: Dialect) -> String {
    let id = match dialect {
        Dialect::Postgres => "bigserial",
        Dialect::Mysql => "bigint AUTO_INCREMENT",
        Dialect::Sqlite => "integer",
    };
    format!(
        "CREATE TABLE handled (id {id} PRIMARY KEY, topic text, partition_index int, record_offset bigint, \
         timestamp_ms bigint)"
    )
}

impl Pipeline {
    /// Waits until every script of the topics is stored, and requires that each has its outcome exactly once, and that
    /// the rows of each partition were inserted in offset order.
    ///
    /// With a dead-letter topic, a row or a letter may repeat, and each letter must have the bytes of its record.
    #[track_caller]
    pub fn audit(&self) {
        self.audit_order(|rows, _| misordered(rows));
    }

    /// As [`Pipeline::audit`], but only the rows of each key must be in offset order.
    #[track_caller]
    pub fn audit_keys(&self) {
        self.audit_order(misordered_in_a_key);
    }

    #[track_caller]
    fn audit_order(&self, check: fn(&[Position], &BTreeMap<Position, Expectation>) -> Vec<String>) {
        let expected = self.read_topics();
        assert!(!expected.is_empty(), "the topics are empty");

        let read = || {
            let stored = self.stored(&expected);
            (missing(&expected, &stored), wrong(&expected, &stored))
        };
        eventually(read, |(missing, _)| missing.is_empty());

        let stored = self.stored(&expected);
        let mut problems = [wrong(&expected, &stored), check(&stored.rows, &expected)].concat();
        problems.truncate(PROBLEMS_MAX);
        assert!(problems.is_empty(), "the audit failed:\n{}", problems.join("\n"));
    }

    /// The longest time from a record's timestamp to the commit of its row, among the rows that satisfy `condition`.
    /// PostgreSQL only.
    #[must_use]
    #[track_caller]
    pub fn longest_delay(&self, condition: &str) -> Duration {
        let delay = "extract(epoch FROM pg_xact_commit_timestamp(xmin)) * 1000 - timestamp_ms";
        let delay_ms =
            self.db.sql(&format!("SELECT max({delay})::bigint FROM handled WHERE {condition}"));
        Duration::from_millis(delay_ms.parse().expect("a row satisfies the condition"))
    }

    fn stored(&self, expected: &BTreeMap<Position, Expectation>) -> Stored {
        let read = |source: &str| {
            let query = format!("SELECT topic, partition_index, record_offset FROM {source}");
            Vec::from_iter(
                self.db.rows(&query).iter().map(|row| position(row).expect("the row is complete")),
            )
        };
        let mut rows = read("handled ORDER BY id");
        let letters = match &self.letters {
            None => read("tenure_dead_letter"),
            Some(topic) => {
                let mut seen = BTreeSet::new();
                rows.retain(|row| seen.insert(row.clone()));
                distinct_letters(topic, expected)
            }
        };

        let mut counts = BTreeMap::<_, (usize, usize)>::new();
        for row in &rows {
            counts.entry(row.clone()).or_default().0 += 1;
        }
        for letter in letters {
            counts.entry(letter).or_default().1 += 1;
        }
        Stored { rows, counts }
    }

    fn read_topics(&self) -> BTreeMap<Position, Expectation> {
        self.flush();
        let (consumer, mut remaining) = self.reader();
        let (mut records, started) = (BTreeMap::new(), Instant::now());

        while remaining > 0 {
            assert!(started.elapsed() < TIMEOUT, "cannot read the topics");
            match consumer.poll(Duration::from_millis(100)) {
                Some(Ok(record)) => {
                    let bytes = record.payload().unwrap_or_default().to_vec();
                    let script = serde_json::from_slice(&bytes).expect("the record is a script");
                    let position = (record.topic().to_owned(), record.partition(), record.offset());
                    let key = record.key().map(Vec::from);
                    records.insert(position, Expectation { bytes, key, ..script });
                }
                Some(Err(KafkaError::PartitionEOF(_))) => remaining -= 1,
                Some(Err(_)) | None => {}
            }
        }
        records
    }

    /// A consumer at the start of all partitions, and their number.
    fn reader(&self) -> (BaseConsumer, usize) {
        let mut config = self.kafka.client_config();
        config.set("group.id", "audit").set("enable.auto.commit", "false");
        config.set("enable.partition.eof", "true").set("fetch.wait.max.ms", "10");
        let consumer: BaseConsumer = config.create().expect("the settings are valid");

        let mut partitions = TopicPartitionList::new();
        for topic in &self.topics {
            let metadata = consumer.fetch_metadata(Some(topic), TIMEOUT).expect("Kafka responds");
            for partition in metadata.topics()[0].partitions() {
                let added =
                    partitions.add_partition_offset(topic, partition.id(), Offset::Beginning);
                added.expect("the offset is valid");
            }
        }

        let is_stable = wait_for_markers(&self.kafka.client_config(), &partitions, TIMEOUT);
        assert!(is_stable, "a Kafka transaction is open");
        consumer.assign(&partitions).expect("the partitions exist");
        (consumer, partitions.count())
    }
}

/// The records that the headers of the letters name.
fn distinct_letters(topic: &Output, expected: &BTreeMap<Position, Expectation>) -> Vec<Position> {
    let mut found = BTreeSet::new();
    for (_, letter) in topic.wait_for(0) {
        let header = |name: &str| {
            let (_, value) = letter.headers.iter().find(|(key, _)| key == name)?;
            String::from_utf8(value.clone()?).ok()
        };
        let columns = ["tenure-topic", "tenure-partition", "tenure-offset"];
        let row = columns.map(|name| header(name).unwrap_or_default()).join("|");
        let position = position(&row).expect("the letter names its record");

        let original = expected.get(&position).map(|script| &script.bytes);
        assert_eq!(letter.value.as_ref(), original, "the letter of {position:?}");
        found.insert(position);
    }
    Vec::from_iter(found)
}

fn position(row: &str) -> Option<Position> {
    let mut columns = row.split('|');
    Some((columns.next()?.to_owned(), columns.next()?.parse().ok()?, columns.next()?.parse().ok()?))
}

fn missing(expected: &BTreeMap<Position, Expectation>, stored: &Stored) -> Vec<String> {
    let absent = expected.iter().filter(|(position, _)| !stored.counts.contains_key(position));
    absent
        .map(|(position, script)| format!("no {position:?} {}", script.name))
        .take(PROBLEMS_MAX)
        .collect()
}

fn wrong(expected: &BTreeMap<Position, Expectation>, stored: &Stored) -> Vec<String> {
    let mut problems = Vec::new();
    for (position, (row_count, letter_count)) in &stored.counts {
        let Some(Expectation { name, outcome, .. }) = expected.get(position) else {
            problems.push(format!("{position:?} is not in the topic"));
            continue;
        };

        let counts = (usize::from(*outcome == Outcome::Row), usize::from(*outcome != Outcome::Row));
        if (*row_count, *letter_count) != counts {
            problems.push(format!(
                "{position:?} {name}: expected {outcome:?}, found {row_count} rows and {letter_count} letters"
            ));
        }
    }
    problems
}

fn misordered_in_a_key(
    rows: &[Position],
    expected: &BTreeMap<Position, Expectation>,
) -> Vec<String> {
    let mut by_key = BTreeMap::<_, Vec<_>>::new();
    for row in rows {
        if let Some(key) = expected.get(row).and_then(|script| script.key.as_ref()) {
            by_key.entry(key).or_default().push(row.clone());
        }
    }
    by_key.values().flat_map(|rows| misordered(rows)).collect()
}

fn misordered(rows: &[Position]) -> Vec<String> {
    let (mut problems, mut last_offsets) = (Vec::new(), BTreeMap::new());
    for position @ (topic, partition, offset) in rows {
        if let Some(last) =
            last_offsets.insert((topic, partition), offset).filter(|last| *last > offset)
        {
            problems.push(format!("{position:?} was inserted after offset {last}"));
        }
    }
    problems
}
