//! One connection with an open transaction, bounded in time.

use std::ops::{Deref, DerefMut};
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, FutureExt};
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use sqlx::{AssertSqlSafe, Connection, Execute, PgConnection, PgTransaction, Postgres, Row};
use tenure_model::Epoch;
use tenure_sdk::sink::{
    Activity, Claim, PendingStatements, Reconnect, Recorder, SinkError, answer_within, is_timeout,
};
use tenure_sink_postgres::statements::{
    Columns, RELEASE_LOCKS, Rows, Watch, end_unfenced_session, restoring_scripts,
};

use crate::error::{classify, is_unread_response, of_call, server_error};

/// Open transaction of sqlx's own, so that a `begin` of the caller's inside it is a savepoint. Dropped, it is rolled back
/// before the connection goes back to the pool.
///
/// Pass `tx` to a function that takes `&mut PgTransaction`, `&mut PgConnection` or `impl Acquire`. As with sqlx's own
/// transaction, the executor of a query is `tx.as_mut()`.
#[derive(Debug)]
pub struct SqlxTransaction {
    transaction: Option<PgTransaction<'static>>,
    /// Counts the connection toward a service's share of the pool.
    pub(crate) claim: Option<Arc<Claim>>,
    /// Whether the pool is the application's, which does not close a connection after a silence.
    pub(crate) is_borrowed: bool,
    limit: Duration,
    recorder: Recorder,
    reconnect: Arc<Reconnect>,
    pub(crate) watch: Watch,
    pending: Arc<PendingStatements>,
}

impl SqlxTransaction {
    pub(crate) fn new(
        transaction: PgTransaction<'static>,
        limit: Duration,
        recorder: Recorder,
        reconnect: Arc<Reconnect>,
    ) -> Self {
        Self {
            transaction: Some(transaction),
            claim: None,
            is_borrowed: false,
            limit,
            recorder,
            reconnect,
            watch: Watch::default(),
            pending: Arc::default(),
        }
    }

    /// Runs one statement and returns the number of changed rows.
    ///
    /// Unlike a statement on [`SqlxTransaction::connection`], it times out on a dead network, and the consumer learns of
    /// its error even if the handler ignores it.
    ///
    /// # Errors
    ///
    /// As [`classify`].
    pub async fn execute(
        &mut self,
        query: Query<'_, Postgres, PgArguments>,
    ) -> Result<u64, SinkError> {
        let query = self.recorder.record(checked(query, &self.watch))?;
        self.watch.check()?;

        let _pending = self.pending.enter();
        let limit = self.watch.response_max(self.limit);
        let connection = open_for_handler(&mut self.transaction, &self.watch).as_mut();
        let meaning = noting(&self.watch, &self.recorder);
        let statement = answer_within(limit, query.execute(connection), meaning);
        let result = self.watch.recover(&self.recorder, statement).await;
        Ok(self.recorder.record(self.reconnect.observe(result))?.rows_affected())
    }

    /// As [`SqlxTransaction::execute`], for a query that returns rows.
    ///
    /// # Errors
    ///
    /// As [`classify`].
    pub async fn fetch_all(
        &mut self,
        query: Query<'_, Postgres, PgArguments>,
    ) -> Result<Vec<PgRow>, SinkError> {
        let query = self.recorder.record(checked(query, &self.watch))?;
        self.watch.check()?;

        let _pending = self.pending.enter();
        let limit = self.watch.response_max(self.limit);
        let connection = open_for_handler(&mut self.transaction, &self.watch).as_mut();
        let meaning = noting(&self.watch, &self.recorder);
        let statement = answer_within(limit, query.fetch_all(connection), meaning);
        let result = self.watch.recover(&self.recorder, statement).await;
        self.recorder.record(self.reconnect.observe(result))
    }

    /// The connection inside the transaction, for any statement of sqlx; errors are for [`classify`].
    ///
    /// `begin` on it makes a savepoint. The transaction itself must not be ended through it: its commit is then refused.
    pub fn connection(&mut self) -> &mut PgConnection {
        self
    }

    /// Fails if the connection is lost, and the handler may have met that without the sink's knowledge.
    #[doc(hidden)]
    pub async fn check_connection(&mut self) -> Result<(), SinkError> {
        let _pending = self.pending.enter();
        let limit = self.watch.response_max(self.limit);
        let ping = async {
            match open(&mut self.transaction).ping().await {
                Err(error) if is_unread_response(&error) => Ok(()),
                result => result,
            }
        };
        self.reconnect.observe(answer_within(limit, ping, SinkError::transient).await)
    }

    /// Reports whether a statement is waiting for its response.
    #[doc(hidden)]
    #[must_use]
    pub fn activity(&self) -> Arc<dyn Activity> {
        Arc::<PendingStatements>::clone(&self.pending)
    }

    /// Runs calls over the fence for a writer of the epoch `ours`; returns all rows.
    pub(crate) async fn call(&mut self, text: String, ours: Epoch) -> Result<Rows, SinkError> {
        let _pending = self.pending.enter();
        let limit = self.watch.response_max(self.limit);
        // Texts of the sink, over a table whose name the settings have let through.
        let call = sqlx::raw_sql(AssertSqlSafe(text)).fetch_all(open(&mut self.transaction));
        let rows = answer_within(limit, call, |error| of_call(error, ours)).await;
        self.reconnect.observe(rows)?.iter().map(decode).collect()
    }

