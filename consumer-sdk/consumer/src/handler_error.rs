//! Errors with which a handler blames a record or requests a pause.

use std::fmt;
use std::time::Duration;

use tenure_model::NextOffset;

use crate::failure::Failure;
use crate::sink::BoxError;
use crate::source::Record;

/// An error with which a handler names a failing record or requests a pause. It takes effect anywhere in the source
/// chain of the error that the handler returns.
#[derive(Debug, thiserror::Error)]
pub enum HandlerError {
    /// One record caused the failure.
    FailedAt {
        /// Offset of the record.
        offset: NextOffset,
        /// The cause.
        source: BoxError,
    },
    /// The handler restarts after a pause. This does not count as a failure.
    PauseFor {
        /// The duration of the pause.
        length: Duration,
        /// The reason, which operators see.
        source: BoxError,
    },
}

impl HandlerError {
    /// Names the record that caused the failure.
    pub fn failed_at(record: &Record, source: impl Into<BoxError>) -> Self {
        Self::FailedAt { offset: record.offset, source: source.into() }
    }

    /// States that `last` or an earlier uncommitted record caused the failure, so that later ones are not retried singly.
    ///
    /// Only for an error policy that retries without a limit: another one would make a dead letter of `last`.
    #[doc(hidden)]
    #[must_use]
    pub fn failed_up_to(last: &Record, source: BoxError) -> BoxError {
        Box::new(FailedUpTo { last: last.offset, source })
    }

    /// Requests a restart of the handler after `length`, which does not count as a failure. Operators see `reason`
    /// meanwhile. [`Duration::MAX`] [parks](crate::consumer::Then::Park) the partition.
    pub fn pause_for(length: Duration, reason: impl Into<BoxError>) -> Self {
        Self::PauseFor { length, source: reason.into() }
    }

    /// The pause that `error` requests, whatever it is wrapped in.
    #[doc(hidden)]
    #[must_use]
    pub fn pause_of(error: &(dyn std::error::Error + 'static)) -> Option<Duration> {
        Failure::of(error).pause
    }
}

impl fmt::Display for HandlerError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::FailedAt { offset, source } => {
                Failure::declare(|failure| failure.record = Some(*offset));
                write!(f, "record {offset}: {source}")
            }
            Self::PauseFor { length, source } => {
                Failure::declare(|failure| failure.pause = Some(*length));
                match *length {
                    Duration::MAX => source.fmt(f),
                    _ => write!(f, "paused for {length:?}: {source}"),
                }
            }
        }
    }
}

/// Has the message of its source, which may still name a record or request a pause.
#[derive(Debug, thiserror::Error)]
struct FailedUpTo {
    last: NextOffset,
    source: BoxError,
}

impl fmt::Display for FailedUpTo {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Failure::declare(|failure| failure.record = Some(self.last));
        self.source.fmt(f)
    }
}
