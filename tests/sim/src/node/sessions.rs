//! The sessions of a node, as `Membership.Session` serves them.

use std::collections::VecDeque;

use tenure_coordinator::leader::messages::Input;
use tenure_coordinator::leader::sessions::{Heartbeat, SessionId};
use tenure_coordinator::parts::error::CallError;
use tenure_coordinator::parts::{action_result, validate};
use tenure_core::command::MemberRef;
use tenure_core::{Command, Reply};
use tenure_model::{GroupId, MemberId, Tick};
use tenure_proto::convert::Malformed;
use tenure_proto::v1;
use tenure_proto::v1::session_down::Down as DownKind;
use tenure_proto::v1::session_up::Up;

use super::super::control::Protection;
use super::super::invariants::Fact;
use super::super::network::Host;
use super::super::rng::nanos;
use super::super::world::{Event, LEASE, World};
use super::{Verdict, Waiter};

/// One session.
pub enum Session {
    /// The join is being proposed.
    Joining {
        group: GroupId,
        member: MemberId,
        receipt: Tick,
    },
    Open(OpenSession),
}

/// A session that the raft leader's machine knows.
pub struct OpenSession {
    member: MemberRef,
    /// Acts in the order in which they came, with what they are answered.
    acts: VecDeque<Act>,
    /// The machine let go: what has an answer is still answered.
    is_let_go: bool,
}

struct Act {
    request: u64,
    is_leave: bool,
    answer: Option<Result<(), v1::Error>>,
}

impl World {
    /// A message of a stream arrives at its node.
    pub fn up(&mut self, number: u64) {
        let Some(stream) = self.network.streams.get(&number) else { return };
        let (node, member) = (stream.node, stream.member);
        if !self.is_now(node, stream.node_boot) {
            return;
        }
        if self.network.is_cut(Host::Member(member), Host::Node(node)) {
            // It waits, as data that is sent again and again, until the connection is given up.
            if self.rng.chance(4) {
                self.break_stream(number);
            }
            self.after(50_000_000, Event::Up { stream: number });
            return;
        }
        let Some(stream) = self.network.streams.get_mut(&number) else { return };
        let Some(message) = stream.up.pop_front() else { return };
        match message {
            None => self.stream_ended(node, number),
            Some(v1::SessionUp { up: Some(up) }) => self.take(node, number, up),
            Some(v1::SessionUp { up: None }) => {}
        }
    }

    fn stream_ended(&mut self, node: usize, number: u64) {
        self.nodes[node].sessions.remove(&number);
        let by_peer = self.rng.chance(50);
        self.receive(node, vec![Input::SessionClosed { session: SessionId(number), by_peer }]);
        self.end_stream(number, None);
    }

    fn take(&mut self, node: usize, number: u64, up: Up) {
        let receipt = self.node_clock(node);
        let member = match self.nodes[node].sessions.get(&number) {
            None => return self.join(node, number, up, receipt),
            Some(Session::Joining { .. }) => return,
            Some(Session::Open(open)) if open.is_let_go => return,
            Some(Session::Open(open)) => open.member.clone(),
        };
        match up {
            Up::Join(_) => {}
            Up::Heartbeat(beat) => {
                let session = SessionId(number);
                let (sequence, takes_as_held) = (beat.sequence, beat.takes_as_held);
                let report = validate::report(beat).expect("the SDK's heartbeats are well-formed");
                let heard = member.member.clone();
                self.fact(&Fact::Heard { member: &heard });
                let receipt = self.as_heard(node, receipt);
                let beat = Heartbeat { session, receipt, sequence, report, takes_as_held };
                self.receive(node, vec![Input::Heartbeat(beat)]);
            }
            Up::Acquired(wire) => {
                let command = validate::acquired(&member, &wire).map(Command::AcknowledgeAcquired);
                self.act(node, number, wire.request, command);
            }
            Up::Prepared(wire) => {
                let command = validate::prepared(&member, &wire).map(Command::AcknowledgePrepared);
                self.act(node, number, wire.request, command);
            }
            Up::Release(wire) => {
                let command = validate::release(&member, &wire).map(Command::ReleasePartitions);
                self.act(node, number, wire.request, command);
            }
            Up::ReportTopics(wire) => {
                let command = validate::report_topics(&member, &wire).map(Command::ReportTopics);
                self.act(node, number, wire.request, command);
            }
            Up::Leave(wire) => {
                let command = validate::leave(&member, &wire).map(Command::LeaveGroup);
                self.act(node, number, wire.request, command);
            }
        }
    }

    /// In a control run, a member counts as heard at the time of the newest entry.
    fn as_heard(&self, node: usize, receipt: Tick) -> Tick {
        let found = &self.nodes[node];
        match &found.leader {
            Some(leader) if self.plan.without == Some(Protection::HeardAtReceipt) => {
                let ahead = leader.time().since(found.machine.state().time);
                Tick(receipt.0.saturating_sub(nanos(ahead)))
            }
            Some(_) | None => receipt,
        }
    }

