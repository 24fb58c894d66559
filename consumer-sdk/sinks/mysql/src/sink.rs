//! The sink: connects and keeps the fences.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use sqlx::mysql::{MySqlConnectOptions, MySqlRow};
use sqlx::pool::PoolConnection;
use sqlx::{AssertSqlSafe, MySql, MySqlPool, Row};
use tenure_model::NextOffset;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{
    CallLimits, ErrorClass, FenceRow, FenceStore, FenceTransaction, FenceWriter, Fencing, Login,
    Reconnect, Recorder, Role, SinkError, StoredLeaderEpoch, Takeover, answer_within,
};

use crate::error::{class_of, classify, of_fence};
use crate::holder::{self, Target};
use crate::pool::Pool;
use crate::settings::{Bounds, Flavour, MysqlSettings, TIMEOUT_MIN};
use crate::sql::{self, Literal, fill};
use crate::transaction::{MysqlTransaction, Opening, READ_ONLY, decode};
use crate::url::connect_options;

/// Writer of one grant.
pub type MysqlWriter = FenceWriter<MysqlSink>;

/// Open transaction of one grant, with the methods of [`MysqlTransaction`].
pub type MysqlTx<'w> = FenceTransaction<'w, MysqlSink>;

/// Sink over one MySQL or MariaDB database. Cheap to clone; clones share one pool.
#[derive(Clone, Debug)]
pub struct MysqlSink {
    settings: Arc<MysqlSettings>,
    /// Never [`Flavour::Detect`].
    flavour: Flavour,
    pool: Pool,
    has_named_locks: bool,
    /// False in a secondary sink, from which no consumer reads them.
    stores_leader_epochs: Arc<AtomicBool>,
    /// Set in the sink of a service.
    call: Option<CallLimits>,
}

impl MysqlSink {
    /// Connects to a [URL](connect_options). Call [`MysqlSink::migrate`] before the first grant.
    ///
    /// # Errors
    ///
    /// As [`MysqlSink::connect`]; [`SinkError::Misconfigured`] for an invalid URL or a refused password or certificate.
    pub async fn connect_url(url: &str, settings: MysqlSettings) -> Result<Self, SinkError> {
        Self::connect(connect_options(url)?, settings).await
    }

    /// Connects. Call [`MysqlSink::migrate`] before the first grant.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] for a bad setting, a read-only server or a fence table without transactions;
    /// [`SinkError::Transient`] when the server is not reachable.
    pub async fn connect(
        options: MySqlConnectOptions,
        settings: MysqlSettings,
    ) -> Result<Self, SinkError> {
        Self::connect_as(options, Login::default(), settings).await
    }

    /// As [`MysqlSink::connect`], with a user name or a password that is read again when the server refuses it.
    ///
    /// # Errors
    ///
    /// As [`MysqlSink::connect`] and [`Login::read`].
    pub async fn connect_as(
        options: MySqlConnectOptions,
        login: Login,
        settings: MysqlSettings,
    ) -> Result<Self, SinkError> {
        settings.validate()?;
        let pool = Pool::new(options, login, &settings).await?;
        let flavour = look(&pool, settings.flavour).await?;
        let has_named_locks = match ask(&pool, holder::PROBE.to_owned()).await {
            Err(SinkError::Misconfigured(_)) => false,
            probed => probed.map(|_| true)?,
        };
        let sink = Self {
            settings: Arc::new(settings),
            flavour,
            pool,
            has_named_locks,
            stores_leader_epochs: Arc::default(),
            call: None,
        };
        sink.check_table().await?;
        Ok(sink)
    }

