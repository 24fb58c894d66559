//! The sink: takes the service's pool and keeps the fences.

use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use sqlx::{AssertSqlSafe, ConnectOptions, Connection, PgPool, PgTransaction, Row};
use tenure_model::{Epoch, NextOffset};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{
    Claim, ErrorClass, FenceRow, FenceStore, FenceTransaction, FenceWriter, Fencing, IdleLimit,
    Purpose, Recorder, Role, Share, SinkError, StoredLeaderEpoch, Takeover, answer_within,
    is_timeout,
};
use tenure_sink_postgres::statements::{
    Columns, HONOR_READ_ONLY, INSPECT, Rows, SELECT_OWN_PROCESS, Statements, Watch, fence_row,
};
use tenure_sink_postgres::{Driver, PostgresSettings, PostgresUrl, inspect_refused, sql};

use crate::error::{class_of, is_closed, is_stale, of_call, of_connect, server_link};
use crate::pool::{Origin, SinkPool, forget_certificates};
use crate::transaction::{SqlxTransaction, decode};

const READ_COMMITTED: &str = "BEGIN ISOLATION LEVEL READ COMMITTED";

/// Writer of one grant.
pub type SqlxWriter = FenceWriter<SqlxSink>;

/// Open transaction of one grant, with the methods of [`SqlxTransaction`].
pub type SqlxTx<'w> = FenceTransaction<'w, SqlxSink>;

/// Sink over one PostgreSQL database by sqlx. Cheap to clone; clones share one pool.
#[derive(Clone, Debug)]
pub struct SqlxSink {
    statements: Arc<Statements>,
    pool: PgPool,
    /// `None` for the user's own pool.
    origin: Option<Arc<Origin>>,
    idle_limit: Option<Arc<IdleLimit>>,
    /// Set while a service uses the application's pool.
    share: Option<Arc<Share>>,
}

impl SqlxSink {
    /// Creates a pool for a [URL](crate::connect_options), which may list several hosts. Call [`SqlxSink::migrate`] before the first grant.
    ///
    /// # Errors
    ///
    /// As [`SqlxSink::over`]; [`SinkError::Misconfigured`] for an invalid URL or a refused password or certificate.
    pub async fn connect_url(url: &str, settings: PostgresSettings) -> Result<Self, SinkError> {
        Self::connect_to(url.parse()?, settings).await
    }

    /// As [`SqlxSink::connect_url`], with a URL that is already parsed and may have a [login](PostgresUrl::with_login).
    ///
    /// # Errors
    ///
    /// As [`SqlxSink::connect_url`].
    pub async fn connect_to(
        url: PostgresUrl,
        settings: PostgresSettings,
    ) -> Result<Self, SinkError> {
        let statements = Statements::new(settings, &url)?;
        statements.own_sessions();
        statements.own_connections();
        let origin = Origin::new(url, &statements)?;
        let pool = Box::pin(origin.pool(statements.settings())).await?;
        let idle_limit = Some(IdleLimit::start(SinkPool(pool.clone())));
        Self { statements, pool, origin: Some(Arc::new(origin)), idle_limit, share: None }
            .inspect()
            .await
    }

    /// Takes a pool of the service's own. Call [`SqlxSink::migrate`] before the first grant.
    ///
    /// An open transaction holds one connection, and resolving a lost response needs another: give the pool at least
    /// one more than there are partitions written at a time. `connections_max` of the settings is not used.
    ///
    /// A `Service` uses half of the pool, between 2 and 16 connections, unless `TENURE_CONNECTIONS_MAX` is set.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] for a bad setting or a server that is a replica; [`SinkError::Transient`] when it is
    /// not reachable.
    pub async fn over(pool: PgPool, settings: PostgresSettings) -> Result<Self, SinkError> {
        let statements = Statements::new(settings, &PostgresUrl::default())?;
        Self { statements, pool, origin: None, idle_limit: None, share: None }.inspect().await
    }