    /// Drops the connection's cache of prepared statements.
    pub(crate) async fn forget_statements(&mut self, ours: Epoch) -> Result<(), SinkError> {
        let clear = open(&mut self.transaction).clear_cached_statements();
        // It also reads the responses that a handler has left unread, which may show that the transaction has ended.
        let cleared = answer_within(self.limit, clear, |error| of_call(error, ours)).await;
        self.reconnect.observe(cleared)
    }

    /// Forgets what concerns the transaction that has committed, once the next one has begun.
    pub(crate) fn restart(&mut self) {
        self.watch.restart();
        self.pending = Arc::default();
    }

    pub(crate) async fn commit(mut self) -> Result<(), SinkError> {
        let transaction = self.transaction.take().expect("taken only by commit and drop");
        // The connection returns to the pool when this is dropped, which must be after a silence is noted.
        let mut commit = pin!(transaction.commit());
        let limit = self.watch.response_max(self.limit);
        self.reconnect.observe(answer_within(limit, &mut commit, classify).await)
    }
}

impl Deref for SqlxTransaction {
    type Target = PgTransaction<'static>;

    fn deref(&self) -> &Self::Target {
        self.transaction.as_ref().expect("taken only by commit and drop")
    }
}

impl DerefMut for SqlxTransaction {
    fn deref_mut(&mut self) -> &mut Self::Target {
        self.pending.note_raw_access();
        self.watch.note_raw_access();
        open_for_handler(&mut self.transaction, &self.watch)
    }
}

impl<'t> sqlx::Acquire<'t> for &'t mut SqlxTransaction {
    type Database = Postgres;
    type Connection = &'t mut PgConnection;

    fn acquire(self) -> BoxFuture<'t, sqlx::Result<Self::Connection>> {
        sqlx::Acquire::acquire(&mut **self)
    }

    fn begin(self) -> BoxFuture<'t, sqlx::Result<PgTransaction<'t>>> {
        sqlx::Acquire::begin(&mut **self)
    }
}

/// Drops the prepared statements before the rollback: one that a change of the schema invalidated would fail forever.
impl Drop for SqlxTransaction {
    fn drop(&mut self) {
        let Some(mut transaction) = self.transaction.take() else { return };
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };

        let limit = self.limit;
        let reconnect = Arc::clone(&self.reconnect);
        let claim = self.claim.take();
        let watch = std::mem::take(&mut self.watch);
        let must_finish = watch.is_protected && self.is_borrowed;

        drop(runtime.spawn(async move {
            let mut cleanup = pin!(clean_up(&mut transaction, &watch));
            let cleaned = reconnect.observe(answer_within(limit, &mut cleanup, classify).await);
            drop(claim);

            // A statement outlasts the limit. The application would get a read-only session when that statement ends.
            if must_finish && cleaned.as_ref().is_err_and(is_timeout) {
                drop(cleanup.await);
            }
        }));
    }
}

/// Prepares the connection for the rollback that sqlx sends when the transaction is dropped.
async fn clean_up(connection: &mut PgConnection, watch: &Watch) -> sqlx::Result<()> {
    if watch.is_protected {
        for script in restoring_scripts() {
            if sqlx::raw_sql(script).execute(&mut *connection).await.is_ok() {
                break;
            }
        }
    }

    // The pool would wait for an interrupted statement without a timeout. Its error is of no interest.
    drop(connection.ping().await);
    drop(connection.clear_cached_statements().await);

    if watch.releases_locks() {
        // sqlx expects a transaction to roll back.
        let text = AssertSqlSafe(format!("ROLLBACK; BEGIN; {RELEASE_LOCKS}"));
        drop(sqlx::raw_sql(text).execute(&mut *connection).await);
    }

    // After a failed nested `begin`, sqlx sends no further rollback, although the session may have a new transaction.
    if !connection.is_in_transaction() {
        sqlx::raw_sql("ROLLBACK").execute(connection).await?;
    }
    Ok(())
}

fn open<'t>(transaction: &'t mut Option<PgTransaction<'static>>) -> &'t mut PgConnection {
    transaction.as_mut().expect("taken only by commit and drop")
}

fn open_for_handler<'t>(
    transaction: &'t mut Option<PgTransaction<'static>>,
    watch: &Watch,
) -> &'t mut PgTransaction<'static> {
    let transaction = transaction.as_mut().expect("taken only by commit and drop");
    if !transaction.is_in_transaction() {
        watch.note_end();
        // Only this method queues a statement before it first waits.
        drop(transaction.begin_with(end_unfenced_session()).now_or_never());
    }
    transaction
}

/// Classifies the error of a statement that starts now, and notes it in `watch`.
fn noting(watch: &Watch, recorder: &Recorder) -> impl FnOnce(sqlx::Error) -> SinkError {
    let started = Instant::now();
    move |error| {
        if let Some(cause) = server_error(&error) {
            watch.note(cause.code(), cause.message(), started.elapsed());
            watch.note_unrecorded(cause.code(), recorder);
        }
        classify(error)
    }
}

/// Returns `query` unless it ends the transaction.
fn checked<'q>(
    mut query: Query<'q, Postgres, PgArguments>,
    watch: &Watch,
) -> Result<Query<'q, Postgres, PgArguments>, SinkError> {
    // Reading the text consumes the query.
    let is_persistent = Execute::persistent(&query);
    let arguments = query.take_arguments().map_err(|error| classify(sqlx::Error::Encode(error)))?;
    let sql = query.sql();

    watch.check_statement(sql.as_str())?;
    Ok(sqlx::query_with(sql, arguments.unwrap_or_default()).persistent(is_persistent))
}

pub(crate) fn decode(row: &PgRow) -> Result<Columns, SinkError> {
    (0..row.len()).map(|at| row.try_get_unchecked(at).map_err(classify)).collect()
}
