//! A coordinator in memory that does as a test tells it.

use std::collections::BTreeMap;
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use parking_lot::{Mutex, MutexGuard};
use tenure_model::{
    Clock, CommitSequence, Epoch, ErrorCode, GroupId, Index, MemberEpoch, MemberId, NextOffset,
    OffsetMove, OffsetTarget, Partition, RequestId, Tick, TopicName,
};
use tokio::sync::{mpsc, watch};

use crate::consumer::{Consumer, ConsumerError, Owned, Preparation, Stopped};
use crate::coordinator::{Coordinator, OffsetMark};
use crate::grant::{Grant, GrantToken, Resource};
use crate::lease::{Lease, LeaseCheck};
use crate::opinion::Terms;
use crate::partition::PendingReset;
use crate::session::machine::{Act, Status};
use crate::session::{CallError, EndCause, LostCause, Preparing, Progress, Refused, SessionEvent};
use crate::sink::{BoxError, FencedSink, Verified};

const LOGGED_MAX: Duration = Duration::from_secs(60);

/// Coordinator of one group, in memory. Cheap to clone.
///
/// The test decides when partitions are granted, revoked and lost. Commits are fenced as by a real coordinator, and
/// each request adds a line to a log.
#[derive(Clone)]
pub struct MemoryCoordinator {
    inner: Arc<Inner>,
}

struct Inner {
    group: GroupId,
    clock: Arc<dyn Clock>,
    check: LeaseCheck,
    state: Mutex<State>,
    changed: watch::Sender<u64>,
}

struct State {
    epochs: u64,
    partitions: BTreeMap<Partition, Held>,
    sessions: BTreeMap<MemberId, mpsc::UnboundedSender<SessionEvent>>,
    log: Vec<String>,
    answers: bool,
}

/// What is known of one partition.
#[derive(Default)]
struct Held {
    owner: Option<(MemberId, Epoch)>,
    newest: Option<Epoch>,
    committed: Option<NextOffset>,
    sequence: CommitSequence,
    initialised: bool,
    rewinds: Vec<RequestId>,
    reset: Option<PendingReset>,
    metadata: Vec<u8>,
    progress: Option<(Epoch, Progress)>,
    status: Status,
    position: Option<(NextOffset, i32)>,
}

impl fmt::Debug for MemoryCoordinator {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("MemoryCoordinator")
            .field("group", &self.inner.group)
            .finish_non_exhaustive()
    }
}

impl MemoryCoordinator {
    /// Coordinator whose leases are counted on `clock`.
    #[must_use]
    pub fn new(group: GroupId, clock: Arc<dyn Clock>, check: LeaseCheck) -> Self {
        let state = State {
            epochs: 0,
            partitions: BTreeMap::new(),
            sessions: BTreeMap::new(),
            log: Vec::new(),
            answers: true,
        };
        let (state, changed) = (Mutex::new(state), watch::Sender::new(0));
        Self { inner: Arc::new(Inner { group, clock, check, state, changed }) }
    }

    /// Runs a consumer as `member` of this group instead of at a real coordinator.
    ///
    /// # Errors
    ///
    /// As [`Consumer::run`].
    pub async fn run<S, F, Fut>(
        &self,
        member: &MemberId,
        consumer: Consumer<S>,
        handler: F,
    ) -> Result<Stopped, ConsumerError>
    where
        S: FencedSink,
        F: Fn(Owned<S>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let (events, received) = mpsc::unbounded_channel();
        // The receiver is held below.
        let _sent = events.send(SessionEvent::Joined { member_epoch: MemberEpoch(1) });
        self.state().sessions.insert(member.clone(), events);
        self.note(format!("{member} joined"));
        let session = MemorySession { coordinator: self.clone(), member: member.clone() };
        consumer.run_with(Arc::new(session), received, handler).await
    }

