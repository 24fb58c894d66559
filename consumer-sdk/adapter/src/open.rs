//! A library's open transaction, from its `begin` to its commit or rollback, and bounded in time.

use std::error::Error;
use std::fmt;
use std::pin::pin;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures::future::{BoxFuture, FusedFuture, FutureExt};
use tenure_sdk::grant::Grant;
use tenure_sdk::model::Epoch;
use tenure_sdk::sink::{
    Activity, BoxError, Claim, PendingStatements, Reconnect, SinkError, answer_within,
};
use tenure_sink_postgres::sql::END_SESSION;
use tenure_sink_postgres::statements::{
    CHECK_FENCED, CHECK_OPEN, RELEASE_LOCKS, Rows, Statements, Watch, restoring_scripts,
};
use tokio::time::timeout;

use crate::error::{is_lost, of_call};
use crate::library::{Adapter, ServerError};

/// How long a `begin` on the application's pool continues, also after its caller has given up.
const BEGIN_MAX: Duration = Duration::from_secs(120);

/// The SQLSTATEs of a cancelled statement and of `lock_timeout`.
const TIMED_OUT: [&str; 2] = ["57014", "55P03"];

const IS_OPEN: &str = "only the commit and the drop take the transaction";

/// A transaction of the library `A`. Dropped, it is rolled back before the connection returns to its pool.
pub struct OpenTransaction<A: Adapter> {
    transaction: Option<A::Transaction>,
    epoch: Epoch,
    response_timeout: Duration,
    reconnect: Arc<Reconnect>,
    /// Whether the pool is the application's, which does not close a connection after a silence.
    is_borrowed: bool,
    /// Whether the connection must not return to the pool.
    is_stale: bool,
    pending: Arc<PendingStatements>,
    /// What the statements report their errors to.
    pub watch: Watch,
    /// Counts the connection toward the service's share of the pool.
    pub claim: Option<Arc<Claim>>,
    /// Whether a rollback empties the cache of prepared statements, which a change of the schema may have invalidated.
    pub forgets_at_rollback: bool,
}

