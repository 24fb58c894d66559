//! One connection with an open transaction, bounded in time.

use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use deadpool_postgres::{Client, Object, Pool};
use tenure_model::Epoch;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{
    Activity, PendingStatements, Reconnect, Recorder, Role, SinkError, answer_within,
};
use tokio_postgres::types::ToSql;
use tokio_postgres::{Error, Row, SimpleQueryMessage, ToStatement};

use crate::error::{classify, is_network, of_call};
use crate::settings::within_lease;
use crate::sqlstate::is_stale_session;
use crate::statements::{Columns, RELEASE_LOCKS, Rows, Statements, Watch};
use crate::{pool, sql};

/// Longest wait for a rollback; after it the connection is closed, which the server takes as one.
const ROLLBACK_MAX: Duration = Duration::from_secs(2);

/// Prepared statements per connection. A handler that generates SQL would add them without end.
const PREPARED_MAX: usize = 1000;

/// What calls the driver is boxed where it is written: an `async fn` is compiled by whoever awaits it, that is again with
/// each service.
pub(crate) type Boxed<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Open transaction. Dropped, it is rolled back before the connection goes back to the pool.
pub struct PgTransaction {
    client: Option<Client>,
    limit: Duration,
    epoch: Epoch,
    recorder: Recorder,
    reconnect: Arc<Reconnect>,
    opened_at: Instant,
    idle_max: Duration,
    /// Whether the session must not be reused.
    is_stale: AtomicBool,
    /// Whether the last statement failed because of its data.
    was_rejected: AtomicBool,
    /// Whether the server has statements to run before it would see a rollback.
    pub(crate) is_abandoned: AtomicBool,
    pub(crate) watch: Watch,
    pending: Arc<PendingStatements>,
}

impl std::fmt::Debug for PgTransaction {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PgTransaction").field("limit", &self.limit).finish_non_exhaustive()
    }
}