    /// As [`MemoryCoordinator::run`], of a consumer that prepares.
    ///
    /// # Errors
    ///
    /// As [`Consumer::run_warm`].
    pub async fn run_warm<S, W, P, PFut, F, Fut>(
        &self,
        member: &MemberId,
        consumer: Consumer<S>,
        prepare: P,
        own: F,
    ) -> Result<Stopped, ConsumerError>
    where
        S: FencedSink,
        W: Send + 'static,
        P: Fn(Preparation) -> PFut + Send + Sync + 'static,
        PFut: Future<Output = Result<W, BoxError>> + Send + 'static,
        F: Fn(Owned<S>, W) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let (consumer, handler) = consumer.into_warm(prepare, own);
        self.run(member, consumer, handler).await
    }

    /// Grants a partition to an external member under the next epoch, without notifying any member. Returns the epoch.
    ///
    /// # Panics
    ///
    /// When the epochs are used up.
    pub fn take_for(&self, topic: &TopicName, partition: Partition, member: &MemberId) -> Epoch {
        self.next_grant(topic, partition, member).epoch
    }

    /// Grants a partition to a member under the next epoch, without notifying its current owner. Returns the epoch and
    /// the lease.
    ///
    /// # Panics
    ///
    /// When the member has not joined.
    pub fn grant(
        &self,
        topic: &TopicName,
        partition: Partition,
        member: &MemberId,
    ) -> (Epoch, Lease) {
        let grant = self.next_grant(topic, partition, member);
        let (epoch, lease) = (grant.epoch, grant.lease.clone());
        let session = self.state().sessions.get(member).expect("the member has joined").clone();
        // A consumer that has ended misses it, as a real one would.
        let _sent = session.send(SessionEvent::Granted(grant));
        (epoch, lease)
    }

    fn next_grant(&self, topic: &TopicName, partition: Partition, member: &MemberId) -> Grant {
        let Inner { group, clock, check, .. } = &*self.inner;
        let mut state = self.state();
        state.epochs += 1;
        let epoch = Epoch::new(state.epochs).expect("few epochs");
        let held = state.partitions.entry(partition).or_default();
        held.owner = Some((member.clone(), epoch));
        held.newest = Some(epoch);
        held.sequence = CommitSequence(0);
        let home_initialised = held.initialised;
        drop(state);
        self.note(format!("grant {} to {member} at {epoch}", partition.index));
        Grant {
            group: group.clone(),
            member: member.clone(),
            topic: topic.clone(),
            partition,
            epoch,
            handoff: Index(epoch.get()),
            home_initialised,
            resource: Resource::of_partition(group, partition),
            token: GrantToken::default(),
            lease: Lease::new(Arc::clone(clock), Tick(u64::MAX), *check),
        }
    }

    /// Notifies a member of an incoming partition, whose owner is at `next_offset`.
    pub fn prepare(
        &self,
        member: &MemberId,
        topic: &TopicName,
        partition: Partition,
        next_offset: Option<NextOffset>,
    ) {
        let deadline = self.inner.clock.now().after(LOGGED_MAX);
        let (topic, home_initialised) = (topic.clone(), next_offset.is_some());
        let preparing = Preparing { topic, partition, home_initialised, next_offset, deadline };
        self.send(member, SessionEvent::Prepare(preparing));
    }

    /// Notifies a member that the move of an incoming partition is cancelled.
    pub fn call_off(&self, member: &MemberId, partition: Partition) {
        self.send(member, SessionEvent::PreparationEnded { partition });
    }

    /// Notifies a member that its lease is at risk, or renewed.
    pub fn put_lease_at_risk(&self, member: &MemberId, at_risk: bool) {
        let event = match at_risk {
            true => SessionEvent::LeaseAtRisk { ends_at: self.inner.clock.now().after(LOGGED_MAX) },
            false => SessionEvent::LeaseRenewed,
        };
        self.send(member, event);
    }

    /// Commits an offset in the name of a member elsewhere, which must hold the partition at `epoch`.
    ///
    /// # Panics
    ///
    /// When it does not.
    pub fn commit_as(
        &self,
        member: &MemberId,
        partition: Partition,
        epoch: Epoch,
        next: NextOffset,
    ) {
        self.check(member, partition, epoch).expect("the member holds the partition");
        let mut state = self.state();
        let held = state.partitions.entry(partition).or_default();
        held.committed = Some(next);
        held.initialised = true;
    }

    /// Revokes a partition that a member holds, or held, at `epoch`.
    pub fn revoke(&self, member: &MemberId, partition: Partition, epoch: Epoch, drain: Duration) {
        let deadline = self.inner.clock.now().after(drain);
        self.send(member, SessionEvent::Revoked { partition, epoch, deadline });
    }

    /// Notifies a member that a grant is lost.
    pub fn lose(&self, member: &MemberId, partition: Partition, epoch: Epoch, cause: LostCause) {
        self.send(member, SessionEvent::Lost { partition, epoch, cause });
    }

    /// Ends a membership.
    pub fn end(&self, member: &MemberId, cause: EndCause) {
        self.send(member, SessionEvent::Ended { cause });
    }

    /// Makes the next owner reset the partition's offset before reading. The test must revoke it from its current
    /// owner.
    pub fn reset(&self, partition: Partition, request: RequestId, to: OffsetTarget) {
        let reset = PendingReset { request, to, found: None };
        self.state().partitions.entry(partition).or_default().reset = Some(reset);
    }

    /// Sets whether verifications and commits get a response. If not, their outcome is unknown. Default `true`.
    pub fn set_answers(&self, answers: bool) {
        self.state().answers = answers;
        self.inner.changed.send_modify(|count| *count += 1);
    }

    /// The committed offset of a partition.
    #[must_use]
    pub fn committed(&self, partition: Partition) -> Option<NextOffset> {
        self.state().partitions.get(&partition).and_then(|held| held.committed)
    }

    /// The last progress that the partition's owner reported, with its epoch.
    #[must_use]
    pub fn progress(&self, partition: Partition) -> Option<(Epoch, Progress)> {
        self.state().partitions.get(&partition).and_then(|held| held.progress)
    }

    /// The requests that the coordinator has received, one per line.
    #[must_use]
    pub fn log(&self) -> Vec<String> {
        self.state().log.clone()
    }

    /// Adds a line of the test's own to the log.
    pub fn note(&self, line: impl Into<String>) {
        self.state().log.push(line.into());
        self.inner.changed.send_modify(|count| *count += 1);
    }

    /// Waits until the log has a line that starts with `start`, and returns that line.
    ///
    /// # Panics
    ///
    /// When there is none after 60 s on the runtime's clock; the message has the whole log.
    pub async fn logged(&self, start: &str) -> String {
        let mut changed = self.inner.changed.subscribe();
        let until = tokio::time::Instant::now() + LOGGED_MAX;
        loop {
            let line = self.state().log.iter().find(|line| line.starts_with(start)).cloned();
            if let Some(line) = line {
                return line;
            }
            if tokio::time::timeout_at(until, changed.changed()).await.is_err() {
                panic!("no line starts with {start:?} in:\n{}", self.log().join("\n"));
            }
        }
    }

    fn note_status(&self, partition: Partition, epoch: Epoch, status: Status) {
        let mut state = self.state();
        let held = state.partitions.entry(partition).or_default();
        held.position = status.committed.zip(status.leader_epoch).or(held.position);
        let is_new = held.status.fault != status.fault;
        held.status = status.clone();
        drop(state);

        if is_new {
            let fault = status.fault.map(|fault| format!("{:?}: {}", fault.kind, fault.message));
            self.note(format!(
                "fault {} {epoch} {}",
                partition.index,
                fault.as_deref().unwrap_or("ended")
            ));
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.inner.state.lock()
    }

    fn send(&self, member: &MemberId, event: SessionEvent) {
        if let Some(session) = self.state().sessions.get(member) {
            // A consumer that has ended misses it.
            let _sent = session.send(event);
        }
    }

    /// The fencing check: member and epoch of the partition, nothing else.
    fn check(
        &self,
        member: &MemberId,
        partition: Partition,
        epoch: Epoch,
    ) -> Result<(), CallError> {
        let state = self.state();
        let held = state.partitions.get(&partition);
        let owner = held.and_then(|held| held.owner.as_ref());
        if owner.is_some_and(|(owner, current)| owner == member && *current == epoch) {
            return Ok(());
        }
        let current_epoch = held.and_then(|held| held.newest);
        let message = format!("{partition} is fenced: given {epoch}");
        Err(CallError::Refused(Refused { code: ErrorCode::Fenced, message, current_epoch }))
    }

    async fn answering(&self, deadline: Duration) -> Result<(), CallError> {
        if !self.state().answers {
            tokio::time::sleep(deadline).await;
            return Err(CallError::Unknown { attempts: 1, last: "no answer".to_owned() });
        }
        Ok(())
    }
}

