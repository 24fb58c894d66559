//! Carries the streams of a node to the shipped session code, as `Membership.Session` does.

use tenure_coordinator::error::CallError;
use tenure_coordinator::leader::messages::Input;
use tenure_coordinator::leader::sessions::SessionId;
use tenure_coordinator::leader::static_members::Place;
use tenure_coordinator::session::join::{self, Admission, Conflict, Joining};
use tenure_coordinator::session::{ActionId, Received, Session, validate};
use tenure_model::{Incarnation, Tick};
use tenure_proto::v1;

use super::super::control::Protection;
use super::super::invariants::Fact;
use super::super::network::Host;
use super::super::rng::nanos;
use super::super::world::{Event, World};
use super::{Verdict, Waiter};

/// How far a stream has come.
pub enum Stage {
    /// The leader decides about the claim to an instance ID.
    Claiming(Conflict),
    /// The join that was received at this time is being proposed.
    Joining(Joining, Tick),
    Open(Session),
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
            Some(message) => self.take(node, number, message),
        }
    }

    fn stream_ended(&mut self, node: usize, number: u64) {
        self.nodes[node].sessions.remove(&number);
        let by_peer = self.rng.chance(50);
        self.receive(node, vec![Input::SessionClosed { session: SessionId(number), by_peer }]);
        self.end_stream(number, None);
    }

    fn take(&mut self, node: usize, number: u64, message: v1::SessionUp) {
        let receipt = self.node_clock(node);
        let heard_at = self.as_heard(node, receipt);
        let session = match self.nodes[node].sessions.get_mut(&number) {
            None => return self.join(node, number, message, receipt),
            Some(Stage::Open(session)) if session.is_reading(usize::MAX) => session,
            Some(_) => return,
        };

        let member = session.member().member.clone();
        match session.receive(message, heard_at).expect("the SDK's messages are well-formed") {
            Received::Heartbeat(beat) => {
                self.fact(&Fact::Heard { member: &member });
                self.receive(node, vec![Input::Heartbeat(beat)]);
            }
            Received::Action(id, action) => {
                let command = action.into_command(self.nodes[node].machine.state());
                self.submit(node, command, Waiter::Act { stream: number, request: id });
            }
            Received::Rejected => unreachable!("the SDK's requests are well-formed"),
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

    fn join(&mut self, node: usize, number: u64, message: v1::SessionUp, receipt: Tick) {
        // Anything else was in flight when its session ended.
        let Ok(wire) = join::first_message(Some(message)) else { return };
        if self.nodes[node].leader.is_none() {
            return self.refuse(number, &self.nodes[node].not_leader(node));
        }

        let defaults = self.settings.cluster_settings.lease();
        let mut join = validate::join(&wire, defaults).expect("the SDK's joins are well-formed");
        let state = self.nodes[node].machine.state();
        join.continues &= self.plan.without != Some(crate::control::Protection::FormerOwnerMarked);
        match join::admit(state, join, Incarnation(wire.incarnation)) {
            Ok(Admission::Propose(command, joining)) => {
                self.nodes[node].sessions.insert(number, Stage::Joining(joining, receipt));
                self.submit(node, *command, Waiter::Join { stream: number });
            }
            Ok(Admission::Claim(claim, conflict)) => {
                self.nodes[node].sessions.insert(number, Stage::Claiming(conflict));
                self.receive(node, vec![Input::PlaceClaimed(claim)]);
            }
            Err(error) => self.refuse(number, &error),
        }
    }

    /// The leader responds to a claim at once, so only one stream waits for it.
    pub(super) fn claim_decided(&mut self, node: usize, place: Place) {
        let sessions = &mut self.nodes[node].sessions;
        let waiting = sessions.iter().find(|(_, stage)| matches!(stage, Stage::Claiming(_)));
        let number = *waiting.expect("a stream made the claim").0;
        if let Some(Stage::Claiming(conflict)) = sessions.remove(&number) {
            self.refuse(number, &conflict.error(place));
        }
    }

    fn refuse(&mut self, number: u64, error: &CallError) {
        self.oracle.count_refusal(error.code.as_str());
        self.end_stream(number, Some(error.to_wire()));
    }

    pub(super) fn join_decided(&mut self, node: usize, number: u64, verdict: &Verdict) {
        let Some(Stage::Joining(joining, receipt)) = self.nodes[node].sessions.remove(&number)
        else {
            return;
        };
        let joined = match verdict {
            Ok((outcomes, position)) => joining.decided(outcomes[*position].result.as_ref()),
            Err(error) => Err(error.clone().into()),
        };
        let member = match joined {
            Ok(member) => member,
            Err(error) => return self.refuse(number, &error),
        };

        self.follow(node);
        self.fact(&Fact::Heard { member: &member.member });
        let session = SessionId(number);
        let open = Session::new(session, member.clone());
        self.nodes[node].sessions.insert(number, Stage::Open(open));
        if self.nodes[node].leader.is_none() {
            return self.refuse_sessions(node);
        }
        self.receive(
            node,
            vec![Input::SessionOpened { session, member, receipt, heartbeat: None }],
        );
    }

    /// The machine sends nothing more down a session.
    pub(super) fn let_go(&mut self, node: usize, number: u64) {
        if let Some(Stage::Open(session)) = self.nodes[node].sessions.get_mut(&number) {
            session.detach();
        }
        self.respond(node, number);
    }

    /// This node leads no more: every session is told where to go.
    pub(super) fn refuse_sessions(&mut self, node: usize) {
        let error = self.nodes[node].not_leader(node).to_wire();
        let open =
            self.nodes[node].sessions.iter().filter(|(_, stage)| matches!(stage, Stage::Open(_)));
        let numbers: Vec<u64> = open.map(|(number, _)| *number).collect();
        for number in numbers {
            self.nodes[node].sessions.remove(&number);
            self.end_stream(number, Some(error.clone()));
        }
    }

    pub(super) fn act_decided(
        &mut self,
        node: usize,
        number: u64,
        action: ActionId,
        verdict: &Verdict,
    ) {
        let found = &mut self.nodes[node];
        let Some(Stage::Open(session)) = found.sessions.get_mut(&number) else { return };
        let result = match verdict {
            Ok((outcomes, position)) => {
                outcomes[*position].result.as_ref().map_err(CallError::from)
            }
            Err(error) => Err(error.clone().into()),
        };
        if let Err(error) = &result {
            self.oracle.count_refusal(error.code.as_str());
        }

        session.decided(action, result, found.machine.state());
        self.respond(node, number);
    }

    fn respond(&mut self, node: usize, number: u64) {
        let Some(Stage::Open(session)) = self.nodes[node].sessions.get_mut(&number) else { return };
        let (responses, is_finished) = (session.take_responses(), session.is_finished());
        for down in responses {
            self.send_down(number, v1::SessionDown { down: Some(down) });
        }
        if is_finished {
            self.nodes[node].sessions.remove(&number);
            self.end_stream(number, None);
        }
    }
}
