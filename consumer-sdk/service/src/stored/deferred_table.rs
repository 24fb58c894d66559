//! The table of deferred records. Times are the database's, so the clocks of the processes do not matter.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context, Result};
use tenure_sdk::Limits;
use tenure_sdk::grant::Grant;
use tenure_sdk::model::{GroupId, NextOffset, Partition, PartitionIndex, TopicName};
use tenure_sdk::sink::rows::Columns;
use tenure_sdk::source::Record;
use tenure_sink_postgres::tables;

use crate::dialect::Dialect;
use crate::route::delivery::Origin;
use crate::stored::OVERDUE_MS;
use crate::stored::letter_table::{self, COLUMNS, RecordTable};

pub(crate) const TABLE: &str = "tenure_deferred";

/// Longer delays are shortened, so that no due time overflows.
const DELAY_MAX: Duration = Duration::from_secs(100 * 365 * 24 * 60 * 60);

/// How many records become letters in one transaction.
const MOVED_MAX: usize = 500;

/// A record that waits for a retry.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DeferredRecord {
    /// The record.
    pub record: Record,
    /// Why it was deferred.
    pub reason: String,
    /// How often it was deferred.
    pub attempts: u32,
}

impl DeferredRecord {
    /// Decodes a row of [`DeferredTable::select_due`].
    pub(crate) fn decode(row: &Columns) -> Result<Self> {
        let letter = letter_table::decode(row)?;
        let attempts = row.last().and_then(Option::as_deref).context("no number of attempts")?;
        Ok(Self { record: letter.record, reason: letter.reason, attempts: attempts.parse()? })
    }

    pub(crate) const fn origin(&self) -> Origin {
        if self.attempts == 0 { Origin::Letter } else { Origin::Deferred(self.attempts) }
    }
}

/// When and why a record is retried.
pub(crate) struct Retry<'a> {
    pub(crate) delay: Duration,
    pub(crate) reason: &'a str,
    pub(crate) attempts: u32,
    pub(crate) has_failed: bool,
}

/// Statements over the deferred records of one group.
pub(crate) struct DeferredTable {
    pub(crate) rows: RecordTable,
}

impl DeferredTable {
    pub(crate) fn new(dialect: Dialect, group: &GroupId) -> Self {
        Self { rows: RecordTable::new(TABLE, dialect, group) }
    }

    pub(crate) fn create(&self) -> String {
        let more = "attempts bigint NOT NULL, has_failed boolean NOT NULL, due_ms bigint NOT NULL";
        let index = "(group_name, topic, partition_index, due_ms, record_offset)";
        match self.rows.dialect {
            Dialect::Postgres => tables::DEFERRED.to_owned(),
            Dialect::Mysql => self.rows.create(&format!("{more}, INDEX {TABLE}_due {index}")),
            Dialect::Sqlite => format!(
                "{}; CREATE INDEX IF NOT EXISTS {TABLE}_due ON {TABLE} {index}",
                self.rows.create(more)
            ),
        }
    }

    /// Returns a row if the table exists and this role may use it. Never fails for the lack of either.
    pub(crate) fn select_usable(&self) -> String {
        self.rows.dialect.select_usable(TABLE, &["SELECT", "INSERT", "DELETE"])
    }

    /// Stores a record. After an offset reset it replaces the earlier one.
    pub(crate) fn put(&self, record: &Record, retry: &Retry<'_>) -> [String; 2] {
        let Retry { delay, reason, attempts, has_failed } = retry;
        let insert = format!(
            "INSERT INTO {TABLE} ({COLUMNS}, attempts, has_failed, due_ms) VALUES ({}, {attempts}, {has_failed}, {} + {})",
            self.rows.values(record, reason),
            self.now_ms(),
            DELAY_MAX.min(*delay).as_millis()
        );
        [self.rows.delete(&[record.idempotency_key()]), insert]
    }

    /// Returns topic, partition index and the milliseconds until the first due time, which is `NULL` without records.
    pub(crate) fn select_waits(&self, partitions: &[(TopicName, PartitionIndex)]) -> String {
        // A topic's name needs no escaping.
        let rows = partitions.iter().map(|(topic, index)| format!("'{topic}', {index}"));
        let rows: Vec<_> = rows.collect();
        let owned = match self.rows.dialect {
            Dialect::Mysql => format!("SELECT {}", rows.join(" UNION ALL SELECT ")),
            Dialect::Postgres | Dialect::Sqlite => format!("VALUES ({})", rows.join("), (")),
        };
        format!(
            "WITH owned (name, number) AS ({owned}) SELECT name, number, \
             (SELECT due_ms FROM {TABLE} WHERE group_name = {} AND topic = name AND partition_index = number \
             ORDER BY due_ms LIMIT 1) - {} FROM owned",
            self.rows.group,
            self.now_ms()
        )
    }

    /// Returns the first due records of a partition, except those that it will read again after `committed`.
    pub(crate) fn select_due(
        &self,
        topic: &TopicName,
        partition: Partition,
        committed: NextOffset,
        limits: &Limits,
    ) -> String {
        let (Limits { records, bytes, .. }, topic_id) = (limits, partition.topic_id);
        let first = format!(
            "SELECT *, coalesce(length(record_value), 0) AS size FROM {TABLE} \
             WHERE group_name = {} AND topic = '{topic}' AND partition_index = {} AND due_ms <= {} \
             AND (record_offset < {committed} OR substr(id, 1, {}) <> '{topic_id}') \
             ORDER BY due_ms, record_offset LIMIT {}",
            self.rows.group,
            partition.index,
            self.now_ms(),
            topic_id.to_string().len(),
            records.max(&1)
        );
        format!(
            "{}, attempts FROM (SELECT due.*, sum(size) OVER (ORDER BY due_ms, record_offset, id) AS total \
             FROM ({first}) AS due) AS summed WHERE total - size < {} ORDER BY due_ms, record_offset",
            self.rows.select(),
            bytes.max(&1)
        )
    }

