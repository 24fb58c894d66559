//! Ends a service whose other language has stalled.

use std::pin::pin;
use std::time::Duration;

use anyhow::Result;
use tokio::time::{sleep, timeout};

use crate::host::{Context, Outcome};
use crate::mailbox::Mailbox;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long the service may take to leave its group. If it waits for a lane, it is dropped, as if it had been killed.
const LEAVE_MAX: Duration = Duration::from_millis(500);

/// Runs `service` until it ends, or until no call has been taken for `limit`.
pub(crate) async fn watch(
    service: impl Future<Output = Result<Outcome>>,
    context: &Context,
    limit: Duration,
) -> Result<Outcome> {
    let mut service = pin!(service);
    tokio::select! {
        outcome = &mut service => return outcome,
        () = silence(&context.mailbox, limit) => {}
    }

    tracing::warn!(
        "the application has been paused for {limit:?}; leaving the group until it resumes"
    );
    context.stalled.send_replace(true);
    drop(timeout(LEAVE_MAX, service).await);
    Ok(Outcome::Stalled)
}

/// Counts checks instead of reading the clock, so that a suspension of the whole process is no stall.
async fn silence(mailbox: &Mailbox, limit: Duration) {
    let mut silent_for = Duration::ZERO;
    while silent_for < limit {
        sleep(CHECK_INTERVAL).await;
        silent_for = if mailbox.was_read() { Duration::ZERO } else { silent_for + CHECK_INTERVAL };
    }
}
