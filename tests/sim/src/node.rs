//! A coordinator: the real group state machine and the real machine of the raft leader, in a process that crashes,
//! sleeps and falls.

pub mod calls;
mod life;
mod propose;
mod reads;
pub mod sessions;

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use tenure_coordinator::leader::Leader;
use tenure_coordinator::leader::messages::{Input, Output};
use tenure_coordinator::leader::planner_input::{self, Measured};
use tenure_coordinator::leader::proposals::{Foundation, Proposal, ProposalKind};
use tenure_coordinator::leader::sessions::SessionId;
use tenure_coordinator::parts::error::CallError;
use tenure_coordinator::raft::{EntryContext, Machine as _, ProposeError};
use tenure_coordinator::replica::{Change, GroupMachine};
use tenure_coordinator::session::ActionId;
use tenure_core::command::MemberRef;
use tenure_core::{Applied, Command, State};
use tenure_model::{Epoch, GroupId, Index, Tick};
use tenure_proto::v1;
use tokio::sync::broadcast;

use self::calls::Call;
use self::sessions::Stage;
use super::clock::DriftingClock;
use super::control::Protection;
use super::invariants::Fact;
use super::network::Host;
use super::rng::{Rng, nanos};
use super::world::{DRIFT_PPM, Event, World};

/// Longest time for which heartbeats wait for others, to share a confirmation.
const BATCHING_WINDOW_MAX: u64 = 2_500_000;

/// How long a proposal or a confirmation may take.
const PATIENCE: u64 = 3_000_000_000;

/// Pause between two attempts of what finds no quorum.
const AGAIN: u64 = 100_000_000;

/// A raft term and its leader, as a node hears of them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Term {
    pub number: u64,
    pub leader: usize,
}

/// A raft leader that rules: its process runs, has a quorum, and proposes.
#[derive(Clone, Copy, Debug)]
pub struct Rule {
    term: u64,
    since: u64,
}

/// What waits for a proposal.
#[derive(Debug)]
pub enum Waiter {
    Join {
        stream: u64,
    },
    Act {
        stream: u64,
        request: ActionId,
    },
    Proposal {
        term: u64,
        kind: ProposalKind,
        members: Vec<MemberRef>,
    },
    Plan {
        term: u64,
        group: GroupId,
    },
    Call(Call),
    /// An operator that does not wait.
    Nobody,
}

/// What became of one command.
pub type Verdict = Result<(Arc<[Applied]>, usize), ProposeError>;

/// A confirmation of leadership, and what waits for it.
struct Read {
    purpose: Purpose,
    term: u64,
    /// The state must have this entry.
    index: u64,
    give_up_at: u64,
}

enum Purpose {
    /// Those that the raft leader's machine knows of.
    Heartbeats,
    Call(Call),
}

/// A snapshot on the node's disk.
struct Snapshot {
    index: u64,
    bytes: Arc<Vec<u8>>,
    /// What it was taken from.
    state: Arc<State>,
}

/// See the module.
pub struct Node {
    /// Rises with every start of the process.
    pub boot: u64,
    pub is_up: bool,
    /// What waits while the process is paused.
    pub paused: Option<Vec<Event>>,
    clock: DriftingClock,
    machine: GroupMachine,
    changes: broadcast::Receiver<Change>,
    /// Index of the last entry applied.
    pub applied: u64,
    /// Index up to which it knows the log to be committed.
    known: u64,
    pub term: Option<Term>,
    pub(super) leader: Option<Leader>,
    /// When the raft leader's machine wants to be called, in true time.
    wakes_at: Option<u64>,
    /// Heartbeats wait for others, to share a confirmation.
    is_batching: bool,
    pub(super) sessions: BTreeMap<u64, Stage>,
    queue: VecDeque<(Command, Waiter)>,
    flight: Option<(u64, Vec<Waiter>)>,
    /// The task that proposes stands still until then.
    pub stalled_until: u64,
    reads: BTreeMap<u64, Read>,
    next_read: u64,
    snapshot: Option<Snapshot>,
}