    /// As [`DeferredTable::select_due`], for one record whatever its due time.
    pub(crate) fn select_one(&self, id: &str) -> String {
        format!("{}, attempts {}", self.rows.select(), self.rows.with_ids(&[id.to_owned()]))
    }

    /// Returns topic and index of each partition with due records, and 1 if one is overdue or a retried letter.
    pub(crate) fn select_due_partitions(&self) -> String {
        let (now, group) = (self.now_ms(), &self.rows.group);
        format!(
            "SELECT topic, partition_index, max(CASE WHEN attempts = 0 OR due_ms < {now} - {OVERDUE_MS} THEN 1 ELSE 0 END) \
             FROM {TABLE} WHERE group_name = {group} AND due_ms <= {now} GROUP BY 1, 2 ORDER BY 1, 2"
        )
    }

    /// Returns the ID and the offset of some due records of a partition.
    pub(crate) fn select_due_ids(&self, topic: &TopicName, index: PartitionIndex) -> String {
        format!(
            "SELECT id, record_offset FROM {TABLE} WHERE group_name = {} AND topic = '{topic}' \
             AND partition_index = {index} AND due_ms <= {} LIMIT {MOVED_MAX}",
            self.rows.group,
            self.now_ms()
        )
    }

    /// Moves records to the dead-letter table. A retry that has read one of them then rolls back.
    pub(crate) fn make_letters(&self, ids: &[String], reason: &str) -> String {
        let (rows, delete) = (self.rows.with_ids(ids), self.rows.delete(ids));
        let copy = format!(
            "INTO {} ({COLUMNS}) SELECT {}{}",
            letter_table::TABLE,
            COLUMNS.trim_end_matches("reason"),
            self.rows.dialect.text(reason)
        );
        match self.rows.dialect {
            Dialect::Postgres => format!(
                "WITH moved AS ({delete} RETURNING *) INSERT {copy} FROM moved ON CONFLICT DO NOTHING"
            ),
            Dialect::Mysql => format!("REPLACE {copy} {rows} FOR UPDATE; {delete}"),
            // These may commit separately. If only the first does, the next attempt repeats both.
            Dialect::Sqlite => format!("REPLACE {copy} {rows}; {delete}"),
        }
    }

    /// Moves letters here, due at once. The statements fail if a replay or a retry has taken one of them meanwhile.
    pub(crate) fn take_letters(&self, letters: &RecordTable, ids: &[String]) -> Vec<String> {
        let copy = format!(
            "INTO {TABLE} ({COLUMNS}, attempts, has_failed, due_ms) SELECT {}{}, 0, false, {} {}",
            self.rows.group,
            COLUMNS.trim_start_matches("group_name"),
            self.now_ms(),
            letters.with_ids(ids)
        );
        let copy = match self.rows.dialect {
            Dialect::Postgres => format!("INSERT {copy} ON CONFLICT DO NOTHING"),
            Dialect::Mysql => format!("REPLACE {copy} FOR UPDATE"),
            Dialect::Sqlite => format!("REPLACE {copy}"),
        };
        [vec![copy], letters.delete_exactly(ids)].concat()
    }

    pub(crate) fn make_due(&self, ids: &[String]) -> String {
        let now = self.now_ms();
        format!(
            "UPDATE {TABLE} SET due_ms = {now} WHERE {} AND {} AND due_ms > {now}",
            self.rows.scope,
            self.rows.has_id(ids)
        )
    }

    /// Returns the columns that [`backlog`](crate::worker::backlog) reports.
    ///
    /// Rows count as refused only in the partitions of `owned`, and as overdue only in those of `settled`.
    pub(crate) fn select_backlog(&self, owned: &[Grant], settled: &[Grant]) -> String {
        let (owned, settled) = (is_in(owned), is_in(settled));
        let (now, rows) =
            (self.now_ms(), format!("FROM {TABLE} WHERE group_name = {}", self.rows.group));
        format!(
            "SELECT count(*), count(CASE WHEN has_failed AND {owned} THEN 1 END), \
             count(CASE WHEN NOT has_failed AND {settled} AND due_ms < {now} - {OVERDUE_MS} THEN 1 END), {now} - min(due_ms), \
             max(CASE WHEN has_failed AND {owned} THEN reason END) {rows}"
        )
    }

    const fn now_ms(&self) -> &'static str {
        self.rows.dialect.now_ms()
    }
}

/// The condition that a row belongs to the partition of one of `grants`.
fn is_in(grants: &[Grant]) -> String {
    let mut topics = BTreeMap::<&TopicName, Vec<String>>::new();
    for grant in grants {
        topics.entry(&grant.topic).or_default().push(grant.partition.index.to_string());
    }

    let terms = topics.iter().map(|(topic, indexes)| {
        format!(" OR topic = '{topic}' AND partition_index IN ({})", indexes.join(", "))
    });
    format!("(1 = 0{})", terms.collect::<String>())
}
