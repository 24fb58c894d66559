//! Ends the lock waits among a topic's parallel transactions after any of its transactions has met a conflict.
//!
//! The server resolves one deadlock per second. The transactions that queued behind the first would form the next ones,
//! also those of other processes and those whose handler was interrupted.

use std::sync::Arc;
use std::time::Duration;

use tenure_sdk::grant::Grant;
use tokio::time::{Instant, sleep};

use super::schedule::SHARED_MAX;
use crate::driver::Driver;
use crate::statements::Statements;

const INTERVAL: Duration = Duration::from_millis(50);

/// Cancels their waiting statements until the topic of `grant` has no parallel transaction, for at most [`SHARED_MAX`].
pub(super) async fn cancel_waiting<D: Driver>(driver: Arc<D>, grant: Grant) {
    let (query, deadline) = (Statements::cancel_waiting(&grant), Instant::now() + SHARED_MAX);

    while Instant::now() < deadline {
        sleep(INTERVAL).await;
        match driver.run(&grant, &query).await {
            Ok(rows) if rows.is_empty() => return,
            Ok(_) => {}
            Err(error) => {
                return tracing::warn!(
                    %error,
                    "cannot cancel conflicting transactions; the server resolves each deadlock after deadlock_timeout"
                );
            }
        }
    }
}
