//! Runs the user's `schema` scripts, and remembers which have been applied.

use std::time::Duration;

use tenure_sdk::sink::SinkError;
use tenure_sink_postgres::closed::closed;
use tenure_sink_postgres::tables;
use tokio::time::{Instant, timeout};

use super::retry::{Kind, Problem};
use crate::dialect::Dialect;
use crate::home::{Home, LockTimeout, StatementTimeout};
use crate::route::rejection::describe;

const CREATE: &str =
    "CREATE TABLE IF NOT EXISTS tenure_schema (digest varchar(32) NOT NULL PRIMARY KEY)";

/// The time that a script has on every database.
const SCRIPT_TIME: Duration = Duration::from_secs(10);
/// For a database without a timer of its own. It precedes the limit of an attempt, which counts as an outage.
const SCRIPT_MAX: Duration = Duration::from_secs(28);
/// A script that fails later may have blocked the application, and would do so at each attempt.
const HARMLESS_MAX: Duration = Duration::from_secs(1);

const OVERTIME: &str = "a script has used up its time of about 10 s, or was cancelled, and is not repeated because it can \
    block the application; move its slow statements to a migration, and do not raise its lock_timeout";

/// How the databases report an object or a privilege that a migration may still add. Not every driver's error has the code.
const AWAITS_MIGRATION: [&str; 4] =
    ["does not exist", "doesn't exist", "no such table", " denied "];

/// Runs `script`. If it meets a lock, it is skipped only if the database has recorded the same text.
pub(super) async fn apply(
    database: &impl Home,
    dialect: Dialect,
    script: &str,
) -> Result<(), Problem> {
    let digest = digest(script);
    let started_at = Instant::now();
    let Ok(result) = timeout(SCRIPT_MAX, database.run_script(script)).await else {
        return Err(Problem::new(Kind::Overtime, OVERTIME));
    };
    let duration = started_at.elapsed();

    match result {
        Ok(()) => {
            record(database, dialect, &digest).await;
            Ok(())
        }
        Err(SinkError::Transient { source, .. }) if source.is::<LockTimeout>() => {
            skip_if_recorded(database, &digest, source.to_string()).await
        }
        Err(error) => Err(classify(database, error, duration).await),
    }
}

async fn classify(database: &impl Home, error: SinkError, duration: Duration) -> Problem {
    if let SinkError::Misconfigured(cause) = error {
        let may_pass =
            duration < HARMLESS_MAX && AWAITS_MIGRATION.iter().any(|text| cause.contains(text));
        return Problem::new(if may_pass { Kind::Refused } else { Kind::Invalid }, cause);
    }

    let (SinkError::Transient { source, .. } | SinkError::Unknown(source)) = &error else {
        return error.into();
    };
    // A driver's timer reports a silent server. If that server responds now, it was running the script.
    let is_overtime = source.is::<StatementTimeout>()
        || (duration >= SCRIPT_TIME && database.query("SELECT 1").await.is_ok());
    if is_overtime { Problem::new(Kind::Overtime, OVERTIME) } else { error.into() }
}

/// Even `CREATE INDEX IF NOT EXISTS` waits for all writers of the table, such as a slow call of another replica.
async fn skip_if_recorded(
    database: &impl Home,
    digest: &str,
    mut cause: String,
) -> Result<(), Problem> {
    match is_recorded(database, digest).await {
        Ok(true) => {
            tracing::warn!(cause, "skipping a schema script that has been applied before");
            return Ok(());
        }
        Err(SinkError::Misconfigured(_)) => {
            cause += &format!("; if the script has been applied before, {}", advice(digest));
        }
        Ok(false) | Err(_) => {}
    }
    Err(Problem::new(Kind::Locked, cause))
}

async fn record(database: &impl Home, dialect: Dialect, digest: &str) {
    let script = match dialect {
        Dialect::Sqlite => return,
        // A subscriber stops at the first row of a table that it lacks.
        Dialect::Postgres => format!(
            "DO $record$ BEGIN \
                 IF to_regclass('tenure_schema') IS NOT NULL THEN RETURN; END IF; \
                 {}; \
                 IF EXISTS (SELECT FROM pg_publication_tables WHERE schemaname = current_schema() AND tablename = 'tenure_schema') THEN \
                     RAISE 'a publication would send the new table to subscribers that lack it'; \
                 END IF; \
             END $record$; \
             INSERT INTO tenure_schema VALUES ('{digest}') ON CONFLICT DO NOTHING",
            closed(tables::SCHEMA)
        ),
        Dialect::Mysql => format!("{CREATE}; INSERT IGNORE INTO tenure_schema VALUES ('{digest}')"),
    };

    if !is_recorded(database, digest).await.unwrap_or(false)
        && let Err(error) = database.set_up(&script).await
    {
        tracing::warn!(
            cause = describe(&error).split("; ").next(),
            "cannot record a schema script, so a lock can prevent a later start; {}",
            advice(digest)
        );
    }
}

fn advice(digest: &str) -> String {
    format!(
        "run `{CREATE}` first in each logical replica and then in this database, grant the service SELECT and INSERT on \
         it, and run `INSERT INTO tenure_schema VALUES ('{digest}')`"
    )
}

async fn is_recorded(database: &impl Home, digest: &str) -> Result<bool, SinkError> {
    let query = format!("SELECT digest FROM tenure_schema WHERE digest = '{digest}'");
    Ok(!database.inspect(&query).await?.is_empty())
}

/// FNV-1a with 128 bits. It is stored, so it must not change between releases.
fn digest(script: &str) -> String {
    let hash = const_fnv1a_hash::fnv1a_hash_str_128(script);
    format!("{hash:032x}")
}
