//! SQLite through the other language's driver, with the tables and statements of the Rust sink.

use std::error::Error;
use std::sync::Arc;

use tenure::backend::{Dialect, Home, Pending, Work, write_separately};
use tenure::sdk::ConsumerBuilder;
use tenure::sdk::grant::Grant;
use tenure::sdk::model::NextOffset;
use tenure::sdk::offsets::CoordinatorOffsets;
use tenure::sdk::sink::rows::{Rows, fence_row, leader_epoch};
use tenure::sdk::sink::{
    ErrorClass, FenceRow, FenceStore, FenceWriter, SinkError, StoredLeaderEpoch, Takeover,
};
use tenure::{Settings, Transaction};
use tenure_sink_sqlite::{SqliteSettings, sql};

use crate::call::{Command, Failure, Reply};
use crate::host::Context;
use crate::lanes::{Lane, Lanes};

#[derive(Clone)]
pub(crate) struct Sqlite {
    settings: SqliteSettings,
    /// One lane, because a file has one writer.
    lanes: Arc<Lanes>,
}

impl Sqlite {
    pub(crate) fn new(context: &Context, settings: &Settings) -> Self {
        Self { settings: SqliteSettings::default(), lanes: Lanes::single_writer(context, settings) }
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
        error.downcast_ref::<Failure>()?.class()
    }

    async fn stored_leader_epoch(&self, grant: &Grant) -> Result<StoredLeaderEpoch, SinkError> {
        let mut rows = self.query(&bind(sql::READ_LEADER_EPOCH, grant, &[])).await?;
        Ok(leader_epoch(&rows.pop().unwrap_or_default()))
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

        // Unless the update has changed the row, the offset is null, and the failure prevents the commit.
        let offset = format!("CASE changes() WHEN 1 THEN {next} END");
        let leader_epoch =
            grant.leader_epoch(next).map_or("NULL".into(), |epoch| epoch.to_string());
        let store = bind(sql::STORE_LEADER_EPOCH, grant, &[offset, leader_epoch]);

        match tx.call(Command::Commit(format!("{update}; {store}"), Arc::default())).await {
            Ok(_) => Ok(()),
            Err(failure) if failure.message.contains("tenure_fence_leader_epoch.next_offset") => {
                Err(SinkError::Misconfigured(
                    "the handler or a trigger changed the fence row".into(),
                ))
            }
            Err(failure) => Err(SinkError::from(failure).in_doubt()),
        }
    }
}

impl Home for Sqlite {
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

    fn install_fence<'a>(&'a self, _grant: &'a Grant) -> Pending<'a, ()> {
        Box::pin(async { self.execute(&[sql::MIGRATE, sql::MIGRATE_LEADER_EPOCH].join(";")).await })
    }

    fn query<'a>(&'a self, query: &'a str) -> Pending<'a, Rows> {
        Box::pin(async move { self.connection().await?.sql(Command::Run(query.into())).await })
    }
}

pub(crate) struct Tx(Lane);

impl Tx {
    /// Within a transaction, the lane continues with its next command without waking another thread.
    pub(crate) async fn call(&mut self, command: Command) -> Result<Reply, Failure> {
        self.0.call_within(Some(Arc::default()), command).await
    }

    async fn sql(&mut self, command: Command) -> Result<Rows, SinkError> {
        Ok(self.call(command).await?.rows)
    }
}

impl Transaction for Tx {
    type Sink = Sqlite;
    type Home = Sqlite;

    fn run_script<'a>(&'a mut self, script: &'a str) -> Pending<'a, ()> {
        Box::pin(async move { self.sql(Command::Execute(script.into())).await.map(drop) })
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
