//! One connection with an open transaction, bounded in time.

use std::sync::Arc;
use std::time::Duration;

use futures::TryStreamExt;
use sqlx::mysql::{MySqlArguments, MySqlRow, MySqlTransactionManager};
use sqlx::pool::PoolConnection;
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, Connection, Executor, MySql, MySqlConnection, Row};
use sqlx_core::transaction::TransactionManager;
use tenure_sdk::sink::{
    Activity, ENDED_BY_HANDLER, FenceRow, PendingStatements, Reconnect, Recorder, SinkError,
    answer_within,
};

use crate::error::{classify, is_read_only, of_fence};
use crate::holder::Holder;
use crate::pool::{self, Pool, SESSION_LIMITS};
use crate::settings::{Bounds, Flavour, IDLE_TIMEOUT};
use crate::{implicit_commit, sql};

/// What a call waits beyond the bound that the server keeps itself.
const ANSWER_GRACE: Duration = Duration::from_secs(1);

/// Longest wait for a rollback; after it the connection is closed, which the server takes as one.
const ROLLBACK_MAX: Duration = Duration::from_secs(2);

/// Undoes the `wait_timeout` that stands in for a bound inside the transaction.
const RESTORE: &str = "SET SESSION wait_timeout = DEFAULT";

pub(crate) const READ_ONLY: &str =
    "the server is read-only, as a replica is: connect to the primary";

/// Open transaction. Dropped, it is rolled back before the connection goes back to the pool.
///
/// Its first error rolls it back, and later calls fail. Do not run statements that commit implicitly, such as
/// `CREATE TABLE`: they commit the earlier writes without the offset, and the sink's commit is then refused.
#[derive(Debug)]
pub struct MysqlTransaction {
    /// Nothing once it has failed.
    connection: Option<PoolConnection<MySql>>,
    limit: Duration,
    flavour: Flavour,
    /// Whether the data was at fault.
    rejected: bool,
    /// Releases the named lock of a write, which outlives its transaction.
    unlock: String,
    recorder: Recorder,
    reconnect: Arc<Reconnect>,
    /// Whether a service calls a handler in it.
    is_call: bool,
    pending: Arc<PendingStatements>,
    /// The limit of the handler's statements.
    handler_limit: Duration,
    /// Restores the short limits, for the time in which no named lock leads a successor to this connection.
    before_unlock: String,
    /// Whether a handler has had a way to commit that the sink cannot refuse.
    is_exposed: bool,
    /// The result of [`MysqlTransaction::may_have_committed`], once it is known.
    has_ended: Option<bool>,
    access: Access,
    holder: Option<Box<Holder>>,
}

/// Whether [`MysqlTransaction::connection`] is available.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Access {
    Allowed,
    Withheld,
    /// It is withheld, and a handler has asked for it.
    Refused,
}

/// What a transaction is opened for.
pub(crate) enum Opening {
    /// The sink's own statements.
    Query,
    /// A write, which also takes the named lock if the server has such locks.
    Write { holder: Option<Holder> },
}

impl MysqlTransaction {
    /// Takes a connection, runs the first statements on it and then takes the named lock. Returns their last row.
    pub(crate) async fn open(
        pool: &Pool,
        flavour: Flavour,
        bounds: Bounds,
        recorder: Recorder,
        statements: &str,
        opening: Opening,
    ) -> Result<(Self, Option<MySqlRow>), SinkError> {
        let is_write = matches!(opening, Opening::Write { .. });
        let (connection, holder) = match opening {
            Opening::Query => (pool.acquire().await?, None),
            Opening::Write { holder } => (pool.acquire_for_write().await?, holder),
        };
        let name = holder.as_ref().map(|holder| &holder.name);
        let (lock, unlock) = name
            .map(|name| (format!("; DO GET_LOCK({name}, 0)"), format!("DO RELEASE_LOCK({name}); ")))
            .unwrap_or_default();
        let (limit, reconnect) = (bounds.statement + ANSWER_GRACE, Arc::clone(&pool.reconnect));
        let short = Bounds { idle: bounds.idle.min(IDLE_TIMEOUT), ..bounds };
        let before_unlock = bounds.response.map(|_| format!("{}; ", limits(flavour, short)));
        let before_unlock = before_unlock.unwrap_or_default();
        let mut transaction = Self {
            connection: Some(connection),
            limit,
            flavour,
            rejected: false,
            unlock,
            recorder,
            reconnect,
            is_call: bounds.response.is_some(),
            pending: Arc::default(),
            before_unlock,
            is_exposed: false,
            has_ended: None,
            access: Access::Allowed,
            holder: holder.map(Box::new),
            handler_limit: bounds.response.unwrap_or(limit),
        };
        let restore = bounds.response.map(|_| format!("; {SESSION_LIMITS}")).unwrap_or_default();

        // `read_only` does not stop an administrator's writes, so it is queried too. The isolation level can be set only
        // outside the empty transaction that sqlx has begun.
        let statements = format!(
            "ROLLBACK; {}; SELECT CAST(@@global.read_only AS CHAR); {statements}{lock}{restore}",
            limits(flavour, bounds)
        );
        let connection = transaction.open_connection()?;
        let call = async {
            if is_write {
                pool::begin(connection).await?;
            }
            sqlx::raw_sql(AssertSqlSafe(statements)).fetch_all(connection).await
        };
        let opened = pool.reconnect.unless_silent(answer_within(limit, call, of_fence)).await;
        match pool.reconnect.observe(opened).inspect_err(|error| pool.reconnect.note_refusal(error))
        {
            Ok(rows) if rows.first().is_some_and(is_off) => {
                Ok((transaction, rows.into_iter().skip(1).next_back()))
            }
            Err(error) if !is_read_only(&error) => Err(error),
            Ok(_) | Err(_) => {
                // New connections resolve the host name again. The idle ones probably lead to the same server.
                drop(Closing(transaction.connection.take()));
                while let Some(idle) = pool.inner.try_acquire() {
                    drop(idle.detach());
                }
                Err(SinkError::transient(READ_ONLY))
            }
        }
    }