    fn act(&mut self, node: usize, number: u64, request: u64, command: Result<Command, Malformed>) {
        let command = command.expect("the SDK's acts are well-formed");
        let is_leave = matches!(command, Command::LeaveGroup(_));
        if let Some(Session::Open(open)) = self.nodes[node].sessions.get_mut(&number) {
            open.acts.push_back(Act { request, is_leave, answer: None });
        }
        self.submit(node, command, Waiter::Act { stream: number, request });
    }

    fn join(&mut self, node: usize, number: u64, up: Up, receipt: Tick) {
        let Up::Join(wire) = up else { return };
        if self.nodes[node].leader.is_none() {
            let refusal = self.nodes[node].not_leader(node);
            self.oracle.count_refusal(refusal.code.as_str());
            self.end_stream(number, Some(refusal.to_wire()));
            return;
        }
        let join = validate::join(&wire, LEASE).expect("the SDK's joins are well-formed");
        let session =
            Session::Joining { group: join.group.clone(), member: join.member.clone(), receipt };
        self.nodes[node].sessions.insert(number, session);
        self.submit(node, Command::JoinGroup(join), Waiter::Join { stream: number });
    }

    pub(super) fn join_decided(&mut self, node: usize, number: u64, verdict: &Verdict) {
        let found = self.nodes[node].sessions.remove(&number);
        let Some(Session::Joining { group, member, receipt }) = found else { return };
        let joined = match verdict {
            Ok((outcomes, position)) => {
                outcomes[*position].result.as_ref().map_err(CallError::from)
            }
            Err(error) => Err(CallError::from(error.clone())),
        };
        let member_epoch = match joined {
            Ok(Reply::Joined { member_epoch, .. }) => *member_epoch,
            Ok(_) => unreachable!("a join is answered with Joined"),
            Err(refusal) => {
                self.oracle.count_refusal(refusal.code.as_str());
                self.end_stream(number, Some(refusal.to_wire()));
                return;
            }
        };
        self.follow(node);
        self.fact(&Fact::Heard { member: &member });
        let member = MemberRef { group, member, member_epoch };
        let session = SessionId(number);
        let open = OpenSession { member: member.clone(), acts: VecDeque::new(), is_let_go: false };
        self.nodes[node].sessions.insert(number, Session::Open(open));
        if self.nodes[node].leader.is_none() {
            self.refuse_sessions(node);
            return;
        }
        let opened = Input::SessionOpened { session, member, receipt, heartbeat: None };
        self.receive(node, vec![opened]);
    }

    /// The machine sends nothing more down a session.
    pub(super) fn let_go(&mut self, node: usize, number: u64) {
        if let Some(Session::Open(open)) = self.nodes[node].sessions.get_mut(&number) {
            open.is_let_go = true;
        }
        self.answer_acts(node, number);
    }

    /// This node leads no more: every session is told where to go.
    pub(super) fn refuse_sessions(&mut self, node: usize) {
        let error = tenure_proto::error_of_status(&self.nodes[node].not_leader(node).into());
        let open = |(number, session): (&u64, &Session)| match session {
            Session::Open(_) => Some(*number),
            Session::Joining { .. } => None,
        };
        let numbers: Vec<u64> = self.nodes[node].sessions.iter().filter_map(open).collect();
        for number in numbers {
            self.nodes[node].sessions.remove(&number);
            self.end_stream(number, Some(error.clone()));
        }
    }

    pub(super) fn act_decided(
        &mut self,
        node: usize,
        number: u64,
        request: u64,
        verdict: &Verdict,
    ) {
        let Some(Session::Open(open)) = self.nodes[node].sessions.get_mut(&number) else { return };
        let Some(act) =
            open.acts.iter_mut().find(|act| act.request == request && act.answer.is_none())
        else {
            return;
        };
        let result = match verdict {
            Ok((outcomes, position)) => {
                action_result(outcomes[*position].result.as_ref(), act.is_leave)
            }
            Err(error) => Err(CallError::from(error.clone())),
        };
        let code = result.as_ref().err().map(|refusal| refusal.code);
        act.answer = Some(result.map_err(|refusal| refusal.to_wire()));
        if let Some(code) = code {
            self.oracle.count_refusal(code.as_str());
        }
        self.answer_acts(node, number);
    }

    /// Answers acts in their order.
    fn answer_acts(&mut self, node: usize, number: u64) {
        let Some(Session::Open(open)) = self.nodes[node].sessions.get_mut(&number) else { return };
        let mut answers = Vec::new();
        let mut has_left = false;
        while open.acts.front().is_some_and(|act| act.answer.is_some())
            && let Some(act) = open.acts.pop_front()
        {
            let error = act.answer.and_then(Result::err);
            has_left |= act.is_leave && error.is_none();
            answers.push(DownKind::ActAnswer(v1::ActAnswer { request: act.request, error }));
        }
        let is_done = has_left || (open.is_let_go && open.acts.is_empty());
        if has_left {
            answers.push(DownKind::Ended(v1::Ended { error: None }));
        }
        for down in answers {
            self.send_down(number, v1::SessionDown { down: Some(down) });
        }
        if is_done {
            self.nodes[node].sessions.remove(&number);
            self.end_stream(number, None);
        }
    }
}