/// Session of one member with a [`MemoryCoordinator`].
struct MemorySession {
    coordinator: MemoryCoordinator,
    member: MemberId,
}

#[async_trait]
impl Coordinator for MemorySession {
    fn act(&self, act: Act) {
        let Self { coordinator, member } = self;
        let said =
            |error: Option<String>| error.map_or_else(String::new, |error| format!(": {error}"));
        match act {
            Act::ReportTopics { topics } | Act::ReportMatches { topics, .. } => {
                for topic in topics {
                    coordinator
                        .note(format!("topic {} has {}", topic.topic, topic.partition_count));
                }
            }
            Act::Subscribe { topics } => {
                let names: Vec<&str> = topics.iter().map(TopicName::as_str).collect();
                coordinator.note(format!("{member} subscribes to {}", names.join(", ")));
            }
            Act::Acquired { partition, epoch, home_initialised, resume } => {
                if let Some(held) = coordinator.state().partitions.get_mut(&partition) {
                    held.initialised |= home_initialised;
                }
                coordinator.note(format!("acquired {} at {epoch} from {resume}", partition.index));
            }
            Act::Prepared { partition, error } => {
                coordinator.note(format!("prepared {}{}", partition.index, said(error)));
            }
            Act::Phase { partition, epoch, phase, error, .. } => {
                let line = format!("phase {} {epoch} {phase:?}{}", partition.index, said(error));
                let is_new = !coordinator.state().log.contains(&line);
                if is_new {
                    coordinator.note(line);
                }
            }
            Act::Progress { partition, epoch, progress } => {
                if let Some(held) = coordinator.state().partitions.get_mut(&partition) {
                    held.progress = Some((epoch, progress));
                }
            }
            Act::Release { partition, epoch, next_offset, reason, failure } => {
                if coordinator.check(member, partition, epoch).is_ok() {
                    let mut state = coordinator.state();
                    let held = state.partitions.entry(partition).or_default();
                    held.committed = held.committed.max(next_offset);
                    held.owner = None;
                }
                let next = next_offset.map_or_else(|| "-".to_owned(), |next| next.to_string());
                let (index, error) = (partition.index, failure.error);
                coordinator.note(format!("release {index} {epoch} {reason:?} at {next}: {error}"));
            }
            Act::Status { partition, epoch, status } => {
                coordinator.note_status(partition, epoch, status)
            }
            Act::SetupError { error } => {
                coordinator
                    .note(format!("setup of {member}: {}", error.as_deref().unwrap_or("ok")));
            }
            Act::Work(_) | Act::Handlers(_) | Act::WaitingForTurn(_) => {}
            Act::RefusedWrite { partition, epoch, .. } => {
                coordinator.note(format!("sink refused {} {epoch}", partition.index));
            }
            Act::Stopping => {}
            Act::Leave { .. } => self.abandon(),
        }
    }