impl PgTransaction {
    /// Takes a connection for `grant`. There is no transaction yet.
    pub(crate) fn on<'a>(
        pool: &'a Pool,
        statements: &'a Statements,
        grant: &'a Grant,
    ) -> Boxed<'a, Result<Self, SinkError>> {
        Box::pin(async move {
            let settings = statements.settings();
            let client = pool::take(pool, statements.reconnect()).await?;

            Ok(Self {
                client: Some(client),
                limit: settings.answer_timeout(&grant.lease),
                epoch: grant.epoch,
                recorder: Recorder::new(grant, Role::Also),
                reconnect: Arc::clone(statements.reconnect()),
                opened_at: Instant::now(),
                idle_max: within_lease(&grant.lease, settings.idle_in_transaction_timeout),
                is_stale: AtomicBool::new(false),
                was_rejected: AtomicBool::new(false),
                is_abandoned: AtomicBool::new(false),
                watch: Watch::default(),
                pending: Arc::default(),
            })
        })
    }

    /// Runs calls over the fence and returns the last row.
    pub(crate) async fn call(&self, text: &str) -> Result<Columns, SinkError> {
        Ok(self.rows(text).await?.pop().unwrap_or_default())
    }

    /// As [`PgTransaction::call`], with all rows.
    pub(crate) fn rows<'a>(&'a self, text: &'a str) -> Boxed<'a, Result<Rows, SinkError>> {
        Box::pin(async move {
            let meaning = |error| self.failed(error, |error| of_call(error, self.epoch));
            let response = self.wait_for(self.pooled().simple_query(text), meaning).await?;
            Ok(response.iter().filter_map(columns).collect())
        })
    }

    /// As [`PgTransaction::rows`], for the first statements on the connection.
    pub(crate) fn open<'a>(&'a self, text: &'a str) -> Boxed<'a, Result<Rows, SinkError>> {
        Box::pin(async move {
            let call = pin!(self.pooled().simple_query(text));
            let response = self.reconnect.first_response(self.limit, call).await;
            let response = self.reconnect.observe(response.map_err(SinkError::transient))?;
            if response.as_ref().is_err_and(is_network) {
                self.reconnect.note_loss(self.opened_at.elapsed());
            }

            let meaning = |error| self.failed(error, |error| of_call(error, self.epoch));
            Ok(response.map_err(meaning)?.iter().filter_map(columns).collect())
        })
    }

    /// Sends `begin`, a statement that is a whole write, and COMMIT in one round trip.
    ///
    /// The statement checks the fence itself, so it is safe even if `begin` is cancelled.
    pub(crate) async fn write(
        self,
        begin: &str,
        statement: &str,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<(), SinkError> {
        let client = self.pooled();
        let write = async {
            let statement = client.prepare_cached(statement).await?;
            let (written, committed) = futures::join!(
                client.execute(&statement, parameters),
                client.batch_execute("COMMIT")
            );
            written.and(committed)
        };
        let pipeline = async { futures::join!(client.batch_execute(begin), write) };
        let responses = tokio::time::timeout(self.limit, pipeline).await;
        if responses.is_err() {
            self.reconnect.note_silence();
        }

        match responses.map_err(|elapsed| SinkError::Unknown(elapsed.into()))? {
            (_, Ok(())) => {
                self.keep();
                Ok(())
            }
            (Err(error), Err(_)) | (Ok(()), Err(error)) => {
                if error
                    .code()
                    .is_some_and(|code| [sql::FENCED, sql::OFFSET].contains(&code.code()))
                {
                    return Err(of_call(error, self.epoch));
                }
                Err(self.failed(error, classify).in_doubt())
            }
        }
    }

    /// Runs the last call and commits, in one trip: COMMIT is not run when the call is refused.
    pub(crate) async fn commit_after(self, call: &str) -> Result<Columns, SinkError> {
        let row = self.call(&format!("{call}; COMMIT")).await?;
        self.keep();
        Ok(row)
    }

    /// Forgets what concerns the transaction that has committed, once the next one has begun.
    pub(crate) fn restart(&mut self) {
        self.opened_at = Instant::now();
        self.was_rejected = AtomicBool::new(false);
        self.watch = Watch::default();
        self.pending = Arc::default();
    }

    /// Gives the connection back: no transaction is open on it.
    pub(crate) fn keep(mut self) {
        drop(self.client.take());
    }

    /// Runs one statement and returns the number of changed rows.
    ///
    /// # Errors
    ///
    /// As [`classify`]. Nothing is written unless the commit succeeds.
    pub async fn execute<T>(
        &self,
        statement: &T,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<u64, SinkError>
    where
        T: ?Sized + ToStatement,
    {
        self.watch
            .recover(&self.recorder, self.run(self.pooled().execute(statement, parameters)))
            .await
    }

    /// Runs one query and returns its rows.
    ///
    /// # Errors
    ///
    /// As [`PgTransaction::execute`].
    pub async fn query<T>(
        &self,
        statement: &T,
        parameters: &[&(dyn ToSql + Sync)],
    ) -> Result<Vec<Row>, SinkError>
    where
        T: ?Sized + ToStatement,
    {
        self.watch
            .recover(&self.recorder, self.run(self.pooled().query(statement, parameters)))
            .await
    }

    /// Prepares a statement, once per connection; behind a pooler, once per transaction.
    ///
    /// # Errors
    ///
    /// As [`PgTransaction::execute`].
    pub async fn prepare(&self, statement: &str) -> Result<tokio_postgres::Statement, SinkError> {
        self.recorder.record(self.watch.check_statement(statement))?;
        if self.pooled().statement_cache.size() >= PREPARED_MAX {
            self.forget_statements();
        }
        self.run(self.pooled().prepare_cached(statement)).await
    }

    /// The connection itself, for everything else of the driver. The transaction must not be ended through it; errors
    /// are for [`classify`].
    #[must_use]
    pub fn client(&self) -> &tokio_postgres::Client {
        self.pending.note_raw_access();
        self.watch.note_raw_access();
        self.pooled()
    }

    /// Fails if the connection is lost, and the handler may have met that without the sink's knowledge.
    #[doc(hidden)]
    pub fn check_connection(&self) -> Boxed<'_, Result<(), SinkError>> {
        Box::pin(async move {
            // The idle timeout may have closed it after the handler's last statement. Without raw access, a statement that
            // found it closed has been recorded.
            if self.pooled().is_closed() && !self.pending.is_waiting().await {
                return Ok(());
            }

            // An aborted transaction accepts the empty query.
            self.call("").await.map(drop)
        })
    }

    /// Reports whether a statement is waiting for its response.
    #[doc(hidden)]
    #[must_use]
    pub fn activity(&self) -> Arc<dyn Activity> {
        Arc::<PendingStatements>::clone(&self.pending)
    }

    /// Runs a statement of the handler.
    pub(crate) async fn run<T>(
        &self,
        statement: impl Future<Output = Result<T, Error>>,
    ) -> Result<T, SinkError> {
        self.watch.check()?;

        let started = Instant::now();
        let meaning = |error: Error| {
            if let Some(cause) = error.as_db_error() {
                self.watch.note(cause.code().code(), cause.message(), started.elapsed());
                self.watch.note_unrecorded(cause.code().code(), &self.recorder);
            }
            self.failed(error, classify)
        };
        let result = self.wait_for(statement, meaning).await;
        self.was_rejected.store(matches!(result, Err(SinkError::Rejected(_))), Ordering::Relaxed);
        self.recorder.record(result)
    }

    async fn wait_for<T>(
        &self,
        call: impl Future<Output = Result<T, Error>>,
        meaning: impl FnOnce(Error) -> SinkError,
    ) -> Result<T, SinkError> {
        let _pending = self.pending.enter();
        let limit = self.watch.response_max(self.limit);
        self.reconnect.observe(answer_within(limit, call, meaning).await)
    }

    /// Classifies an error by what happened earlier in the transaction, or else by `meaning`.
    fn failed(&self, error: Error, meaning: impl FnOnce(Error) -> SinkError) -> SinkError {
        if error
            .as_db_error()
            .is_some_and(|cause| is_stale_session(cause.code().code(), cause.routine()))
        {
            self.is_stale.store(true, Ordering::Relaxed);
        }

        let (code, age) = (error.code().map(|code| code.code()), self.opened_at.elapsed());
        let idle_max = self.watch.terms().map_or(self.idle_max, |terms| terms.idle_max);
        if code == Some("25P02") && self.was_rejected.load(Ordering::Relaxed) {
            SinkError::Rejected(Box::new(error))
        } else if code == Some("25P03") || error.is_closed() && age >= idle_max {
            SinkError::transient(format!(
                "connection closed {age:.1?} into the transaction; the server closes it after a pause of \
                 idle_in_transaction_timeout ({idle_max:.1?}): do slow work before begin, or raise that setting"
            ))
        } else {
            meaning(error)
        }
    }

    /// Drops the connection's cache of prepared statements.
    pub(crate) fn forget_statements(&self) {
        self.pooled().statement_cache.clear();
    }

    pub(crate) fn pooled(&self) -> &Client {
        self.client.as_ref().expect("taken only by keep and drop, which end it")
    }
}

