//! The sink: connects and keeps the fences.

use std::sync::Arc;

use deadpool_postgres::{HookError, Manager, Pool, PoolError};
use tenure_model::NextOffset;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{
    ErrorClass, FenceRow, FenceStore, FenceTransaction, FenceWriter, Fencing, IdleLimit, SinkError,
    StoredLeaderEpoch, Takeover, WriteAtOnce,
};
use tokio_postgres::Config;
use tokio_postgres::error::DbError;
use tokio_postgres::types::ToSql;

use crate::driver::Driver;
use crate::error::{class_of, no_connection, of_call};
use crate::settings::PostgresSettings;
use crate::statements::{
    Columns, HONOR_READ_ONLY, Link, Rows, STANDBY, Statements, Watch, fence_row,
};
use crate::transaction::{Boxed, PgTransaction};
use crate::url::PostgresUrl;
use crate::{pool, sql};

/// Writer of one grant.
pub type PostgresWriter = FenceWriter<PostgresSink>;

/// Open transaction of one grant, with the methods of [`PgTransaction`].
pub type PgTx<'w> = FenceTransaction<'w, PostgresSink>;

/// Sink over one PostgreSQL database. Cheap to clone; clones share one pool.
#[derive(Clone, Debug)]
pub struct PostgresSink {
    statements: Arc<Statements>,
    pool: Pool,
    idle_limit: Arc<IdleLimit>,
}

impl PostgresSink {
    /// Connects to a [URL](PostgresUrl) with libpq's meaning. Call [`PostgresSink::migrate`] before the first grant.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] for an invalid URL or setting, a refused password or certificate, or a standby;
    /// [`SinkError::Transient`] if the server is not reachable.
    pub async fn connect_url(url: &str, settings: PostgresSettings) -> Result<Self, SinkError> {
        Self::connect_to(url.parse()?, settings).await
    }

    /// As [`PostgresSink::connect_url`], with a URL that is already parsed and may have a [login](PostgresUrl::with_login).
    ///
    /// # Errors
    ///
    /// As [`PostgresSink::connect_url`].
    pub async fn connect_to(
        url: PostgresUrl,
        settings: PostgresSettings,
    ) -> Result<Self, SinkError> {
        let manager = url.manager(url.config(settings.connect_timeout)?);
        url.login().read().await?;
        let sink = Self::open(manager, settings, url).await?;
        sink.statements.own_sessions();
        sink.statements.own_connections();
        Ok(sink)
    }

    /// Connects with the driver's configuration, which can request TLS but cannot verify the server's certificate.
    ///
    /// # Errors
    ///
    /// As [`PostgresSink::connect_url`].
    pub async fn connect(config: Config, settings: PostgresSettings) -> Result<Self, SinkError> {
        Self::connect_with(PostgresUrl::default().manager(config), settings).await
    }

