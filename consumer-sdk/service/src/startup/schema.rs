//! Runs the user's `schema` scripts, and remembers which have been applied.

use tenure_sdk::sink::SinkError;

use crate::dialect::Dialect;
use crate::home::{Home, LockTimeout};
use crate::route::rejection::describe;

const CREATE: &str =
    "CREATE TABLE IF NOT EXISTS tenure_schema (digest varchar(32) NOT NULL PRIMARY KEY)";

/// Runs `script`. If it meets a lock, it is skipped only if the database has recorded the same text.
pub(super) async fn apply(
    database: &impl Home,
    dialect: Dialect,
    script: &str,
) -> Result<(), SinkError> {
    let digest = digest(script);
    let insert = match dialect {
        Dialect::Sqlite => return database.set_up(script).await,
        Dialect::Postgres => {
            format!("INSERT INTO tenure_schema VALUES ('{digest}') ON CONFLICT DO NOTHING")
        }
        Dialect::Mysql => format!("INSERT IGNORE INTO tenure_schema VALUES ('{digest}')"),
    };

    match database.set_up(script).await {
        // Even `CREATE INDEX IF NOT EXISTS` waits for all writers of the table, such as a slow call of another replica.
        Err(SinkError::Transient { source, .. })
            if source.is::<LockTimeout>() && is_recorded(database, &digest).await =>
        {
            tracing::warn!(
                cause = source.to_string(),
                "skipping a schema script that has been applied before"
            );
            return Ok(());
        }
        applied => applied?,
    }

    if !is_recorded(database, &digest).await
        && let Err(error) = database.set_up(&format!("{CREATE}; {insert}")).await
    {
        tracing::info!(
            cause = describe(&error).split("; ").next(),
            "cannot record a schema script in tenure_schema, so a lock can prevent a later start"
        );
    }
    Ok(())
}

async fn is_recorded(database: &impl Home, digest: &str) -> bool {
    let query = format!("SELECT digest FROM tenure_schema WHERE digest = '{digest}'");
    database.inspect(&query).await.is_ok_and(|rows| !rows.is_empty())
}

/// FNV-1a with 128 bits. It is stored, so it must not change between releases.
fn digest(script: &str) -> String {
    const BASIS: u128 = 0x6c62_272e_07bb_0142_62b8_2175_6295_c58d;
    const PRIME: u128 = (1 << 88) + 0x13b;

    let hash =
        script.bytes().fold(BASIS, |hash, byte| (hash ^ u128::from(byte)).wrapping_mul(PRIME));
    format!("{hash:032x}")
}
