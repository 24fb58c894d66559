//! Carries what the raft leader's machine is told, and what it wants done.
//!
//! The task runs on every node. It does nothing while another one leads, or while the feature level is not served.

mod batching_window;

use std::collections::{HashMap, VecDeque};
use std::pin::Pin;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use tenure_core::command::MemberRef;
use tenure_model::{Clock, GroupId, Partition, Term, Tick};
use tenure_proto::v1;
use tokio::sync::{broadcast, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};
use tonic::Status;

use crate::blocking::off_thread;
use crate::clock::wall_clock;
use crate::error::CallError;
use crate::feature_level::is_served;
use crate::leader::Leader;
use crate::leader::member_status::Statuses;
use crate::leader::messages::{Input, Outcome, Output};
use crate::leader::planner_input::{self, Measured};
use crate::leader::proposals::Proposal;
use crate::leader::reported_ends::ReportedEnd;
use crate::leader::sessions::{Heartbeat, SessionId};
use crate::leader::static_members::{Claim, Place};
use crate::proposer::{Proposer, Verdict};
use crate::raft::{Leadership, ProposeError, RaftNode};
use crate::replica::{Change, GroupMachine};
use crate::settings::NodeSettings;
use batching_window::BatchingWindow;

/// Requests that wait for the driver.
const REQUESTS_MAX: usize = 65_536;

/// One message down a session, or the end of its stream.
pub(crate) type Down = Result<v1::SessionDown, Status>;

/// The driver has sent the last message down a stream.
pub(crate) struct StreamClosed;

/// What services ask of the raft leader's machine.
pub(crate) enum Request {
    /// A member joined, or took its session up again.
    Open {
        session: SessionId,
        member: MemberRef,
        /// When the join was received.
        receipt: Tick,
        /// See [`Input::SessionOpened`].
        heartbeat: Option<Heartbeat>,
        outbound: mpsc::Sender<Down>,
        /// Sent after the last message; dropped when another session took over or the member left.
        closed: oneshot::Sender<StreamClosed>,
    },
    /// See [`Input::SessionClosed`].
    Close {
        session: SessionId,
        by_peer: bool,
    },
    Heartbeat(Heartbeat),
    /// A process wants the place of a static member. No answer: this node does not lead.
    Claim {
        claim: Claim,
        answer: oneshot::Sender<Place>,
    },
    /// Says where partitions of a group end.
    Ends {
        group: GroupId,
        ends: Vec<(Partition, ReportedEnd)>,
    },
    /// Asks what is known of the members of a group, or of all. No answer: this node does not lead.
    Statuses {
        group: Option<GroupId>,
        answer: oneshot::Sender<Statuses>,
    },
    /// Asks what the partitions of a group do. No answer: this node does not lead.
    Measured {
        group: GroupId,
        answer: oneshot::Sender<Measured>,
    },
}

/// What services reach the driver by. Clones share it.
#[derive(Clone)]
pub(crate) struct DriverHandle(mpsc::Sender<Request>);

impl DriverHandle {
    /// Hands a request over. False when the driver has ended.
    pub(crate) async fn send(&self, request: Request) -> bool {
        self.0.send(request).await.is_ok()
    }

    /// What is known of the members of a group, or of all; nothing where this node does not lead.
    pub(crate) async fn statuses(&self, group: Option<GroupId>) -> Option<Statuses> {
        let (answer, answered) = oneshot::channel();
        self.send(Request::Statuses { group, answer }).await;
        answered.await.ok()
    }

    /// What the partitions of a group do, as far as this node knows.
    pub(crate) async fn measured(&self, group: &GroupId) -> Measured {
        let (answer, answered) = oneshot::channel();
        self.send(Request::Measured { group: group.clone(), answer }).await;
        answered.await.unwrap_or_default()
    }
}

/// What the driver works with.
pub(crate) struct Parts {
    pub(crate) raft: RaftNode<GroupMachine>,
    pub(crate) proposer: Proposer,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) settings: Arc<NodeSettings>,
    /// Where clients reach this node.
    pub(crate) node_address: String,
}

/// Something under way, and what the machine of that term is told of its end.
type Work = Pin<Box<dyn Future<Output = (Term, Input)> + Send>>;