    /// Creates the fence table and that of the leader epochs, unless they exist. May run any number of times.
    ///
    /// # Errors
    ///
    /// [`SinkError::Misconfigured`] if the user may not create them. The message names what an administrator must run.
    pub async fn migrate(&self) -> Result<(), SinkError> {
        let create =
            |table| sqlx::raw_sql(AssertSqlSafe(self.over(table, &[]))).execute(self.pool());
        // `IF NOT EXISTS` requires the CREATE privilege even if the table exists.
        if !self.check_table().await? {
            create(sql::MIGRATE).await.map_err(of_fence)?;
            self.check_table().await?;
        }

        match ask(&self.pool, self.over(sql::PROBE_LEADER_EPOCH, &[])).await {
            Err(SinkError::Misconfigured(_)) => {
                create(sql::MIGRATE_LEADER_EPOCH).await.map(drop).map_err(of_fence)
            }
            probed => probed.map(drop),
        }
    }

    /// The sink's settings.
    #[must_use]
    pub fn settings(&self) -> &MysqlSettings {
        &self.settings
    }

    /// The sink's pool. Statements on it are not fenced, and `autocommit` is off.
    #[must_use]
    pub const fn pool(&self) -> &MySqlPool {
        &self.pool.inner
    }

    /// Takes a connection of the pool, with the current credentials.
    #[doc(hidden)]
    pub async fn acquire(&self) -> Result<PoolConnection<MySql>, SinkError> {
        self.pool.acquire().await
    }

    /// What is known about the connections.
    #[doc(hidden)]
    #[must_use]
    pub fn reconnect(&self) -> &Reconnect {
        &self.pool.reconnect
    }

    /// Sets the limits of the transactions in which a service calls its handlers.
    #[doc(hidden)]
    #[must_use]
    pub fn limited(self, call: CallLimits) -> Self {
        Self { call: Some(call), ..self }
    }

    /// Ends the server's session of a transaction of `grant` that was given up. No other may run under that grant.
    #[doc(hidden)]
    pub async fn end_session(&self, grant: &Grant) -> Result<(), SinkError> {
        self.kill(grant, Target::Connection).await
    }

    /// Cancels the statement that runs in the transaction of `grant`, if any.
    #[doc(hidden)]
    pub async fn cancel_statement(&self, grant: &Grant) -> Result<(), SinkError> {
        self.kill(grant, Target::Statement).await
    }

    async fn kill(&self, grant: &Grant, target: Target) -> Result<(), SinkError> {
        let kill = Box::pin(holder::kill(&self.pool, &self.settings.table, grant, target));
        answer_within(self.settings.connect_timeout, kill, SinkError::transient).await
    }

    /// A query that returns a row if the holder of the fence runs a statement, or has recently ended one.
    #[doc(hidden)]
    #[must_use]
    pub fn select_holder_at_work(&self, grant: &Grant) -> Option<String> {
        self.has_named_locks.then(|| holder::select_at_work(&self.settings.table, grant))
    }

    /// Creates a writer for a secondary sink at which the SDK has registered `grant`. See [`FenceWriter::beside`].
    #[must_use]
    pub fn writer(&self, grant: &Grant) -> MysqlWriter {
        FenceWriter::beside(self, grant)
    }

