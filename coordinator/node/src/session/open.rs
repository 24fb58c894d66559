//! A session after its join. Heartbeats go to the leader. Other requests become commands and are answered in order.

use std::collections::BTreeMap;

use tenure_core::command::MemberRef;
use tenure_core::{Command, Rejection, Reply, State};
use tenure_model::limits::ERROR_TEXT_BYTES_MAX;
use tenure_model::{ErrorCode, Tick};
use tenure_proto::convert::Malformed;
use tenure_proto::v1;
use tenure_proto::v1::session_down::Down;
use tenure_proto::v1::session_up::Up;

use super::{racks, validate};
use crate::error::{CallError, unexpected};
use crate::leader::sessions::{Heartbeat, SessionId};

/// Identifies a request within its session, in order of arrival.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct ActionId(u64);

/// What to do with a message of the member.
#[derive(Debug)]
pub enum Received {
    /// Pass it to the leader, which responds.
    Heartbeat(Heartbeat),
    /// Propose it before any later one, and pass the result to [`Session::decided`].
    Action(ActionId, Action),
    /// Nothing: the request is malformed, and its error is queued.
    Rejected,
}

/// A valid request that changes the state.
#[derive(Debug)]
pub struct Action(Box<Command>);

impl Action {
    /// Returns the command to propose on top of `state`.
    pub fn into_command(self, state: &State) -> Command {
        let mut command = *self.0;
        if let Command::ReportTopics(report) = &mut command {
            racks::omit_known(state, &report.group, &mut report.topics);
        }
        command
    }
}

#[derive(Debug)]
struct Pending {
    request: u64,
    is_leave: bool,
    result: Option<Result<(), CallError>>,
}

/// The stream of one member.
#[derive(Debug)]
pub struct Session {
    id: SessionId,
    member: MemberRef,
    pending: BTreeMap<ActionId, Pending>,
    last_action: ActionId,
    is_detached: bool,
    has_left: bool,
}

impl Session {
    /// Starts the session of a member whose join was applied.
    pub fn new(id: SessionId, member: MemberRef) -> Self {
        Self {
            id,
            member,
            pending: BTreeMap::new(),
            last_action: ActionId(0),
            is_detached: false,
            has_left: false,
        }
    }

    /// The membership that this session serves.
    pub const fn member(&self) -> &MemberRef {
        &self.member
    }

    /// Whether to read another message, if at most `pending_max` requests may wait for a response.
    pub fn is_reading(&self, pending_max: usize) -> bool {
        !self.is_detached && self.pending.len() < pending_max
    }

    /// Whether the member's leave was confirmed.
    pub const fn has_left(&self) -> bool {
        self.has_left
    }

    /// Whether the stream has nothing more to send.
    pub fn is_finished(&self) -> bool {
        self.has_left || (self.is_detached && self.pending.is_empty())
    }

    /// Records that the leader dropped the session. Pending requests are still answered.
    pub const fn detach(&mut self) {
        self.is_detached = true;
    }

    /// Handles a message that arrived at `receipt`. An error ends the stream.
    pub fn receive(
        &mut self,
        message: v1::SessionUp,
        receipt: Tick,
    ) -> Result<Received, CallError> {
        let member = &self.member;
        let (request, command) = match message.up {
            Some(Up::Heartbeat(beat)) => return self.heartbeat(beat, receipt),
            Some(Up::Acquired(wire)) => {
                (wire.request, validate::acquired(member, &wire).map(Command::AcknowledgeAcquired))
            }
            Some(Up::Prepared(wire)) => {
                if !wire.error.is_empty() {
                    let MemberRef { group, member, .. } = member;
                    tracing::warn!(%group, %member, error = wire.error, "member could not prepare");
                }
                (wire.request, validate::prepared(member, &wire).map(Command::AcknowledgePrepared))
            }
            Some(Up::Release(wire)) => {
                (wire.request, validate::release(member, &wire).map(Command::ReleasePartitions))
            }
            Some(Up::ReportTopics(wire)) => {
                (wire.request, validate::report_topics(member, &wire).map(Command::ReportTopics))
            }
            Some(Up::Leave(wire)) => {
                (wire.request, validate::leave(member, &wire).map(Command::LeaveGroup))
            }
            Some(Up::Stopping(wire)) => {
                let MemberRef { group, member, .. } = member.clone();
                (wire.request, Ok(Command::AnnounceStop { group, member }))
            }
            Some(Up::Join(_)) => {
                let message =
                    "the session has joined already: open another stream for another join";
                return Err(CallError::new(ErrorCode::InvalidArgument, message));
            }
            None => {
                let message = "the message is empty, or of a later version: compare the versions";
                return Err(CallError::new(ErrorCode::InvalidArgument, message));
            }
        };
        Ok(self.enqueue(request, command))
    }