impl Node {
    /// A node that has just started for the first time.
    #[must_use]
    pub fn new(rng: &mut Rng) -> Self {
        let machine = GroupMachine::default();
        let changes = machine.subscribe();
        Self {
            boot: 0,
            is_up: true,
            paused: None,
            clock: new_clock(0, rng),
            machine,
            changes,
            applied: 0,
            known: 0,
            term: None,
            leader: None,
            wakes_at: None,
            is_batching: false,
            sessions: BTreeMap::new(),
            queue: VecDeque::new(),
            flight: None,
            stalled_until: 0,
            reads: BTreeMap::new(),
            next_read: 0,
            snapshot: None,
        }
    }

    /// Whether it believes to be the raft leader, first entry applied or not.
    fn believes_to_lead(&self, me: usize) -> bool {
        self.term.is_some_and(|term| term.leader == me)
    }

    /// Where a client is sent.
    fn not_leader(&self, me: usize) -> CallError {
        let leader = self.term.filter(|term| term.leader != me).map(|term| address(term.leader));
        CallError::not_leader(leader.as_deref())
    }
}

/// A clock as processes have it: any origin, and a rate within the declared drift.
pub fn new_clock(now: u64, rng: &mut Rng) -> DriftingClock {
    let drift = i64::try_from(rng.within(0, 2 * DRIFT_PPM.unsigned_abs())).unwrap_or(0) - DRIFT_PPM;
    DriftingClock::new(now, rng.within(nanos(1_000), nanos(1_000_000)), drift)
}

/// Where members reach a node.
#[must_use]
pub fn address(node: usize) -> String {
    format!("node-{node}:7400")
}

/// The node at an address.
#[must_use]
pub fn node_at(address: &str) -> Option<usize> {
    address.strip_prefix("node-")?.strip_suffix(":7400")?.parse().ok()
}

impl World {
    /// Whether an event is of the process that runs now.
    fn is_now(&self, node: usize, boot: u64) -> bool {
        self.nodes[node].is_up && self.nodes[node].boot == boot
    }

    fn node_clock(&self, node: usize) -> Tick {
        self.nodes[node].clock.show(self.now)
    }

    /// The raft leader's machine wants the time, unless it was called since and asked for a later one.
    pub fn wake_leader(&mut self, node: usize, boot: u64) {
        let now = self.now;
        if self.is_now(node, boot) && self.nodes[node].wakes_at.take_if(|at| *at <= now).is_some() {
            self.receive(node, vec![]);
        }
    }

    /// A confirmation may begin for the heartbeats that wait.
    pub fn allow_confirmation(&mut self, node: usize, boot: u64) {
        if self.is_now(node, boot) {
            self.nodes[node].is_batching = false;
            self.receive(node, vec![Input::ConfirmationAllowed]);
        }
    }

    /// Tells the raft leader's machine what was received, as the driver does, and does what it wants.
    pub(super) fn receive(&mut self, node: usize, mut received: Vec<Input>) {
        let now = self.nodes[node].clock.show(self.now);
        let Node { leader: Some(leader), machine, changes, .. } = &mut self.nodes[node] else {
            return;
        };
        let mut inputs = Vec::new();
        loop {
            inputs.push(match changes.try_recv() {
                Ok(Change::Applied { index, outcomes }) => Input::Applied { index, outcomes },
                Ok(Change::Restored) | Err(broadcast::error::TryRecvError::Lagged(_)) => {
                    Input::Restored
                }
                Err(
                    broadcast::error::TryRecvError::Empty | broadcast::error::TryRecvError::Closed,
                ) => break,
            });
        }
        inputs.append(&mut received);
        inputs.iter().for_each(|input| self.oracle.inputs.count_leader(input));
        let outputs = leader.handle(inputs, machine.state(), now);
        let (term, wake) = (leader.term.0, leader.next_wake(machine.state()));
        self.wake_leader_at(node, wake);
        for output in outputs {
            self.perform(node, term, output);
        }
        let found = &mut self.nodes[node];
        let wants = found.leader.as_ref().is_some_and(Leader::wants_confirmation);
        if wants && !found.is_batching {
            found.is_batching = true;
            let boot = found.boot;
            let delay = self.rng.within(0, BATCHING_WINDOW_MAX);
            self.after(delay, Event::AllowConfirmation { node, boot });
        }
    }

