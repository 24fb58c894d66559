//! diesel-async, with deadpool or bb8.

mod error;

use std::error::Error;
use std::fmt;
use std::num::NonZeroU32;
use std::ops::{Deref, DerefMut};

use diesel::connection::CacheSize;
use diesel_async::pooled_connection::{PoolableConnection, bb8, deadpool};
use diesel_async::{
    AnsiTransactionManager as Manager, AsyncConnection, AsyncPgConnection, SimpleAsyncConnection,
    TransactionManager,
};
use tenure_sdk::sink::{BoxError, ENDED_BY_HANDLER, ErrorClass};
use tenure_sink_postgres::statements::CHECK_OPEN;

use crate::library::{Adapter, ServerError};

const IS_HELD: &str = "only the drop takes the connection";

/// A connection of Diesel with an open transaction. deadpool would keep that open, so a drop closes the connection.
pub struct DeadpoolTransaction(Option<deadpool::Object<AsyncPgConnection>>);

/// What both pools do in the same way.
macro_rules! connection_methods {
    () => {
        const HAS_PLAIN_COMMIT: bool = true;
        const HAS_SAFE_NESTING: bool = true;

        async fn execute(
            transaction: &mut Self::Transaction,
            script: &str,
        ) -> Result<(), BoxError> {
            execute(transaction, script).await
        }

        async fn commit(mut transaction: Self::Transaction) -> Result<(), BoxError> {
            Ok(Manager::commit_transaction(&mut *transaction).await?)
        }

        async fn rollback(mut transaction: Self::Transaction) -> Result<(), BoxError> {
            // A handler has ended Diesel's transaction, and may have sent `BEGIN`. The pool would lend that one out.
            let status = Manager::transaction_manager_status_mut(&mut *transaction);
            if matches!(status.transaction_depth(), Ok(None)) {
                return Ok(transaction.batch_execute("ROLLBACK").await?);
            }
            Ok(Manager::rollback_transaction(&mut *transaction).await?)
        }

        fn server_error(link: &(dyn Error + 'static)) -> Option<ServerError> {
            error::server_error(link)
        }

        fn classify(link: &(dyn Error + 'static)) -> Option<ErrorClass> {
            error::classify(link)
        }

        /// Diesel can only disable the cache, which then stays disabled for this connection.
        async fn forget_statements(transaction: &mut Self::Transaction) -> Result<(), BoxError> {
            transaction.set_prepared_statement_cache_size(CacheSize::Disabled);
            Ok(())
        }
    };
}

impl Adapter for deadpool::Pool<AsyncPgConnection> {
    type Transaction = DeadpoolTransaction;

    connection_methods!();

    #[allow(clippy::misnamed_getters, reason = "the size of deadpool counts only open connections")]
    fn size(&self) -> usize {
        self.status().max_size
    }

    async fn begin(&self) -> Result<Self::Transaction, BoxError> {
        let mut transaction = DeadpoolTransaction(Some(self.get().await?));
        Manager::begin_transaction(&mut *transaction).await?;
        Ok(transaction)
    }

    fn is_exhausted(&self) -> bool {
        let status = self.status();
        status.size == status.max_size && status.available == 0
    }

    fn close_idle(&self) {
        drop(self.retain(|_, _| false));
    }
}

impl Adapter for bb8::Pool<AsyncPgConnection> {
    type Transaction = bb8::PooledConnection<'static, AsyncPgConnection>;

    connection_methods!();

    fn size(&self) -> usize {
        self.config().max_size as usize
    }

    async fn begin(&self) -> Result<Self::Transaction, BoxError> {
        let mut transaction = self.get_owned().await?;
        Manager::begin_transaction(&mut *transaction).await?;
        Ok(transaction)
    }

    fn is_exhausted(&self) -> bool {
        let state = self.state();
        state.connections == self.config().max_size && state.idle_connections == 0
    }
}

async fn execute(connection: &mut AsyncPgConnection, script: &str) -> Result<(), BoxError> {
    if script.is_empty() {
        return Ok(connection.batch_execute(script).await?);
    }

    match Manager::transaction_manager_status_mut(connection).transaction_depth() {
        Ok(Some(NonZeroU32::MIN)) => Ok(connection.batch_execute(script).await?),
        Ok(None) => Err(format!("{ENDED_BY_HANDLER}: return an error instead").into()),
        // A handler's timeout has cancelled a nested transaction. Diesel's commit would only release that savepoint.
        Ok(Some(_)) | Err(_) => {
            connection.batch_execute(CHECK_OPEN).await?;
            Err("the handler has left its transaction, or cancelled a nested one: return an error instead".into())
        }
    }
}

impl Deref for DeadpoolTransaction {
    type Target = AsyncPgConnection;

    fn deref(&self) -> &AsyncPgConnection {
        self.0.as_ref().expect(IS_HELD)
    }
}

impl DerefMut for DeadpoolTransaction {
    fn deref_mut(&mut self) -> &mut AsyncPgConnection {
        self.0.as_mut().expect(IS_HELD)
    }
}

impl Drop for DeadpoolTransaction {
    fn drop(&mut self) {
        let unfinished = self.0.take_if(|connection| connection.is_broken());
        drop(unfinished.map(deadpool::Object::take));
    }
}

impl fmt::Debug for DeadpoolTransaction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("DeadpoolTransaction").finish_non_exhaustive()
    }
}
