//! Runs SQL on any of the databases, with its values as text.

use rusqlite::types::ValueRef;
use tenure_model::{Epoch, GroupId};
use tenure_sdk::grant::{Grant, Resource};
use tenure_sdk::sink::rows::{Columns, Rows, text};
use tenure_sink_postgres::Driver as _;

use super::{Database, describe};
use crate::error::Failure;

impl Database {
    /// Whether a table exists. Redis has none.
    pub(crate) async fn has_table(&self, table: &str) -> Result<bool, Failure> {
        let query = match self {
            Self::Postgres(_) => format!("SELECT 1 WHERE to_regclass('{table}') IS NOT NULL"),
            #[cfg(feature = "sink-mysql")]
            Self::Mysql(_) => format!(
                "SELECT 1 FROM information_schema.tables WHERE table_schema = DATABASE() AND table_name = '{table}'"
            ),
            Self::Sqlite(_) => format!("SELECT 1 FROM sqlite_master WHERE name = '{table}'"),
            #[cfg(feature = "sink-redis")]
            Self::Redis(_) => return Ok(false),
        };
        Ok(!self.query(&query).await?.is_empty())
    }

    /// The resources of `group` that have a fence in `table`, whose name has been checked.
    pub(crate) async fn resources(
        &self,
        table: &str,
        group: &GroupId,
    ) -> Result<Vec<Resource>, Failure> {
        let table = match self {
            Self::Postgres(_) => tenure_sink_postgres::sql::identifier(table),
            #[cfg(feature = "sink-mysql")]
            Self::Mysql(_) => format!("`{table}`"),
            Self::Sqlite(_) => format!("\"{table}\""),
            #[cfg(feature = "sink-redis")]
            Self::Redis(sink) => {
                let found = sink.resources(group).await;
                return found
                    .map(Vec::from_iter)
                    .map_err(|error| Failure::failed(describe(&error)));
            }
        };

        // A group's name needs no escaping. The pattern may match more, because `_` is a wildcard.
        let query =
            format!("SELECT resource FROM {table} WHERE resource LIKE '{group}/%' ORDER BY 1");
        let (rows, prefix) = (self.query(&query).await?, format!("{group}/"));
        let names =
            rows.iter().filter_map(|row| text(row, 0)).filter(|name| name.starts_with(&prefix));
        Ok(names.filter_map(|name| Resource::named(name).ok()).collect())
    }

    /// Whether [`Self::resources`] reads more than a fence table.
    pub(crate) const fn scans_all_keys(&self) -> bool {
        #[cfg(feature = "sink-redis")]
        return matches!(self, Self::Redis(_));
        #[cfg(not(feature = "sink-redis"))]
        false
    }

    /// Runs one statement and commits.
    pub(crate) async fn query(&self, statement: &str) -> Result<Rows, Failure> {
        let rows = match self {
            Self::Postgres(sink) => {
                let resource = Resource::named("access/check").map_err(Failure::failed)?;
                Box::pin(sink.run(&Grant::external(resource, Epoch::FIRST), statement)).await
            }
            #[cfg(feature = "sink-mysql")]
            Self::Mysql(sink) => Box::pin(mysql(sink, statement)).await,
            Self::Sqlite(sink) => {
                let statement = statement.to_owned();
                sink.with_connection(move |connection| sqlite(connection, &statement)).await
            }
            #[cfg(feature = "sink-redis")]
            Self::Redis(_) => return Err(Failure::usage("Redis has no tables")),
        };
        rows.map_err(|error| Failure::failed(describe(&error)))
    }
}

#[cfg(feature = "sink-mysql")]
async fn mysql(
    sink: &tenure_sink_mysql::MysqlSink,
    statement: &str,
) -> Result<Rows, tenure_sdk::sink::SinkError> {
    use tenure_sink_mysql::classify;
    use tenure_sink_mysql::sqlx::mysql::MySqlRow;
    use tenure_sink_mysql::sqlx::{self, AssertSqlSafe, Connection as _, Row as _};

    let mut connection = sink.acquire().await?;
    let mut transaction = connection.begin().await.map_err(classify)?;
    let fetch = sqlx::raw_sql(AssertSqlSafe(statement)).fetch_all(&mut *transaction);
    let rows = fetch.await.map_err(classify)?;
    transaction.commit().await.map_err(classify)?;

    let columns = |row: &MySqlRow| -> Result<Columns, _> {
        (0..row.len()).map(|at| row.try_get_unchecked(at).map_err(classify)).collect()
    };
    rows.iter().map(columns).collect()
}

fn sqlite(connection: &rusqlite::Connection, statement: &str) -> rusqlite::Result<Rows> {
    let text = |value: ValueRef<'_>| match value {
        ValueRef::Null => None,
        ValueRef::Integer(number) => Some(number.to_string()),
        ValueRef::Real(number) => Some(number.to_string()),
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => {
            Some(String::from_utf8_lossy(bytes).into_owned())
        }
    };

    let mut prepared = connection.prepare(statement)?;
    let count = prepared.column_count();
    let columns = |row: &rusqlite::Row<'_>| -> rusqlite::Result<Columns> {
        (0..count).map(|at| row.get_ref(at).map(text)).collect()
    };
    prepared.query_map([], columns)?.collect()
}
