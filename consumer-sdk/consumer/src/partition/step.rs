//! What the machine wants done, and what it is told.

use std::collections::BTreeSet;
use std::time::Duration;

use tenure_model::{NextOffset, OffsetMove, OffsetTarget, RequestId, Tick};

use super::end::{End, Failure, LostCause};
use super::fault::FaultKind;
use super::ramp::Ramp;

/// How far a grant has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Phase {
    /// The epoch is being registered at the sinks.
    Registering,
    /// The grant is being verified at the coordinator.
    Verifying,
    /// The resume point is being read.
    Resuming,
    /// Records are delivered.
    Running,
    /// Revoked or shutting down: what is in flight is finished.
    Draining,
    /// The handler failed too often, so the partition is not read until it is moved.
    Parked,
    /// The partition is stalled by a problem that would affect any owner.
    Frozen,
}

/// One piece of work that is answered once, by the [`Input`] that is named with it or by [`Input::Failed`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Step {
    /// Register the epoch at a sink: [`Input::Registered`].
    Register {
        /// Index in [`Settings::sinks`](super::Settings::sinks).
        sink: usize,
    },
    /// Ask the coordinator whether the grant is current: [`Input::Verified`] or [`Input::FenceHolds`].
    Verify,
    /// Read where to resume from the home of the offset: [`Input::OffsetRead`].
    ReadOffset,
    /// Ask the source where a partition without an offset starts: [`Input::StartFound`].
    FindStart,
    /// Set the offset at its home: [`Input::OffsetSet`].
    SetOffset {
        /// The record to read next.
        to: NextOffset,
        /// Only if the home has none. If not, the offset moves there whatever the home has.
        if_absent: bool,
    },
    /// Find the offset that an operator wants: [`Input::StartFound`].
    FindReset {
        /// Where he wants it.
        to: OffsetTarget,
        /// Where the home is; nothing: it has no offset.
        at: Option<NextOffset>,
    },
    /// Tell the coordinator where the offset is about to move: [`Input::ResetNoted`].
    NoteReset {
        /// From where, and to where.
        found: OffsetMove,
    },
    /// Tell the coordinator that the offset is where the operator wants it: [`Input::ResetNoted`].
    FinishReset {
        /// The record to read next.
        to: NextOffset,
    },
    /// Find out what became of a [`Step::SetOffset`] whose outcome is unknown: [`Input::Resolved`].
    Resolve {
        /// The step that follows.
        to: NextOffset,
        /// As in [`Step::SetOffset`].
        if_absent: bool,
    },
    /// Open the source: [`Input::Opened`].
    Open {
        /// The first record to read.
        from: NextOffset,
    },
    /// Run the handler: [`Input::HandlerEnded`].
    Run(Run),
    /// Commit what the handler has done, let nothing more be committed by it, and close the source:
    /// [`Input::Settled`].
    Settle,
    /// Hand the failing record over: [`Input::DeadLetter`].
    DeadLetter(Blame),
}

impl Step {
    /// The phase that it belongs to; nothing: that of the step before.
    pub(super) const fn phase(&self) -> Option<Phase> {
        match self {
            Self::Register { .. } => Some(Phase::Registering),
            Self::Verify => Some(Phase::Verifying),
            Self::ReadOffset
            | Self::FindStart
            | Self::SetOffset { .. }
            | Self::FindReset { .. }
            | Self::NoteReset { .. }
            | Self::FinishReset { .. }
            | Self::Resolve { .. }
            | Self::Open { .. } => Some(Phase::Resuming),
            Self::Run(_) => Some(Phase::Running),
            Self::Settle | Self::DeadLetter(_) => None,
        }
    }

    /// What is at fault if it fails; `None` for the coordinator and the handler.
    pub(super) const fn fault_kind(&self) -> Option<FaultKind> {
        match self {
            Self::Register { .. }
            | Self::ReadOffset
            | Self::SetOffset { .. }
            | Self::Resolve { .. } => Some(FaultKind::Sink),
            Self::FindStart | Self::FindReset { .. } | Self::Open { .. } => Some(FaultKind::Source),
            Self::Verify
            | Self::NoteReset { .. }
            | Self::FinishReset { .. }
            | Self::Run(_)
            | Self::Settle
            | Self::DeadLetter(_) => None,
        }
    }

    /// Whether it counts towards the deadline of an acquire.
    pub(super) const fn is_of_acquire(&self) -> bool {
        matches!(self.phase(), Some(Phase::Registering | Phase::Verifying | Phase::Resuming))
    }
}

/// An operator's reset, which the owner applies before it reads the partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PendingReset {
    /// The ID of the operator's request.
    pub request: RequestId,
    /// The target of the reset.
    pub to: OffsetTarget,
    /// The offset to which an earlier owner resolved the target. That owner may already have stored it in the home.
    pub found: Option<NextOffset>,
}

/// What one run of the handler begins with.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Run {
    /// Its first record.
    pub resume: NextOffset,
    /// Dead letters: passed over.
    pub skipped: BTreeSet<NextOffset>,
    /// A run before it has failed.
    pub is_retry: bool,
    /// Limits the size of its batches.
    pub ramp: Ramp,
}

/// One batch that a handler was given.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Delivery {
    pub(crate) first: NextOffset,
    pub(super) len: usize,
    pub(super) previous_end: NextOffset,
}

impl Delivery {
    /// A batch of `len` records from `first` on, after a batch that ended at `previous_end`; `None` if it is empty.
    #[must_use]
    pub fn new(first: NextOffset, len: usize, previous_end: NextOffset) -> Option<Self> {
        (len > 0).then_some(Self { first, len, previous_end })
    }
}