    /// Connects through a custom manager, for example with another TLS library.
    ///
    /// # Errors
    ///
    /// As [`PostgresSink::connect_url`].
    pub fn connect_with(
        manager: Manager,
        settings: PostgresSettings,
    ) -> Boxed<'static, Result<Self, SinkError>> {
        Self::open(manager, settings, PostgresUrl::default())
    }

    fn open(
        manager: Manager,
        settings: PostgresSettings,
        url: PostgresUrl,
    ) -> Boxed<'static, Result<Self, SinkError>> {
        Box::pin(async move {
            let statements = Statements::new(settings, &url)?;
            let pool = pool::build(manager, &statements, &url)?;
            let reconnect = Arc::clone(statements.reconnect());
            let idle_limit = IdleLimit::start(pool::SinkPool { pool: pool.clone(), reconnect });
            statements.reconnect().follow_user(url.login());

            match pool.get().await {
                Ok(_) => Ok(Self { statements, pool, idle_limit }),
                // At the start a standby is a wrong address; later it is a failover.
                Err(PoolError::PostCreateHook(HookError::Message(message)))
                    if message == STANDBY =>
                {
                    Err(SinkError::Misconfigured(STANDBY.into()))
                }
                Err(error) => Err(no_connection(error)),
            }
        })
    }

    /// Creates the fence table and its functions, or upgrades the functions. If they are up to date, it does nothing
    /// and needs no privilege to create them. It is idempotent, and processes may call it concurrently.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] if the role may not create or upgrade them. The message names what an administrator must run.
    pub async fn migrate(&self) -> Result<(), SinkError> {
        let client = self.pool.get().await.map_err(no_connection)?;
        let migrated = client.batch_execute(&self.statements.migrate()).await;
        migrated.map_err(|error| of_call(error, tenure_model::Epoch::FIRST))
    }

    /// The sink's pool, for reads and for the application's other tables.
    ///
    /// It is not fenced, so write a partition's data in a [`PgTx`].
    #[must_use]
    pub const fn pool(&self) -> &Pool {
        &self.pool
    }

    /// Creates a writer for a secondary sink at which the SDK has registered `grant`. See [`FenceWriter::beside`].
    #[must_use]
    pub fn writer(&self, grant: &Grant) -> PostgresWriter {
        FenceWriter::beside(self, grant)
    }

    fn settings(&self) -> &PostgresSettings {
        self.statements.settings()
    }

    async fn connection(&self, grant: &Grant) -> Result<PgTransaction, SinkError> {
        let connection = PgTransaction::on(&self.pool, &self.statements, grant).await?;
        self.idle_limit.note_use();
        Ok(connection)
    }

    /// Runs calls in a transaction of their own. It is READ WRITE, so a standby refuses it and returns no outdated row.
    async fn alone(&self, grant: &Grant, text: String) -> Result<Columns, SinkError> {
        let text = format!("{}; {HONOR_READ_ONLY}; {text}", sql::BEGIN);
        self.connection(grant).await?.commit_after(&text).await
    }

    /// Opens a transaction with records.
    fn begin_sql(&self, text: &str) -> String {
        format!("{}; {}; {text}", sql::BEGIN, self.statements.honor_read_only())
    }

    /// Sends the data and the fence as one statement.
    async fn write_in_one_trip(
        &self,
        grant: &Grant,
        row: &FenceRow,
        sql: &str,
        parameters: &[&(dyn ToSql + Sync)],
        next: NextOffset,
    ) -> Result<(), SinkError> {
        let leader_epoch =
            grant.leader_epoch(next).filter(|_| self.statements.stores_leader_epochs());
        let (resource, epoch) = (grant.resource.as_str(), row.epoch.signed());
        let (next, sequence) = (next.signed(), row.sequence.cast_signed());
        let fence: [&(dyn ToSql + Sync); 4] = [&resource, &epoch, &next, &sequence];
        let [first, second, third, fourth, fifth] = [1, 2, 3, 4, 5].map(|at| parameters.len() + at);
        let mut parameters = [parameters, &fence].concat();

        // The line break ends a trailing comment.
        let mut with = format!("data AS ({}\n)", sql.trim_end().trim_end_matches(';'));
        let mut selected = "";
        if leader_epoch.is_some() {
            let store =
                self.statements.store_leader_epoch(&format!("${first}, ${third}, ${fifth}"));
            // PostgreSQL skips a `SELECT` in `WITH` that nothing references.
            selected = "(SELECT count(*) FROM leader)";
            with = format!("{with}, leader AS ({store})");
            parameters.push(&leader_epoch);
        }
        let table = &self.settings().table;
        let statement = format!(
            "WITH {with} SELECT {selected} FROM {table}_write(${first}, ${second}, ${third}, ${fourth})"
        );

        let connection = self.connection(grant).await?;
        let begin = self.begin_sql(&self.settings().bounds(&grant.lease));
        connection.write(&begin, &statement, &parameters).await
    }
}

impl FenceStore for PostgresSink {
    type Transaction = PgTransaction;

    fn name(&self) -> &str {
        &self.settings().name
    }

    fn takeover(&self) -> Takeover {
        self.settings().takeover()
    }

    fn fencing(&self) -> Fencing {
        self.settings().fencing()
    }

    /// Opens one more connection where all are in use and the pool has room.
    async fn make_ready(&self) {
        let status = self.pool.status();
        if status.available == 0
            && status.size < status.max_size
            && let Err(error) = self.pool.get().await
        {
            tracing::debug!(%error, "no connection for a grant that is to come");
        }
    }

