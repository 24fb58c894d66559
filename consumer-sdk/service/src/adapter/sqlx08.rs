//! sqlx 0.8.

use std::error::Error;

use futures::future::{BoxFuture, FutureExt};
use sqlx08::error::DatabaseError;
use sqlx08::postgres::PgDatabaseError;
use sqlx08::{Acquire, Connection, Executor, PgConnection, PgPool, PgTransaction, Postgres};
use tenure_sdk::sink::{BoxError, ErrorClass};
use tenure_sink_postgres::statements::end_unfenced_session;

use super::library::{Adapter, ServerError};
use super::transaction::Tx;

impl Adapter for PgPool {
    type Transaction = PgTransaction<'static>;

    const HAS_PLAIN_COMMIT: bool = true;

    fn size(&self) -> usize {
        self.options().get_max_connections() as usize
    }

    async fn begin(&self) -> Result<Self::Transaction, BoxError> {
        Ok(Self::begin(self).await?)
    }

    async fn execute(transaction: &mut Self::Transaction, script: &str) -> Result<(), BoxError> {
        transaction.as_mut().execute(script).await?;
        Ok(())
    }

    async fn commit(transaction: Self::Transaction) -> Result<(), BoxError> {
        Ok(transaction.commit().await?)
    }

    async fn rollback(transaction: Self::Transaction) -> Result<(), BoxError> {
        Ok(transaction.rollback().await?)
    }

    fn server_error(link: &(dyn Error + 'static)) -> Option<ServerError> {
        let error: &PgDatabaseError = match link.downcast_ref::<Box<dyn DatabaseError>>() {
            Some(boxed) => boxed.try_downcast_ref()?,
            None => link.downcast_ref()?,
        };
        Some(
            ServerError::new(error.code(), error.message(), error.detail())
                .with_routine(error.routine()),
        )
    }

    fn classify(link: &(dyn Error + 'static)) -> Option<ErrorClass> {
        ErrorClass::of_sqlx_message(link)
    }

    fn is_exhausted(&self) -> bool {
        self.size() == self.options().get_max_connections() && self.num_idle() == 0
    }

    fn close_idle(&self) {
        while let Some(idle) = self.try_acquire() {
            drop(idle.detach());
        }
    }

    async fn forget_statements(transaction: &mut Self::Transaction) -> Result<(), BoxError> {
        Ok(transaction.clear_cached_statements().await?)
    }

    fn before_use(transaction: &mut Self::Transaction) {
        if !transaction.is_in_transaction() {
            // Only this method queues a statement before it first waits.
            drop(transaction.begin_with(end_unfenced_session()).now_or_never());
        }
    }
}

impl<'t> Acquire<'t> for &'t mut Tx<PgPool> {
    type Database = Postgres;
    type Connection = &'t mut PgConnection;

    fn acquire(self) -> BoxFuture<'t, sqlx08::Result<Self::Connection>> {
        Acquire::acquire(&mut **self)
    }

    fn begin(self) -> BoxFuture<'t, sqlx08::Result<PgTransaction<'t>>> {
        Acquire::begin(&mut **self)
    }
}