/// Where to look for the record that a handler fails on.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Blame {
    /// The record that the handler named; nothing: the first one that is left.
    pub record: Option<NextOffset>,
    /// The failed run had no records from here on.
    pub before: NextOffset,
    /// Dead letters already.
    pub skipped: BTreeSet<NextOffset>,
    /// What the handler said.
    pub error: String,
    /// Failures in a row.
    pub attempts: u32,
}

/// What the machine is told.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Input {
    /// Nothing but the time.
    Tick,
    /// The grant ends.
    End(End),
    /// The epoch is in at the sink.
    Registered,
    /// The grant is current.
    Verified {
        /// The offset moves before anything is read.
        reset: Option<PendingReset>,
    },
    /// The grant is current, and nothing is to be read or written under it: an operator's fence holds.
    FenceHolds,
    /// Where to resume; nothing: the home has no offset.
    OffsetRead(Option<NextOffset>),
    /// Where the partition starts.
    StartFound(NextOffset),
    /// The offset that the home has now.
    OffsetSet(NextOffset),
    /// The coordinator knows how far the reset is.
    ResetNoted,
    /// The outcome is known.
    Resolved,
    /// Records come.
    Opened,
    /// How far the running handler is.
    Progress {
        /// Everything before it is committed.
        committed: NextOffset,
        /// Its position, if it is waiting for records.
        idle_at: Option<NextOffset>,
    },
    /// The handler has ended.
    HandlerEnded {
        /// How.
        how: HandlerEnd,
        /// No records from here on were delivered to it.
        position: NextOffset,
        /// The last batch that it was given.
        last: Option<Delivery>,
    },
    /// Nothing more of the failed run is committed or delivered.
    Settled,
    /// What became of the failing record.
    DeadLetter(DeadLetter),
    /// The step came to nothing.
    Failed(StepError),
}

/// How a handler has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HandlerEnd {
    /// It returned `Ok`.
    Returned,
    /// It failed or panicked.
    Failed {
        /// For people.
        error: String,
        /// The record that it blames.
        record: Option<NextOffset>,
    },
    /// A sink is unavailable or misconfigured. The error policy does not apply.
    Outage {
        /// For people.
        error: String,
        /// The one record that the handler failed on, which may be the cause instead.
        record: Option<NextOffset>,
        /// Least pause that a sink asks for.
        retry_after: Option<Duration>,
    },
    /// It has not failed, and asks to be run again later.
    Paused {
        /// How much later.
        length: Duration,
        /// For people.
        reason: String,
    },
    /// Its error says that the grant is over.
    Lost {
        /// Why.
        cause: LostCause,
        /// For people.
        error: String,
    },
}

/// What became of the failing record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DeadLetter {
    /// It was handed over.
    Put {
        /// The record.
        record: NextOffset,
        /// If that failed; it may have been taken all the same.
        error: Option<String>,
    },
    /// The home takes it in the order of the offsets, and the records before it are not done yet.
    NotFirst,
    /// No delivered record is left to blame.
    NoRecord,
}

/// Why a step came to nothing, and what that means for the grant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum StepError {
    /// Nothing happened, and it may work later.
    Transient {
        /// For people.
        error: String,
        /// Least pause that the other side asks for.
        retry_after: Option<Duration>,
    },
    /// It may have happened.
    Unknown {
        /// For people.
        error: String,
    },
    /// No owner could do better: the partition stays here, and is not read until the cause is gone.
    Frozen {
        /// For people.
        error: String,
    },
    /// Nothing is wrong, but the partition may not be read yet. The acquire is repeated without a deadline.
    Waiting {
        /// For people.
        reason: String,
    },
    /// The log was truncated below the committed offset: the partition is not read again under this grant.
    Diverged {
        /// For people.
        error: String,
        /// The first offset that differs, or the end of the log.
        at: Option<NextOffset>,
    },
    /// The grant ends.
    Lost {
        /// Why.
        cause: LostCause,
        /// For people.
        error: String,
    },
}

/// What the machine wants done, in this order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    /// Begin this step, in place of the one under way. The answer to that one must not be handed in any more.
    Begin(Step),
    /// Tell the coordinator how far the grant has come.
    Report {
        /// The phase.
        phase: Phase,
        /// What is wrong; nothing: it goes on.
        error: Option<String>,
    },
    /// Tell the coordinator that the partition is acquired. Said once.
    Acquired {
        /// Where reading starts.
        resume: NextOffset,
    },
    /// No owner could read the partition. The coordinator need not look for another one.
    Frozen,
    /// The partition is not read until it is moved.
    Parked,
    /// A failing record was handed over, and is not delivered again.
    DeadLettered {
        /// The record.
        record: NextOffset,
    },
    /// Tell the handler that the grant ends, and deliver nothing more. After a loss the lease is stopped too, so that
    /// its writes are refused.
    End(End),
    /// Stop the lease and abort the handler.
    Abort,
    /// Give the partition back. The last output.
    Release {
        /// How the grant has ended, and why.
        end: End,
        /// What went wrong, if anything did.
        failure: Failure,
    },
}

/// The moment at which an input is handled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Now {
    /// On the clock of the lease; never runs backwards.
    pub at: Tick,
    /// Whether the grant may still be used, by this process's clock alone.
    pub lease_is_live: bool,
    /// Counts once the grant is acquired.
    pub continuity: Continuity,
}

/// Whether an acquired grant continues without the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Continuity {
    /// It ends with the member's lease.
    Off,
    /// It restarts without [`Step::Verify`], which would fail in an outage.
    Connected,
    /// In addition, it is retried instead of released after a failure, because no other member could be granted the partition.
    CutOff,
}