    async fn leave(&self, _deadline: Duration) {
        self.abandon();
    }

    fn abandon(&self) {
        let was_there = self.coordinator.state().sessions.remove(&self.member).is_some();
        if was_there {
            self.coordinator.note(format!("{} left", self.member));
        }
    }

    fn is_ready(&self) -> bool {
        self.coordinator.state().sessions.contains_key(&self.member)
    }

    async fn verify(
        &self,
        grant: &Grant,
        deadline: Duration,
    ) -> Result<(Verified, Option<PendingReset>, Terms), CallError> {
        self.coordinator.answering(deadline).await?;
        let Grant { partition, epoch, .. } = *grant;
        let checked = self.coordinator.check(&grant.member, partition, epoch);
        let verdict = if checked.is_ok() { "current" } else { "fenced" };
        self.coordinator.note(format!("verify {} {epoch}: {verdict}", partition.index));
        checked?;
        let mut state = self.coordinator.state();
        let held = state.partitions.entry(partition).or_default();
        Ok((
            Verified::new(held.committed, held.initialised).with_position(held.position),
            held.reset.clone(),
            Terms::default(),
        ))
    }

    async fn advance_reset(
        &self,
        grant: &Grant,
        request: &RequestId,
        found: Option<OffsetMove>,
        _is_kept: bool,
        deadline: Duration,
    ) -> Result<(), CallError> {
        let Grant { partition, epoch, .. } = *grant;
        self.coordinator.answering(deadline).await?;
        self.coordinator.check(&grant.member, partition, epoch)?;
        let mut state = self.coordinator.state();
        let held = state.partitions.entry(partition).or_default();
        let line = if let Some(OffsetMove { from, to }) = found {
            held.reset.as_mut().expect("an operator wants it").found = Some(to);
            let from = from.map_or_else(|| "none".to_owned(), |from| from.to_string());
            format!("reset {request} {} {epoch} goes from {from} to {to}", partition.index)
        } else {
            held.committed = held.reset.take().and_then(|reset| reset.found);
            held.initialised = true;
            format!("reset {request} {} {epoch} is done", partition.index)
        };
        drop(state);
        self.coordinator.note(line);
        Ok(())
    }

