//! Notices that a migration has dropped one of Tenure's tables.

use tenure_sdk::model::GroupId;

use crate::dialect::Dialect;
use crate::home::{Home, LockTimeout};
use crate::stored::letter_table;

pub(super) const FENCE_DEFAULT: &str = "tenure_fence";

const PREVENTION: &str = "exclude Tenure's tables from your migration tool";

/// The tables that are missing from a database that a service has used before.
pub(super) struct Missing {
    fence: String,
    /// Each table with the consequence of its loss.
    tables: Vec<(String, String)>,
}

impl Missing {
    /// Call this before the installation.
    pub(super) async fn find(database: &impl Home, group: &GroupId) -> Self {
        let fence = database.fence_table();
        let leader_epochs = format!("{fence}_leader_epoch");

        let candidates = if has_rows(database, &fence).await == Some(true) {
            let undetected =
                "a truncated Kafka log can go undetected until each partition's next commit";
            vec![
                (leader_epochs, undetected.to_owned()),
                (letter_table::TABLE.to_owned(), "any earlier dead letters are lost".to_owned()),
            ]
        } else if has_rows(database, &leader_epochs).await == Some(true) {
            vec![(fence.clone(), format!("its rows are lost, so {}", reset(group)))]
        } else {
            Vec::new()
        };

        let mut tables = Vec::new();
        for (table, consequence) in candidates {
            if has_rows(database, &table).await.is_none() {
                tables.push((table, consequence));
            }
        }
        Self { fence, tables }
    }

    /// Call this after the installation. Warns about each new table.
    pub(super) async fn report(self, database: &impl Home) {
        for (table, consequence) in &self.tables {
            if has_rows(database, table).await.is_some() {
                tracing::warn!(
                    table,
                    "a missing table was created; {consequence}; if it was dropped, {PREVENTION}"
                );
            }
        }
    }

    /// The error if PostgreSQL has the fence's functions without its table. An empty one could process records again.
    pub(super) async fn dropped_fence(
        &self,
        database: &impl Home,
        group: &GroupId,
    ) -> Option<String> {
        let fence = &self.fence;
        let query = format!(
            "SELECT 1 WHERE to_regprocedure('{fence}_version()') IS NOT NULL AND to_regclass('{fence}') IS NULL"
        );

        holds_in_postgres(database, &query).await.then(|| {
            format!(
                "the table {fence}, which held the offsets, has been dropped; {PREVENTION}, \
                 run the output of `tenure sink sql postgres` in the database, start the service, and {}",
                reset(group)
            )
        })
    }
}

fn reset(group: &GroupId) -> String {
    format!("set the offsets with `tenure offsets reset {group} --to PLACE --reason TEXT`")
}

/// `None` if the table cannot be read. A locked one exists, and counts as empty.
async fn has_rows(database: &impl Home, table: &str) -> Option<bool> {
    match database.inspect(&format!("SELECT 1 FROM {table} LIMIT 1")).await {
        Ok(rows) => Some(!rows.is_empty()),
        Err(error) => LockTimeout::is_cause_of(&error).then_some(false),
    }
}

async fn holds_in_postgres<H: Home>(database: &H, query: &str) -> bool {
    H::DIALECT == Some(Dialect::Postgres)
        && database.query(query).await.is_ok_and(|rows| !rows.is_empty())
}
