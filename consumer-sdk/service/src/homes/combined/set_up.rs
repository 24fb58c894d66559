//! Runs the statements of the startup on PostgreSQL, without blocking the application.

use std::hash::{BuildHasher, RandomState};

use tenure_sdk::sink::rows::{Columns, Rows, text};
use tenure_sdk::sink::{SinkError, causes};
use tenure_sink_postgres::Driver;

use crate::home::{LockTimeout, placeholder};

/// They also apply if the process is killed or suspended.
const LIMITS: &str =
    "SET LOCAL statement_timeout = '10s'; SET LOCAL idle_in_transaction_session_timeout = '10s'";

const LOCK_LIMIT: &str = "SET LOCAL lock_timeout = '1s'";
const LOCK_NOT_AVAILABLE: &str = "55P03";

/// The locks of the transactions that have outlasted the wait: those of writers first, and then the oldest.
///
/// A pool may have no second connection that could observe the wait itself. Another role's age is not visible.
const SELECT_HOLDERS: &str = "SET LOCAL ROLE NONE; \
    SELECT relname::text, pid::text, usename::text, application_name \
    FROM pg_locks JOIN pg_stat_activity USING (pid) JOIN pg_class ON pg_class.oid = relation \
    WHERE granted AND datname = current_database() AND pid <> pg_backend_pid() AND relkind NOT IN ('i', 'I', 't') \
    AND (xact_start > clock_timestamp() - interval '1 s') IS NOT TRUE \
    ORDER BY mode = 'AccessShareLock', xact_start LIMIT 1000";

/// Runs `script` after `turn`, which may wait longer because it delays only other processes that start.
pub(super) async fn run<D: Driver>(
    driver: &D,
    turn: Option<&str>,
    script: &str,
) -> Result<Rows, SinkError> {
    // This lock identifies the transaction, also behind a pooler.
    let key = RandomState::new().hash_one(script) >> 1;
    let mark = format!("SELECT WHERE pg_try_advisory_xact_lock({key}) IS NULL");
    let statements = [LIMITS, &mark].into_iter().chain(turn).chain([LOCK_LIMIT, script]);
    // The line break ends a trailing comment.
    let text = Vec::from_iter(statements).join("; ") + "\n";

    let grant = placeholder();
    let error = match driver.run(&grant, &text).await {
        Err(error @ SinkError::Transient { .. }) => error,
        result => return result,
    };

    let sqlstate = causes(&error).find_map(D::sqlstate);
    if sqlstate == Some(LOCK_NOT_AVAILABLE) {
        let holders = driver.run(&grant, SELECT_HOLDERS).await.unwrap_or_default();
        return Err(SinkError::transient(LockTimeout {
            holder: describe_holder(&holders, script),
        }));
    }

    // The server would run the remaining statements with their locks, and does not notice a closed connection meanwhile.
    if sqlstate.is_none() && turn.is_some() {
        drop(driver.run(&grant, &end_session(key)).await);
    }
    Err(error)
}

fn end_session(key: u64) -> String {
    format!(
        "SET LOCAL ROLE NONE; SELECT pg_terminate_backend(pid) FROM pg_locks \
         WHERE locktype = 'advisory' AND objsubid = 1 AND (classid::bigint << 32 | objid::bigint) = {key}"
    )
}

/// Prefers the holder of a table that the script names.
fn describe_holder(holders: &Rows, script: &str) -> Option<String> {
    let words = Vec::from_iter(script.split(|c: char| !c.is_alphanumeric() && c != '_'));
    let is_named = |row: &&Columns| {
        text(row, 0).is_some_and(|table| words.iter().any(|word| word.eq_ignore_ascii_case(table)))
    };
    let row = holders.iter().find(is_named).or(holders.first())?;

    let [table, process, user, application] =
        [0, 1, 2, 3].map(|at| text(row, at).unwrap_or_default());
    Some(format!("process {process} (user {user}, application {application:?}) on {table}"))
}