    /// The connection itself, for everything else of the driver. The transaction must not be ended through it; after an
    /// error, which is for [`classify`], drop it. `begin` on it makes a savepoint.
    ///
    /// # Errors
    ///
    /// When the transaction has failed before, or when a service's messages share it. The service then calls the handler
    /// again, with a transaction for each message.
    pub fn connection(&mut self) -> Result<&mut MySqlConnection, SinkError> {
        // After a nested `begin` is cancelled, sqlx takes the `commit` of the enclosing savepoint for the transaction's,
        // which would commit the rows of the earlier messages.
        if self.access != Access::Allowed {
            self.access = Access::Refused;
            return Err(SinkError::transient(
                "the connection of a shared transaction is not available: the handler will be called again",
            ));
        }

        self.pending.note_raw_access();
        self.is_exposed = true;

        // sqlx has rolled back after a nested `begin` was cancelled. The next one would be a transaction of its own.
        let connection = self.open_connection()?;
        if !connection.is_in_transaction() {
            return Err(ended_by_sqlx());
        }
        Ok(connection)
    }

    /// Makes [`MysqlTransaction::connection`] fail.
    #[doc(hidden)]
    pub const fn withhold_connection(&mut self) {
        self.access = Access::Withheld;
    }

    /// Whether a handler has asked for a connection that was withheld.
    #[doc(hidden)]
    #[must_use]
    pub fn has_refused_connection(&self) -> bool {
        self.access == Access::Refused
    }

    /// Whether a handler has had a way to commit that the sink cannot refuse.
    #[doc(hidden)]
    #[must_use]
    pub const fn is_exposed(&self) -> bool {
        self.is_exposed
    }

