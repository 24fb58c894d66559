//! SQLite through rusqlite.

use rusqlite::types::ValueRef;
use rusqlite::{Connection, Row};
use tenure_sdk::ConsumerBuilder;
use tenure_sdk::grant::Grant;
use tenure_sdk::model::NextOffset;
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::rows::{Columns, Rows};
use tenure_sdk::sink::{FenceWriter, SinkError};
pub use tenure_sink_sqlite::{SqliteSettings, SqliteSink, SqliteTransaction as Tx, rusqlite};

use crate::dialect::Dialect;
use crate::home::Work;
use crate::home::{Home, Pending, Transaction, write_separately};
use crate::settings::Settings;

impl Transaction for Tx {
    type Sink = SqliteSink;
    type Home = SqliteSink;

    fn connect(settings: &Settings) -> Pending<'_, SqliteSink> {
        Box::pin(async {
            SqliteSink::open(settings.sqlite_path()?, SqliteSettings::default()).await
        })
    }

    fn run_script<'a>(&'a mut self, script: &'a str) -> Pending<'a, ()> {
        let script = script.to_owned();
        Box::pin(Self::run(self, move |connection| connection.execute_batch(&script)))
    }
}

impl Home for SqliteSink {
    type Tx = Tx;
    type Pool = Self;
    type Sink = Self;

    const DIALECT: Option<Dialect> = Some(Dialect::Sqlite);

    fn open(sink: Self, _settings: &Settings) -> Result<Self, SinkError> {
        Ok(sink)
    }

    fn attach(&self, builder: ConsumerBuilder<CoordinatorOffsets>) -> ConsumerBuilder<Self> {
        builder.home(self.clone())
    }

    fn write<'a>(
        &'a self,
        writer: &'a mut FenceWriter<Self>,
        work: Work<Tx>,
        next: NextOffset,
    ) -> Pending<'a, ()> {
        write_separately(self, writer, work, next)
    }

    fn as_sink(&self) -> Option<&Self> {
        Some(self)
    }

    fn fence_table(&self) -> String {
        self.settings().table.clone()
    }

    fn install_fence<'a>(&'a self, _grant: &'a Grant) -> Pending<'a, ()> {
        Box::pin(self.migrate())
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