    async fn commit(
        &self,
        grant: &Grant,
        mark: OffsetMark,
        deadline: Duration,
    ) -> Result<(), CallError> {
        let OffsetMark { sequence, next_offset, metadata } = mark;
        let Grant { partition, epoch, .. } = *grant;
        let line = format!("commit {} {epoch} #{sequence} {next_offset}", partition.index);
        let answered = self.coordinator.answering(deadline).await;
        if answered.is_err() {
            self.coordinator.note(format!("{line}: unanswered"));
            return answered;
        }
        let checked = self.coordinator.check(&grant.member, partition, epoch);
        if checked.is_err() {
            self.coordinator.note(format!("{line}: fenced"));
            return checked;
        }
        let mut state = self.coordinator.state();
        let held = state.partitions.entry(partition).or_default();
        let newer = sequence >= held.sequence && held.committed <= Some(next_offset);
        if newer {
            held.sequence = sequence;
            held.committed = Some(next_offset);
            held.metadata = metadata.to_vec();
            held.initialised = true;
        }
        drop(state);
        self.coordinator.note(format!("{line}: {}", if newer { "committed" } else { "stale" }));
        let stale = Refused {
            code: ErrorCode::StaleCommit,
            message: "a later commit is in".to_owned(),
            current_epoch: None,
        };
        if newer { Ok(()) } else { Err(CallError::Refused(stale)) }
    }

    async fn committed_metadata(
        &self,
        grant: &Grant,
        deadline: Duration,
    ) -> Result<Vec<u8>, CallError> {
        self.coordinator.answering(deadline).await?;
        let state = self.coordinator.state();
        let held = state.partitions.get(&grant.partition);
        Ok(held.map(|held| held.metadata.clone()).unwrap_or_default())
    }

    async fn rewind(
        &self,
        grant: &Grant,
        sequence: CommitSequence,
        to: NextOffset,
        request: &RequestId,
        deadline: Duration,
    ) -> Result<(), CallError> {
        let Grant { partition, epoch, .. } = *grant;
        self.coordinator.answering(deadline).await?;
        self.coordinator.check(&grant.member, partition, epoch)?;
        let mut state = self.coordinator.state();
        let held = state.partitions.entry(partition).or_default();
        let is_new = !held.rewinds.contains(request);
        if is_new {
            held.sequence = sequence;
            held.committed = Some(to);
            held.rewinds.push(request.clone());
        }
        drop(state);
        let verdict = if is_new { "done" } else { "done before" };
        let index = partition.index;
        self.coordinator.note(format!("rewind {request} {index} {epoch} to {to}: {verdict}"));
        Ok(())
    }
}