    /// Whether [`MysqlTransaction::may_have_committed`] has returned true.
    #[doc(hidden)]
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.has_ended == Some(true)
    }

    /// Whether such a handler has ended the transaction. The transaction cannot commit afterwards.
    #[doc(hidden)]
    pub async fn may_have_committed(&mut self) -> bool {
        if let Some(connection) =
            self.connection.as_mut().filter(|_| self.is_exposed && self.has_ended.is_none())
        {
            let check = sqlx::raw_sql(sql::CHECK).execute(&mut **connection);
            let checked = answer_within(self.limit, check, of_fence).await;
            self.has_ended = Some(checked.is_err_and(|error| error.is_ended_by_handler()));
        }
        self.has_ended()
    }

    /// Fails if the connection is lost, and the handler may have met that without the sink's knowledge.
    #[doc(hidden)]
    pub async fn check_connection(&mut self) -> Result<(), SinkError> {
        // A handler's timeout has cancelled a nested `begin`. Once sqlx has sent its `ROLLBACK`, that looks like a commit.
        if Box::pin(self.has_only_queued_its_rollback()).await {
            drop(Closing(self.connection.take()));
        }

        // The error that has ended the transaction is recorded.
        let Some(connection) = &mut self.connection else { return Ok(()) };

        let _pending = self.pending.enter();
        let ping = async {
            match connection.ping().await {
                // The handler has not read this response, so the connection worked for as long as the handler used it.
                Err(sqlx::Error::Database(_)) => Ok(()),
                result => result,
            }
        };
        self.reconnect.observe(answer_within(self.handler_limit, ping, SinkError::transient).await)
    }

    /// Whether sqlx has left the transaction, but the server has not.
    async fn has_only_queued_its_rollback(&mut self) -> bool {
        let Some(connection) = &self.connection else { return false };
        let Some(holder) = &self.holder else { return false };
        if connection.is_in_transaction() || !connection.should_flush() {
            return false;
        }

        let probe = tokio::time::timeout(self.limit, holder.is_idle_in_its_transaction());
        matches!(probe.await, Ok(Ok(true)))
    }

    /// Reports whether a statement is waiting for its response.
    #[doc(hidden)]
    #[must_use]
    pub fn activity(&self) -> Arc<dyn Activity> {
        Arc::<PendingStatements>::clone(&self.pending)
    }

    fn open_connection(&mut self) -> Result<&mut MySqlConnection, SinkError> {
        let text = "the transaction has failed and was rolled back: begin another";
        match &mut self.connection {
            Some(connection) => Ok(connection),
            None if self.rejected => Err(SinkError::Rejected(text.into())),
            None => Err(SinkError::transient(text)),
        }
    }

    /// Runs one statement and returns the number of changed rows.
    ///
    /// # Errors
    ///
    /// As [`classify`]. The transaction is rolled back then.
    pub async fn execute(
        &mut self,
        query: Query<'_, MySql, MySqlArguments>,
    ) -> Result<u64, SinkError> {
        let query = self.admit(query).await?;
        let limit = self.handler_limit;
        let pending = Arc::clone(&self.pending);

        let _pending = pending.enter();
        let result = answer_within(limit, self.open_connection()?.execute(query), classify).await;
        Ok(self.noted(result).await?.rows_affected())
    }

    /// Runs one query and returns its rows.
    ///
    /// # Errors
    ///
    /// As [`MysqlTransaction::execute`].
    pub async fn fetch_all(
        &mut self,
        query: Query<'_, MySql, MySqlArguments>,
    ) -> Result<Vec<MySqlRow>, SinkError> {
        let query = self.admit(query).await?;
        let limit = self.handler_limit;
        let pending = Arc::clone(&self.pending);

        let _pending = pending.enter();
        let result = answer_within(limit, self.open_connection()?.fetch_all(query), classify).await;
        self.noted(result).await
    }

    async fn admit<'q>(
        &mut self,
        query: Query<'q, MySql, MySqlArguments>,
    ) -> Result<Query<'q, MySql, MySqlArguments>, SinkError> {
        let (query, is_opaque) = self.noted(implicit_commit::refuse(query)).await?;
        self.is_exposed |= is_opaque;
        Ok(query)
    }

    /// The server ends a statement, or all of it: which one is not left to the caller.
    async fn noted<T>(&mut self, result: Result<T, SinkError>) -> Result<T, SinkError> {
        if let Err(error) = &result {
            // A deadlock also ends the transaction, and a silent connection would not respond.
            if !matches!(error, SinkError::Transient { .. }) {
                self.may_have_committed().await;
            }

            self.rejected = matches!(error, SinkError::Rejected(_));
            self.roll_back();
        }
        self.recorder.record(self.reconnect.observe(result))
    }

    /// Runs the last statements, of which the last must change one row, then `more`, and sends COMMIT. After an error of
    /// that the connection is closed.
    pub(crate) async fn commit(
        mut self,
        statements: String,
        more: Option<String>,
    ) -> Result<(), SinkError> {
        let following_count = usize::from(more.is_some());
        let more = more.map(|more| format!("; {more}")).unwrap_or_default();
        let statements = format!("{}{}{statements}{more}", self.before_unlock, self.unlock);
        let (limit, reconnect) = (self.limit, Arc::clone(&self.reconnect));
        let pending = Arc::clone(&self.pending);
        let _pending = pending.enter();

        // The handler has ignored the error of the statement that found this.
        if self.has_ended() {
            return Err(ended_by_sqlx());
        }

        // At any other depth, sqlx's commit would send nothing, or only release a savepoint.
        let connection = self.open_connection()?;
        if MySqlTransactionManager::get_transaction_depth(connection) != 1 {
            return Err(ended_by_sqlx());
        }

        let call = sqlx::raw_sql(AssertSqlSafe(statements)).execute_many(connection).try_collect();
        let results = reconnect.unless_silent(answer_within(limit, call, of_fence)).await;
        let results: Vec<_> = self.reconnect.observe(results)?;
        let moved =
            results.iter().nth_back(following_count).map_or(0, |result| result.rows_affected());
        if moved != 1 {
            return Err(SinkError::Misconfigured(format!(
                "the offset's update touched {moved} rows under the lock: a trigger?"
            )));
        }
        let mut closing = Closing(self.connection.take());
        let call = MySqlTransactionManager::commit(closing.connection());
        let committed = reconnect.commit_unless_silent(answer_within(limit, call, classify)).await;
        self.reconnect.observe(committed).map_err(SinkError::in_doubt)?;
        match self.flavour {
            Flavour::Detect | Flavour::MariaDb => closing.keep(),
            Flavour::MySql => closing.end_with(RESTORE.to_owned()),
        }
        Ok(())
    }

    /// Commits what [`MysqlTransaction::open`] ran.
    pub(crate) async fn commit_opening(mut self) -> Result<(), SinkError> {
        let limit = self.limit;
        let call = sqlx::raw_sql("COMMIT").execute(self.open_connection()?);
        let committed = answer_within(limit, call, classify).await;
        self.reconnect.observe(committed).map(drop)
    }

    fn roll_back(&mut self) {
        let Some(connection) = self.connection.take() else { return };
        // A handler's named locks outlive the rollback. A server without the function releases them with the connection.
        let release = if self.is_call { "; DO RELEASE_ALL_LOCKS()" } else { "" };
        Closing(Some(connection)).end_with(match self.flavour {
            Flavour::Detect | Flavour::MariaDb => format!("{}ROLLBACK{release}", self.unlock),
            Flavour::MySql => format!("{}ROLLBACK; {RESTORE}{release}", self.unlock),
        });
    }
}

