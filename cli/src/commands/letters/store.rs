//! The tables of dead letters and deferred records. Statements are unnamed, so they pass a pooler.

use std::time::Duration;

use tenure_model::GroupId;
use tenure_model::letters::SKIPPED_SUFFIX;
use tenure_sdk::sink::describe;
use tenure_sink_postgres::read_only::HONOR_READ_ONLY;
use tenure_sink_postgres::{PostgresUrl, sql, tables};
use tokio_postgres::types::{ToSql, Type};
use tokio_postgres::{Client, Row};

use super::Selection;
use super::matching::{DIGITS, pattern};
use crate::error::Failure;
use crate::sinks::stored::{DEFERRED, LETTERS};

/// The columns that both tables have after `group_name`.
const COLUMNS: &str = "id, topic, partition_index, record_offset, timestamp_ms, \
    record_key, record_value, headers, reason";

const NOW_MS: &str = "(extract(epoch FROM now()) * 1000)::bigint";

/// A skipped record may have been handled by hand, so only its ID selects it for a change.
const IS_PROTECTED: &str = "group_name <> $1 AND cardinality($2) = 0";

/// How long a change waits for a suspended retry in a service's process.
const PATIENCE: Duration = Duration::from_millis(500);

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Change {
    Retry,
    Discard,
}

/// A dead letter or a deferred record, without its content.
pub(super) struct Letter {
    pub(super) id: String,
    pub(super) topic: String,
    pub(super) partition: i64,
    pub(super) offset: i64,
    pub(super) key: Option<Vec<u8>>,
    pub(super) reason: String,
    /// When it was rejected, or when it is due.
    pub(super) time_ms: i64,
    /// `None` for a dead letter.
    pub(super) attempts: Option<i64>,
    pub(super) is_skipped: bool,
}

pub(super) struct Content {
    pub(super) value: Option<Vec<u8>>,
    /// Pairs of a name and hexadecimal digits, in JSON.
    pub(super) headers: String,
    /// What the service has withheld or cut.
    pub(super) notices: Vec<String>,
}

pub(super) struct Store {
    client: Client,
    group: String,
    fence: String,
    has_letters: bool,
    has_deferred: bool,
}

impl Store {
    pub(super) async fn open(
        url: &PostgresUrl,
        group: &GroupId,
        fence: &str,
    ) -> Result<Self, Failure> {
        let client = url.connect().await.map_err(|error| Failure::failed(describe(&error)))?;
        let query = format!(
            "SELECT to_regclass('{LETTERS}') IS NOT NULL, to_regclass('{DEFERRED}') IS NOT NULL"
        );
        let found = client.query_typed(&query, &[]).await.map_err(|error| failed(&error))?;

        let (has_letters, has_deferred): (bool, bool) = (found[0].get(0), found[0].get(1));
        if !has_letters && !has_deferred {
            return Err(Failure::failed(format_args!("the database has no table {LETTERS}")).next(
                "check that the URL is that of the service, and that the service has started once",
            ));
        }
        let (group, fence) = (group.to_string(), fence.to_owned());
        Ok(Self { client, group, fence, has_letters, has_deferred })
    }

    pub(super) async fn count(&self, selection: &Selection) -> Result<u64, Failure> {
        let query = format!("SELECT count(*) FROM {}", rows(selection));
        self.query(selection, &query).await.map(|rows| number(&rows))
    }

    /// Counts the skipped records that a change leaves alone.
    pub(super) async fn count_protected(&self, selection: &Selection) -> Result<u64, Failure> {
        let query = format!("SELECT count(*) FROM {} AND {IS_PROTECTED}", rows(selection));
        self.query(selection, &query).await.map(|rows| number(&rows))
    }

    pub(super) async fn count_changeable(
        &self,
        selection: &Selection,
        change: Change,
    ) -> Result<u64, Failure> {
        let query = format!("SELECT count(*) FROM {}", self.changeable(selection, change));
        self.query(selection, &query).await.map(|rows| number(&rows))
    }