    async fn inspect(self) -> Result<Self, SinkError> {
        let inspect = sqlx::raw_sql(INSPECT).fetch_one(&self.pool);
        let row = answer_within(self.settings().connect_timeout, inspect, of_connect).await?;
        self.statements.inspected(&decode(&row)?)?;

        let pool = &self.pool;
        let returns_no_row = |query| async move {
            sqlx::raw_sql(AssertSqlSafe(query))
                .fetch_all(pool)
                .await
                .is_ok_and(|rows| rows.is_empty())
        };
        Box::pin(self.statements.prove_direct(self.closed_process(), returns_no_row)).await;
        Ok(self)
    }

    /// As described at [`Statements::prove_direct`].
    async fn closed_process(&self) -> Option<i32> {
        let mut connection = self.pool.connect_options().connect().await.ok()?;
        let rows = sqlx::raw_sql(SELECT_OWN_PROCESS).fetch_all(&mut connection).await;

        connection.close().await.ok()?;
        rows.ok()?.first()?.try_get(0).ok()
    }

    /// The sink's pool. Statements on it are not fenced.
    #[must_use]
    pub const fn pool(&self) -> &PgPool {
        &self.pool
    }

    /// Creates the fence table and its functions, or upgrades the functions. If they are up to date, it does nothing
    /// and needs no privilege to create them. It is idempotent, and processes may call it concurrently.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] if the role may not create or upgrade them. The message names what an administrator must run.
    pub async fn migrate(&self) -> Result<(), SinkError> {
        let script = self.statements.migrate();
        let migrated = sqlx::raw_sql(AssertSqlSafe(script)).execute(&self.pool).await;
        migrated.map(drop).map_err(|error| of_call(error, Epoch::FIRST))
    }

    /// Creates a writer for a secondary sink at which the SDK has registered `grant`. See [`FenceWriter::beside`].
    #[must_use]
    pub fn writer(&self, grant: &Grant) -> SqlxWriter {
        FenceWriter::beside(self, grant)
    }

    /// Opens a transaction and runs a call in it. Also for what is one call: a `begin` that was cancelled may leave its
    /// transaction open on a connection of sqlx's pool.
    async fn open(
        &self,
        grant: &Grant,
        begin: &'static str,
        protection: Option<String>,
        text: String,
    ) -> Result<(SqlxTransaction, Rows), SinkError> {
        // READ WRITE comes later: after a failed BEGIN, sqlx returns a connection to a standby to the pool.
        let transaction = self.begin_on_primary(begin).await?;
        let taken_at = Instant::now();
        if let Some(limit) = &self.idle_limit {
            limit.note_use();
        }

        let limit = self.settings().answer_timeout(&grant.lease);
        let (recorder, reconnect) = (Recorder::new(grant, Role::Also), self.statements.reconnect());
        let mut open = SqlxTransaction::new(transaction, limit, recorder, Arc::clone(reconnect));
        open.is_borrowed = self.origin.is_none();
        open.watch.is_protected = protection.is_some();

        let script =
            format!("SET TRANSACTION READ WRITE; {}{text}", protection.unwrap_or_default());
        let rows = open.call(script, grant.epoch).await;
        let rows = rows.inspect_err(|error| self.statements.note_failed_protection(error));
        if rows.as_ref().is_err_and(is_stale) {
            drop(open.call(sql::END_SESSION.to_owned(), grant.epoch).await);
            reconnect.note_loss(taken_at.elapsed());
        }
        Ok((open, rows?))
    }

    /// After a failure, tries once more with the current credentials and primary.
    async fn begin_on_primary(
        &self,
        statement: &'static str,
    ) -> Result<PgTransaction<'static>, SinkError> {
        let reconnect = self.statements.reconnect();
        let begin = || async {
            let call = Box::pin(self.pool.begin_with(statement));
            let response = reconnect.first_response(self.settings().connect_timeout, call).await;
            response.map_err(SinkError::transient)?.map_err(of_connect)
        };