impl Drop for PgTransaction {
    fn drop(&mut self) {
        let Some(client) = self.client.take() else { return };
        let ending = if *self.is_stale.get_mut() {
            sql::END_SESSION.to_owned()
        } else if self.watch.releases_locks() {
            format!("ROLLBACK; {RELEASE_LOCKS}")
        } else {
            "ROLLBACK".to_owned()
        };
        // A change of the schema can have invalidated them.
        client.statement_cache.clear();
        let mut closing = Closing(Some(client));
        if *self.is_abandoned.get_mut() {
            return;
        }
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };
        drop(runtime.spawn(async move {
            let Some(client) = &closing.0 else { return };
            let rollback = tokio::time::timeout(ROLLBACK_MAX, client.batch_execute(&ending));
            if let Ok(Ok(())) = rollback.await {
                drop(closing.0.take());
            }
        }));
    }
}

pub(crate) fn last_row(response: &[SimpleQueryMessage]) -> Columns {
    response.iter().rev().find_map(columns).unwrap_or_default()
}

fn columns(message: &SimpleQueryMessage) -> Option<Columns> {
    let SimpleQueryMessage::Row(row) = message else { return None };
    Some((0..row.len()).map(|at| row.get(at).map(str::to_owned)).collect())
}

/// Connection that is closed unless it is taken out, so that none goes back to the pool inside a transaction.
struct Closing(Option<Client>);

impl Drop for Closing {
    fn drop(&mut self) {
        if let Some(client) = self.0.take() {
            drop(Object::take(client));
        }
    }
}
