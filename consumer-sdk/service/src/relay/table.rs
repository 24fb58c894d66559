//! The statements over the outbox of one group and topic.

use std::time::Duration;

use anyhow::Result;
use tenure_sdk::grant::Resource;
use tenure_sdk::model::{Epoch, GroupId, NextOffset, TopicName};
use tenure_sdk::sink::rows::{Columns, Rows};
use tenure_sink_postgres::sql::{Fence, MAKE_DURABLE};

use super::machine::{Batch, Claim, Selection};
use super::pace::BATCH_RECORDS;
use super::standby::RELEASED;
use crate::dialect::{Dialect, USE_INDEX};
use crate::outbox::limits::Limits;
use crate::outbox::record::OutputRecord;
use crate::stored::OVERDUE_MS;

/// Fails without the tables, the function or a privilege. Changes nothing.
pub(crate) const CHECK_ACCESS: &str = "\
    INSERT INTO tenure_outbox_topic SELECT * FROM tenure_outbox_topic WHERE false; \
    UPDATE tenure_outbox_topic SET bytes_max = bytes_max WHERE false; \
    INSERT INTO tenure_outbox (topic) SELECT topic FROM tenure_outbox WHERE false; \
    UPDATE tenure_outbox SET batch = batch WHERE false; DELETE FROM tenure_outbox WHERE false; \
    SELECT tenure_publish('', '', NULL, NULL) WHERE false";

/// A batch ends with the row that reaches this size.
pub(super) const BATCH_BYTES: usize = 8 * 1024 * 1024;

/// How long a new relay waits for the open transaction of a suspended one.
const PATIENCE: Duration = Duration::from_millis(500);

/// The bound on claimed IDs rises in steps of this size, so that it is rarely written.
const HEADROOM: u32 = 100_000;

