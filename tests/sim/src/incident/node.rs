//! The only node of an incident. Its log commits at once.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tenure_coordinator::error::CallError;
use tenure_coordinator::leader::messages::{Input, Output};
use tenure_coordinator::leader::proposals::{Foundation, Proposal};
use tenure_coordinator::leader::sessions::SessionId;
use tenure_coordinator::leader::{Leader, planner_input};
use tenure_coordinator::parts::Observer;
use tenure_coordinator::session::join::{self, Admission};
use tenure_coordinator::session::{Received, Session, validate};
use tenure_core::command::{ChangeIntent, OperatorContext};
use tenure_core::intent::{IntentId, Scope};
use tenure_core::level::NEWEST;
use tenure_core::{Command, Context, Rejection, Reply, State};
use tenure_model::{ClusterSettings, Epoch, GroupId, Incarnation, Index, Term, Timestamp};
use tenure_proto::v1;
use tenure_proto::v1::session_down::Down;
use tenure_sdk::session::machine;

use super::{Intent, tick};

pub(super) struct Node {
    state: State,
    leader: Leader,
    observer: Observer,
    now_ms: u64,
    inputs: Vec<Input>,
    sessions: BTreeMap<u64, Session>,
    /// What waits for the member of each open stream.
    streams: BTreeMap<u64, VecDeque<machine::Input>>,
    last_stream: u64,
    /// The negative control: a join proves nothing about the last membership of its process.
    pub(super) ignores_rejoins: bool,
}

pub(super) fn group() -> GroupId {
    GroupId::new("g").expect("a name")
}

impl Node {
    pub(super) fn new() -> Self {
        let (settings, first_epoch) = (ClusterSettings::default(), Epoch::FIRST);
        let mut state = State::default();
        for command in [
            Command::FoundCluster { settings, first_epoch },
            Command::RaiseFeatureLevel { level: NEWEST },
        ] {
            let context = Context { index: Index(state.applied.0 + 1), ..Context::default() };
            state.apply(context, &command).result.expect("a new cluster accepts it");
        }

        let foundation = Foundation { settings, first_epoch };
        let leader = Leader::new(Term(1), &state, String::new(), foundation, tick(0));
        let (observer, inputs, sessions, streams, ignores_rejoins) = Default::default();
        Self {
            state,
            leader,
            observer,
            now_ms: 0,
            inputs,
            sessions,
            streams,
            last_stream: 0,
            ignores_rejoins,
        }
    }

    pub(super) const fn state(&self) -> &State {
        &self.state
    }

    pub(super) fn advance(&mut self, now_ms: u64) {
        self.now_ms = now_ms;
        self.run();
    }

    pub(super) fn observe(&mut self) -> v1::GroupSummary {
        let statuses = self.leader.statuses(None, &self.state);
        self.observer.observe(&self.state, statuses, self.now_ms).pop().unwrap_or_default()
    }

    pub(super) fn operate(&mut self, intent: Intent) {
        let id = match intent {
            Intent::Nothing => return,
            Intent::Pause => IntentId::Pause(Scope::Group),
            Intent::Fence => IntentId::Fence,
        };
        let request = "r".parse().expect("a name");
        let operator =
            OperatorContext { request, reason: "maintenance".into(), actor: "ops".into() };
        let change =
            ChangeIntent { operator, group: group(), id, lift: false, most: None, lasts_ms: None };
        self.command(&Command::ChangeIntent(change));
    }

    pub(super) fn command(&mut self, command: &Command) {
        self.apply(command).expect("the operator's command is valid");
        self.run();
    }

    /// Starts a new term, which knows only the state.
    pub(super) fn elect(&mut self) {
        let foundation = Foundation { settings: self.state.settings, first_epoch: Epoch::FIRST };
        let term = Term(self.leader.term.0 + 1);
        self.leader = Leader::new(term, &self.state, String::new(), foundation, tick(self.now_ms));
        self.observer = Observer::default();

        self.sessions.clear();
        for queue in self.streams.values_mut() {
            *queue = VecDeque::from([machine::Input::Disconnected { error: None }]);
        }
    }

    /// Restores a current backup, which ends all memberships.
    pub(super) fn restore(&mut self) {
        let proposed_at = Timestamp(self.now_ms);
        let index = Index(self.state.applied.0 + 1);
        let first_epoch = self.state.next_first_epoch(proposed_at).expect("epochs are small");
        self.state.restore(Context { index, time: self.leader.time(), proposed_at }, first_epoch);
        self.elect();
    }

    pub(super) fn open(&mut self) -> u64 {
        self.last_stream += 1;
        self.streams.insert(self.last_stream, VecDeque::new());
        self.last_stream
    }