    fn classify(&self, error: &(dyn std::error::Error + 'static)) -> Option<ErrorClass> {
        class_of(error)
    }

    async fn check_access(&self, grant: &Grant) -> Result<(), SinkError> {
        self.alone(grant, self.statements.check_access(grant)).await.map(drop)
    }

    async fn stored_leader_epoch(&self, grant: &Grant) -> Result<StoredLeaderEpoch, SinkError> {
        self.statements.stored_leader_epoch(grant, |text| self.alone(grant, text)).await
    }

    async fn raise(&self, grant: &Grant) -> Result<FenceRow, SinkError> {
        let text = format!(
            "{}; {}",
            self.statements.admit_registration(),
            self.settings().register(grant)
        );
        let row = fence_row(&self.alone(grant, text).await?)?;
        row.ok_or_else(|| SinkError::Misconfigured("the registration returned no row".into()))
    }

    async fn read(&self, grant: &Grant) -> Result<Option<FenceRow>, SinkError> {
        fence_row(&self.alone(grant, self.statements.read(grant)).await?)
    }

    /// Takes one round trip. No data is sent before the response, because it would be committed without the fence if
    /// `BEGIN` were cancelled.
    async fn begin(&self, grant: &Grant) -> Result<(PgTransaction, Option<FenceRow>), SinkError> {
        let transaction = self.connection(grant).await?;
        let text = self.begin_sql(&self.statements.begin(grant));
        let row = fence_row(&transaction.call(&text).await?)?;

        if self.statements.is_pooled() {
            transaction.forget_statements();
        }
        Ok((transaction, row))
    }

    async fn commit(
        &self,
        grant: &Grant,
        transaction: PgTransaction,
        row: &FenceRow,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        self.commit_with(transaction, &self.statements.end(grant, row, next)).await
    }

    /// A write in one round trip holds no lock while in transit, so it is fenced by raising the row's sequence.
    async fn settle(&self, grant: &Grant, sequence: u64) -> Result<Option<FenceRow>, SinkError> {
        let transaction = self.connection(grant).await?;
        let begin = self.begin_sql(&self.settings().begin(grant));
        let row = fence_row(&transaction.call(&begin).await?)?;
        let Some(at) = row.as_ref().filter(|row| row.sequence == sequence) else { return Ok(row) };

        let end = self.settings().fence().end(at.next_offset);
        fence_row(&transaction.commit_after(&format!("{end}; {end}")).await?)
    }
}

impl Driver for PostgresSink {
    type Transaction = PgTransaction;

    fn statements(&self) -> &Statements {
        &self.statements
    }

    async fn run(&self, grant: &Grant, text: &str) -> Result<Rows, SinkError> {
        let connection = self.connection(grant).await?;
        let text = format!("{}; {HONOR_READ_ONLY}; {text}; COMMIT", sql::BEGIN);
        let rows = connection.open(&text).await?;
        connection.keep();
        Ok(rows)
    }

    async fn begin_with(&self, grant: &Grant, text: &str) -> Result<PgTransaction, SinkError> {
        let transaction = self.connection(grant).await?;
        transaction.open(&format!("BEGIN READ WRITE; {text}")).await?;

        if self.statements.is_pooled() {
            transaction.forget_statements();
        }
        Ok(transaction)
    }

    fn watch(transaction: &PgTransaction) -> Option<&Watch> {
        Some(&transaction.watch)
    }

    async fn commit_with(&self, transaction: PgTransaction, text: &str) -> Result<(), SinkError> {
        if self.statements.is_pooled() {
            transaction.forget_statements();
        }

        transaction.commit_after(text).await.map(drop).map_err(SinkError::in_doubt)
    }

    async fn chain(
        &self,
        mut transaction: PgTransaction,
        link: &Link,
    ) -> Result<PgTransaction, SinkError> {
        if self.statements.is_pooled() {
            transaction.forget_statements();
        }

        transaction.call(&link.text).await?;
        transaction.restart();
        Ok(transaction)
    }

    fn class_of(&self, error: &(dyn std::error::Error + 'static)) -> Option<ErrorClass> {
        class_of(error)
    }

    fn sqlstate<'e>(error: &'e (dyn std::error::Error + 'static)) -> Option<&'e str> {
        Some(error.downcast_ref::<DbError>()?.code().code())
    }
}

/// Data is one statement and its parameters. Keep its text constant: it is prepared once for each connection.
///
/// An `INSERT`, `UPDATE` or `DELETE` takes one round trip, and a table with the guard refuses it. Other statements, and all
/// statements behind a pooler, run in an ordinary fenced transaction.
impl WriteAtOnce for PostgresSink {
    type Data<'d> = (&'d str, &'d [&'d (dyn ToSql + Sync)]);

    async fn write(
        &self,
        grant: &Grant,
        row: &FenceRow,
        (sql, parameters): Self::Data<'_>,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        if always_runs_in_with(sql) && !self.statements.is_pooled() {
            return self.write_in_one_trip(grant, row, sql, parameters, next).await;
        }

        let (transaction, locked) = self.begin(grant).await?;
        if locked.as_ref() != Some(row) {
            return Err(SinkError::transient("the fence row has changed since the last write"));
        }
        let statement = transaction.prepare(sql).await?;
        transaction.execute(&statement, parameters).await?;
        drop(statement);
        self.commit(grant, transaction, row, next).await
    }
}

/// PostgreSQL runs an unreferenced `WITH` query only if it modifies data: it skips `SELECT f()`.
fn always_runs_in_with(sql: &str) -> bool {
    let keyword = sql.split_whitespace().next().unwrap_or_default();
    ["INSERT", "UPDATE", "DELETE"].iter().any(|known| keyword.eq_ignore_ascii_case(known))
}
