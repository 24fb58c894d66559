//! What a session says and what it is told.

use std::fmt;

use tenure_model::{Epoch, ErrorCode, MemberEpoch, NextOffset, Partition, Tick, TopicName};

use crate::grant::Grant;
pub use crate::partition::{Failure, LostCause, PendingReset, Phase, ReleaseReason};

/// What happened to the membership or to one of its grants.
#[derive(Clone, Debug)]
pub enum SessionEvent {
    /// The member is in the group. Comes again when an expired membership is followed by a new one.
    Joined {
        /// Identity of the membership.
        member_epoch: MemberEpoch,
    },
    /// Two consecutive heartbeats have had no response. The lease expires at `ends_at` unless it is renewed.
    LeaseAtRisk {
        /// End of the member's lease.
        ends_at: Tick,
    },
    /// The lease that was at risk was renewed.
    LeaseRenewed,
    /// An incoming partition that another member still owns. Load its state, but do not register or write: it is not
    /// granted yet.
    Prepare(Preparing),
    /// The move was cancelled.
    PreparationEnded {
        /// The partition.
        partition: Partition,
    },
    /// A partition under a new epoch; its lease is live.
    Granted(Grant),
    /// Drain until the deadline, then release. The lease may end earlier, if heartbeats get no response.
    Revoked {
        /// The partition.
        partition: Partition,
        /// Epoch of the grant that ends.
        epoch: Epoch,
        /// When the coordinator may take the partition without a release.
        deadline: Tick,
    },
    /// Stop at once; nothing may be committed under this epoch any more. The session releases the partition
    /// automatically.
    Lost {
        /// The partition.
        partition: Partition,
        /// Epoch of the grant that ended.
        epoch: Epoch,
        /// The cause.
        cause: LostCause,
    },
    /// The membership is over; the last event.
    Ended {
        /// The cause.
        cause: EndCause,
    },
}

/// An incoming partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Preparing {
    /// Name of the topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: Partition,
    /// Whether the home of the offset certainly has one.
    pub home_initialised: bool,
    /// A hint: where the owner reads now. The resume point may be another.
    pub next_offset: Option<NextOffset>,
    /// When the move continues without the preparation.
    pub deadline: Tick,
}

/// Why a membership is over.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EndCause {
    /// The member left, and the coordinator confirmed it.
    Left,
    /// The request to leave had no response within the deadline. The coordinator ends the membership when its TTL has
    /// passed.
    LeaveUnanswered,
    /// The coordinator refused the member permanently.
    Refused {
        /// Stable code.
        code: ErrorCode,
        /// A human-readable description, with the next step.
        message: String,
    },
    /// The session's thread could not be started or ended unexpectedly.
    Failed(String),
}

impl fmt::Display for EndCause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Left => f.write_str("the member has left"),
            Self::LeaveUnanswered => {
                f.write_str("the member has left, without a response from the coordinator")
            }
            Self::Refused { code, message } => write!(f, "{code}: {message}"),
            Self::Failed(why) => f.write_str(why),
        }
    }
}

/// The progress of a running grant.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Progress {
    /// Next offset to deliver.
    pub position: NextOffset,
    /// The last end offset that the source received.
    pub end_offset: Option<NextOffset>,
    /// Whether the handler has no records and none are known to be waiting. An idle partition is not stalled.
    pub is_idle: bool,
}