/// The size of a row's key and value.
const SIZE: &str = "coalesce(length(record_key), 0) + coalesce(length(record_value), 0)";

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

    /// Allows publishing. Without `limits`, earlier ones stay.
    pub(crate) fn declare(&self, limits: Option<Limits>) -> String {
        let Self { group, topic, .. } = self;
        let Limits { bytes_max, needs_key, .. } = limits.unwrap_or(Limits::UNKNOWN);
        let insert = format!(
            "INSERT INTO tenure_outbox_topic AS t (group_name, topic, bytes_max, needs_key) \
             VALUES ({group}, '{topic}', {bytes_max}, {needs_key}) ON CONFLICT (group_name, topic) DO"
        );
        if limits.is_none() {
            return format!("{insert} NOTHING");
        }

        format!(
            "{insert} UPDATE SET bytes_max = {bytes_max}, needs_key = {needs_key} \
             WHERE (t.bytes_max, t.needs_key) <> ({bytes_max}, {needs_key})"
        )
    }

    /// Returns a row if a relay has ever claimed a record.
    pub(crate) fn select_published(&self) -> String {
        format!(
            "SELECT 1 FROM tenure_outbox_topic WHERE {} AND claimed_id_max IS NOT NULL",
            self.ours
        )
    }

    /// Returns whether a row is ready, whether one is refused, and the holder's heartbeats; then the fence if there is one.
    pub(super) fn inspect(&self, fence_table: &str) -> String {
        let (Self { resource, ours, .. }, heartbeat) = (self, self.heartbeat_resource());
        format!(
            "{USE_INDEX}; SELECT (SELECT id {} LIMIT 1) IS NOT NULL, \
             EXISTS (SELECT FROM tenure_outbox WHERE {ours} AND error IS NOT NULL), \
             (SELECT sequence FROM {fence_table} WHERE resource = '{heartbeat}' \
                 AND holder = (SELECT holder FROM {fence_table} WHERE resource = '{resource}')); {}",
            self.ready(),
            self.fence.read(resource.as_str())
        )
    }

    /// Returns the fence, and then the name of the outbox.
    pub(super) fn take(&self, epoch: Epoch, holder: &str) -> String {
        // The lock orders this with `tenure_outbox_rename`.
        format!(
            "{}; SELECT (SELECT outbox_name FROM tenure_outbox_topic WHERE {} FOR SHARE)",
            self.fence.register(self.resource.as_str(), Some(epoch), holder, PATIENCE),
            self.ours
        )
    }

    /// Gives an outbox without a name a random one, under the fence.
    pub(super) fn choose_name(&self, epoch: Epoch) -> String {
        format!(
            "{}; UPDATE tenure_outbox_topic SET outbox_name = to_hex((random() * 1e15)::bigint) \
             WHERE {} AND outbox_name IS NULL; {}",
            self.fence.begin(self.resource.as_str(), Some(epoch)),
            self.ours,
            self.fence.end(None)
        )
    }

    /// Counts a heartbeat, if `holder` still has the fence. It has its own row, because a slow claim locks the fence.
    pub(super) fn heartbeat(&self, holder: &str, fence_table: &str) -> String {
        let (resource, heartbeat) = (&self.resource, self.heartbeat_resource());
        format!(
            "SET LOCAL synchronous_commit = off; SET LOCAL lock_timeout = '1s'; \
             SET LOCAL idle_in_transaction_session_timeout = '3s'; \
             INSERT INTO {fence_table} AS f (resource, epoch, holder) \
             SELECT '{heartbeat}', epoch, holder FROM {fence_table} WHERE resource = '{resource}' AND holder = {} \
             ON CONFLICT (resource) DO UPDATE SET epoch = excluded.epoch, holder = excluded.holder, sequence = f.sequence + 1",
            Dialect::Postgres.text(holder)
        )
    }

    /// `fence_table` is an identifier. The result is for [`OutboxTable::decode`].
    pub(super) fn claim(&self, claim: &Claim, limits: Limits, fence_table: &str) -> Result<String> {
        let (Claim { epoch, sent, refused, clears_errors, batch, selection }, ours) =
            (claim, &self.ours);
        let mut statements = vec![
            USE_INDEX.to_owned(),
            // A failover must not undo a claim, or an earlier commit, after its rows have been sent.
            MAKE_DURABLE.to_owned(),
            self.fence.begin(self.resource.as_str(), Some(Epoch::new(*epoch)?)),
            format!("DELETE FROM tenure_outbox WHERE {}", self.rows_of(*sent)),
        ];
        if *clears_errors {
            statements.push(self.clear_errors(limits));
        }
        if let Some((batch, rows)) = refused {
            statements.extend(rows.iter().map(|(error, ids)| self.set_error(*batch, ids, error)));
        }

        statements.push(match *selection {
            Selection::Ready { limit } => {
                // The planner may compare a list of IDs with each row of the backlog, but it looks up a range in the index.
                let range = format!(
                    "id BETWEEN (SELECT min(id) FROM first) AND (SELECT max(id) FROM summed WHERE earlier < {BATCH_BYTES})"
                );
                let tables = format!(
                    "first AS (SELECT id, {SIZE} AS size {} LIMIT {limit}), \
                     summed AS (SELECT id, sum(size) OVER (ORDER BY id) - size AS earlier FROM first)",
                    self.ready()
                );
                self.number_rows(*batch, &tables, &format!("{} AND {range}", self.is_ready()))
            }
            Selection::Refused { after_id } => {
                let heads = format!(
                    "SELECT id FROM tenure_outbox o WHERE {} AND NOT EXISTS (\
                     SELECT FROM tenure_outbox WHERE {ours} AND id < o.id AND record_key = o.record_key OFFSET 0)",
                    self.may_be_taken(limits)
                );
                let tables = format!(
                    "next AS (SELECT coalesce(({heads} AND id > {after_id} ORDER BY id LIMIT 1), ({heads} ORDER BY id LIMIT 1)) AS id)"
                );
                self.number_rows(*batch, &tables, &format!("{ours} AND id = (SELECT id FROM next)"))
            }
            Selection::Release => {
                let resource = &self.resource;
                format!("UPDATE {fence_table} SET holder = '{RELEASED}' WHERE resource = '{resource}'")
            }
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

    /// Returns the columns that [`backlog`](crate::worker::backlog) reports.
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
    ///
    /// The server hashes the refused keys once, which spares the other keys a search through all refused rows.
    fn is_ready(&self) -> String {
        let ours = &self.ours;
        let refused = format!("FROM tenure_outbox WHERE {ours} AND error IS NOT NULL");
        format!(
            "{ours} AND error IS NULL AND (\
                 NOT EXISTS (SELECT {refused}) OR record_key IS NULL \
                 OR record_key NOT IN (SELECT record_key {refused} AND record_key IS NOT NULL) \
                 OR NOT EXISTS (SELECT {refused} AND id < o.id AND record_key = o.record_key OFFSET 0)\
             )"
        )
    }

    /// Whether a row is refused although it is within `limits`.
    fn may_be_taken(&self, limits: Limits) -> String {
        let (Limits { bytes_max, needs_key, .. }, ours) = (limits, &self.ours);
        format!(
            "{ours} AND error IS NOT NULL AND {SIZE} <= {bytes_max} AND (record_key IS NOT NULL OR NOT {needs_key})"
        )
    }

    /// Gives `batch` to the rows that meet `condition`, which may refer to `tables`, and returns them.
    fn number_rows(&self, batch: u64, tables: &str, condition: &str) -> String {
        format!(
            "WITH {tables}, claimed AS (UPDATE tenure_outbox o SET batch = {batch} WHERE {condition} RETURNING *), \
             bounded AS (UPDATE tenure_outbox_topic SET claimed_id_max = (SELECT max(id) FROM claimed) + {HEADROOM} \
                 WHERE {} AND coalesce(claimed_id_max, 0) < (SELECT max(id) FROM claimed)) \
             {} FROM claimed ORDER BY id",
            self.ours,
            select()
        )
    }

    /// `ids` are in order. After a failover, they may belong to other rows, which are not in `batch`.
    fn set_error(&self, batch: u64, ids: &[i64], error: &str) -> String {
        let (first, last) = (ids.first().unwrap_or(&0), ids.last().unwrap_or(&0));
        format!(
            "UPDATE tenure_outbox SET error = {} WHERE {} AND batch = {batch} AND id BETWEEN {first} AND {last} \
             AND id = ANY (ARRAY{ids:?}::bigint[])",
            Dialect::Postgres.text(error),
            self.ours
        )
    }

    /// Makes up to one batch of refused rows ready again.
    fn clear_errors(&self, limits: Limits) -> String {
        let rows = self.may_be_taken(limits);
        format!(
            "UPDATE tenure_outbox SET error = NULL WHERE {rows} AND id <= (\
             SELECT max(id) FROM (SELECT id FROM tenure_outbox WHERE {rows} ORDER BY id LIMIT {BATCH_RECORDS}) AS oldest)"
        )
    }

    fn heartbeat_resource(&self) -> String {
        self.resource.as_str().replacen("outbox/", "outbox-heartbeat/", 1)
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
