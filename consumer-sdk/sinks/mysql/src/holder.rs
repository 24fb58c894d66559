//! Finds and ends the connection of an earlier owner that still holds a fence.
//!
//! The server keeps running a statement whose client is gone, and shows the holder of a row lock only with the `PROCESS`
//! privilege. Each write therefore takes a named lock too, whose holder any user can look up.

use std::convert::Infallible;
use std::error::Error;
use std::fmt;
use std::time::Duration;

use sqlx::{AssertSqlSafe, Connection, Row};
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::BoxError;

use crate::error::number;
use crate::pool::Pool;
use crate::sql::Literal;

const KILL_DENIED: u16 = 1095;

/// The errors of `NOWAIT` in MariaDB and in MySQL.
const ROW_IS_LOCKED: [u16; 2] = [1205, 3572];

/// Fails where named locks are not available, as on some Galera clusters.
pub(crate) const PROBE: &str = "SELECT GET_LOCK('tenure', 0), RELEASE_LOCK('tenure')";

/// The name of a fence's lock, as an expression. Names are server-wide and limited to 64 characters.
pub(crate) fn lock_name(table: &str, grant: &Grant) -> String {
    let fence = format!("/{table}/{}", grant.resource);
    format!("SHA2(CONCAT(DATABASE(), {}), 224)", Literal::Text(&fence))
}

/// Returns a row if the holder of the fence runs a statement, or has recently ended one.
///
/// The holder releases the named lock before it commits, so any slow commit counts as the holder's.
pub(crate) fn select_at_work(table: &str, grant: &Grant) -> String {
    format!(
        "SELECT 'x' FROM information_schema.processlist WHERE id = IS_USED_LOCK({}) AND (info IS NOT NULL OR time < 2) \
         OR info = 'COMMIT' AND time >= 1",
        lock_name(table, grant)
    )
}

/// The connection of a write, as other connections see it.
#[derive(Debug)]
pub(crate) struct Holder {
    pub(crate) pool: Pool,
    /// The result of [`lock_name`].
    pub(crate) name: String,
    /// The statement with which the write has locked the fence's row.
    pub(crate) lock_row: String,
}

impl Holder {
    /// Whether it runs no statement and still has the row's lock, which any commit would have released.
    pub(crate) async fn is_idle_in_its_transaction(&self) -> Result<bool, BoxError> {
        let mut connection = self.pool.connect().await?;
        let select_idle = format!(
            "SELECT 'x' FROM information_schema.processlist WHERE id = IS_USED_LOCK({}) AND info IS NULL",
            self.name
        );
        let lock_row = format!("{} NOWAIT", self.lock_row);

        let idle = sqlx::raw_sql(AssertSqlSafe(select_idle)).fetch_all(&mut connection).await?;
        let locked = sqlx::raw_sql(AssertSqlSafe(lock_row)).execute(&mut connection).await;
        connection.close().await?;

        let refusal = locked.err().and_then(|error| number(&error));
        Ok(!idle.is_empty() && refusal.is_some_and(|number| ROW_IS_LOCKED.contains(&number)))
    }
}

/// After each `patience`, calls [`kill`]. Sets `refusal` if this user may not end the connection.
pub(crate) async fn evict(
    pool: &Pool,
    table: &str,
    grant: &Grant,
    patience: Duration,
    refusal: &mut Option<String>,
) -> Infallible {
    loop {
        tokio::time::sleep(patience).await;
        match Box::pin(kill(pool, table, grant, Target::Connection)).await {
            Err(error) if error.is::<Protected>() && refusal.is_none() => {
                tracing::warn!(topic = %grant.topic, partition = %grant.partition.index, "{error}");
                *refusal = Some(error.to_string());
            }
            Err(error) => {
                tracing::debug!(%error, "the connection of the earlier owner was not ended")
            }
            Ok(()) => {}
        }
    }
}

/// What [`kill`] ends.
#[derive(Clone, Copy)]
pub(crate) enum Target {
    Connection,
    /// The statement, or the connection if that has long been idle: sqlx can wait for a response that it has misread.
    Statement,
}

/// Ends the connection that holds the fence, or its statement, unless the fence has a later epoch than `grant`.
pub(crate) async fn kill(
    pool: &Pool,
    table: &str,
    grant: &Grant,
    target: Target,
) -> Result<(), BoxError> {
    // Waiting registrations can occupy the whole pool.
    let mut connection = pool.connect().await?;
    let find = format!(
        "SELECT CAST(IS_USED_LOCK({}) AS SIGNED), EXISTS ({}) FROM `{table}` WHERE resource = {} AND epoch <= {}",
        lock_name(table, grant),
        select_at_work(table, grant),
        Literal::Text(grant.resource.as_str()),
        grant.epoch.signed()
    );

    for row in sqlx::raw_sql(AssertSqlSafe(find)).fetch_all(&mut connection).await? {
        let Some(holder) = row.try_get::<Option<i64>, _>(0)? else { continue };
        let is_at_work = row.try_get(1)?;
        let kill = sqlx::raw_sql(AssertSqlSafe(match target {
            Target::Statement if is_at_work => format!("KILL QUERY {holder}"),
            Target::Connection | Target::Statement => format!("KILL {holder}"),
        }));
        match kill.execute(&mut connection).await {
            Err(error) if number(&error) == Some(KILL_DENIED) => {
                return Err(Protected(holder).into());
            }
            killed => _ = killed?,
        }
    }
    Ok(connection.close().await?)
}

/// The ID of a connection that this user may not end.
#[derive(Debug)]
struct Protected(i64);

impl fmt::Display for Protected {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "the connection of an earlier owner (ID {}) still holds the fence; this user may not end it, so grant it \
             CONNECTION_ADMIN, which is CONNECTION ADMIN in MariaDB",
            self.0
        )
    }
}

impl Error for Protected {}