impl Drop for MysqlTransaction {
    fn drop(&mut self) {
        self.roll_back();
    }
}

fn ended_by_sqlx() -> SinkError {
    SinkError::Misconfigured(format!(
        "{ENDED_BY_HANDLER}: return the error of a nested `begin` that fails or is cancelled"
    ))
}

fn is_off(variable: &MySqlRow) -> bool {
    matches!(variable.try_get_unchecked::<&str, _>(0), Ok("0" | "OFF"))
}

fn limits(flavour: Flavour, Bounds { statement, idle, .. }: Bounds) -> String {
    let (statement, idle) = (statement.as_secs(), idle.as_secs());
    let more = match flavour {
        Flavour::Detect | Flavour::MariaDb => format!(
            "@@SESSION.idle_transaction_timeout = {idle}, @@SESSION.max_statement_time = {statement}"
        ),
        Flavour::MySql => format!("@@SESSION.wait_timeout = {idle}"),
    };
    format!("SET @@SESSION.innodb_lock_wait_timeout = {statement}, {more}")
}

pub(crate) fn decode(row: &MySqlRow) -> Result<FenceRow, SinkError> {
    let columns = || -> Result<_, sqlx::Error> {
        let holder: Vec<u8> = row.try_get(1)?;
        let holder = String::from_utf8_lossy(&holder).into_owned();
        let (epoch, next_offset) = (row.try_get(0)?, row.try_get(2)?);
        Ok(FenceRow::from_columns(epoch, holder, next_offset, row.try_get(3)?, row.try_get(4)?))
    };
    let differs =
        |error: sqlx::Error| SinkError::Misconfigured(format!("the fence table differs: {error}"));
    Ok(columns().map_err(differs)??)
}

/// Connection that is closed unless it is kept, so that none goes back to the pool inside a transaction.
struct Closing(Option<PoolConnection<MySql>>);

impl Closing {
    fn connection(&mut self) -> &mut MySqlConnection {
        self.0.as_mut().expect("taken only by keep and drop, which end it")
    }

    fn keep(mut self) {
        drop(self.0.take());
    }

    /// Gives the connection back after `statements`, in the background.
    fn end_with(mut self, statements: String) {
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        drop(runtime.spawn(async move {
            let call = async {
                sqlx::raw_sql(AssertSqlSafe(statements)).execute(self.connection()).await?;
                MySqlTransactionManager::rollback(self.connection()).await
            };
            match answer_within(ROLLBACK_MAX, call, classify).await {
                Ok(()) => self.keep(),
                Err(error) => {
                    tracing::debug!(%error, "connection closed: its transaction could not be ended");
                }
            }
        }));
    }
}

impl Drop for Closing {
    fn drop(&mut self) {
        if let Some(connection) = self.0.take() {
            drop(connection.detach());
        }
    }
}
