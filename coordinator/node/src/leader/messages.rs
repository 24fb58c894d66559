//! What the machine is told, and what it wants done.

use std::sync::Arc;

use tenure_core::command::MemberRef;
use tenure_core::{Applied, Rejection, Reply};
use tenure_model::{ErrorCode, GroupId, Index, Partition, Tick};
use tenure_proto::v1::session_down::Down;

use super::planner_input::Measured;
use super::proposals::{Proposal, ProposalKind};
use super::reported_ends::ReportedEnd;
use super::sessions::{Heartbeat, SessionId};
use super::static_members::{Claim, Place};

/// What became of a command; nothing when that is not known.
pub type Outcome = Option<Result<Reply, Rejection>>;

/// What the machine is told.
#[derive(Clone, Debug)]
pub enum Input {
    /// An entry was applied.
    Applied { index: Index, outcomes: Arc<[Applied]> },
    /// The state was replaced, or applied entries were missed.
    Restored,
    /// A member joined, or took its session up again; answered with `Joined`.
    ///
    /// Without a heartbeat the entry of the join was applied just before. It was stored by a majority after the receipt,
    /// and any later raft leader gives the member a whole lease, so the answer waits for no confirmation.
    SessionOpened {
        session: SessionId,
        member: MemberRef,
        receipt: Tick,
        /// The heartbeat of a member that joined earlier and is back for one call: one confirmation answers both.
        heartbeat: Option<Heartbeat>,
    },
    /// Its stream is gone; the membership stays.
    SessionClosed {
        session: SessionId,
        /// The other end closed the connection.
        by_peer: bool,
    },
    /// Answered once leadership was confirmed after it.
    Heartbeat(Heartbeat),
    /// A process wants the place of a static member; answered at once with [`Output::PlaceAnswered`].
    PlaceClaimed(Claim),
    /// A lag reporter sent the end offsets of partitions.
    EndsReported { group: GroupId, ends: Vec<(Partition, ReportedEnd)> },
    /// A confirmation may begin for everything received so far.
    ConfirmationAllowed,
    /// The confirmation has ended. When it succeeded, the state has everything committed before it began.
    LeadershipConfirmed { succeeded: bool },
    /// A proposal has an outcome.
    ProposalEnded { kind: ProposalKind, members: Vec<MemberRef>, outcome: Outcome },
    /// A target has an outcome.
    PlanEnded { group: GroupId, outcome: Outcome },
}

/// What the machine wants done, in this order.
#[derive(Clone, Debug, PartialEq)]
#[allow(clippy::large_enum_variant, reason = "few exist at a time, and none for long")]
pub enum Output {
    /// Send this down the session.
    Send { session: SessionId, down: Down },
    /// The membership has ended: send this down the session, and nothing after it.
    End { session: SessionId, code: ErrorCode, message: String },
    /// The machine sends nothing more down the session: another one took over, or the member left.
    LetGo { session: SessionId },
    /// Answers [`Input::PlaceClaimed`].
    PlaceAnswered(Place),
    /// Propose this, in this order.
    Propose(Proposal),
    /// Plan the group and propose the target.
    Plan {
        group: GroupId,
        /// Lines of the target that hold are taken although the group has moved on.
        partial: bool,
        /// What its partitions do.
        measured: Measured,
    },
    /// Confirm with a majority that this node still leads.
    ConfirmLeadership,
}
