//! Ends a process whose handlers block all threads of the runtime. Such a call cannot be cancelled at its deadline.

use std::io;
use std::sync::mpsc::{Receiver, RecvTimeoutError, TrySendError, sync_channel};
use std::time::Duration;
use std::{process, thread};

use tokio::task::JoinSet;
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_secs(1);

/// A call that blocks may still return a little after its deadline.
const GRACE: Duration = Duration::from_secs(5);

/// Watches the runtime until the result is dropped.
pub(super) fn exit_when_blocked(deadline: Duration) -> io::Result<JoinSet<()>> {
    let (sender, heartbeats) = sync_channel(1);
    thread::Builder::new().name("tenure-watchdog".into()).spawn(move || {
        if misses(&heartbeats, deadline.saturating_add(GRACE)) {
            tracing::error!(
                "handlers have blocked all threads for longer than TENURE_CALL_DEADLINE, so the process exits; \
                 move blocking calls to spawn_blocking, and give them a timeout"
            );
            process::exit(1);
        }
    })?;

    let mut task = JoinSet::new();
    task.spawn(async move {
        while !matches!(sender.try_send(()), Err(TrySendError::Disconnected(()))) {
            sleep(INTERVAL).await;
        }
    });
    Ok(task)
}

/// Returns true after `limit` without a heartbeat. It counts checks, so that a suspension of the whole process is one.
fn misses(heartbeats: &Receiver<()>, limit: Duration) -> bool {
    let mut silent_for = Duration::ZERO;
    while silent_for < limit {
        silent_for = match heartbeats.recv_timeout(INTERVAL) {
            Ok(()) => Duration::ZERO,
            Err(RecvTimeoutError::Timeout) => silent_for + INTERVAL,
            Err(RecvTimeoutError::Disconnected) => return false,
        };
    }
    true
}
