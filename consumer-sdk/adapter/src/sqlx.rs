//! sqlx 0.8 and 0.9.

/// The adapter for the crate `$sqlx`, to which `$text` passes a script.
macro_rules! adapter {
    ($sqlx:ident, $text:path) => {
        use std::error::Error;

        use futures::future::FutureExt;
        use tenure_sdk::sink::rows::Rows;
        use tenure_sdk::sink::{BoxError, ErrorClass};
        use tenure_sink_postgres::statements::{SELECT_OWN_PROCESS, end_unfenced_session};
        use $sqlx::error::DatabaseError;
        use $sqlx::postgres::{PgDatabaseError, PgRow};
        use $sqlx::{ConnectOptions, Connection, Executor, PgPool, PgTransaction, Row};

        use crate::library::{Adapter, ServerError};

        impl Adapter for PgPool {
            type Transaction = PgTransaction<'static>;

            const HAS_PLAIN_COMMIT: bool = true;

            fn size(&self) -> usize {
                self.options().get_max_connections() as usize
            }

            async fn begin(&self) -> Result<Self::Transaction, BoxError> {
                Ok(Self::begin(self).await?)
            }

            async fn execute(
                transaction: &mut Self::Transaction,
                script: &str,
            ) -> Result<(), BoxError> {
                transaction.as_mut().execute($text(script)).await?;
                Ok(())
            }

            async fn execute_for_rows(
                transaction: &mut Self::Transaction,
                script: &str,
            ) -> Result<Rows, BoxError> {
                let rows = transaction.as_mut().fetch_all($text(script)).await?;
                let columns =
                    |row: &PgRow| (0..row.len()).map(|at| row.try_get_unchecked(at)).collect();
                Ok(rows.iter().map(columns).collect::<$sqlx::Result<Rows>>()?)
            }

            async fn commit(transaction: Self::Transaction) -> Result<(), BoxError> {
                Ok(transaction.commit().await?)
            }

            async fn rollback(mut transaction: Self::Transaction) -> Result<(), BoxError> {
                // After a failed nested `begin`, sqlx sends no further rollback, although the session may have a new transaction.
                if !transaction.is_in_transaction() {
                    return <Self as Adapter>::execute(&mut transaction, "ROLLBACK").await;
                }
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

            #[allow(clippy::wildcard_enum_match_arm, reason = "the enum is not exhaustive")]
            fn classify(link: &(dyn Error + 'static)) -> Option<ErrorClass> {
                use $sqlx::Error::{ColumnDecode, Database, Decode, Encode, RowNotFound};

                ErrorClass::of_sqlx_message(link).or_else(|| match link.downcast_ref()? {
                    // Its source is the server's error.
                    Database(_) => None,
                    Encode(_) | Decode(_) | ColumnDecode { .. } | RowNotFound => {
                        Some(ErrorClass::Data)
                    }
                    _ => Some(ErrorClass::Misconfigured),
                })
            }

            fn is_exhausted(&self) -> bool {
                self.size() == self.options().get_max_connections() && self.num_idle() == 0
            }

            fn close_idle(&self) {
                while let Some(idle) = self.try_acquire() {
                    drop(idle.detach());
                }
            }

            async fn forget_statements(
                transaction: &mut Self::Transaction,
            ) -> Result<(), BoxError> {
                Ok(transaction.clear_cached_statements().await?)
            }

            async fn closed_process(&self) -> Option<i32> {
                let mut connection = self.connect_options().connect().await.ok()?;
                let rows = connection.fetch_all(SELECT_OWN_PROCESS).await;

                connection.close().await.ok()?;
                rows.ok()?.first()?.try_get(0).ok()
            }

            fn end_if_left(transaction: &mut Self::Transaction) -> bool {
                let has_left = !transaction.is_in_transaction();
                if has_left {
                    // Only this method queues a statement before it first waits.
                    drop(transaction.begin_with(end_unfenced_session()).now_or_never());
                }
                has_left
            }
        }
    };
}

#[cfg(feature = "sqlx-0_8")]
mod v0_8 {
    adapter!(sqlx08, std::convert::identity);
}

#[cfg(feature = "sqlx-0_9")]
mod v0_9 {
    adapter!(sqlx, sqlx::AssertSqlSafe);
}