/// The way down to one member.
struct Outbound {
    messages: mpsc::Sender<Down>,
    closed: oneshot::Sender<StreamClosed>,
}

impl Outbound {
    /// Sends the last message. The member may be gone.
    fn close(self, last: Down) {
        drop(self.messages.try_send(last));
        drop(self.closed.send(StreamClosed));
    }
}

/// See the module.
pub(crate) struct Driver {
    parts: Parts,
    requests: mpsc::Receiver<Request>,
    changes: broadcast::Receiver<Change>,
    leadership: watch::Receiver<Leadership>,
    work: FuturesUnordered<Work>,
    leader: Option<Leader>,
    outbound: HashMap<SessionId, Outbound>,
    /// Who waits for answers to claims, in their order.
    claims: VecDeque<oneshot::Sender<Place>>,
    window: BatchingWindow,
    is_confirming: bool,
    wake_at: Instant,
}

impl Driver {
    /// Makes the driver; [`Driver::run`] is its task.
    pub(crate) fn new(parts: Parts) -> (DriverHandle, Self) {
        let (sender, requests) = mpsc::channel(REQUESTS_MAX);
        let driver = Self {
            requests,
            changes: parts.raft.with_machine(GroupMachine::subscribe),
            leadership: parts.raft.leadership(),
            parts,
            work: FuturesUnordered::new(),
            leader: None,
            outbound: HashMap::new(),
            claims: VecDeque::new(),
            window: BatchingWindow::new(Instant::now()),
            is_confirming: false,
            wake_at: Instant::now(),
        };
        (DriverHandle(sender), driver)
    }

    /// Runs until `closing` is set.
    pub(crate) async fn run(mut self, mut closing: watch::Receiver<bool>) {
        self.leadership.mark_changed();
        loop {
            let leads = self.leader.is_some();
            let wants = self.leader.as_ref().is_some_and(Leader::wants_confirmation);
            let confirms = !self.is_confirming && (self.window.is_open() || wants);
            tokio::select! {
                biased;
                _ = closing.wait_for(|closing| *closing) => break,
                changed = self.leadership.changed() => {
                    if changed.is_err() {
                        break;
                    }
                    self.follow_leadership();
                }
                // Before all requests: what is due is never starved by them.
                () = sleep_until(self.wake_at), if leads => {
                    let received = self.receive_all(None);
                    self.step(None, received);
                }
                change = self.changes.recv() => match change {
                    Err(broadcast::error::RecvError::Closed) => break,
                    // This node may lead, and have just raised the feature level.
                    _ if !leads => self.follow_leadership(),
                    change => self.step(Some(input_of(change.ok())), vec![]),
                },
                Some((term, input)) = self.work.next() => {
                    self.is_confirming &= !matches!(input, Input::LeadershipConfirmed { .. });
                    if self.leader.as_ref().is_some_and(|leader| leader.term == term) {
                        self.step(None, vec![input]);
                    }
                }
                () = sleep_until(self.window.look_at()), if confirms => {
                    if self.window.look(Instant::now(), self.requests.len()) {
                        let mut received = self.receive_all(None);
                        received.push(Input::ConfirmationAllowed);
                        self.step(None, received);
                    }
                }
                // Whatever comes while no confirmation can begin is taken in at once before the next one: a loop that
                // wakes for each heartbeat costs more than the heartbeats.
                request = self.requests.recv(), if !self.is_confirming && !self.window.is_open() => {
                    let Some(request) = request else { break };
                    let mut received = self.receive_all(Some(request));
                    received.push(Input::ConfirmationAllowed);
                    self.step(None, received);
                }
            }
        }
        self.end_term(&CallError::stopped().into());
    }

    fn follow_leadership(&mut self) {
        let leadership = self.leadership.borrow_and_update().clone();
        if let Some(leader) = &self.leader
            && (!leadership.is_me || leader.term != leadership.term)
        {
            tracing::info!(term = %leader.term, "this node leads no more");
            self.end_term(&not_leader(&leadership));
        }

        let may_serve = || self.parts.raft.with_machine(|machine| is_served(machine.state()));
        if leadership.is_me && self.leader.is_none() && may_serve() {
            tracing::info!(term = %leadership.term, "this node is the raft leader");
            let Parts { raft, clock, settings, node_address, .. } = &self.parts;
            let begin = |machine: &GroupMachine| {
                let address = node_address.clone();
                let foundation = settings.foundation(wall_clock());
                Leader::new(leadership.term, machine.state(), address, foundation, clock.now())
            };
            self.leader = Some(raft.with_machine(begin));
            self.step(None, vec![]);
        }
    }