impl<A: Adapter> OpenTransaction<A> {
    /// Waits for `begin`, which takes a connection and begins a transaction through the library.
    pub async fn begin(
        statements: &Statements,
        grant: &Grant,
        begin: BoxFuture<'static, Result<A::Transaction, SinkError>>,
    ) -> Result<Self, SinkError> {
        let settings = statements.settings();
        let reconnect = statements.reconnect();
        let is_borrowed = !statements.owns_connections();
        let mut open = Self {
            transaction: None,
            epoch: grant.epoch,
            response_timeout: settings.answer_timeout(&grant.lease),
            reconnect: Arc::clone(reconnect),
            is_borrowed,
            is_stale: false,
            pending: Arc::default(),
            watch: Watch::default(),
            claim: None,
            forgets_at_rollback: false,
        };
        let mut opening: BoxFuture<'_, Result<Self, SinkError>> = Box::pin(async move {
            open.transaction = Some(begin.await?);
            Ok(open)
        });

        // Cancelled during its BEGIN, sqlx returns an open transaction to the pool, in which the application's next
        // writes would be lost. A task finishes the call, and drops the transaction if no caller is left.
        if is_borrowed {
            let task = tokio::spawn(timeout(BEGIN_MAX, opening));
            opening = Box::pin(async {
                let finished = task.await.map_err(SinkError::transient)?;
                finished.map_err(SinkError::transient)?
            });
        }

        let response = reconnect.first_response(settings.connect_timeout, opening).await;
        response.map_err(SinkError::transient)?
    }

    /// Runs the first statements of a transaction without a handler.
    pub async fn start(&mut self, text: &str) -> Result<Rows, SinkError> {
        // READ WRITE is no part of the BEGIN: if that failed, sqlx would return a connection to a standby to the pool.
        let taken_at = Instant::now();
        let rows = self.run_script(&format!("SET TRANSACTION READ WRITE; {text}")).await;

        if self.is_stale {
            self.reconnect.note_loss(taken_at.elapsed());
        }
        rows
    }

    /// Runs the first statements of a handler's transaction, with its [protection](Statements::protection).
    pub async fn start_for_handler(
        &mut self,
        statements: &Statements,
        text: &str,
    ) -> Result<Rows, SinkError> {
        self.forget_if_pooled().await?;

        let protection = statements.protection();
        self.watch.is_protected = protection.is_some();
        let rows = self.start(&format!("{}{text}", protection.unwrap_or_default())).await;
        rows.inspect_err(|error| statements.note_failed_protection(error))
    }

    /// Runs Tenure's own statements.
    pub async fn run_script(&mut self, script: &str) -> Result<Rows, SinkError> {
        let bounds = self.bounds();
        let epoch = self.epoch;
        let transaction = self.transaction.as_mut().expect(IS_OPEN);

        let call = A::execute_for_rows(transaction, script).boxed();
        let rows = bounds.run(call, |error| of_call::<A>(error, epoch)).await;
        rows.inspect_err(|error| self.note_error(error))
    }

    /// As [`Driver::commit_with`](tenure_sink_postgres::Driver::commit_with).
    pub async fn commit_with(mut self, text: &str) -> Result<(), SinkError> {
        if !self.watch.is_protected {
            self.run_last(text).await?;
            return self.commit().await.map_err(SinkError::in_doubt);
        }

        // If the library's own commit failed, it would return a read-only session to the pool. So it only ends an empty
        // transaction.
        self.run_last(&format!("{text}; COMMIT AND CHAIN")).await.map_err(SinkError::in_doubt)?;
        drop(self.commit().await);
        Ok(())
    }

    /// As [`Driver::chain`](tenure_sink_postgres::Driver::chain).
    pub async fn chain(&mut self, text: &str) -> Result<(), SinkError> {
        self.run_last(text).await?;

        self.watch.restart();
        self.pending = Arc::default();
        Ok(())
    }

    /// Commits through the library.
    pub async fn commit(mut self) -> Result<(), SinkError> {
        let bounds = self.bounds();
        let epoch = self.epoch;
        let transaction = self.transaction.take().expect(IS_OPEN);
        bounds.run(A::commit(transaction).boxed(), |error| of_call::<A>(error, epoch)).await
    }

    /// Fails if the connection is lost, and the handler may have met that without Tenure's knowledge.
    pub async fn check_connection(&mut self) -> Result<(), SinkError> {
        // An aborted transaction accepts the empty query.
        self.run_script("").await.err().filter(is_lost).map_or(Ok(()), Err)
    }

    /// Notes whether `error` requires another connection.
    pub fn note_error(&mut self, error: &(dyn Error + 'static)) {
        self.is_stale |= ServerError::find::<A>(error).is_some_and(|cause| cause.is_stale());
    }

    /// Reports whether a statement is waiting for its response.
    #[must_use]
    pub fn activity(&self) -> Arc<dyn Activity> {
        Arc::<PendingStatements>::clone(&self.pending)
    }

    /// Lends the library's transaction to a handler. Some libraries, such as SeaORM, run statements through it.
    pub fn lend(&self) -> &A::Transaction {
        self.note_raw_access();
        self.transaction.as_ref().expect(IS_OPEN)
    }

    /// As [`OpenTransaction::lend`], mutably.
    pub fn lend_mut(&mut self) -> &mut A::Transaction {
        self.note_raw_access();
        self.for_statement().0
    }

    /// The library's transaction and the watch, for a statement that Tenure sends on behalf of a handler.
    pub fn for_statement(&mut self) -> (&mut A::Transaction, &Watch) {
        let transaction = self.transaction.as_mut().expect(IS_OPEN);
        if A::end_if_left(transaction) {
            self.watch.note_end();
        }
        (transaction, &self.watch)
    }

    /// The bounds of the next call.
    #[must_use]
    pub fn bounds(&self) -> Bounds {
        Bounds {
            limit: self.watch.response_max(self.response_timeout),
            reconnect: Arc::clone(&self.reconnect),
            pending: Arc::clone(&self.pending),
        }
    }

    fn note_raw_access(&self) {
        self.pending.note_raw_access();
        self.watch.note_raw_access();
    }

    /// Behind a pooler, the next transaction of this connection runs in another session.
    async fn forget_if_pooled(&mut self) -> Result<(), SinkError> {
        if !self.reconnect.has_pooler() {
            return Ok(());
        }

        let bounds = self.bounds();
        let epoch = self.epoch;
        let transaction = self.transaction.as_mut().expect(IS_OPEN);
        let call = A::forget_statements(transaction).boxed();
        bounds.run(call, |error| of_call::<A>(error, epoch)).await
    }

    /// Runs the script that follows the handlers.
    async fn run_last(&mut self, text: &str) -> Result<(), SinkError> {
        let script = async {
            self.forget_if_pooled().await?;
            self.run_script(text).await
        };
        let Err(error) = script.await else { return Ok(()) };
        Err(self.inspect_refused(error).await)
    }

    /// Replaces the `error` of that script if a handler has ended the transaction.
    ///
    /// sqlx fails the script with the unread error of a dropped statement, and does not send it.
    async fn inspect_refused(&mut self, error: SinkError) -> SinkError {
        // A `COMMIT` that fails, as at a serialization failure, also leaves no transaction.
        let is_timeout =
            ServerError::find::<A>(&error).is_some_and(|cause| TIMED_OUT.contains(&&*cause.code));
        let is_of_statement =
            is_timeout || matches!(error, SinkError::Rejected(_) | SinkError::Misconfigured(_));
        if !is_of_statement || error.is_ended_by_handler() || !self.watch.is_exposed() {
            return error;
        }

        for check in [CHECK_OPEN, CHECK_FENCED] {
            if let Err(ended) = self.run_script(check).await
                && ended.is_ended_by_handler()
            {
                return ended;
            }
        }
        error
    }
}