    /// Calls the raft leader's machine when it asks for it, and not before, unless something is received.
    fn wake_leader_at(&mut self, node: usize, wake: Tick) {
        let found = &mut self.nodes[node];
        let at = found.clock.when(wake).max(self.now);
        if found.wakes_at != Some(at) {
            found.wakes_at = Some(at);
            let boot = found.boot;
            self.at(at, Event::WakeLeader { node, boot });
        }
    }

    fn perform(&mut self, node: usize, term: u64, output: Output) {
        match output {
            Output::Send { session: SessionId(stream), down } => {
                self.send_down(stream, v1::SessionDown { down: Some(down) });
            }
            Output::End { session: SessionId(stream), code, message } => {
                let error = CallError::new(code, message).to_wire();
                let ended = v1::session_down::Down::Ended(v1::Ended { error: Some(error) });
                self.send_down(stream, v1::SessionDown { down: Some(ended) });
                self.nodes[node].sessions.remove(&stream);
                self.end_stream(stream, None);
            }
            Output::LetGo { session: SessionId(stream) } => self.let_go(node, stream),
            Output::PlaceAnswered(place) => self.claim_decided(node, place),
            Output::Propose(Proposal { kind, members, command }) => {
                let waiter = Waiter::Proposal { term, kind, members };
                match self.plan.without {
                    Some(Protection::ClockCarriedOn)
                        if kind == ProposalKind::EndDue && !self.has_due(node) =>
                    {
                        self.answer(node, waiter, Err(ProposeError::Unknown));
                    }
                    Some(Protection::ProposalOrder) if kind == ProposalKind::MarkSilent => {
                        let (boot, delay) = (self.nodes[node].boot, self.rng.millis(0, 400));
                        self.after(
                            delay,
                            Event::SubmitLate { node, boot, command: Box::new(command), waiter },
                        );
                    }
                    _ => self.submit(node, command, waiter),
                }
            }
            Output::Plan { group, partial, mut measured } => {
                if self.plan.without == Some(Protection::Probation) {
                    measured.health.concerns.clear();
                }
                let state = self.nodes[node].machine.state();
                let question = planner_input::question(state, &group, measured);
                // Groups of a run are small: one part.
                for command in question.into_iter().flat_map(|question| question.answer(partial)) {
                    self.submit(node, command, Waiter::Plan { term, group: group.clone() });
                }
            }
            Output::ConfirmLeadership => self.read(node, Purpose::Heartbeats),
        }
    }

    /// The raft leader plans because of what partitions do. False: this node does not lead.
    pub fn plan_for_load(&mut self, node: usize, measured: Measured) -> bool {
        let Some(leader) = &self.nodes[node].leader else { return false };
        let (term, group) = (leader.term.0, self.group.clone());
        self.perform(node, term, Output::Plan { group, partial: false, measured });
        true
    }

    /// In a control run, a proposal that others have overtaken.
    pub fn submit_late(&mut self, node: usize, boot: u64, command: Command, waiter: Waiter) {
        if self.is_now(node, boot) {
            self.submit(node, command, waiter);
        }
    }

    /// Whether a deadline has ended by the raft leader's time.
    fn has_due(&self, node: usize) -> bool {
        let Node { leader: Some(leader), machine, .. } = &self.nodes[node] else { return false };
        machine.state().first_deadline().is_some_and(|end| end <= leader.time())
    }

    /// Notes whether the raft leader rules, and since when.
    pub fn see_rule(&mut self) {
        let (term, now) = (self.log.term, self.now);
        let rules = |node: &usize| {
            let found = &self.nodes[*node];
            found.leader.as_ref().is_some_and(|leader| leader.term.0 == term)
                && found.stalled_until <= now
                && self.has_quorum(*node)
        };
        let Some(node) = self.log.leader.filter(rules) else {
            self.rule = None;
            return;
        };
        let known = self.rule.filter(|rule| rule.term == term);
        let Rule { since, .. } = *self.rule.insert(known.unwrap_or(Rule { term, since: now }));
        self.fact(&Fact::Ruled { node, since });
    }

