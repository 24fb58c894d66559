//! The statements over the outbox of one group and topic.

use std::time::Duration;

use anyhow::Result;
use tenure_sdk::grant::Resource;
use tenure_sdk::model::{Epoch, GroupId, NextOffset, TopicName};
use tenure_sdk::sink::rows::{Columns, Rows};
use tenure_sink_postgres::sql::Fence;

use super::record::OutputRecord;
use super::relay::{Batch, Claim, RELEASED};
use crate::backlog::OVERDUE_MS;
use crate::letter_table::Dialect;

/// Fails without the tables, the function or a privilege. Changes nothing.
pub(crate) const CHECK_ACCESS: &str = "\
    INSERT INTO tenure_outbox_topic SELECT * FROM tenure_outbox_topic WHERE false; \
    UPDATE tenure_outbox_topic SET bytes_max = bytes_max WHERE false; \
    INSERT INTO tenure_outbox (topic) SELECT topic FROM tenure_outbox WHERE false; \
    UPDATE tenure_outbox SET batch = batch WHERE false; DELETE FROM tenure_outbox WHERE false; \
    SELECT tenure_publish('', '', NULL, NULL) WHERE false";

/// A batch ends with the row that reaches this size.
pub(super) const BATCH_BYTES: usize = 8 * 1024 * 1024;

/// The largest record of a topic whose limit is unknown.
pub(crate) const RECORD_BYTES_DEFAULT: u32 = 1_000_000;

/// How long a new relay waits for the open transaction of a suspended one.
const PATIENCE: Duration = Duration::from_millis(500);

/// The statistics of a queue are always out of date, so these fix the plan to the index.
const PLAN: &str = "SET LOCAL enable_seqscan = off; SET LOCAL enable_bitmapscan = off; \
    SET LOCAL enable_sort = off; SET LOCAL jit = off";

/// A failover must not undo a claim, or an earlier commit, after its rows have been sent.
const DURABLE: &str = "SELECT set_config('synchronous_commit', 'on', true) \
    WHERE current_setting('synchronous_commit') IN ('off', 'local')";

/// The bound on claimed IDs rises in steps of this size, so that it is rarely written.
const HEADROOM: u32 = 100_000;

/// Distinguishes a record from the rows of the other statements.
const RECORD: &str = "record";

pub(crate) struct OutboxTable {
    pub(super) topic: TopicName,
    pub(super) resource: Resource,
    fence: Fence,
    /// As a literal.
    group: String,
    /// The condition for the rows of this group and topic.
    ours: String,
}

impl OutboxTable {
    pub(crate) fn new(fence_table: &str, group: &GroupId, topic: &TopicName) -> Result<Self> {
        let resource = Resource::named(&format!("outbox/{group}/{topic}"))?;
        let group = Dialect::Postgres.text(group.as_str());
        // A topic's name needs no escaping.
        let ours = format!("group_name = {group} AND topic = '{topic}'");
        Ok(Self { topic: topic.clone(), resource, fence: Fence::new(fence_table), group, ours })
    }

    /// Allows publishing. Without `bytes_max`, an earlier limit stays.
    pub(crate) fn declare(&self, bytes_max: Option<u32>) -> String {
        let (Self { group, topic, .. }, bytes) = (self, bytes_max.unwrap_or(RECORD_BYTES_DEFAULT));
        let conflict = match bytes_max {
            Some(_) => format!("UPDATE SET bytes_max = {bytes} WHERE t.bytes_max <> {bytes}"),
            None => "NOTHING".to_owned(),
        };
        format!(
            "INSERT INTO tenure_outbox_topic AS t VALUES ({group}, '{topic}', {bytes}) \
             ON CONFLICT (group_name, topic) DO {conflict}"
        )
    }

    /// Returns whether a row is ready, and then the fence if there is one.
    pub(super) fn inspect(&self) -> String {
        let fence = self.fence.read(self.resource.as_str());
        format!("{PLAN}; SELECT (SELECT id {} LIMIT 1) IS NOT NULL; {fence}", self.ready())
    }

    /// Returns the fence.
    pub(super) fn take(&self, epoch: Epoch, holder: &str) -> String {
        self.fence.register(self.resource.as_str(), Some(epoch), holder, PATIENCE)
    }

