//! SQLite through the other language's driver, with the tables and statements of the Rust sink.

use std::error::Error;
use std::sync::Arc;

use futures::future::BoxFuture;
use tenure::backend::{Database, Dialect, Entry, SeparateTransactions};
use tenure::sdk::grant::Grant;
use tenure::sdk::model::NextOffset;
use tenure::sdk::sink::{ErrorClass, FenceRow, FenceStore, SinkError, StoredLeaderEpoch, Takeover};
use tenure::{Settings, Transaction};
use tenure_sink_postgres::statements::{Rows, fence_row};
use tenure_sink_sqlite::{SqliteSettings, sql};

use crate::call::{Command, Failure, Reply};
use crate::lanes::{Lane, Lanes};
use crate::mailbox::Mailbox;
use crate::route::LaneTransaction;

type Pending<'a, T> = BoxFuture<'a, Result<T, SinkError>>;

#[derive(Clone)]
pub(crate) struct Sqlite {
    settings: SqliteSettings,
    /// One lane, because a file has one writer.
    lanes: Arc<Lanes>,
}

impl Sqlite {
    pub(crate) fn new(mailbox: &Arc<Mailbox>) -> Self {
        Self { settings: SqliteSettings::default(), lanes: Lanes::new(mailbox, 1) }
    }

    async fn connection(&self) -> Result<Tx, SinkError> {
        self.lanes.acquire_within(self.settings.busy_timeout).await.map(Tx)
    }
}

impl FenceStore for Sqlite {
    type Transaction = Tx;

    fn name(&self) -> &str {
        &self.settings.name
    }

    fn takeover(&self) -> Takeover {
        Takeover::Unbounded
    }

    fn classify(&self, error: &(dyn Error + 'static)) -> Option<ErrorClass> {
        class(error.downcast_ref()?)
    }

    async fn stored_leader_epoch(&self, grant: &Grant) -> Result<StoredLeaderEpoch, SinkError> {
        let rows = self.query(&bind(sql::READ_LEADER_EPOCH, grant, &[])).await?;
        Ok(leader_epoch(&rows).unwrap_or(StoredLeaderEpoch::Absent))
    }

    async fn raise(&self, grant: &Grant) -> Result<FenceRow, SinkError> {
        let text = format!("BEGIN IMMEDIATE; {}; {}; COMMIT", sql::REGISTER, sql::READ);
        let text =
            bind(&text, grant, &[grant.epoch.get().to_string(), quoted(grant.member.as_str())]);

        let row = fence(self.query(&text).await?)?;
        row.ok_or_else(|| SinkError::Misconfigured("the fence row was not written".into()))
    }

    async fn read(&self, grant: &Grant) -> Result<Option<FenceRow>, SinkError> {
        fence(self.query(&bind(sql::READ, grant, &[])).await?)
    }

    async fn begin(&self, grant: &Grant) -> Result<(Tx, Option<FenceRow>), SinkError> {
        let mut tx = self.connection().await?;
        let rows = tx.sql(Command::Begin(bind(sql::READ, grant, &[]))).await?;
        Ok((tx, fence(rows)?))
    }

    async fn commit(
        &self,
        grant: &Grant,
        mut tx: Tx,
        row: &FenceRow,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        let update = bind(
            sql::MOVE,
            grant,
            &[row.epoch.get(), row.sequence, next.get()].map(|number| number.to_string()),
        );
        if tx
            .sql(Command::Execute(format!("{update}; SELECT 1 WHERE changes() = 1")))
            .await?
            .is_empty()
        {
            return Err(SinkError::Misconfigured(
                "the handler or a trigger changed the fence row".into(),
            ));
        }

        let leader_epoch =
            grant.leader_epoch(next).map_or("NULL".into(), |epoch| epoch.to_string());
        let store = bind(sql::STORE_LEADER_EPOCH, grant, &[next.to_string(), leader_epoch]);
        tx.sql(Command::Commit(store)).await.map(drop).map_err(SinkError::in_doubt)
    }
}

impl SeparateTransactions for Sqlite {}

impl Database for Sqlite {
    fn dialect(&self) -> Dialect {
        Dialect::Sqlite
    }