    /// A node hears how far the log is committed, and of the term.
    pub fn advance(&mut self, node: usize, boot: u64, upto: u64, term: Term) {
        if !self.is_now(node, boot) {
            return;
        }
        if self.nodes[node].term.is_some_and(|known| known.number > term.number) {
            return;
        }
        if self.nodes[node].term != Some(term) {
            self.nodes[node].term = Some(term);
            self.lose_flight(node);
        }
        self.apply(node, upto);
        self.follow(node);
        self.snapshot_now_and_then(node);
    }

    /// What an earlier term had under way is lost, as far as its proposer can know.
    fn lose_flight(&mut self, node: usize) {
        if let Some((_, waiters)) = self.nodes[node].flight.take() {
            for waiter in waiters {
                self.answer(node, waiter, Err(ProposeError::Unknown));
            }
            self.propose_soon(node);
        }
    }

    /// Applies the log up to an index; a node that is far behind may get a snapshot instead.
    fn apply(&mut self, node: usize, upto: u64) {
        self.node_clock(node);
        if self.nodes[node].applied + 30 < upto && self.rng.chance(30) {
            self.install_snapshot(node);
        }
        let upto = upto.min(self.log.last());
        self.nodes[node].known = self.nodes[node].known.max(upto);
        while self.nodes[node].applied < upto {
            let index = self.nodes[node].applied + 1;
            let position = usize::try_from(index - 1).expect("a run is short");
            let entry = &self.log.entries[position];
            let found = &mut self.nodes[node];
            found.applied = index;
            let Some(payload) = &entry.payload else { continue };
            let at = EntryContext { term: tenure_model::Term(entry.term), index: Index(index) };
            let outcomes = found.machine.apply(at, payload).expect("entries of this build");
            let (expected, state) = (Arc::clone(&entry.outcomes), entry.state.clone());
            let fact = Fact::Replicated { node, index, outcomes: &outcomes, expected: &expected };
            self.fact(&fact);
            if let Some(expected) = state {
                let state = self.nodes[node].machine.state_now();
                self.fact(&Fact::Replica { node, index, state: &state, expected: &expected });
            }
        }
    }

    /// Takes over what was applied and who leads, as the driver does, and does what follows from it.
    pub fn follow(&mut self, node: usize) {
        let now = self.node_clock(node);
        let found = &mut self.nodes[node];
        let me = found.term.filter(|term| term.leader == node);
        let known = found.leader.as_ref().map(|leader| leader.term.0);
        // The first entry of this very term is applied.
        let leads = me.filter(|term| {
            term.number == self.log.term && found.applied >= self.log.first_entry
                || known == Some(term.number)
        });
        if known.is_some() && leads.map(|term| term.number) != known {
            found.leader = None;
            self.refuse_sessions(node);
        }
        let found = &mut self.nodes[node];
        if let Some(term) = leads
            && found.leader.is_none()
        {
            let settings = self.settings.cluster_settings;
            let foundation = Foundation { settings, first_epoch: Epoch::FIRST };
            let state = found.machine.state();
            found.leader = Some(Leader::new(
                tenure_model::Term(term.number),
                state,
                address(node),
                foundation,
                now,
            ));
        }
        self.receive(node, vec![]);
    }

    /// Where the raft leader is, if it runs and knows it.
    #[must_use]
    pub fn leading(&self) -> Option<usize> {
        let leader = self.log.leader?;
        self.nodes[leader].leader.is_some().then_some(leader)
    }

    /// Whether both ways between a member and a node are open, and the node runs.
    #[must_use]
    pub fn reaches(&self, member: usize, node: usize) -> bool {
        let found = &self.nodes[node];
        found.is_up
            && found.paused.is_none()
            && self.network.is_open(Host::Member(member), Host::Node(node))
    }
}