    /// A statement over the table of the settings, with its values.
    fn over(&self, sql: &str, values: &[Literal<'_>]) -> String {
        let suffix = if sql.contains("tenure_fence_leader_epoch") { "_leader_epoch" } else { "" };
        let quoted = format!("`{}{suffix}`", self.settings.table);
        fill(&sql.replace(&format!("tenure_fence{suffix}"), &quoted), values)
    }

    /// Returns whether the fence table exists. A table of another engine takes the statements and rolls nothing back.
    async fn check_table(&self) -> Result<bool, SinkError> {
        let table = Literal::Text(&self.settings.table);
        let query = fill(
            "SELECT engine FROM information_schema.tables WHERE table_schema = database() AND table_name = ?",
            &[table],
        );
        let Some(row) = ask(&self.pool, query).await? else { return Ok(false) };
        let engine: Option<String> = row.try_get(0).map_err(classify)?;
        match engine {
            Some(engine) if engine.eq_ignore_ascii_case("innodb") => Ok(true),
            other => Err(SinkError::Misconfigured(format!(
                "the fence table's engine is {other:?}: it must be InnoDB"
            ))),
        }
    }

    async fn open(
        &self,
        grant: &Grant,
        statements: &str,
    ) -> Result<(MysqlTransaction, Option<MySqlRow>), SinkError> {
        self.open_within(grant, self.settings.bounds(&grant.lease), statements, Opening::Query)
            .await
    }

    /// Runs `call`, which locks the fence, and ends a connection that keeps it waiting.
    async fn evicting<T>(
        &self,
        grant: &Grant,
        call: impl Future<Output = Result<T, SinkError>>,
    ) -> Result<T, SinkError> {
        let bounds = self.settings.bounds(&grant.lease);
        let patience = bounds.idle.min(bounds.statement / 2);
        let mut refusal = None;

        let result = tokio::select! {
            result = call => result,
            never = holder::evict(&self.pool, &self.settings.table, grant, patience, &mut refusal) => match never {},
        };
        result.map_err(|error| refusal.map_or(error, SinkError::transient))
    }

    async fn open_within(
        &self,
        grant: &Grant,
        bounds: Bounds,
        statements: &str,
        opening: Opening,
    ) -> Result<(MysqlTransaction, Option<MySqlRow>), SinkError> {
        let recorder = Recorder::new(grant, Role::Also);
        let statements = format!("{}; {statements}", sql::OPEN);
        MysqlTransaction::open(&self.pool, self.flavour, bounds, recorder, &statements, opening)
            .await
    }
}

fn leader_epoch(row: &MySqlRow) -> Option<StoredLeaderEpoch> {
    let next_offset = NextOffset::from_signed(row.try_get(0).ok()?).ok()?;
    Some(StoredLeaderEpoch::At { next_offset, leader_epoch: row.try_get(1).ok()? })
}

/// Asks one question outside of all writes.
async fn ask(pool: &Pool, query: String) -> Result<Option<MySqlRow>, SinkError> {
    let mut connection = pool.acquire().await?;
    let row = sqlx::raw_sql(AssertSqlSafe(query)).fetch_optional(&mut *connection).await;
    // Without autocommit the question has opened a transaction.
    sqlx::raw_sql("ROLLBACK").execute(&mut *connection).await.map_err(classify)?;
    row.map_err(classify)
}

/// Looks at the server once: what it is, and whether it takes writes and keeps them.
async fn look(pool: &Pool, flavour: Flavour) -> Result<Flavour, SinkError> {
    const LOOK: &str = "\
SELECT version(), CAST(@@global.read_only AS SIGNED), CAST(@@global.innodb_flush_log_at_trx_commit AS SIGNED)";

    let row = ask(pool, LOOK.to_owned()).await?;
    let row = row.ok_or_else(|| SinkError::transient("the server returned no version"))?;
    let column = |index| row.try_get::<i64, usize>(index).map_err(classify);
    let version: String = row.try_get(0).map_err(classify)?;
    if column(1)? != 0 {
        return Err(SinkError::Misconfigured(READ_ONLY.into()));
    }
    if column(2)? != 1 {
        tracing::warn!(
            version,
            "innodb_flush_log_at_trx_commit is not 1: a power cut may take a registration with it"
        );
    }
    Ok(match flavour {
        Flavour::Detect if version.to_ascii_lowercase().contains("mariadb") => Flavour::MariaDb,
        Flavour::Detect => Flavour::MySql,
        named @ (Flavour::MariaDb | Flavour::MySql) => named,
    })
}

impl FenceStore for MysqlSink {
    type Transaction = MysqlTransaction;

    fn name(&self) -> &str {
        &self.settings.name
    }

    fn takeover(&self) -> Takeover {
        Takeover::Bounded(self.settings.idle_in_transaction_timeout.max(TIMEOUT_MIN))
    }

