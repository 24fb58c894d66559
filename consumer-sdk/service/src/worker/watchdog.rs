//! Notices writes that are no longer worth waiting for.

mod silence;

use std::future::pending;
use std::time::Duration;

use tenure_sdk::grant::Grant;
use tenure_sdk::sink::SinkError;
use tokio::time::sleep;

use crate::gauge::Gauge;
use crate::home::Home;
use crate::worker::before::Ending;

/// How often the transaction of a running handler is checked.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

/// How long a handler may run after the database has ended its transaction.
const ABANDON_AFTER: Duration = Duration::from_secs(30);

/// Completes when the running one of `attempts` must be abandoned.
pub(super) async fn abandoned(home: &impl Home, grant: &Grant, attempts: &Gauge) -> SinkError {
    tokio::select! {
        biased;
        error = silence::cuts_off(home, grant, attempts) => error,
        error = outlives_transaction(home, grant, attempts) => error,
    }
}

/// An idle connection reports nothing to most drivers, so this checks whether the fence is still locked.
async fn outlives_transaction(home: &impl Home, grant: &Grant, attempts: &Gauge) -> SinkError {
    let running = || (attempts.current() > 0).then(|| attempts.total());
    loop {
        sleep(CHECK_INTERVAL).await;
        let Some(attempt) = running() else { continue };
        let Some(query) = home.select_unlocked(grant) else { return pending().await };

        if home.query(&query).await.is_ok_and(|rows| !rows.is_empty()) {
            sleep(ABANDON_AFTER).await;
            if running() == Some(attempt) {
                return SinkError::transient(format!(
                    "the handler still ran {ABANDON_AFTER:?} after its transaction had ended, and was abandoned; \
                     give its calls a timeout, or move them to a `before` step"
                ));
            }
        }
    }
}

/// Completes if the partition is ending and none of `attempts` has run for a while, so that a queue for connections does
/// not delay a handoff or a shutdown.
pub(super) async fn left_waiting(ending: &Ending<'_>, attempts: &Gauge) {
    ending.clone().await;
    loop {
        let before = (attempts.current(), attempts.total());
        sleep(CHECK_INTERVAL).await;
        if before == (0, attempts.total()) {
            return;
        }
    }
}