    fn install_fence<'a>(&'a self, _grant: &'a Grant) -> Pending<'a, ()> {
        Box::pin(async { self.execute(&self.fence_sql().1).await })
    }

    fn fence_sql(&self) -> (String, String) {
        (self.settings.table.clone(), [sql::MIGRATE, sql::MIGRATE_LEADER_EPOCH].join(";\n"))
    }

    fn execute<'a>(&'a self, script: &'a str) -> Pending<'a, ()> {
        Box::pin(async move { self.query(script).await.map(drop) })
    }

    fn query<'a>(&'a self, query: &'a str) -> Pending<'a, Rows> {
        Box::pin(async move { self.connection().await?.sql(Command::Run(query.into())).await })
    }
}

pub(crate) struct Tx(Lane);

impl Tx {
    async fn sql(&mut self, command: Command) -> Result<Rows, SinkError> {
        let failure = match self.0.call(command).await {
            Ok(reply) => return Ok(reply.rows),
            Err(failure) => failure,
        };

        Err(match class(&failure) {
            Some(ErrorClass::Data) => SinkError::Rejected(failure.into()),
            Some(ErrorClass::Misconfigured) => SinkError::Misconfigured(failure.message),
            Some(_) | None => SinkError::transient(failure),
        })
    }
}

impl Transaction for Tx {
    type Sink = Sqlite;
    type Home = Sqlite;

    fn connect(_settings: &Settings) -> Pending<'_, Sqlite> {
        unreachable!("a plan always sets the sink")
    }

    fn home(sink: Sqlite, _settings: &Settings) -> Result<Sqlite, SinkError> {
        Ok(sink)
    }

    fn execute_text<'a>(&'a mut self, text: &'a str) -> Pending<'a, ()> {
        Box::pin(async move { self.sql(Command::Execute(text.into())).await.map(drop) })
    }
}

impl LaneTransaction for Tx {
    async fn handle(&mut self, entries: Vec<Entry>, _lanes: &Arc<Lanes>) -> Result<Reply, Failure> {
        self.0.call(Command::Handle(entries)).await
    }
}

/// Replaces `?1` with the resource and the other parameters with `literals`. No name contains a question mark.
fn bind(statement: &str, grant: &Grant, literals: &[String]) -> String {
    let mut text = statement.replace("?1", &quoted(grant.resource.as_str()));
    for (number, literal) in (2..).zip(literals) {
        text = text.replace(&format!("?{number}"), literal);
    }
    text
}

fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}

fn fence(mut rows: Rows) -> Result<Option<FenceRow>, SinkError> {
    fence_row(&rows.pop().unwrap_or_default())
}

fn leader_epoch(rows: &Rows) -> Option<StoredLeaderEpoch> {
    let [Some(offset), Some(epoch)] = rows.first()?.as_slice() else { return None };
    let next_offset = NextOffset::new(offset.parse().ok()?).ok()?;
    Some(StoredLeaderEpoch::At { next_offset, leader_epoch: epoch.parse().ok()? })
}

/// Classifies a code such as `SQLITE_CONSTRAINT_UNIQUE`.
fn class(failure: &Failure) -> Option<ErrorClass> {
    Some(match failure.code.as_deref()?.split('_').nth(1)? {
        "CONSTRAINT" | "MISMATCH" | "TOOBIG" => ErrorClass::Data,
        "BUSY" | "LOCKED" | "FULL" | "NOMEM" | "IOERR" | "INTERRUPT" | "ABORT" | "PROTOCOL"
        | "SCHEMA" => ErrorClass::Transient,
        _ => ErrorClass::Misconfigured,
    })
}