        reconnect.renew_if_due(self.renew()).await?;
        if self.origin.is_some() {
            forget_certificates(&self.pool);
        }

        let started = Instant::now();
        let error = match begin().await {
            Ok(transaction) => return Ok(transaction),
            Err(error) => error,
        };

        if is_timeout(&error) && self.is_exhausted() {
            return Err(reconnect.note_exhaustion());
        }
        if is_closed(&error) {
            reconnect.note_loss(started.elapsed());
        } else if self.origin.is_some() {
            reconnect.request();
        } else {
            return Err(error);
        }

        // A second timeout would exceed the deadlines of the callers.
        if is_timeout(&error) {
            return Err(error);
        }
        reconnect.renew_if_due(self.renew()).await?;
        begin().await
    }

    /// The application's pool has no hook that refuses retired connections, so its idle ones are closed.
    async fn renew(&self) -> Result<(), SinkError> {
        if let Some(origin) = &self.origin {
            return origin.renew(&self.pool).await;
        }

        while let Some(idle) = self.pool.try_acquire() {
            drop(idle.detach());
        }
        Ok(())
    }

    /// Counts one of Tenure's own transactions toward a service's share of the application's pool.
    async fn claim_query(&self) -> Result<Option<Claim>, SinkError> {
        let Some(share) = &self.share else { return Ok(None) };
        let reconnect = self.statements.reconnect();
        let claim = pin!(share.claim(None, Purpose::Query));

        let claimed = reconnect.timeout_unless_queued(self.settings().connect_timeout, claim).await;
        claimed.map(Some).map_err(|_| {
            drop(reconnect.note_exhaustion());
            SinkError::transient("the service's share of the pool is in use; if this persists, raise TENURE_CONNECTIONS_MAX")
        })
    }

    /// Runs calls in a transaction of their own.
    async fn alone(&self, grant: &Grant, text: String) -> Result<Columns, SinkError> {
        Ok(self.run(grant, &text).await?.pop().unwrap_or_default())
    }

    /// Runs the script that follows the handlers.
    async fn run_last(
        &self,
        grant: &Grant,
        transaction: &mut SqlxTransaction,
        text: &str,
    ) -> Result<(), SinkError> {
        let script = async {
            if self.statements.is_pooled() {
                transaction.forget_statements(grant.epoch).await?;
            }
            transaction.call(text.to_owned(), grant.epoch).await
        };
        let Err(error) = script.await else { return Ok(()) };
        Err(inspect_refused::<Self>(transaction, error).await)
    }

    fn settings(&self) -> &PostgresSettings {
        self.statements.settings()
    }
}

impl FenceStore for SqlxSink {
    type Transaction = SqlxTransaction;

    fn name(&self) -> &str {
        &self.settings().name
    }

    fn takeover(&self) -> Takeover {
        self.settings().takeover()
    }

    fn fencing(&self) -> Fencing {
        self.settings().fencing()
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
        let row = fence_row(&self.alone(grant, self.settings().register(grant)).await?)?;
        row.ok_or_else(|| SinkError::Misconfigured("the registration returned no row".into()))
    }

    async fn read(&self, grant: &Grant) -> Result<Option<FenceRow>, SinkError> {
        fence_row(&self.alone(grant, self.statements.read(grant)).await?)
    }

    async fn begin(&self, grant: &Grant) -> Result<(SqlxTransaction, Option<FenceRow>), SinkError> {
        let text =
            format!("{}; {}", self.statements.honor_read_only(), self.statements.begin(grant));
        let (mut transaction, mut rows) =
            self.open(grant, READ_COMMITTED, self.statements.protection(), text).await?;
        if self.statements.is_pooled() {
            transaction.forget_statements(grant.epoch).await?;
        }
        Ok((transaction, fence_row(&rows.pop().unwrap_or_default())?))
    }

