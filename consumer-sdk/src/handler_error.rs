//! Errors with which a handler blames a record or requests a pause.

use std::fmt;
use std::time::Duration;

use tenure_model::NextOffset;

use crate::failure::Failure;
use crate::sink::BoxError;
use crate::source::Record;

/// Error of a handler that says more than that it failed. It counts anywhere in the chain of what the handler returns.
#[derive(Debug, thiserror::Error)]
pub enum HandlerError {
    /// One record is to blame.
    FailedAt {
        /// Offset of the record.
        offset: NextOffset,
        /// What went wrong.
        source: BoxError,
    },
    /// Nothing is to blame: the handler is run again after a pause. Never counted as a failure.
    PauseFor {
        /// How long.
        length: Duration,
        /// What is waited for, shown to operators.
        source: BoxError,
    },
}

impl HandlerError {
    /// Blames one record.
    pub fn failed_at(record: &Record, source: impl Into<BoxError>) -> Self {
        Self::FailedAt { offset: record.offset, source: source.into() }
    }

    /// Asks to be run again after `length`, without this being a failure; `reason` is shown to operators meanwhile.
    pub fn pause_for(length: Duration, reason: impl Into<BoxError>) -> Self {
        Self::PauseFor { length, source: reason.into() }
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
                write!(f, "paused for {length:?}: {source}")
            }
        }
    }
}
