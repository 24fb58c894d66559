//! How and why the ownership of a partition ends.

use std::fmt;

use tenure_model::{Epoch, Tick};

/// How and why the ownership of a partition ends.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum End {
    /// The coordinator has revoked the partition. Finish the current work and return before `deadline`.
    Revoked {
        /// When the handler is aborted, on the clock of the grant's lease.
        deadline: Tick,
    },
    /// The consumer is shutting down. Finish the current work and return before `deadline`.
    Shutdown {
        /// When the handler is aborted, on the clock of the grant's lease.
        deadline: Tick,
    },
    /// The member no longer owns the partition, or cannot continue with it. Stop immediately.
    Lost {
        /// The cause.
        cause: LostCause,
    },
}

impl End {
    /// Whether the current work may still be committed, which is false after a loss.
    #[must_use]
    pub const fn may_commit(&self) -> bool {
        match self {
            Self::Revoked { .. } | Self::Shutdown { .. } => true,
            Self::Lost { .. } => false,
        }
    }

    /// The time by which the handler must return, or `None` after a loss.
    #[must_use]
    pub const fn deadline(&self) -> Option<Tick> {
        match self {
            Self::Revoked { deadline } | Self::Shutdown { deadline } => Some(*deadline),
            Self::Lost { .. } => None,
        }
    }

    /// Whether this end overrides `earlier`. The first end applies, unless a loss follows a revocation or shutdown.
    #[must_use]
    pub fn replaces(&self, earlier: Option<&Self>) -> bool {
        earlier.is_none_or(|earlier| earlier.may_commit() && !self.may_commit())
    }

    /// The newer epoch of the sink that refused this grant, if the sink reported it.
    #[must_use]
    pub const fn seen_epoch(&self) -> Option<Epoch> {
        match self {
            Self::Lost { cause: LostCause::FencedBySink { current } } => *current,
            Self::Revoked { .. } | Self::Shutdown { .. } | Self::Lost { .. } => None,
        }
    }

    /// The reason that the release reports to the coordinator.
    #[must_use]
    pub const fn reason(&self) -> ReleaseReason {
        match self {
            Self::Revoked { .. } => ReleaseReason::Revoked,
            Self::Shutdown { .. } => ReleaseReason::Shutdown,
            Self::Lost { cause } => match cause {
                LostCause::LeaseEnded | LostCause::Gone | LostCause::MembershipEnded(_) => {
                    ReleaseReason::LeaseLost
                }
                LostCause::Fenced { .. } | LostCause::FencedBySink { .. } => ReleaseReason::Fenced,
                LostCause::Acquire(_) => ReleaseReason::AcquireFailed,
                LostCause::FenceHolds => ReleaseReason::Registered,
                LostCause::Source(_) | LostCause::Handler(_) | LostCause::Sink(_) => {
                    ReleaseReason::HandlerFailed
                }
            },
        }
    }
}

/// Why a grant ended without a drain.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum LostCause {
    /// The lease ran out by this process's clock.
    LeaseEnded,
    /// The coordinator knows a newer epoch.
    Fenced {
        /// The newer epoch, if it was reported.
        current: Option<Epoch>,
    },
    /// A sink knows a newer epoch.
    FencedBySink {
        /// The newer epoch, if it was reported.
        current: Option<Epoch>,
    },
    /// The assignment does not list it any more.
    Gone,
    /// The membership ended, for the given reason.
    MembershipEnded(String),
    /// An operator's fence is in effect. The grant served only to register its epoch at every sink.
    FenceHolds,
    /// It could not be acquired.
    Acquire(String),
    /// The source cannot continue.
    Source(String),
    /// The handler failed.
    Handler(String),
    /// A sink cannot continue.
    Sink(String),
}

impl fmt::Display for LostCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::LeaseEnded => f.write_str("the lease ended"),
            Self::Fenced { current: Some(epoch) } | Self::FencedBySink { current: Some(epoch) } => {
                write!(f, "current epoch is {epoch}")
            }
            Self::Fenced { current: None } | Self::FencedBySink { current: None } => {
                f.write_str("a newer epoch exists")
            }
            Self::Gone => f.write_str("not in the assignment"),
            Self::FenceHolds => f.write_str("an operator's fence holds"),
            Self::MembershipEnded(text)
            | Self::Acquire(text)
            | Self::Source(text)
            | Self::Handler(text)
            | Self::Sink(text) => f.write_str(text),
        }
    }
}

/// The failure of a grant, as reported to the coordinator.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Failure {
    /// A human-readable error, or an empty string if there was none.
    pub error: String,
    /// Name of the sink that failed.
    pub sink: Option<String>,
    /// The newer epoch by which a sink refused this one.
    pub seen_epoch: Option<Epoch>,
}

impl From<String> for Failure {
    fn from(error: String) -> Self {
        Self { error, ..Self::default() }
    }
}

/// The reason for a release, as reported to the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReleaseReason {
    /// The coordinator revoked the partition.
    Revoked,
    /// The process shuts down.
    Shutdown,
    /// The lease ran out by this process's clock.
    LeaseLost,
    /// A sink or the coordinator refused the epoch.
    Fenced,
    /// The grant could not be acquired.
    AcquireFailed,
    /// The handler failed.
    HandlerFailed,
    /// The epoch is registered at every sink, and an operator's fence holds.
    Registered,
}

impl ReleaseReason {
    /// Whether something went wrong that another owner may meet too.
    #[must_use]
    pub const fn is_failure(self) -> bool {
        match self {
            Self::AcquireFailed | Self::HandlerFailed => true,
            Self::Revoked | Self::Shutdown | Self::LeaseLost | Self::Fenced | Self::Registered => {
                false
            }
        }
    }

    /// Whether the release carries the final offset.
    ///
    /// It moves the offset in the entry that frees the partition: a commit of its own before it would cost the next
    /// owner a round of the raft log.
    #[must_use]
    pub const fn carries_offset(self) -> bool {
        match self {
            Self::Revoked | Self::Shutdown | Self::HandlerFailed => true,
            Self::LeaseLost | Self::Fenced | Self::AcquireFailed | Self::Registered => false,
        }
    }
}
