//! PostgreSQL through sqlx.

use sqlx::AssertSqlSafe;
use tenure_sdk::sink::SinkError;
pub use tenure_sink_postgres_sqlx::{PostgresSettings, SqlxSink, SqlxTransaction as Tx, sqlx};

use super::combined::{Combined, combined, postgres_settings};
use crate::home::{Pending, Transaction};
use crate::settings::Settings;

impl Transaction for Tx {
    type Sink = SqlxSink;
    type Home = Combined<SqlxSink>;

    fn connect(settings: &Settings) -> Pending<'_, SqlxSink> {
        Box::pin(async {
            let url = settings.require_database("postgres://USER@HOST/DATABASE")?;
            SqlxSink::connect_url(url, postgres_settings(settings)).await
        })
    }

    fn home(sink: SqlxSink, settings: &Settings) -> Result<Self::Home, SinkError> {
        combined(sink, settings)
    }

    fn execute_text<'a>(&'a mut self, statement: &'a str) -> Pending<'a, ()> {
        let query = sqlx::query(AssertSqlSafe(statement)).persistent(false);
        Box::pin(async move { self.execute(query).await.map(drop) })
    }
}
