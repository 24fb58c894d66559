//! The sink: takes the service's pool and keeps the fences.

use std::pin::pin;
use std::sync::Arc;
use std::time::Instant;

use sqlx::{AssertSqlSafe, PgPool, Row};
use tenure_adapter::{Adapter, OpenTransaction, class_of, of_call, sqlstate};
use tenure_model::{Epoch, NextOffset};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{
    Claim, ErrorClass, FenceRow, FenceStore, FenceTransaction, FenceWriter, Fencing, IdleLimit,
    Purpose, Share, SinkError, StoredLeaderEpoch, Takeover, answer_within, is_timeout,
};
use tenure_sink_postgres::statements::{
    Columns, HONOR_READ_ONLY, INSPECT, Link, Rows, Statements, Watch, fence_row,
};
use tenure_sink_postgres::{Driver, PostgresSettings, PostgresUrl};

use crate::error::{classify, is_closed, of_connect};
use crate::pool::{Origin, SinkPool, forget_certificates};
use crate::transaction::SqlxTransaction;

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
        let columns = (0..row.len()).map(|at| row.try_get_unchecked(at).map_err(classify));
        self.statements.inspected(&columns.collect::<Result<Columns, _>>()?)?;

        let pool = &self.pool;
        let returns_no_row = |query| async move {
            sqlx::raw_sql(AssertSqlSafe(query))
                .fetch_all(pool)
                .await
                .is_ok_and(|rows| rows.is_empty())
        };
        Box::pin(self.statements.prove_direct(pool.closed_process(), returns_no_row)).await;
        Ok(self)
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
        migrated.map(drop).map_err(|error| of_call::<PgPool>(error.into(), Epoch::FIRST))
    }

    /// Creates a writer for a secondary sink at which the SDK has registered `grant`. See [`FenceWriter::beside`].
    #[must_use]
    pub fn writer(&self, grant: &Grant) -> SqlxWriter {
        FenceWriter::beside(self, grant)
    }

    /// Opens a transaction. Also for what is one call: a `begin` that was cancelled may leave its transaction open on a
    /// connection of sqlx's pool.
    async fn open(
        &self,
        grant: &Grant,
        begin: &'static str,
    ) -> Result<OpenTransaction<PgPool>, SinkError> {
        let mut open = self.begin_on_primary(grant, begin).await?;
        open.forgets_at_rollback = true;

        if let Some(limit) = &self.idle_limit {
            limit.note_use();
        }
        Ok(open)
    }

    /// After a failure, tries once more with the current credentials and primary.
    async fn begin_on_primary(
        &self,
        grant: &Grant,
        statement: &'static str,
    ) -> Result<OpenTransaction<PgPool>, SinkError> {
        let reconnect = self.statements.reconnect();
        let begin = || {
            let pool = self.pool.clone();
            let call = async move { pool.begin_with(statement).await.map_err(of_connect) };
            OpenTransaction::begin(&self.statements, grant, Box::pin(call))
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

        self.pool.close_idle();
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
        class_of::<PgPool>(error)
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
        let mut open = self.open(grant, READ_COMMITTED).await?;
        let row = open.start_for_handler(&self.statements, &text).await?.pop().unwrap_or_default();
        Ok((SqlxTransaction::new(open, grant), fence_row(&row)?))
    }

    async fn commit(
        &self,
        grant: &Grant,
        transaction: SqlxTransaction,
        row: &FenceRow,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        self.commit_with(transaction, &self.statements.end(grant, row, next)).await
    }
}

impl Driver for SqlxSink {
    type Transaction = SqlxTransaction;

    fn statements(&self) -> &Statements {
        &self.statements
    }

    fn share(&self) -> Arc<Share> {
        self.share.clone().unwrap_or_else(|| Share::alone(Adapter::size(&self.pool)))
    }

    fn keep_claim(transaction: &mut SqlxTransaction, claim: Option<Arc<Claim>>) {
        transaction.open.claim = claim;
    }

    fn limit_connections(&mut self, of_size: impl FnOnce(u16) -> u16) -> Option<u16> {
        let size = Adapter::size(&self.pool).try_into().unwrap_or(u16::MAX);
        let share = self.origin.is_none().then(|| of_size(size))?;
        self.share = Some(Share::alone(share.into()));
        Some(share)
    }

    fn is_exhausted(&self) -> bool {
        self.origin.is_none() && self.pool.is_exhausted()
    }

    async fn run(&self, grant: &Grant, text: &str) -> Result<Rows, SinkError> {
        let _claim = self.claim_query().await?;
        let mut open = self.open(grant, READ_COMMITTED).await?;
        let rows = open.start(&format!("{HONOR_READ_ONLY}; {text}")).await?;
        open.commit().await?;
        Ok(rows)
    }

    async fn begin_with(&self, grant: &Grant, text: &str) -> Result<SqlxTransaction, SinkError> {
        let mut open = self.open(grant, "BEGIN").await?;
        open.start_for_handler(&self.statements, text).await?;
        Ok(SqlxTransaction::new(open, grant))
    }

    fn watch(transaction: &SqlxTransaction) -> Option<&Watch> {
        Some(&transaction.open.watch)
    }

    async fn commit_with(&self, transaction: SqlxTransaction, text: &str) -> Result<(), SinkError> {
        transaction.open.commit_with(text).await
    }

    async fn chain(
        &self,
        mut transaction: SqlxTransaction,
        link: &Link,
    ) -> Result<SqlxTransaction, SinkError> {
        transaction.open.chain(&link.text).await?;
        Ok(transaction)
    }

    fn class_of(&self, error: &(dyn std::error::Error + 'static)) -> Option<ErrorClass> {
        class_of::<PgPool>(error)
    }

    fn sqlstate<'e>(error: &'e (dyn std::error::Error + 'static)) -> Option<&'e str> {
        sqlstate::<PgPool>(error)
    }
}
