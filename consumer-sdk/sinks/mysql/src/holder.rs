//! Finds and ends the connection of an earlier owner that still holds a fence.
//!
//! The server keeps running a statement whose client is gone, and shows the holder of a row lock only with the `PROCESS`
//! privilege. Each write therefore takes a named lock too, whose holder any user can look up.

use std::convert::Infallible;
use std::time::Duration;

use sqlx::{AssertSqlSafe, Connection, Row};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::BoxError;

use crate::pool::Pool;
use crate::sql::Literal;

/// Fails where named locks are not available, as on some Galera clusters.
pub(crate) const PROBE: &str = "SELECT GET_LOCK('tenure', 0), RELEASE_LOCK('tenure')";

/// The name of a fence's lock, as an expression. Names are server-wide and limited to 64 characters.
pub(crate) fn lock_name(table: &str, grant: &Grant) -> String {
    let fence = format!("/{table}/{}", grant.resource);
    format!("SHA2(CONCAT(DATABASE(), {}), 224)", Literal::Text(&fence))
}

/// After each `patience`, ends the connection that holds the fence under an epoch below that of `grant`.
pub(crate) async fn evict(
    pool: &Pool,
    table: &str,
    grant: &Grant,
    patience: Duration,
) -> Infallible {
    loop {
        tokio::time::sleep(patience).await;
        if let Err(error) = Box::pin(kill(pool, table, grant)).await {
            tracing::debug!(%error, "the connection of the earlier owner was not ended");
        }
    }
}

async fn kill(pool: &Pool, table: &str, grant: &Grant) -> Result<(), BoxError> {
    // Waiting registrations can occupy the whole pool.
    let mut connection = pool.connect().await?;
    let find = format!(
        "SELECT CAST(IS_USED_LOCK({}) AS SIGNED) FROM `{table}` WHERE resource = {} AND epoch < {}",
        lock_name(table, grant),
        Literal::Text(grant.resource.as_str()),
        grant.epoch.signed()
    );

    for row in sqlx::raw_sql(AssertSqlSafe(find)).fetch_all(&mut connection).await? {
        if let Some(holder) = row.try_get::<Option<i64>, _>(0)? {
            sqlx::raw_sql(AssertSqlSafe(format!("KILL {holder}"))).execute(&mut connection).await?;
        }
    }
    Ok(connection.close().await?)
}
