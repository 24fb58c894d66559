//! The transaction that the sink gives a handler.

use std::ops::{Deref, DerefMut};
use std::time::Instant;

use futures::future::BoxFuture;
use sqlx::postgres::{PgArguments, PgRow};
use sqlx::query::Query;
use sqlx::{Execute, PgConnection, PgPool, PgTransaction, Postgres};
use tenure_adapter::OpenTransaction;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::{Recorder, Role, SinkError};
use tenure_sink_postgres::statements::Watch;

use crate::error::{classify, server_error};

/// Open transaction of sqlx's own, so that a `begin` of the caller's inside it is a savepoint. Dropped, it is rolled back
/// before the connection goes back to the pool.
///
/// Pass `tx` to a function that takes `&mut PgTransaction`, `&mut PgConnection` or `impl Acquire`. As with sqlx's own
/// transaction, the executor of a query is `tx.as_mut()`.
#[derive(Debug)]
pub struct SqlxTransaction {
    /// For a service. Not part of the public API.
    #[doc(hidden)]
    pub open: OpenTransaction<PgPool>,
    recorder: Recorder,
}

impl SqlxTransaction {
    pub(crate) fn new(open: OpenTransaction<PgPool>, grant: &Grant) -> Self {
        Self { open, recorder: Recorder::new(grant, Role::Also) }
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
        let query = self.recorder.record(checked(query, &self.open.watch))?;
        self.open.watch.check()?;

        let bounds = self.open.bounds();
        let (transaction, watch) = self.open.for_statement();
        let meaning = noting(watch, &self.recorder);
        let statement = bounds.run(query.execute(transaction.as_mut()), meaning);
        let result = watch.recover(&self.recorder, statement).await;
        Ok(self.recorder.record(result)?.rows_affected())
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
        let query = self.recorder.record(checked(query, &self.open.watch))?;
        self.open.watch.check()?;

        let bounds = self.open.bounds();
        let (transaction, watch) = self.open.for_statement();
        let meaning = noting(watch, &self.recorder);
        let statement = bounds.run(query.fetch_all(transaction.as_mut()), meaning);
        let result = watch.recover(&self.recorder, statement).await;
        self.recorder.record(result)
    }

    /// The connection inside the transaction, for any statement of sqlx; errors are for [`classify`].
    ///
    /// `begin` on it makes a savepoint. The transaction itself must not be ended through it: its commit is then refused.
    pub fn connection(&mut self) -> &mut PgConnection {
        self
    }
}

impl Deref for SqlxTransaction {
    type Target = PgTransaction<'static>;

    fn deref(&self) -> &Self::Target {
        self.open.lend()
    }
}

impl DerefMut for SqlxTransaction {
    fn deref_mut(&mut self) -> &mut Self::Target {
        self.open.lend_mut()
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
