//! What a sink and a service share about the call of a handler.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;

/// How much later than the service the database and its driver give up on a call, so that the service names the cause.
const MARGIN: Duration = Duration::from_secs(2);

/// Part of each error with which a sink reports that the transaction that locked the fence no longer exists.
pub const ENDED_BY_HANDLER: &str = "the handler ended the transaction";

/// How long a statement must have run before it can count as abandoned. Tenure's own checks take less.
pub const ABANDONED_AFTER: Duration = Duration::from_millis(200);

/// The limits of a transaction in which a service calls a handler. The lease shortens neither.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CallLimits {
    /// When the service cancels the call.
    pub deadline: Duration,
    /// Whether the user has set the sink's idle timeout, which then applies even if it equals the default.
    pub limits_pauses: bool,
}

impl CallLimits {
    /// The longest wait for the response to a statement.
    #[must_use]
    pub const fn response_max(self) -> Duration {
        self.deadline.saturating_add(MARGIN)
    }

    /// The longest pause between two statements, in a sink whose idle timeout is `setting`.
    #[must_use]
    pub fn pause_max(self, setting: Duration, default: Duration) -> Duration {
        let is_set = self.limits_pauses || setting != default;
        if is_set { setting } else { self.response_max() }
    }
}

/// Distinguishes a handler that waits for the database from one that does other work.
pub trait Activity: Send + Sync {
    /// Whether a statement may be waiting for its response.
    fn is_waiting(&self) -> BoxFuture<'_, bool>;
}

/// Counts the statements of a transaction that have no response yet.
#[derive(Debug, Default)]
pub struct PendingStatements(AtomicUsize);

/// Counts as a pending statement until it is dropped.
#[derive(Debug)]
pub struct PendingStatement<'a>(&'a AtomicUsize);

impl PendingStatements {
    /// Notes that a statement is sent.
    #[must_use]
    pub fn enter(&self) -> PendingStatement<'_> {
        self.0.fetch_add(1, Ordering::Relaxed);
        PendingStatement(&self.0)
    }

    /// Notes that the handler has the driver's own connection, on which a statement may be pending at any time.
    pub fn note_raw_access(&self) {
        self.0.fetch_add(1, Ordering::Relaxed);
    }
}

impl Activity for PendingStatements {
    fn is_waiting(&self) -> BoxFuture<'_, bool> {
        Box::pin(std::future::ready(self.0.load(Ordering::Relaxed) > 0))
    }
}

impl Drop for PendingStatement<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DEFAULT: Duration = Duration::from_secs(3);
    const CHANGED: Duration = Duration::from_secs(9);

    #[test]
    fn deadline_replaces_the_timeouts_that_the_user_has_not_set() {
        let call = CallLimits { deadline: Duration::from_secs(300), limits_pauses: false };
        assert_eq!(call.pause_max(DEFAULT, DEFAULT), Duration::from_secs(302));
        assert_eq!(call.pause_max(CHANGED, DEFAULT), CHANGED);
        assert_eq!(CallLimits { limits_pauses: true, ..call }.pause_max(DEFAULT, DEFAULT), DEFAULT);
    }
}
