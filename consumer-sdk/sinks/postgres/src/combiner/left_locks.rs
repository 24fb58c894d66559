//! Reports an advisory lock that a failed call may have left in a session that Tenure must not clear.
//!
//! It also finds those that no driver sees, such as the locks of a stored function.

use std::sync::Arc;
use std::time::Duration;

use tenure_sdk::grant::Grant;
use tenure_sdk::sink::rows::text;
use tokio::sync::{Mutex, Semaphore};
use tokio::time::sleep;

use crate::driver::Driver;

/// The time for the rollback.
const DELAY: Duration = Duration::from_secs(3);

/// The shortest time between two checks.
const INTERVAL: Duration = Duration::from_secs(10);

/// Outside a transaction, only session-level locks exist. The query itself may run in the session of the failed call.
const SELECT_HOLDERS: &str = "SET LOCAL ROLE NONE; \
    SELECT string_agg(DISTINCT pid::text, ' ') FROM pg_locks JOIN pg_stat_activity USING (pid) \
    WHERE locktype = 'advisory' AND granted AND datname = current_database() AND usename = session_user \
    AND (pid = pg_backend_pid() OR state = 'idle' AND state_change > clock_timestamp() - interval '1 min')";

pub(super) struct LeftLocks {
    /// Has one permit, because a check that has not begun covers all failures so far.
    next_check: Arc<Semaphore>,
    /// The processes that the last check found. Locked during a check and the pause after it.
    reported: Arc<Mutex<Vec<String>>>,
}

impl LeftLocks {
    pub(super) fn new() -> Self {
        Self { next_check: Arc::new(Semaphore::new(1)), reported: Arc::default() }
    }

    pub(super) fn check_later(&self, driver: &Arc<impl Driver>, grant: &Grant) {
        let Ok(permit) = Arc::clone(&self.next_check).try_acquire_owned() else { return };
        let reported = Arc::clone(&self.reported);
        let driver = Arc::downgrade(driver);
        let grant = Grant::external(grant.resource.clone(), grant.epoch);

        tokio::spawn(async move {
            let mut reported = reported.lock().await;
            drop(permit);
            sleep(DELAY).await;

            let Some(driver) = driver.upgrade() else { return };
            let rows = driver.run(&grant, SELECT_HOLDERS).await.unwrap_or_default();
            drop(driver);

            let holders = rows.last().and_then(|row| text(row, 0)).unwrap_or_default();
            let holders = Vec::from_iter(holders.split_whitespace().map(String::from));
            for process in holders.iter().filter(|process| !reported.contains(process)) {
                tracing::warn!(
                    "after a failed call, the idle session of process {process} holds an advisory lock; if the handler \
                     took it, end that session and use pg_advisory_xact_lock"
                );
            }

            *reported = holders;
            sleep(INTERVAL).await;
        });
    }
}