impl<A: Adapter> Drop for OpenTransaction<A> {
    fn drop(&mut self) {
        let Some(transaction) = self.transaction.take() else { return };
        let Ok(runtime) = tokio::runtime::Handle::try_current() else { return };

        let cleanup = Cleanup {
            is_protected: self.watch.is_protected,
            is_stale: self.is_stale,
            forgets_statements: self.forgets_at_rollback || self.reconnect.has_pooler(),
            releases_locks: self.watch.releases_locks(),
        };
        let must_finish = cleanup.is_protected && self.is_borrowed;
        let mut rollback = roll_back::<A>(transaction, cleanup).boxed().fuse();
        let bounds =
            Bounds { limit: self.response_timeout, pending: Arc::default(), ..self.bounds() };
        let claim = self.claim.take();

        drop(runtime.spawn(async move {
            drop(bounds.run(&mut rollback, SinkError::transient).await);
            drop(claim);

            // A statement outlasts the limit. The application would get a read-only session when that statement ends.
            if must_finish && !rollback.is_terminated() {
                drop(rollback.await);
            }
        }));
    }
}

impl<A: Adapter> fmt::Debug for OpenTransaction<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OpenTransaction").field("epoch", &self.epoch).finish_non_exhaustive()
    }
}

/// What a call of the library needs while it borrows the transaction.
#[derive(Debug)]
pub struct Bounds {
    limit: Duration,
    reconnect: Arc<Reconnect>,
    pending: Arc<PendingStatements>,
}

impl Bounds {
    /// Waits for `call`, whose error has the given `meaning`. A timeout counts as a silent connection.
    pub async fn run<T, E>(
        self,
        call: impl Future<Output = Result<T, E>>,
        meaning: impl FnOnce(E) -> SinkError,
    ) -> Result<T, SinkError> {
        let _pending = self.pending.enter();
        // The connection of a commit returns to its pool when this is dropped, which must be after a silence is noted.
        let mut call = pin!(call);
        self.reconnect.observe(answer_within(self.limit, &mut call, meaning).await)
    }
}

/// What a connection needs before it returns to its pool.
#[derive(Clone, Copy)]
struct Cleanup {
    is_protected: bool,
    is_stale: bool,
    forgets_statements: bool,
    releases_locks: bool,
}

async fn roll_back<A: Adapter>(
    mut transaction: A::Transaction,
    cleanup: Cleanup,
) -> Result<(), BoxError> {
    if cleanup.is_protected {
        for script in restoring_scripts() {
            if A::execute(&mut transaction, script).await.is_ok() {
                break;
            }
        }
    }

    // The pool would lend a connection to a standby, or with an outdated plan, again and again.
    if cleanup.is_stale {
        return A::execute(&mut transaction, END_SESSION).await;
    }

    // sqlx fails the first attempt with the error of an interrupted statement.
    if cleanup.forgets_statements && A::forget_statements(&mut transaction).await.is_err() {
        drop(A::forget_statements(&mut transaction).await);
    }
    if cleanup.releases_locks {
        // The library expects a transaction to roll back.
        drop(A::execute(&mut transaction, &format!("ROLLBACK; BEGIN; {RELEASE_LOCKS}")).await);
    }
    A::rollback(transaction).await
}