    pub(super) async fn list(
        &self,
        selection: &Selection,
        limit: u32,
    ) -> Result<Vec<Letter>, Failure> {
        let query = format!(
            "{} FROM {} ORDER BY topic, partition_index, record_offset LIMIT {limit}",
            select(selection),
            rows(selection)
        );
        Ok(self.query(selection, &query).await?.iter().map(letter).collect())
    }

    /// The most frequent reasons, with their numbers.
    pub(super) async fn reasons(
        &self,
        selection: &Selection,
        limit: u32,
    ) -> Result<Vec<(String, u64)>, Failure> {
        let query = format!(
            "SELECT reason, count(*) FROM {} GROUP BY 1 ORDER BY 2 DESC, 1 LIMIT {limit}",
            rows(selection)
        );
        let pair = |row: &Row| (row.get::<_, String>(0), row.get::<_, i64>(1).unsigned_abs());
        Ok(self.query(selection, &query).await?.iter().map(pair).collect())
    }

    pub(super) async fn get(
        &self,
        selection: &Selection,
    ) -> Result<Option<(Letter, Content)>, Failure> {
        let query =
            format!("{}, record_value, headers FROM {}", select(selection), rows(selection));
        let content =
            |row: &Row| Content { value: row.get(9), headers: row.get(10), notices: Vec::new() };
        Ok(self.query(selection, &query).await?.first().map(|row| (letter(row), content(row))))
    }

    /// Returns the number of changed rows. After an error, closing the connection rolls back.
    pub(super) async fn change(
        &self,
        selection: &Selection,
        change: Change,
        actor: &str,
        reason: &str,
    ) -> Result<u64, Failure> {
        // Only services of 0.1.4 or earlier have used this database, and none has deferred a record.
        if change == Change::Retry && !self.has_deferred {
            self.create_deferred().await?;
        }

        // This fences a retry in a service's process that has already read one of the letters.
        let (resource, holder) = (format!("dead-letters/{}", self.group), "tenure-letters");
        let take = sql::Fence::new(&self.fence).register(&resource, None, holder, PATIENCE);
        let begin = format!(
            "{}; {HONOR_READ_ONLY}; SET LOCAL statement_timeout = '5 min'; {take}",
            sql::BEGIN
        );
        self.client.batch_execute(&begin).await.map_err(|error| failed(&error))?;

        let changed = number(&self.query(selection, &self.statement(selection, change)).await?);
        let verb = if change == Change::Retry { "retries" } else { "discards" };
        let noun = crate::render::count(changed, selection.noun());
        let entry = format!("tenure letters: {actor} {verb} {noun} of {}: {reason:?}", self.group);
        let note = "SELECT set_config('tenure.entry', $1, true)";
        self.client
            .query_typed(note, &[(&entry, Type::TEXT)])
            .await
            .map_err(|error| failed(&error))?;

        let commit = "DO $$ BEGIN RAISE LOG '%', current_setting('tenure.entry'); END $$; COMMIT";
        self.client.batch_execute(commit).await.map_err(|error| {
            Failure::unknown(failed(&error).message)
                .next("run `tenure letters list` to see the outcome")
        })?;
        Ok(changed)
    }

    /// Fails in a database with a publication, because a logical replica would lack the new table.
    async fn create_deferred(&self) -> Result<(), Failure> {
        let next = "start the service with the current release, or have an administrator run what \
                    `tenure sink sql postgres` prints";

        let publications = self.client.query_typed("SELECT FROM pg_publication", &[]).await;
        if !publications.map_err(|error| failed(&error))?.is_empty() {
            let cause = format!("the database has a publication, and no table {DEFERRED}");
            return Err(Failure::failed(cause).next(next));
        }

        self.client.batch_execute(tables::DEFERRED).await.map_err(|error| failed(&error).next(next))
    }