    fn fencing(&self) -> Fencing {
        self.settings.fencing()
    }

    fn classify(&self, error: &(dyn std::error::Error + 'static)) -> Option<ErrorClass> {
        class_of(error)
    }

    async fn check_access(&self, grant: &Grant) -> Result<(), SinkError> {
        let table = &self.settings.table;
        let checks =
            [table, &format!("{table}_leader_epoch")].map(|table| sql::check_access(table));
        self.open(grant, &checks.join("; ")).await.map(drop)
    }

    async fn stored_leader_epoch(&self, grant: &Grant) -> Result<StoredLeaderEpoch, SinkError> {
        let read = self.over(sql::READ_LEADER_EPOCH, &[Literal::Text(grant.resource.as_str())]);
        let (_, row) = self.open(grant, &read).await?;

        self.stores_leader_epochs.store(true, Ordering::Relaxed);
        Ok(row.as_ref().and_then(leader_epoch).unwrap_or(StoredLeaderEpoch::Absent))
    }

    async fn raise(&self, grant: &Grant) -> Result<FenceRow, SinkError> {
        let resource = Literal::Text(grant.resource.as_str());
        let values =
            [resource, Literal::Number(grant.epoch.signed()), Literal::Text(grant.member.as_str())];
        let register = self.over(sql::REGISTER, &values);
        let read = self.over(sql::READ, &[resource]);
        let statements = format!("{register}; {read}");

        let (transaction, row) =
            self.evicting(grant, Box::pin(self.open(grant, &statements))).await?;
        transaction.commit_opening().await?;
        decode(
            &row.ok_or_else(|| SinkError::Misconfigured("the fence row was not written".into()))?,
        )
    }

    async fn read(&self, grant: &Grant) -> Result<Option<FenceRow>, SinkError> {
        let read = self.over(sql::READ, &[Literal::Text(grant.resource.as_str())]);
        self.open(grant, &read).await?.1.as_ref().map(decode).transpose()
    }

    async fn begin(
        &self,
        grant: &Grant,
    ) -> Result<(MysqlTransaction, Option<FenceRow>), SinkError> {
        let lock = self.over(sql::LOCK, &[Literal::Text(grant.resource.as_str())]);
        let holder = self.has_named_locks.then(|| holder::Holder {
            pool: self.pool.clone(),
            name: holder::lock_name(&self.settings.table, grant),
            lock_row: lock.clone(),
        });
        let bounds = match self.call {
            Some(call) => self.settings.bounds_of_call(&grant.lease, call),
            None => self.settings.bounds(&grant.lease),
        };

        let (transaction, row) =
            self.open_within(grant, bounds, &lock, Opening::Write { holder }).await?;
        Ok((transaction, row.as_ref().map(decode).transpose()?))
    }

    /// A commit that was lost on its way leaves its transaction open.
    async fn settle(&self, grant: &Grant, _sequence: u64) -> Result<Option<FenceRow>, SinkError> {
        Ok(self.evicting(grant, Box::pin(self.begin(grant))).await?.1)
    }

    async fn commit(
        &self,
        grant: &Grant,
        transaction: MysqlTransaction,
        row: &FenceRow,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        let values = [
            Literal::Number(next.signed()),
            Literal::Text(grant.resource.as_str()),
            Literal::Number(row.epoch.signed()),
            Literal::Number(row.sequence.cast_signed()),
        ];
        // In one piece: the second is not run when the first fails.
        let moving = format!("{}; {}", sql::CHECK, self.over(sql::MOVE, &values));

        let leader_epoch =
            grant.leader_epoch(next).map_or(Literal::Null, |epoch| Literal::Number(epoch.into()));
        let store = self.over(sql::STORE_LEADER_EPOCH, &[values[1], values[0], leader_epoch]);
        transaction
            .commit(moving, self.stores_leader_epochs.load(Ordering::Relaxed).then_some(store))
            .await
    }
}
