//! Errors of sinks.

use std::fmt;
use std::time::Duration;

use tenure_model::{DamagedFence, Epoch, NextOffset};

use crate::failure::{ErrorClass, Failure};
use crate::lease::LeaseEnded;

/// Any error of a driver or of the service's code.
pub type BoxError = Box<dyn std::error::Error + Send + Sync + 'static>;

/// The error of a call to a sink.
#[derive(Debug, thiserror::Error)]
pub enum SinkError {
    /// The sink has a newer epoch. Nothing was written, and the grant ends.
    Fenced {
        /// Epoch of the writer.
        ours: Epoch,
        /// The sink's epoch, if it reported one.
        seen: Option<Epoch>,
    },
    /// The lease has expired on the member's clock. Nothing was sent.
    LeaseEnded(LeaseEnded),
    /// The home has the writer's epoch but an unexpected offset, because of an earlier write whose response was lost,
    /// or a bug. Nothing was written.
    OffsetConflict {
        /// The offset that the writer expected.
        expected: NextOffset,
        /// The offset in the home.
        found: NextOffset,
    },
    /// The write may have been applied. Call [`resolve`](super::FencedWriter::resolve) before any other method.
    Unknown(#[source] BoxError),
    /// The write was not applied, and may be retried.
    Transient {
        /// The delay that the sink requested.
        retry_after: Option<Duration>,
        /// Cause.
        #[source]
        source: BoxError,
    },
    /// The sink rejected the data, for example because of a constraint or a type. The error policy applies.
    Rejected(#[source] BoxError),
    /// The sink is not set up correctly: for example, a table or the fence row is missing, or the isolation level is
    /// wrong. During an acquire, the partition is released with a warning.
    Misconfigured(String),
    /// The sink's epoch is lower than the registered one, so it has lost data in a restore or failover. The writer
    /// stops, and never raises the fence again silently.
    FenceRegressed {
        /// Epoch of the writer.
        ours: Epoch,
        /// The sink's epoch, or `None` if the fence row is missing.
        seen: Option<Epoch>,
    },
}

impl SinkError {
    /// The class, which decides how a consumer reacts.
    #[must_use]
    pub const fn class(&self) -> ErrorClass {
        match self {
            Self::Fenced { .. } | Self::LeaseEnded(_) => ErrorClass::Fenced,
            Self::Unknown(_) | Self::OffsetConflict { .. } => ErrorClass::Unknown,
            Self::Transient { .. } => ErrorClass::Transient,
            Self::Misconfigured(_) | Self::FenceRegressed { .. } => ErrorClass::Misconfigured,
            Self::Rejected(_) => ErrorClass::Data,
        }
    }

    /// The write was not applied, and may be retried.
    #[must_use]
    pub fn transient(source: impl Into<BoxError>) -> Self {
        Self::Transient { retry_after: None, source: source.into() }
    }

    /// Wraps the error of a handler whose transaction is rolled back: `Transient` if an outage caused it, else `Rejected`.
    ///
    /// `classify` is as [`FencedSink::classify`](super::FencedSink::classify).
    #[must_use]
    pub fn from_handler(
        error: BoxError,
        classify: impl Fn(&(dyn std::error::Error + 'static)) -> Option<ErrorClass>,
    ) -> Self {
        let class = ErrorClass::of(&*error, classify);
        if class.is_outage() { Self::transient(error) } else { Self::Rejected(error) }
    }

    /// Converts `Transient` to `Unknown`, for a call that may have taken effect. Other errors are unchanged.
    #[must_use]
    pub fn in_doubt(self) -> Self {
        match self {
            Self::Transient { source, .. } => Self::Unknown(source),
            Self::Fenced { .. }
            | Self::LeaseEnded(_)
            | Self::OffsetConflict { .. }
            | Self::Unknown(_)
            | Self::Rejected(_)
            | Self::Misconfigured(_)
            | Self::FenceRegressed { .. } => self,
        }
    }

    /// Whether one of the sink's own statements has found that a handler ended the transaction.
    #[doc(hidden)]
    #[must_use]
    pub fn is_ended_by_handler(&self) -> bool {
        self.to_string().contains(super::ENDED_BY_HANDLER)
    }

    /// The error for a writer with the epoch `ours` that a sink with the epoch `seen` has refused.
    #[must_use]
    pub fn of_epochs(ours: Epoch, seen: Option<Epoch>) -> Self {
        match seen {
            Some(older) if older < ours => Self::FenceRegressed { ours, seen },
            // Also of the same epoch, in the hands of another.
            Some(_) => Self::Fenced { ours, seen },
            None => Self::Misconfigured(
                "no fence row: the grant is not registered here, or the table was emptied".into(),
            ),
        }
    }
}

impl fmt::Display for SinkError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Failure::declare(|failure| declare(self, failure));

        match self {
            Self::Fenced { ours, seen } => {
                write!(f, "fenced: given {ours}, current is {}: stop writing", Seen(*seen))
            }
            Self::LeaseEnded(ended) => fmt::Display::fmt(ended, f),
            Self::OffsetConflict { expected, found } => {
                write!(f, "offset conflict: expected {expected}, found {found}")
            }
            Self::Unknown(source) => write!(f, "outcome unknown: {source}"),
            Self::Transient { source, .. } => match source.downcast_ref() {
                // A handler has passed on the error of its transaction.
                Some(inner @ Self::Transient { .. }) => fmt::Display::fmt(inner, f),
                _ => write!(f, "failed for now, nothing was written: {source}"),
            },
            Self::Rejected(source) => write!(f, "data refused: {source}"),
            Self::Misconfigured(problem) => write!(f, "misconfigured: {problem}"),
            Self::FenceRegressed { ours, seen } => write!(
                f,
                "fence regressed: ours is {ours}, the resource has {}: it lost history, stop",
                Seen(*seen)
            ),
        }
    }
}

fn declare(error: &SinkError, failure: &mut Failure) {
    failure.class = failure.class.max(error.class());
    failure.is_from_sink = true;
    if let SinkError::Fenced { seen, .. } = error {
        (failure.is_refused_by_sink, failure.seen_epoch) = (true, *seen);
    }
    if let SinkError::Transient { retry_after, .. } = error {
        failure.retry_after = failure.retry_after.max(*retry_after);
    }
}

impl From<LeaseEnded> for SinkError {
    fn from(ended: LeaseEnded) -> Self {
        Self::LeaseEnded(ended)
    }
}

impl From<DamagedFence> for SinkError {
    fn from(damaged: DamagedFence) -> Self {
        Self::Misconfigured(damaged.to_string())
    }
}

struct Seen(Option<Epoch>);

impl fmt::Display for Seen {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.0 {
            Some(epoch) => fmt::Display::fmt(&epoch, f),
            None => f.write_str("not known"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn outage_that_a_handler_passes_on_is_described_once() {
        let passed_on = SinkError::transient("deadlock detected");
        let error = SinkError::from_handler(passed_on.into(), |_| None);

        assert_eq!(error.to_string(), "failed for now, nothing was written: deadlock detected");
    }
}
