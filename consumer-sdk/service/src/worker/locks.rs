//! Finds the PostgreSQL process whose lock blocks a partition.

use std::time::Duration;

use tenure_sdk::grant::Grant;
use tenure_sdk::report::BlockingLock;
use tenure_sdk::sink::rows::{Rows, text};

use crate::home::Home;

/// Bounds the size of the query.
const GRANTS_MAX: usize = 2_000;

/// A query for the process at the head of the lock queue in which a transaction of `grants` waits. `None` if there is
/// nothing to ask.
///
/// Each such transaction holds or awaits the advisory lock of its fence, which also identifies it behind a pooler. A young
/// transaction is ordinary contention. The blocker's statement is not read, because it may contain data.
///
/// If the blocker is the call of another of `grants`, the cause is that slow handler, and no row is returned.
pub(super) fn select_blocker<H: Home>(home: &H, grants: &[Grant]) -> Option<String> {
    if grants.is_empty() {
        return None;
    }
    let table = &home.postgres()?.settings().table;
    let names =
        grants.iter().take(GRANTS_MAX).map(|grant| format!("{table}/{}", grant.resource.as_str()));
    let names =
        Vec::from_iter(names.map(|name| format!("'{}'", name.replace('\'', "''")))).join(", ");

    Some(format!(
        "WITH RECURSIVE locks AS MATERIALIZED (SELECT * FROM pg_locks), fences AS (
            SELECT pid, granted FROM locks
            WHERE locktype = 'advisory' AND objsubid = 1
              AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
              AND (classid::bigint << 32 | objid::bigint) IN (SELECT hashtextextended(name, 0) FROM unnest(ARRAY[{names}]) name)
        ), chain (pid, waiter, depth) AS (
            SELECT pid, 0, 0 FROM fences WHERE pid IN (SELECT pid FROM locks WHERE NOT granted)
            UNION SELECT blocker, pid, depth + 1 FROM chain, unnest(pg_blocking_pids(pid)) blocker WHERE depth < 8
        )
        SELECT pid::text, usename::text, application_name,
            (extract(epoch FROM clock_timestamp() - xact_start) * 1000)::bigint::text,
            (SELECT relation::regclass::text FROM locks WHERE pid = waiter AND (NOT granted OR locktype = 'tuple') AND relation IS NOT NULL LIMIT 1)
        FROM chain LEFT JOIN pg_stat_activity USING (pid)
        WHERE depth > 0 AND NOT EXISTS (SELECT FROM locks WHERE pid = chain.pid AND NOT granted)
          AND (xact_start > clock_timestamp() - interval '2 s') IS NOT TRUE
          AND NOT (pid IN (SELECT pid FROM fences WHERE granted) AND waiter NOT IN (SELECT pid FROM fences WHERE NOT granted))
        ORDER BY xact_start, depth LIMIT 1"
    ))
}

/// Decodes the result of [`select_blocker`].
pub(super) fn blocker(rows: &Rows) -> Option<BlockingLock> {
    let row = rows.last()?;
    let mut lock = BlockingLock::default();
    lock.process = text(row, 0)?.parse().ok()?;
    [lock.user, lock.application, lock.table] =
        [1, 2, 4].map(|at| text(row, at).unwrap_or_default().to_owned());
    lock.transaction_age = text(row, 3).and_then(|ms| ms.parse().ok()).map(Duration::from_millis);
    Some(lock)
}
