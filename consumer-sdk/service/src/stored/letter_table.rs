//! The dead-letter table. Values are hexadecimal literals, which every driver can send and no content can escape.

use anyhow::{Context, Result};
use tenure_sdk::model::letters::SKIPPED_SUFFIX;
use tenure_sdk::model::{GroupId, NextOffset, Partition, PartitionIndex, TopicId};
use tenure_sdk::sink::rows::Columns;
use tenure_sdk::source::{Payload, Record};
use tenure_sink_postgres::tables;

use crate::dialect::Dialect;

pub(crate) const TABLE: &str = "tenure_dead_letter";

/// The columns that [`RecordTable::values`] fills.
pub(crate) const COLUMNS: &str = "group_name, id, topic, partition_index, record_offset, timestamp_ms, \
    record_key, record_value, headers, reason";

/// Longer reasons are truncated.
const REASON_CHARS_MAX: usize = 4000;

/// A record that was rejected or could not be decoded.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DeadLetter {
    /// The record's idempotency key.
    pub id: String,
    /// The record.
    pub record: Record,
    /// Why it was rejected.
    pub reason: String,
}

/// Statements over one group's rows in a table of records.
#[derive(Clone)]
pub(crate) struct RecordTable {
    pub(crate) name: &'static str,
    pub(crate) dialect: Dialect,
    /// As a literal.
    pub(crate) group: String,
    /// The condition on `group_name` with which rows are read and deleted.
    pub(crate) scope: String,
}

impl RecordTable {
    pub(crate) fn new(name: &'static str, dialect: Dialect, group: &GroupId) -> Self {
        Self::under(name, dialect, group.as_str())
    }

    fn under(name: &'static str, dialect: Dialect, group_name: &str) -> Self {
        let group = dialect.text(group_name);
        Self { name, dialect, scope: format!("group_name = {group}"), group }
    }

    /// For MySQL and SQLite. `more` defines the columns after [`COLUMNS`].
    pub(crate) fn create(&self, more: &str) -> String {
        let (name, text, bytes, options) = if self.dialect == Dialect::Mysql {
            ("varbinary(255)", "longtext", "longblob", " ENGINE = InnoDB CHARACTER SET utf8mb4")
        } else {
            ("text", "text", "blob", "")
        };
        format!(
            "CREATE TABLE IF NOT EXISTS {} (
    group_name      {name} NOT NULL,
    id              {name} NOT NULL,
    topic           {name} NOT NULL,
    partition_index bigint NOT NULL,
    record_offset   bigint NOT NULL,
    timestamp_ms    bigint,
    record_key      {bytes},
    record_value    {bytes},
    headers         {text} NOT NULL,
    reason          {text} NOT NULL,
    {more},
    PRIMARY KEY (group_name, id)
){options}",
            self.name
        )
    }

    pub(crate) fn values(&self, record: &Record, reason: &str) -> String {
        let dialect = self.dialect;
        let headers = record.headers.iter();
        let headers: Vec<_> =
            headers.map(|(name, value)| (name, value.as_ref().map(hex::encode))).collect();

        let values = [
            self.group.clone(),
            dialect.text(&record.idempotency_key()),
            dialect.text(record.topic.as_str()),
            record.partition.index.to_string(),
            record.offset.to_string(),
            record.timestamp_ms.map_or("NULL".into(), |time| time.to_string()),
            dialect.bytes(record.key.as_deref()),
            dialect.bytes(record.value.as_deref()),
            dialect.text(&serde_json::json!(headers).to_string()),
            dialect.text(&reason.chars().take(REASON_CHARS_MAX).collect::<String>()),
        ];
        values.join(", ")
    }

    pub(crate) fn delete(&self, ids: &[String]) -> String {
        format!("DELETE {}", self.with_ids(ids))
    }

    /// Deletes the rows of `records`. After a log truncation, a row with the same ID can hold another record, which stays.
    pub(crate) fn delete_same(&self, records: &[&Record]) -> String {
        let delete = self.delete(&Vec::from_iter(records.iter().map(|one| one.idempotency_key())));
        let times = records.iter().map(|record| Some(record.timestamp_ms?.to_string()));
        match times.collect::<Option<Vec<_>>>() {
            Some(times) => {
                format!(
                    "{delete} AND (timestamp_ms IS NULL OR timestamp_ms IN ({}))",
                    times.join(", ")
                )
            }
            None => delete,
        }
    }

    /// Fails unless each ID has a row, so that no retry handles a record that another has handled or discarded.
    pub(crate) fn delete_exactly(&self, ids: &[String]) -> Vec<String> {
        let (rows, count, delete) = (self.with_ids(ids), ids.len(), self.delete(ids));
        match self.dialect {
            // `left` keeps the planner from evaluating the cast.
            Dialect::Postgres => vec![format!(
                "WITH deleted AS ({delete} RETURNING 1) \
                 SELECT ('the record is no longer stored' || left(count(*)::text, 0))::int \
                 FROM deleted HAVING count(*) <> {count}"
            )],
            Dialect::Mysql => vec![
                format!(
                    "SELECT IF(count(*) = {count}, 0, (SELECT 1 UNION SELECT 2)) {rows} FOR UPDATE"
                ),
                delete,
            ],
            Dialect::Sqlite => vec![
                format!(
                    "INSERT INTO {} (group_name) SELECT NULL WHERE (SELECT count(*) {rows}) <> {count}",
                    self.name
                ),
                delete,
            ],
        }
    }

    pub(crate) fn select_last(&self) -> String {
        format!(
            "SELECT topic, partition_index, max(record_offset) FROM {} WHERE {} GROUP BY 1, 2",
            self.name, self.scope
        )
    }

    pub(crate) fn select(&self) -> String {
        let (key, value) = (self.dialect.hex("record_key"), self.dialect.hex("record_value"));
        format!(
            "SELECT id, topic, partition_index, record_offset, timestamp_ms, {key}, {value}, headers, reason"
        )
    }

    pub(crate) fn with_ids(&self, ids: &[String]) -> String {
        format!("FROM {} WHERE {} AND {}", self.name, self.scope, self.has_id(ids))
    }

    pub(crate) fn has_id(&self, ids: &[String]) -> String {
        let list = ids.iter().map(|id| self.dialect.text(id)).collect::<Vec<_>>().join(", ");
        let is_wanted = match self.dialect {
            // If the planner saw the length of the list and had outdated statistics, it would scan the whole group.
            Dialect::Postgres if ids.len() > 1 => {
                format!("= ANY (ARRAY(SELECT unnest(ARRAY[{list}])))")
            }
            Dialect::Postgres | Dialect::Mysql | Dialect::Sqlite => format!("IN ({list})"),
        };
        format!("id {is_wanted}")
    }
}