    fn statement(&self, selection: &Selection, change: Change) -> String {
        let rows = self.changeable(selection, change);
        let changed = match change {
            Change::Discard => format!("changed AS (DELETE FROM {rows} RETURNING 1)"),
            Change::Retry if selection.deferred => format!(
                "changed AS (UPDATE {DEFERRED} SET due_ms = least(due_ms, {NOW_MS}) WHERE {} RETURNING 1)",
                condition(selection)
            ),
            Change::Retry => format!(
                "changed AS (DELETE FROM {rows} RETURNING *), \
                 stored AS (INSERT INTO {DEFERRED} (group_name, {COLUMNS}, attempts, has_failed, due_ms) \
                     SELECT $1, {COLUMNS}, 0, false, {NOW_MS} FROM changed ON CONFLICT DO NOTHING)"
            ),
        };
        format!("WITH {changed} SELECT count(*) FROM changed")
    }

    /// A letter that its partition will read again is not retried: the replay handles it.
    fn changeable(&self, selection: &Selection, change: Change) -> String {
        let rows = format!("{} AND NOT ({IS_PROTECTED})", rows(selection));
        if change == Change::Discard || selection.deferred {
            return rows;
        }
        format!(
            "{rows} AND NOT EXISTS (SELECT FROM {} WHERE coalesce(next_offset, 0) <= record_offset \
             AND resource = $1 || '/' || regexp_replace(id, '/[0-9]+$', ''))",
            sql::identifier(&self.fence)
        )
    }

    /// `query` has the parameters of [`condition`].
    async fn query(&self, selection: &Selection, query: &str) -> Result<Vec<Row>, Failure> {
        if !(if selection.deferred { self.has_deferred } else { self.has_letters }) {
            return Ok(Vec::new());
        }

        let Selection { id, partition, since, until, matching, .. } = selection;
        let topic = partition.as_ref().map(|(topic, _)| topic.as_str());
        let index = partition.as_ref().and_then(|(_, index)| index.map(i64::from));
        let [since, until] = [since, until].map(|time| time.map(u64::cast_signed));
        let matching = matching.as_deref().map(pattern);
        let parameters: [(&(dyn ToSql + Sync), Type); 7] = [
            (&self.group, Type::TEXT),
            (id, Type::TEXT_ARRAY),
            (&topic, Type::TEXT),
            (&index, Type::INT8),
            (&since, Type::INT8),
            (&until, Type::INT8),
            (&matching, Type::TEXT),
        ];
        self.client.query_typed(query, &parameters).await.map_err(|error| failed(&error))
    }
}

fn rows(selection: &Selection) -> String {
    format!(
        "{} WHERE {}",
        if selection.deferred { DEFERRED } else { LETTERS },
        condition(selection)
    )
}

fn condition(selection: &Selection) -> String {
    let time = time_ms(selection);
    format!(
        "group_name IN ($1, $1 || '{SKIPPED_SUFFIX}') AND (cardinality($2) = 0 OR id = ANY ($2)) \
         AND ($3 IS NULL OR topic = $3) AND ($4 IS NULL OR partition_index = $4) \
         AND ($5 IS NULL OR {time} >= $5) AND ($6 IS NULL OR {time} < $6) \
         AND ($7 IS NULL OR {DIGITS} ~ $7)"
    )
}

const fn time_ms(selection: &Selection) -> &'static str {
    if selection.deferred { "due_ms" } else { "(extract(epoch FROM rejected_at) * 1000)::bigint" }
}

fn select(selection: &Selection) -> String {
    let attempts = if selection.deferred { "attempts" } else { "NULL::bigint" };
    let time = time_ms(selection);
    format!(
        "SELECT id, topic, partition_index, record_offset, record_key, reason, {time}, {attempts}, group_name <> $1"
    )
}

fn letter(row: &Row) -> Letter {
    Letter {
        id: row.get(0),
        topic: row.get(1),
        partition: row.get(2),
        offset: row.get(3),
        key: row.get(4),
        reason: row.get(5),
        time_ms: row.get(6),
        attempts: row.get(7),
        is_skipped: row.get(8),
    }
}

fn number(rows: &[Row]) -> u64 {
    rows.first().map_or(0, |row| row.get::<_, i64>(0).unsigned_abs())
}

fn failed(error: &tokio_postgres::Error) -> Failure {
    match error.as_db_error() {
        Some(cause) => {
            Failure::failed(format_args!("{} ({})", cause.message(), cause.code().code()))
        }
        None => Failure::failed(describe(error)),
    }
}
