//! SQLite through rusqlite.

use rusqlite::types::ValueRef;
use rusqlite::{Connection, Row};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::SinkError;
use tenure_sink_postgres::statements::{Columns, Rows};
use tenure_sink_sqlite::sql;
pub use tenure_sink_sqlite::{SqliteSettings, SqliteSink, SqliteTransaction as Tx, rusqlite};

use crate::home::{Database, Pending, SeparateTransactions, Transaction};
use crate::letter_table::Dialect;
use crate::settings::Settings;

impl Transaction for Tx {
    type Sink = SqliteSink;
    type Home = SqliteSink;

    fn connect(settings: &Settings) -> Pending<'_, SqliteSink> {
        Box::pin(async {
            SqliteSink::open(settings.sqlite_path()?, SqliteSettings::default()).await
        })
    }

    fn home(sink: SqliteSink, _settings: &Settings) -> Result<SqliteSink, SinkError> {
        Ok(sink)
    }

    fn execute_text<'a>(&'a mut self, statement: &'a str) -> Pending<'a, ()> {
        let statement = statement.to_owned();
        Box::pin(self.run(move |connection| connection.execute_batch(&statement)))
    }
}

impl SeparateTransactions for SqliteSink {}

impl Database for SqliteSink {
    fn dialect(&self) -> Dialect {
        Dialect::Sqlite
    }

    fn install_fence<'a>(&'a self, _grant: &'a Grant) -> Pending<'a, ()> {
        Box::pin(self.migrate())
    }

    fn fence_sql(&self) -> (String, String) {
        (SqliteSettings::default().table, sql::MIGRATE.to_owned())
    }

    fn execute<'a>(&'a self, script: &'a str) -> Pending<'a, ()> {
        let script = script.to_owned();
        Box::pin(self.with_connection(move |connection| connection.execute_batch(&script)))
    }

    fn query<'a>(&'a self, query: &'a str) -> Pending<'a, Rows> {
        let query = query.to_owned();
        Box::pin(self.with_connection(move |connection| rows(connection, &query)))
    }
}

fn rows(connection: &Connection, query: &str) -> rusqlite::Result<Rows> {
    connection.prepare(query)?.query_map([], columns)?.collect()
}

fn columns(row: &Row<'_>) -> rusqlite::Result<Columns> {
    (0..row.as_ref().column_count()).map(|at| row.get_ref(at).map(text)).collect()
}

fn text(value: ValueRef<'_>) -> Option<String> {
    match value {
        ValueRef::Null => None,
        ValueRef::Integer(number) => Some(number.to_string()),
        ValueRef::Real(number) => Some(number.to_string()),
        ValueRef::Text(bytes) | ValueRef::Blob(bytes) => {
            Some(String::from_utf8_lossy(bytes).into())
        }
    }
}
