//! Notes which stored records each grant has handled. They move no offset, so `tenure replay` has no other way to know.

use std::sync::atomic::{AtomicBool, Ordering};

use tenure_sdk::grant::Grant;
use tenure_sdk::model::limits::GRANT_HISTORY_MAX;
use tenure_sdk::model::{GroupId, NextOffset};
use tenure_sdk::sink::{ErrorClass, SinkError};
use tenure_sink_postgres::tables;
use tokio::sync::Mutex;

use crate::dialect::Dialect;
use crate::home::Home;

const TABLE: &str = "tenure_retried";
const KEY: &str = "group_name, topic_id, partition_index, epoch";

/// The table is optional: without it, records are handled all the same.
pub(crate) struct Retried {
    dialect: Dialect,
    /// As a literal.
    group: String,
    is_usable: AtomicBool,
    /// Whether the creation has failed. Held during the creation, which all partitions may need at once.
    has_given_up: Mutex<bool>,
}

impl Retried {
    pub(crate) fn new(dialect: Dialect, group: &GroupId) -> Self {
        let (is_usable, has_given_up) = Default::default();
        Self { dialect, group: dialect.text(group.as_str()), is_usable, has_given_up }
    }

    /// Creates the table if that is necessary and allowed.
    pub(crate) async fn prepare(&self, home: &impl Home) -> Result<(), SinkError> {
        if self.check(home).await? {
            return Ok(());
        }

        let mut has_given_up = self.has_given_up.lock().await;
        if *has_given_up || self.check(home).await? {
            return Ok(());
        }
        match home.execute(&self.create()).await {
            Err(error) if error.class() != ErrorClass::Misconfigured => return Err(error),
            Ok(()) | Err(_) => *has_given_up = !self.check(home).await?,
        }

        if *has_given_up {
            tracing::warn!(
                "the role can neither use nor create the table {TABLE}, so `tenure replay` will not find the deferred \
                 records that this process handles: have an administrator run {}",
                self.dialect.setup_advice(&self.create())
            );
        }
        Ok(())
    }

    /// The statements that add `offsets` to the row of a grant, and delete the rows of forgotten grants.
    pub(crate) fn note(&self, grant: &Grant, offsets: &[NextOffset]) -> Vec<String> {
        let span = offsets.iter().min().zip(offsets.iter().max());
        let Some((first, last)) = span.filter(|_| self.is_usable.load(Ordering::SeqCst)) else {
            return Vec::new();
        };

        let (on_conflict, least, greatest) = match self.dialect {
            Dialect::Postgres => {
                (format!("ON CONFLICT ({KEY}) DO UPDATE SET"), "least", "greatest")
            }
            Dialect::Mysql => ("ON DUPLICATE KEY UPDATE".to_owned(), "least", "greatest"),
            Dialect::Sqlite => (format!("ON CONFLICT ({KEY}) DO UPDATE SET"), "min", "max"),
        };
        let topic_id = self.dialect.text(&grant.partition.topic_id.to_string());
        let (group, index, epoch) = (&self.group, grant.partition.index, grant.epoch.get());
        let count = offsets.len();
        let rows = format!(
            "FROM {TABLE} WHERE group_name = {group} AND topic_id = {topic_id} AND partition_index = {index}"
        );

        vec![
            format!(
                "INSERT INTO {TABLE} ({KEY}, first_offset, last_offset, record_count) \
                 VALUES ({group}, {topic_id}, {index}, {epoch}, {first}, {last}, {count}) {on_conflict} \
                 first_offset = {least}({TABLE}.first_offset, {first}), \
                 last_offset = {greatest}({TABLE}.last_offset, {last}), record_count = {TABLE}.record_count + {count}"
            ),
            format!(
                "DELETE {rows} AND epoch < \
                 (SELECT min(epoch) FROM (SELECT epoch {rows} ORDER BY epoch DESC LIMIT {GRANT_HISTORY_MAX}) AS kept)"
            ),
        ]
    }

    async fn check(&self, home: &impl Home) -> Result<bool, SinkError> {
        let query = self.dialect.select_usable(TABLE, &["SELECT", "INSERT", "UPDATE", "DELETE"]);
        let is_usable = !home.query(&query).await?.is_empty();
        self.is_usable.store(is_usable, Ordering::SeqCst);
        Ok(is_usable)
    }

    fn create(&self) -> String {
        let (name, options) = match self.dialect {
            Dialect::Postgres => return tables::RETRIED.to_owned(),
            Dialect::Mysql => ("varbinary(255)", " ENGINE = InnoDB"),
            Dialect::Sqlite => ("text", ""),
        };
        format!(
            "CREATE TABLE IF NOT EXISTS {TABLE} (group_name {name} NOT NULL, topic_id {name} NOT NULL, \
             partition_index bigint NOT NULL, epoch bigint NOT NULL, first_offset bigint NOT NULL, \
             last_offset bigint NOT NULL, record_count bigint NOT NULL, PRIMARY KEY ({KEY})){options}"
        )
    }
}