/// Statements over the dead letters of one group.
#[derive(Clone)]
pub(crate) struct LetterTable {
    /// The records that the service has rejected.
    pub(crate) rows: RecordTable,
    /// The records that operators have skipped.
    pub(crate) skipped: RecordTable,
    /// Both kinds.
    pub(crate) both: RecordTable,
}

impl LetterTable {
    pub(crate) fn new(dialect: Dialect, group: &GroupId) -> Self {
        let rows = RecordTable::new(TABLE, dialect, group);
        let skipped = RecordTable::under(TABLE, dialect, &format!("{group}{SKIPPED_SUFFIX}"));
        let scope = format!("group_name IN ({}, {})", rows.group, skipped.group);
        Self { both: RecordTable { scope, ..rows.clone() }, rows, skipped }
    }

    /// The resource that whoever retries or discards the letters of `group` claims first.
    pub(crate) fn resource(group: &GroupId) -> String {
        format!("dead-letters/{group}")
    }

    pub(crate) fn create(&self) -> String {
        let time = match self.rows.dialect {
            Dialect::Postgres => return tables::DEAD_LETTERS.trim_end_matches([';', '\n']).into(),
            Dialect::Mysql => "datetime",
            Dialect::Sqlite => "text",
        };
        self.rows.create(&format!("rejected_at     {time} NOT NULL DEFAULT CURRENT_TIMESTAMP"))
    }

    /// Fails without the table or a privilege on it. Changes nothing.
    pub(crate) fn check_access() -> String {
        format!(
            "INSERT INTO {TABLE} SELECT * FROM {TABLE} WHERE 1 = 0; DELETE FROM {TABLE} WHERE 1 = 0"
        )
    }

    /// Stores a letter. After an offset reset it replaces the earlier one.
    pub(crate) fn put(&self, record: &Record, reason: &str) -> [String; 2] {
        let values = self.rows.values(record, reason);
        let insert = format!("INSERT INTO {TABLE} ({COLUMNS}) VALUES ({values})");
        [self.rows.delete(&[record.idempotency_key()]), insert]
    }

    /// Stores a skipped record. It replaces a letter from an earlier pass, which a bulk retry would take.
    pub(crate) fn put_skipped(&self, record: &Record, reason: &str) -> [String; 3] {
        let values = self.skipped.values(record, reason);
        let insert = format!("INSERT INTO {TABLE} ({COLUMNS}) VALUES ({values})");
        [self.rows.delete_same(&[record]), self.skipped.delete(&[record.idempotency_key()]), insert]
    }

    /// Counts at most `limit` letters of both kinds.
    pub(crate) fn select_count(&self, limit: u64) -> String {
        let scope = &self.both.scope;
        format!(
            "SELECT count(*) FROM (SELECT 1 AS found FROM {TABLE} WHERE {scope} LIMIT {limit}) AS letters"
        )
    }

    pub(crate) fn select_ids(&self) -> String {
        format!("SELECT id {}", self.all())
    }

    pub(crate) fn select_first(&self, limit: u32) -> String {
        format!("{} {} LIMIT {limit}", self.rows.select(), self.all())
    }

    pub(crate) fn select_one(&self, id: &str) -> String {
        format!("{} {}", self.rows.select(), self.rows.with_ids(&[id.to_owned()]))
    }

    fn all(&self) -> String {
        let group = &self.rows.group;
        format!(
            "FROM {TABLE} WHERE group_name = {group} ORDER BY topic, partition_index, record_offset"
        )
    }
}

/// Decodes a row of [`RecordTable::select`].
pub(crate) fn decode(row: &Columns) -> Result<DeadLetter> {
    let optional = |at: usize| row.get(at).and_then(Option::as_deref);
    let required = |at: usize| optional(at).context("a dead letter lacks a required column");
    let bytes = |digits: Option<&str>| digits.map(hex::decode).transpose();

    let id = required(0)?;
    let partition = Partition {
        topic_id: TopicId::parse(id.split('/').next().unwrap_or_default())?,
        index: PartitionIndex::new(required(2)?.parse()?).context("invalid partition index")?,
    };

    let mut headers = Vec::new();
    for (name, value) in serde_json::from_str::<Vec<(String, Option<String>)>>(required(7)?)? {
        headers.push((name, bytes(value.as_deref())?.map(Into::into)));
    }

    let record = Record {
        partition,
        topic: required(1)?.parse()?,
        offset: NextOffset::new(required(3)?.parse()?)?,
        timestamp_ms: optional(4).map(str::parse).transpose()?,
        key: bytes(optional(5))?.map(Payload::from),
        value: bytes(optional(6))?.map(Payload::from),
        headers,
    };
    Ok(DeadLetter { id: id.to_owned(), record, reason: required(8)?.to_owned() })
}
