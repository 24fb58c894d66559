//! Reports an advisory lock that a failed call may have left in a session that Tenure must not clear.
//!
//! It also finds those that no driver sees, such as the locks of a stored function.

use std::sync::Arc;
use std::time::Duration;

use tenure_sdk::grant::Grant;
use tenure_sdk::sink::rows::text;
use tokio::sync::Semaphore;
use tokio::time::sleep;

use crate::driver::Driver;

/// The time for the rollback.
const DELAY: Duration = Duration::from_secs(3);

/// The shortest time between two checks.
const INTERVAL: Duration = Duration::from_secs(10);

/// Outside a transaction, only session-level locks exist. The query itself may run in the session of the failed call.
const SELECT_HOLDER: &str = "SET LOCAL ROLE NONE; SELECT pid FROM pg_locks JOIN pg_stat_activity USING (pid) \
    WHERE locktype = 'advisory' AND granted AND datname = current_database() AND usename = session_user \
    AND (pid = pg_backend_pid() OR state = 'idle' AND state_change > clock_timestamp() - interval '1 min') LIMIT 1";

/// Has the permit for the next check, until one has warned.
pub(super) struct LeftLocks(Arc<Semaphore>);

impl LeftLocks {
    pub(super) fn new() -> Self {
        Self(Arc::new(Semaphore::new(1)))
    }

    pub(super) fn check_later(&self, driver: &Arc<impl Driver>, grant: &Grant) {
        let Ok(permit) = Arc::clone(&self.0).try_acquire_owned() else { return };
        let driver = Arc::downgrade(driver);
        let grant = Grant::external(grant.resource.clone(), grant.epoch);

        tokio::spawn(async move {
            sleep(DELAY).await;
            let Some(driver) = driver.upgrade() else { return };
            let rows = driver.run(&grant, SELECT_HOLDER).await.unwrap_or_default();
            drop(driver);

            let Some(process) = rows.last().and_then(|row| text(row, 0)) else {
                return sleep(INTERVAL).await;
            };
            permit.forget();
            tracing::warn!(
                "after a failed call, the idle session of process {process} holds an advisory lock; if the handler took \
                 it, end that session and use pg_advisory_xact_lock"
            );
        });
    }
}
