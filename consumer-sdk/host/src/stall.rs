//! Ends a service whose other language has stalled.

use std::io::{Write, stderr};
use std::pin::pin;
use std::process;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Result, bail};
use tokio::time::{sleep, timeout};

use crate::host::{Context, Outcome};
use crate::mailbox::Mailbox;

const CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// How long the service may take to leave its group. If it waits for a lane, it is dropped, as if it had been killed.
const LEAVE_MAX: Duration = Duration::from_millis(500);

/// A call that blocks may still return a little after its deadline.
const GRACE: Duration = Duration::from_secs(5);

const BLOCKED: &str = "the event loop or the interpreter has been blocked for longer than TENURE_CALL_DEADLINE: \
    give blocking calls a timeout, and keep them out of async handlers";

/// What follows a stall.
#[derive(Clone, Copy)]
pub(crate) enum Policy {
    /// A pause of the whole language, as for garbage collection, ends by itself.
    Leave { after: Duration },
    /// One call can block the language, and cannot be cancelled then.
    Fail { deadline: Duration, owns_process: bool },
}

/// Runs `service` until it ends, or until no call has been taken for too long.
pub(crate) async fn watch(
    service: impl Future<Output = Result<Outcome>>,
    context: &Context,
    policy: Policy,
) -> Result<Outcome> {
    let limit = match policy {
        Policy::Leave { after } => after,
        Policy::Fail { deadline, .. } => deadline.saturating_add(GRACE),
    };
    let mut service = pin!(service);
    tokio::select! {
        outcome = &mut service => return outcome,
        () = silence(&context.mailbox, limit) => {}
    }

    if let Policy::Leave { .. } = policy {
        tracing::warn!(
            "the application has been paused for {limit:?}; leaving the group until it resumes"
        );
    }
    context.stalled.send_replace(true);
    drop(timeout(LEAVE_MAX, service).await);

    match policy {
        Policy::Leave { .. } => Ok(Outcome::Stalled),
        Policy::Fail { owns_process: false, .. } => bail!(BLOCKED),
        // The language could neither log the error nor raise it.
        Policy::Fail { owns_process: true, .. } => {
            drop(writeln!(stderr(), "tenure: {BLOCKED}"));
            process::exit(1)
        }
    }
}

/// Counts checks instead of reading the clock, so that a suspension of the whole process is no stall.
async fn silence(mailbox: &Mailbox, limit: Duration) {
    let mut silent_for = Duration::ZERO;
    while silent_for < limit {
        let before = mailbox.pulse.load(Ordering::Relaxed);
        sleep(CHECK_INTERVAL).await;

        let has_run = mailbox.pulse.load(Ordering::Relaxed) != before;
        silent_for = if has_run { Duration::ZERO } else { silent_for + CHECK_INTERVAL };
    }
}