    fn heartbeat(&self, mut beat: v1::Heartbeat, receipt: Tick) -> Result<Received, CallError> {
        let (session, sequence, takes_as_held) = (self.id, beat.sequence, beat.takes_as_held);
        let setup_error =
            validate::text("heartbeat.setup_error", &beat.setup_error, ERROR_TEXT_BYTES_MAX)?;
        let checkpoints = validate::checkpoints(&beat.checkpoints)?;
        let work = beat.work.take().map(validate::work).transpose()?;
        let handlers = beat.handlers.take().map(super::handlers::report).transpose()?;
        let types_revision = beat.types_revision;
        let report = validate::report(beat)?;
        Ok(Received::Heartbeat(Heartbeat {
            session,
            receipt,
            sequence,
            report,
            takes_as_held,
            setup_error,
            checkpoints,
            work,
            handlers,
            types_revision,
        }))
    }

    fn enqueue(&mut self, request: u64, command: Result<Command, Malformed>) -> Received {
        self.last_action.0 += 1;
        let is_leave = matches!(command, Ok(Command::LeaveGroup(_)));
        let (received, result) = match command {
            Ok(command) => (Received::Action(self.last_action, Action(Box::new(command))), None),
            Err(malformed) => (Received::Rejected, Some(Err(malformed.into()))),
        };

        self.pending.insert(self.last_action, Pending { request, is_leave, result });
        received
    }

    /// Records the result of a proposed action.
    pub fn decided(&mut self, action: ActionId, result: Result<&Reply, CallError>, state: &State) {
        let Some(pending) = self.pending.get_mut(&action) else { return };
        let result = result.and_then(|reply| action_result(Ok(reply), pending.is_leave));
        pending.result = Some(result.map_err(|error| error.named(state, &self.member.group)));
    }

    /// Takes the responses that are ready, in the order of their requests.
    pub fn take_responses(&mut self) -> Vec<Down> {
        let mut responses = Vec::new();
        while !self.has_left
            && let Some(mut first) = self.pending.first_entry()
            && let Some(result) = first.get_mut().result.take()
        {
            let Pending { request, is_leave, .. } = first.remove();
            self.has_left = is_leave && result.is_ok();

            let error = result.err().map(|error| error.to_wire());
            responses.push(Down::ActAnswer(v1::ActAnswer { request, error }));
            if self.has_left {
                responses.push(Down::Ended(v1::Ended { error: None }));
            }
        }
        responses
    }
}

/// The one answer to an act: its refusal as a whole, or the first of its parts that was refused.
pub fn action_result(outcome: Result<&Reply, &Rejection>, is_leave: bool) -> Result<(), CallError> {
    match outcome? {
        // The member has left, whatever became of single partitions.
        Reply::Verdicts(_) if is_leave => Ok(()),
        Reply::Verdicts(verdicts) => {
            let refused = verdicts.iter().find_map(|verdict| verdict.as_ref().err());
            refused.map_or(Ok(()), |rejection| Err(rejection.into()))
        }
        Reply::Done => Ok(()),
        Reply::Joined { .. } | Reply::Operated { .. } => Err(unexpected("act")),
    }
}