    fn end_term(&mut self, status: &Status) {
        self.leader = None;
        self.is_confirming = false;
        self.claims.clear();
        self.parts.proposer.set_time(None);
        for (_, outbound) in self.outbound.drain() {
            outbound.close(Err(status.clone()));
        }
    }

    /// Takes over `first` and everything received so far, all of it in one term.
    fn receive_all(&mut self, first: Option<Request>) -> Vec<Input> {
        if self.leadership.has_changed().unwrap_or(false) {
            self.follow_leadership();
        }
        let mut received = Vec::with_capacity(1 + self.requests.len());
        received.extend(first.and_then(|request| self.receive(request)));
        while let Ok(request) = self.requests.try_recv() {
            received.extend(self.receive(request));
        }
        received
    }

    /// Keeps the way back to whoever asks, and gives what the machine is told.
    fn receive(&mut self, request: Request) -> Option<Input> {
        let leader = self.leader.as_ref();
        match request {
            Request::Open { session, member, receipt, heartbeat, outbound, closed } => {
                let outbound = Outbound { messages: outbound, closed };
                if leader.is_none() {
                    outbound.close(Err(not_leader(&self.leadership.borrow())));
                    return None;
                }
                self.outbound.insert(session, outbound);
                Some(Input::SessionOpened { session, member, receipt, heartbeat })
            }
            Request::Close { session, by_peer } => {
                self.outbound.remove(&session);
                Some(Input::SessionClosed { session, by_peer })
            }
            Request::Heartbeat(heartbeat) => Some(Input::Heartbeat(heartbeat)),
            Request::Claim { claim, answer } => {
                leader?;
                self.claims.push_back(answer);
                Some(Input::PlaceClaimed(claim))
            }
            Request::Ends { group, ends } => Some(Input::EndsReported { group, ends }),
            Request::Statuses { group, answer } => {
                let leader = leader?;
                let statuses = self
                    .parts
                    .raft
                    .with_machine(|machine| leader.statuses(group.as_ref(), machine.state()));
                // Whoever gave up asks again.
                drop(answer.send(statuses));
                None
            }
            Request::Measured { group, answer } => {
                let leader = leader?;
                let measured = self
                    .parts
                    .raft
                    .with_machine(|machine| leader.measured(&group, machine.state()));
                drop(answer.send(measured));
                None
            }
        }
    }

    /// Tells the machine what was received, and does what it wants.
    fn step(&mut self, change: Option<Input>, mut received: Vec<Input>) {
        let mut inputs: Vec<Input> = change.into_iter().collect();
        while let Some(leader) = &mut self.leader {
            let (changes, clock) = (&mut self.changes, &self.parts.clock);
            let (outputs, wake_at) = self.parts.raft.with_machine(|machine| {
                // Nothing is applied meanwhile: these lead to exactly this state.
                inputs.extend(std::iter::from_fn(|| next_change(changes)));
                inputs.append(&mut received);
                let now = clock.now();
                let outputs = leader.handle(std::mem::take(&mut inputs), machine.state(), now);
                (outputs, leader.next_wake(machine.state()).since(now))
            });
            self.wake_at = Instant::now() + wake_at;
            self.parts.proposer.set_time(Some((leader.term, leader.time())));
            let term = leader.term;
            received =
                outputs.into_iter().filter_map(|output| self.perform(term, output)).collect();
            if received.is_empty() {
                break;
            }
        }
    }

