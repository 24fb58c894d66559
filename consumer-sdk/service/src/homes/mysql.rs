//! MySQL and MariaDB through sqlx.

use sqlx::mysql::MySqlRow;
use sqlx::{AssertSqlSafe, Row};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{FenceStore, SinkError};
pub use tenure_sink_mysql::{MysqlSettings, MysqlSink, MysqlTransaction as Tx, sqlx};
use tenure_sink_mysql::{classify, sql};
use tenure_sink_postgres::statements::{Columns, Rows};

use crate::home::{Database, Pending, SeparateTransactions, Transaction};
use crate::letter_table::Dialect;
use crate::settings::Settings;

impl Transaction for Tx {
    type Sink = MysqlSink;
    type Home = MysqlSink;

    fn connect(settings: &Settings) -> Pending<'_, MysqlSink> {
        let of_sink = MysqlSettings {
            connections_max: settings.connections_max.into(),
            idle_in_transaction_timeout: settings.idle_in_transaction_timeout,
            ..MysqlSettings::default()
        };
        Box::pin(async {
            let url = settings.require_database("mysql://USER@HOST/DATABASE")?;
            MysqlSink::connect_url(url, of_sink).await
        })
    }

    fn home(sink: MysqlSink, _settings: &Settings) -> Result<MysqlSink, SinkError> {
        Ok(sink)
    }

    fn execute_text<'a>(&'a mut self, statement: &'a str) -> Pending<'a, ()> {
        let query = sqlx::query(AssertSqlSafe(statement)).persistent(false);
        Box::pin(async move { self.execute(query).await.map(drop) })
    }
}

impl SeparateTransactions for MysqlSink {}

impl Database for MysqlSink {
    fn dialect(&self) -> Dialect {
        Dialect::Mysql
    }

    fn install_fence<'a>(&'a self, grant: &'a Grant) -> Pending<'a, ()> {
        Box::pin(async move {
            self.migrate().await?;
            self.check_access(grant).await
        })
    }

    fn fence_sql(&self) -> (String, String) {
        let table = &self.settings().table;
        let script = format!("{};\n{};", sql::MIGRATE, sql::MIGRATE_LEADER_EPOCH);
        (table.clone(), script.replace("tenure_fence", table))
    }

    fn execute<'a>(&'a self, script: &'a str) -> Pending<'a, ()> {
        Box::pin(async move { self.query(script).await.map(drop) })
    }

    fn query<'a>(&'a self, query: &'a str) -> Pending<'a, Rows> {
        Box::pin(async move {
            let mut transaction = self.pool().begin().await.map_err(classify)?;
            let fetch = sqlx::raw_sql(AssertSqlSafe(query)).fetch_all(&mut *transaction);
            let rows = fetch.await.map_err(classify)?;

            transaction.commit().await.map_err(classify)?;
            rows.iter().map(columns).collect()
        })
    }
}

fn columns(row: &MySqlRow) -> Result<Columns, SinkError> {
    (0..row.len()).map(|at| row.try_get_unchecked(at).map_err(classify)).collect()
}