    pub(super) fn close(&mut self, stream: u64) {
        self.streams.remove(&stream);
        self.sessions.remove(&stream);
        self.inputs.push(Input::SessionClosed { session: SessionId(stream), by_peer: true });
        self.run();
    }

    pub(super) fn next_down(&mut self, stream: u64) -> Option<machine::Input> {
        self.streams.get_mut(&stream)?.pop_front()
    }

    pub(super) fn receive(&mut self, stream: u64, message: v1::SessionUp) {
        let Some(mut session) = self.sessions.remove(&stream) else {
            // Anything but a join was in flight when its session ended.
            if let Ok(wire) = join::first_message(Some(message))
                && let Err(error) = self.join(stream, &wire)
            {
                self.deliver(stream, machine::Input::Disconnected { error: Some(error.to_wire()) });
            }
            return self.run();
        };

        match session.receive(message, tick(self.now_ms)).expect("the message is well-formed") {
            Received::Heartbeat(heartbeat) => self.inputs.push(Input::Heartbeat(heartbeat)),
            Received::Action(id, action) => {
                let result = self.apply(&action.into_command(&self.state));
                session.decided(id, result.as_ref().map_err(CallError::from), &self.state);
            }
            Received::Rejected => unreachable!("the SDK's requests are well-formed"),
        }
        for down in session.take_responses() {
            self.send(stream, down);
        }
        self.sessions.insert(stream, session);
        self.run();
    }

    fn join(&mut self, stream: u64, wire: &v1::Join) -> Result<(), CallError> {
        let mut join =
            validate::join(wire, self.state.settings.lease()).expect("the join is well-formed");
        if self.ignores_rejoins {
            join.follows = None;
        }
        let Admission::Propose(command, joining) =
            join::admit(&self.state, join, Incarnation(wire.incarnation))?
        else {
            unreachable!("static members leave in order")
        };
        let member = joining.decided(self.apply(&command).as_ref())?;

        let (session, receipt) = (SessionId(stream), tick(self.now_ms));
        self.sessions.insert(stream, Session::new(session, member.clone()));
        self.inputs.push(Input::SessionOpened { session, member, receipt, heartbeat: None });
        Ok(())
    }

    fn apply(&mut self, command: &Command) -> Result<Reply, Rejection> {
        let index = Index(self.state.applied.0 + 1);
        let context =
            Context { index, time: self.leader.time(), proposed_at: Timestamp(self.now_ms) };
        let applied = self.state.apply(context, command);

        let result = applied.result.clone();
        self.inputs.push(Input::Applied { index, outcomes: Arc::new([applied]) });
        result
    }

    /// Calls the leader until it has nothing more to do.
    fn run(&mut self) {
        loop {
            let mut inputs = std::mem::take(&mut self.inputs);
            inputs.sort_by_key(|input| !matches!(input, Input::Applied { .. }));
            inputs.push(Input::ConfirmationAllowed);

            for output in self.leader.handle(inputs, &self.state, tick(self.now_ms)) {
                self.perform(output);
            }
            if self.inputs.is_empty() {
                return;
            }
        }
    }

    fn perform(&mut self, output: Output) {
        match output {
            Output::Send { session: SessionId(stream), down } => self.send(stream, down),
            Output::End { session: SessionId(stream), code, message } => {
                let error = Some(CallError::new(code, message).to_wire());
                self.send(stream, Down::Ended(v1::Ended { error }));
                self.sessions.remove(&stream);
            }
            Output::LetGo { session: SessionId(stream) } => drop(self.sessions.remove(&stream)),
            Output::PlaceAnswered(_) => unreachable!("static members leave in order"),
            Output::Propose(Proposal { kind, members, command }) => {
                let outcome = Some(self.apply(&command));
                self.inputs.push(Input::ProposalEnded { kind, members, outcome });
            }
            Output::Plan { group, partial, measured } => {
                let question = planner_input::question(&self.state, &group, measured);
                let commands =
                    Vec::from_iter(question.into_iter().flat_map(|each| each.answer(partial)));
                let outcomes = Vec::from_iter(commands.iter().map(|command| self.apply(command)));
                let outcome = outcomes.into_iter().next_back().or(Some(Ok(Reply::Done)));
                self.inputs.push(Input::PlanEnded { group, outcome });
            }
            Output::ConfirmLeadership => {
                self.inputs.push(Input::LeadershipConfirmed { succeeded: true })
            }
        }
    }

    fn send(&mut self, stream: u64, down: Down) {
        self.deliver(stream, machine::Input::Received(v1::SessionDown { down: Some(down) }));
    }

    fn deliver(&mut self, stream: u64, input: machine::Input) {
        if let Some(queue) = self.streams.get_mut(&stream) {
            queue.push_back(input);
        }
    }
}