    /// `fence_table` is an identifier. The result is for [`OutboxTable::decode`].
    pub(super) fn claim(&self, claim: &Claim, fence_table: &str) -> Result<String> {
        let (Claim { epoch, sent, refused, batch, limit }, ours) = (claim, &self.ours);
        let mut statements = vec![
            PLAN.to_owned(),
            DURABLE.to_owned(),
            self.fence.begin(self.resource.as_str(), Some(Epoch::new(*epoch)?)),
            format!("DELETE FROM tenure_outbox WHERE {}", self.rows_of(*sent)),
        ];
        if let Some((batch, error)) = refused {
            let (error, rows) = (Dialect::Postgres.text(error), self.rows_of(*batch));
            statements.push(format!("UPDATE tenure_outbox SET error = {error} WHERE {rows}"));
        }

        statements.push(if *limit == 0 {
            let resource = &self.resource;
            format!("UPDATE {fence_table} SET holder = '{RELEASED}' WHERE resource = '{resource}'")
        } else {
            let size = "coalesce(length(record_key), 0) + coalesce(length(record_value), 0)";
            // The planner may compare a list of IDs with each row of the backlog, but it looks up a range in the index.
            let range = format!(
                "id BETWEEN (SELECT min(id) FROM first) AND (SELECT max(id) FROM summed WHERE earlier < {BATCH_BYTES})"
            );
            let is_ready = self.is_ready();
            format!(
                "WITH first AS (SELECT id, {size} AS size {} LIMIT {limit}), \
                 summed AS (SELECT id, sum(size) OVER (ORDER BY id) - size AS earlier FROM first), \
                 claimed AS (UPDATE tenure_outbox o SET batch = {batch} WHERE {is_ready} AND {range} RETURNING *), \
                 bounded AS (UPDATE tenure_outbox_topic SET claimed_id_max = (SELECT max(id) FROM claimed) + {HEADROOM} \
                     WHERE {ours} AND coalesce(claimed_id_max, 0) < (SELECT max(id) FROM claimed)) \
                 {} FROM claimed ORDER BY id",
                self.ready(),
                select()
            )
        });
        statements.push(self.fence.end(Some(NextOffset::new(*batch)?)));
        Ok(statements.join("; "))
    }

    /// The result is for [`OutboxTable::decode`].
    pub(crate) fn select_after(&self, id: i64) -> String {
        format!("{} FROM tenure_outbox WHERE {} AND id > {id} ORDER BY id", select(), self.ours)
    }

    /// Returns each record with its ID.
    pub(crate) fn decode(&self, rows: &Rows) -> Result<Vec<(i64, OutputRecord)>> {
        let is_record = |row: &&Columns| row.first().and_then(Option::as_deref) == Some(RECORD);
        rows.iter().filter(is_record).map(|row| self.decode_record(row)).collect()
    }

    /// Returns the columns that [`backlog`](crate::backlog) reports.
    pub(crate) fn select_backlog(&self) -> String {
        let ours = &self.ours;
        format!(
            "SELECT count(*), count(error), \
             count(*) FILTER (WHERE error IS NULL AND published_at < now() - interval '{OVERDUE_MS} ms'), \
             (extract(epoch FROM now() - min(published_at)) * 1000)::bigint, \
             (SELECT concat('row ', id, ': ', error) FROM tenure_outbox WHERE {ours} AND error IS NOT NULL ORDER BY id LIMIT 1) \
             FROM tenure_outbox WHERE {ours}"
        )
    }

    /// The rows that can be sent, in order.
    fn ready(&self) -> String {
        format!("FROM tenure_outbox o WHERE {} ORDER BY id", self.is_ready())
    }

    /// Whether the row `o` is neither refused nor held back by a refused row of its key.
    fn is_ready(&self) -> String {
        let ours = &self.ours;
        format!(
            "{ours} AND error IS NULL AND (\
                 NOT EXISTS (SELECT FROM tenure_outbox WHERE {ours} AND error IS NOT NULL) OR NOT EXISTS (\
                 SELECT FROM tenure_outbox WHERE {ours} AND error IS NOT NULL AND id < o.id AND record_key = o.record_key \
                 OFFSET 0\
             ))"
        )
    }

    /// `batch` has no index, so a bound on the ID spares a scan of the whole backlog.
    fn rows_of(&self, batch: Batch) -> String {
        let (Batch { number, last_id }, ours) = (batch, &self.ours);
        let bound = match last_id {
            Some(id) => id.to_string(),
            // No batch has been sent.
            None if number == 0 => "0".to_owned(),
            None => format!(
                "coalesce((SELECT claimed_id_max FROM tenure_outbox_topic WHERE {ours}), {})",
                i64::MAX
            ),
        };
        format!("{ours} AND batch = {number} AND id <= {bound}")
    }

    fn decode_record(&self, row: &Columns) -> Result<(i64, OutputRecord)> {
        let [_, Some(id), key, value, headers] = row.as_slice() else {
            anyhow::bail!("a row of the outbox has unexpected columns");
        };
        let bytes = |digits: &Option<String>| digits.as_ref().map(hex::decode).transpose();

        let mut record = OutputRecord::new(self.topic.as_str());
        (record.key, record.value) = (bytes(key)?, bytes(value)?);
        let headers: Vec<(String, Option<String>)> =
            serde_json::from_str(headers.as_deref().unwrap_or("[]"))?;
        for (name, value) in headers {
            record.headers.push((name, bytes(&value)?));
        }
        Ok((id.parse()?, record))
    }
}

fn select() -> String {
    format!(
        "SELECT '{RECORD}', id, encode(record_key, 'hex'), encode(record_value, 'hex'), \
         CASE WHEN cardinality(header_names) > 0 THEN (\
             SELECT json_agg(json_build_array(coalesce(name, ''), encode(bytes, 'hex')) ORDER BY number) \
             FROM unnest(header_names, header_values) WITH ORDINALITY AS header (name, bytes, number)\
         ) END"
    )
}
