//! SeaORM 2.

use std::error::Error;

use sea_orm::sqlx::postgres::PgDatabaseError;
use sea_orm::{
    ConnectionTrait, DatabaseConnection, DatabaseTransaction, RuntimeErr, TransactionTrait,
};
use tenure_sdk::sink::{BoxError, ErrorClass};

use crate::error::debug_fields;
use crate::library::{Adapter, ServerError};

/// How the messages of SeaORM start for a failure to get a connection.
const MESSAGES: [(&str, ErrorClass); 2] = [
    ("Failed to acquire connection from pool: ", ErrorClass::Transient),
    ("Connection Error: ", ErrorClass::Transient),
];

/// What precedes a message of sqlx.
const PREFIXES: [&str; 2] = ["Execution Error: ", "Query Error: "];

/// SeaORM cannot empty its cache of prepared statements. Behind a pooler that does not track them, set
/// `statement_cache_capacity` to 0.
///
/// # Panics
///
/// If the connection is not one to PostgreSQL.
impl Adapter for DatabaseConnection {
    type Transaction = DatabaseTransaction;

    const HAS_PLAIN_COMMIT: bool = true;

    fn size(&self) -> usize {
        self.get_postgres_connection_pool().options().get_max_connections() as usize
    }

    async fn begin(&self) -> Result<DatabaseTransaction, BoxError> {
        Ok(TransactionTrait::begin(self).await?)
    }

    async fn execute(transaction: &mut DatabaseTransaction, script: &str) -> Result<(), BoxError> {
        transaction.execute_unprepared(script).await?;
        Ok(())
    }

    async fn commit(transaction: DatabaseTransaction) -> Result<(), BoxError> {
        Ok(transaction.commit().await?)
    }

    async fn rollback(transaction: DatabaseTransaction) -> Result<(), BoxError> {
        // After a failed nested `begin`, SeaORM sends no further rollback, although the session may have a new transaction.
        // It hides whether that has happened. If so, the nested transaction here counts as the outer one, and ends it.
        transaction.execute_unprepared("ROLLBACK; BEGIN").await?;
        drop(transaction.begin().await?);
        Ok(transaction.rollback().await?)
    }

    fn server_error(link: &(dyn Error + 'static)) -> Option<ServerError> {
        let Some(RuntimeErr::SqlxError(error)) = link.downcast_ref() else {
            return hidden_server_error(link);
        };

        let error: &PgDatabaseError = error.as_database_error()?.try_downcast_ref()?;
        Some(
            ServerError::new(error.code(), error.message(), error.detail())
                .with_routine(error.routine()),
        )
    }

    fn classify(link: &(dyn Error + 'static)) -> Option<ErrorClass> {
        let text = link.to_string();
        let of_sqlx = PREFIXES.iter().find_map(|prefix| text.strip_prefix(prefix)).unwrap_or(&text);

        // SeaORM does not forward the source that explains why a column cannot be decoded.
        let column = of_sqlx.strip_prefix("error occurred while decoding column ");
        let cause =
            column.and_then(|rest| rest.split_once(": ")).map_or(of_sqlx, |(_, cause)| cause);

        ErrorClass::of_message(link, &MESSAGES)
            .or_else(|| ErrorClass::of_sqlx_message(&*BoxError::from(cause)))
    }

    fn is_exhausted(&self) -> bool {
        self.get_postgres_connection_pool().is_exhausted()
    }

    fn close_idle(&self) {
        self.get_postgres_connection_pool().close_idle();
    }

    async fn closed_process(&self) -> Option<i32> {
        self.get_postgres_connection_pool().closed_process().await
    }
}

/// The `TransactionError` of a nested transaction has no source.
fn hidden_server_error(link: &dyn Error) -> Option<ServerError> {
    let fields = debug_fields(link, "PgDatabaseError {")?;
    let code = fields.iter().find_map(|field| field.strip_prefix("code: "))?;
    let routine = fields.iter().skip_while(|field| *field != "routine: Some(").nth(1);

    let error = ServerError::new(code.trim_matches('"'), &link.to_string(), None);
    Some(error.with_routine(routine.map(|name| name.trim_matches('"'))))
}
