//! Errors of sinks.

use std::fmt;
use std::time::Duration;

use tenure_model::{DamagedFence, Epoch, NextOffset};

use crate::failure::{ErrorClass, Failure};
use crate::lease::LeaseEnded;

/// Any error of a driver or of the service's code.
pub type BoxError = Box<dyn std::error::Error + Send + Sync + 'static>;

/// Why a sink did not do what was asked.
#[derive(Debug, thiserror::Error)]
pub enum SinkError {
    /// A newer epoch is registered. Ends the grant; nothing was written.
    Fenced {
        /// Epoch of the writer.
        ours: Epoch,
        /// Epoch at the resource, if it said so.
        seen: Option<Epoch>,
    },
    /// The lease has ended locally; nothing was sent.
    LeaseEnded(LeaseEnded),
    /// The offset at the home is not the expected one, under the same epoch: an own write whose answer was lost, or a
    /// bug. Nothing was written.
    OffsetConflict {
        /// What the writer expected.
        expected: NextOffset,
        /// What is there.
        found: NextOffset,
    },
    /// It may or may not have happened: resolve before anything else.
    Unknown(#[source] BoxError),
    /// It certainly did not happen; may be tried again.
    Transient {
        /// Pause that the resource asked for.
        retry_after: Option<Duration>,
        /// Cause.
        #[source]
        source: BoxError,
    },
    /// The data was refused (a constraint, a type): for the error policy.
    Rejected(#[source] BoxError),
    /// The sink is not what it must be: no fence row, wrong isolation, a missing table. An acquire that meets it ends:
    /// the partition is given back, with a warning.
    Misconfigured(String),
    /// The fence at the resource is below ours: it was restored or failed over. Stop; never raised silently.
    FenceRegressed {
        /// Epoch of the writer.
        ours: Epoch,
        /// Epoch at the resource; nothing when the fence is gone.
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

    /// It certainly did not happen; may be tried again.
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

    /// The same error about something that may have happened: what would be `Transient` is `Unknown`.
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

    /// Refusal of a writer of the epoch `ours` by a resource that has another one, or none.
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
            Self::Transient { source, .. } => {
                write!(f, "failed for now, nothing was written: {source}")
            }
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