    /// Does one thing; gives what the machine has to be told of it at once.
    fn perform(&mut self, term: Term, output: Output) -> Option<Input> {
        match output {
            Output::Send { session, down } => {
                let outbound = self.outbound.get(&session)?;
                let message = Ok(v1::SessionDown { down: Some(down) });
                if outbound.messages.try_send(message).is_err() {
                    tracing::warn!("member does not read its session, the session ends");
                    self.outbound.remove(&session);
                    return Some(Input::SessionClosed { session, by_peer: false });
                }
            }
            Output::End { session, code, message } => {
                let error = CallError::new(code, message).to_wire();
                let ended = v1::session_down::Down::Ended(v1::Ended { error: Some(error) });
                self.outbound.remove(&session)?.close(Ok(v1::SessionDown { down: Some(ended) }));
            }
            Output::LetGo { session } => drop(self.outbound.remove(&session)),
            // Whoever gave up asks again.
            Output::PlaceAnswered(place) => drop(self.claims.pop_front()?.send(place)),
            Output::Propose(proposal) => self.propose(term, proposal),
            Output::Plan { group, partial, measured } => {
                let (raft, proposer) = (self.parts.raft.clone(), self.parts.proposer.clone());
                self.work.push(Box::pin(async move {
                    let outcome = plan_group(&raft, &proposer, &group, partial, measured).await;
                    if let Err(error) = &outcome {
                        tracing::debug!(%group, %error, "target was lost, the group is planned again");
                    }
                    (term, Input::PlanEnded { group, outcome: known(outcome) })
                }));
            }
            Output::ConfirmLeadership => {
                self.is_confirming = true;
                self.window.begin(Instant::now());
                let raft = self.parts.raft.clone();
                let limit = Duration::from_millis(self.parts.settings.raft.propose_timeout_ms);
                self.work.push(Box::pin(async move {
                    let confirmed = raft.linearize(limit).await;
                    if let Err(error) = &confirmed {
                        tracing::debug!(%error, "leadership was not confirmed");
                    }
                    (term, Input::LeadershipConfirmed { succeeded: confirmed.is_ok() })
                }));
            }
        }
        None
    }

    fn propose(&mut self, term: Term, proposal: Proposal) {
        let Proposal { kind, members, command } = proposal;
        // Queued here and now, so that what the machine decides enters the log in that order.
        let submitted = self.parts.proposer.submit_in(term, command);
        self.work.push(Box::pin(async move {
            let outcome = match submitted {
                Ok(submitted) => submitted.outcome().await,
                Err(error) => Err(error),
            };
            if let Err(error) = &outcome {
                tracing::debug!(?kind, %error, "proposal was lost, it is proposed again");
            }
            (term, Input::ProposalEnded { kind, members, outcome: known(outcome) })
        }));
    }
}

fn next_change(changes: &mut broadcast::Receiver<Change>) -> Option<Input> {
    match changes.try_recv() {
        Ok(change) => Some(input_of(Some(change))),
        Err(broadcast::error::TryRecvError::Lagged(_)) => Some(Input::Restored),
        Err(broadcast::error::TryRecvError::Empty | broadcast::error::TryRecvError::Closed) => None,
    }
}

/// What the machine is told of a change; nothing: some were missed.
fn input_of(change: Option<Change>) -> Input {
    match change {
        Some(Change::Applied { index, outcomes }) => Input::Applied { index, outcomes },
        Some(Change::Restored) | None => Input::Restored,
    }
}

fn not_leader(leadership: &Leadership) -> Status {
    CallError::not_leader(leadership.leader_client_address.as_deref()).into()
}

fn known(outcome: Result<Verdict, ProposeError>) -> Outcome {
    outcome.ok().map(|verdict| verdict.result().cloned().map_err(Clone::clone))
}

async fn plan_group(
    raft: &RaftNode<GroupMachine>,
    proposer: &Proposer,
    group: &GroupId,
    partial: bool,
    measured: Measured,
) -> Result<Verdict, ProposeError> {
    let (state, id) = (raft.with_machine(GroupMachine::state_now), group.clone());
    let planning = off_thread(move || {
        let question = planner_input::question(&state, &id, measured);
        drop(state);
        question.map(|question| question.answer(partial))
    });
    let commands = planning.await.map_err(|_panic| ProposeError::Unknown)?;
    let mut outcome = Err(ProposeError::Unknown);
    // Where the group was removed meanwhile, there is nothing to install.
    for command in commands.into_iter().flatten() {
        outcome = proposer.propose(command).await;
        if outcome.as_ref().map_or(true, |verdict| verdict.result().is_err()) {
            break;
        }
    }
    outcome
}