    async fn commit(
        &self,
        grant: &Grant,
        transaction: SqlxTransaction,
        row: &FenceRow,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        self.commit_with(grant, transaction, &self.statements.end(grant, row, next)).await
    }
}

impl Driver for SqlxSink {
    type Transaction = SqlxTransaction;

    async fn connect_to(url: PostgresUrl, settings: PostgresSettings) -> Result<Self, SinkError> {
        Self::connect_to(url, settings).await
    }

    fn statements(&self) -> &Statements {
        &self.statements
    }

    fn connections_max(&self) -> usize {
        self.pool.options().get_max_connections() as usize
    }

    fn share(&self) -> Arc<Share> {
        self.share.clone().unwrap_or_else(|| Share::alone(self.connections_max()))
    }

    fn keep_claim(transaction: &mut SqlxTransaction, claim: Option<Arc<Claim>>) {
        transaction.claim = claim;
    }

    fn application_pool_size(&self) -> Option<u16> {
        let size = self.pool.options().get_max_connections();
        self.origin.is_none().then(|| size.try_into().unwrap_or(u16::MAX))
    }

    fn limit_connections(&mut self, share: u16) {
        self.share = Some(Share::alone(share.into()));
    }

    fn is_exhausted(&self) -> bool {
        let is_full = self.pool.size() == self.pool.options().get_max_connections();
        self.origin.is_none() && is_full && self.pool.num_idle() == 0
    }

    fn has_unsafe_nesting(&self) -> bool {
        true
    }

    async fn run(&self, grant: &Grant, text: &str) -> Result<Rows, SinkError> {
        let _claim = self.claim_query().await?;
        let text = format!("{HONOR_READ_ONLY}; {text}");
        let (open, rows) = self.open(grant, READ_COMMITTED, None, text).await?;
        open.commit().await?;
        Ok(rows)
    }

    async fn begin_with(&self, grant: &Grant, text: &str) -> Result<SqlxTransaction, SinkError> {
        let (mut transaction, _) =
            self.open(grant, "BEGIN", self.statements.protection(), text.to_owned()).await?;
        if self.statements.is_pooled() {
            transaction.forget_statements(grant.epoch).await?;
        }
        Ok(transaction)
    }

    fn watch(transaction: &SqlxTransaction) -> Option<&Watch> {
        Some(&transaction.watch)
    }

    async fn execute_in(transaction: &mut SqlxTransaction, text: &str) -> Result<(), SinkError> {
        // Only the fence's own functions refuse an epoch.
        transaction.call(text.to_owned(), Epoch::FIRST).await.map(drop)
    }

    async fn commit_with(
        &self,
        grant: &Grant,
        mut transaction: SqlxTransaction,
        text: &str,
    ) -> Result<(), SinkError> {
        if !transaction.watch.is_protected {
            self.run_last(grant, &mut transaction, text).await?;
            return transaction.commit().await.map_err(SinkError::in_doubt);
        }

        // If sqlx's own commit failed, it would return a read-only session to the pool. So it only ends an empty transaction.
        let script = format!("{text}; COMMIT AND CHAIN");
        self.run_last(grant, &mut transaction, &script).await.map_err(SinkError::in_doubt)?;
        drop(transaction.commit().await);
        Ok(())
    }

    fn can_chain(_transaction: &SqlxTransaction) -> bool {
        true
    }

    async fn chain(
        &self,
        grant: &Grant,
        mut transaction: SqlxTransaction,
        text: &str,
    ) -> Result<SqlxTransaction, SinkError> {
        self.run_last(grant, &mut transaction, text).await?;
        transaction.restart();
        Ok(transaction)
    }

    fn class_of(&self, error: &(dyn std::error::Error + 'static)) -> Option<ErrorClass> {
        class_of(error)
    }

    fn sqlstate<'e>(error: &'e (dyn std::error::Error + 'static)) -> Option<&'e str> {
        Some(server_link(error)?.code())
    }
}
