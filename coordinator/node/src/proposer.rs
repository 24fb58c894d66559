//! Collects concurrent commands into one raft entry and hands each its own verdict.
//!
//! While one entry is on its way the next one fills. Commands are proposed in the order in which they were submitted.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_core::command::{Command, TopicReport};
use tenure_core::{Applied, Rejection, Reply};
use tenure_model::limits::ENTRY_COMMANDS_MAX;
use tenure_model::{ClusterTime, Index, Term};
use tokio::sync::{mpsc, oneshot};
use tokio::time::timeout;

use crate::clock::wall_clock;
use crate::codec::encode_batch;
use crate::raft::{ProposeError, RaftNode};
use crate::replica::GroupMachine;

/// Where an entry is closed although more commands wait, in bytes by estimate. One command may be larger.
const ENTRY_BYTES: usize = 2 * 1024 * 1024;

/// Handle of the task that proposes. Clones share it; it ends with the last one.
#[derive(Clone)]
pub(crate) struct Proposer {
    queue: mpsc::Sender<Waiting>,
    limit: Duration,
    time: LeaderTime,
    /// Disks are nearly full: what takes space is refused.
    is_short_of_space: Arc<AtomicBool>,
}

/// Cluster time of this node in the term that it leads; nothing while it does not. Written by the driver.
type LeaderTime = Arc<Mutex<Option<(Term, ClusterTime)>>>;

struct Waiting {
    command: Command,
    /// The only term in which it may be proposed.
    only_in: Option<Term>,
    answer: oneshot::Sender<Result<Verdict, ProposeError>>,
}

/// What became of one command.
#[derive(Clone, Debug)]
pub(crate) struct Verdict {
    /// Index of its entry.
    pub(crate) index: Index,
    outcomes: Arc<[Applied]>,
    position: usize,
}

impl Verdict {
    /// The state's answer.
    pub(crate) fn result(&self) -> Result<&Reply, &Rejection> {
        self.outcomes[self.position].result.as_ref()
    }

    /// What the command changed.
    pub(crate) fn events(&self) -> &[tenure_core::Event] {
        &self.outcomes[self.position].events
    }
}

/// A command that was submitted.
pub(crate) struct Submitted {
    answer: oneshot::Receiver<Result<Verdict, ProposeError>>,
    limit: Duration,
}

impl Submitted {
    /// Waits for the verdict.
    ///
    /// # Errors
    ///
    /// [`ProposeError`]; after all but [`ProposeError::Unknown`] nothing happened.
    pub(crate) async fn outcome(self) -> Result<Verdict, ProposeError> {
        match timeout(self.limit, self.answer).await {
            Ok(Ok(outcome)) => outcome,
            Ok(Err(_)) => Err(ProposeError::Unknown),
            Err(_elapsed) => Err(ProposeError::Unknown),
        }
    }
}

impl Proposer {
    /// Starts the task. At most `queued_max` commands wait; one waits no longer than `limit`.
    pub(crate) fn start(
        raft: RaftNode<GroupMachine>,
        queued_max: usize,
        limit: Duration,
    ) -> (Self, impl Future<Output = ()> + Send) {
        let (queue, waiting) = mpsc::channel(queued_max);
        let time = LeaderTime::default();
        let is_short_of_space = Arc::default();
        (
            Self { queue, limit, time: Arc::clone(&time), is_short_of_space },
            run(raft, waiting, time),
        )
    }

    /// From now on, entries have this time, and are proposed in this term alone.
    pub(crate) fn set_time(&self, time: Option<(Term, ClusterTime)>) {
        *self.time.lock() = time;
    }

    /// Whether commands that take space are refused from now on.
    pub(crate) fn set_short_of_space(&self, is_short: bool) {
        self.is_short_of_space.store(is_short, Ordering::Relaxed);
    }

    /// Queues `command`, in order.
    ///
    /// # Errors
    ///
    /// [`ProposeError::Overloaded`] when the queue is full, [`ProposeError::Stopped`] when the node is, and
    /// [`ProposeError::DiskFull`].
    pub(crate) fn submit(&self, command: Command) -> Result<Submitted, ProposeError> {
        self.queue(command, None)
    }

    /// As [`Proposer::submit`], for a command that the raft leader of `term` wants by itself. In any other term it is
    /// refused: what was due there may not be due any more.
    pub(crate) fn submit_in(
        &self,
        term: Term,
        command: Command,
    ) -> Result<Submitted, ProposeError> {
        self.queue(command, Some(term))
    }

    fn queue(&self, command: Command, only_in: Option<Term>) -> Result<Submitted, ProposeError> {
        if self.is_short_of_space.load(Ordering::Relaxed) && takes_space(&command) {
            return Err(ProposeError::DiskFull);
        }
        let (sender, answer) = oneshot::channel();
        match self.queue.try_send(Waiting { command, only_in, answer: sender }) {
            Ok(()) => Ok(Submitted { answer, limit: self.limit }),
            Err(mpsc::error::TrySendError::Full(_)) => Err(ProposeError::Overloaded),
            Err(mpsc::error::TrySendError::Closed(_)) => Err(ProposeError::Stopped),
        }
    }

    /// Queues `command` and waits for its verdict.
    ///
    /// # Errors
    ///
    /// As [`Submitted::outcome`] and [`Proposer::submit`].
    pub(crate) async fn propose(&self, command: Command) -> Result<Verdict, ProposeError> {
        self.submit(command)?.outcome().await
    }
}

async fn run(raft: RaftNode<GroupMachine>, mut queue: mpsc::Receiver<Waiting>, time: LeaderTime) {
    let mut waiting = Vec::new();
    while queue.recv_many(&mut waiting, ENTRY_COMMANDS_MAX).await > 0 {
        let mut drained = waiting.drain(..).filter(|one| !one.answer.is_closed()).peekable();
        while drained.peek().is_some() {
            let (term, time) = (*time.lock()).unzip();
            let mut commands = Vec::new();
            let mut answers = Vec::new();
            let mut size_bytes = 0;
            while let Some(next) = drained.next_if(|next| {
                commands.is_empty() || size_bytes + weight(&next.command) <= ENTRY_BYTES
            }) {
                if next.only_in.is_some() && next.only_in != term {
                    drop(next.answer.send(Err(ProposeError::NotLeader { leader: None })));
                    continue;
                }
                size_bytes += weight(&next.command);
                commands.push(next.command);
                answers.push(next.answer);
            }
            if commands.is_empty() {
                continue;
            }
            let payload = encode_batch(time.unwrap_or_default(), wall_clock(), &commands);
            let outcome = raft.propose(payload, term).await;
            for (position, answer) in answers.into_iter().enumerate() {
                let verdict =
                    outcome.clone().map(|(index, outcomes)| Verdict { index, outcomes, position });
                // A caller that gave up wants no answer.
                drop(answer.send(verdict));
            }
        }
    }
}

/// Whether a command is refused while disks are nearly full. What ends leases, frees partitions and gives them to others is
/// not, nor is what an operator helps with.
const fn takes_space(command: &Command) -> bool {
    match command {
        // Without it a member whose connection broke would lose its lease.
        Command::JoinGroup(join) => join.rejoin.is_none(),
        Command::ReportTopics(_)
        | Command::CommitOffsets(_)
        | Command::RewindOffset(_)
        | Command::MoveLetterPosition { .. }
        | Command::RebalanceGroup(_) => true,
        Command::LeaveGroup(_)
        | Command::ExpireMembers { .. }
        | Command::MarkMembersSilent { .. }
        | Command::MarkMembersHeard { .. }
        | Command::ReserveMembers { .. }
        | Command::EndDue
        | Command::InstallTarget(_)
        | Command::ReleasePartitions(_)
        | Command::AcknowledgeAcquired(_)
        | Command::AcknowledgePrepared(_)
        | Command::RevokeUnreported { .. }
        | Command::RecordObservations { .. }
        | Command::RecordFindings { .. }
        | Command::RetryPartitions(_)
        | Command::AnnounceStop { .. }
        | Command::FenceForgotten { .. }
        | Command::ChangeLetters { .. }
        | Command::OverrideRollout { .. }
        | Command::MovePartition(_)
        | Command::ChangeIntent(_)
        | Command::ResetOffsets(_)
        | Command::AdvanceReset(_)
        | Command::EvictMember(_)
        | Command::RaiseEpochFloor { .. }
        | Command::FoundCluster { .. }
        | Command::ChangeSettings { .. }
        | Command::ResumeGroup { .. }
        | Command::DeleteGroup { .. }
        | Command::DeleteTopic { .. }
        | Command::RaiseFeatureLevel { .. }
        | Command::MarkDigest
        | Command::IdentifyCluster { .. }
        | Command::CompareDigest { .. } => false,
    }
}

/// Size of a command in the log, in bytes, roughly.
fn weight(command: &Command) -> usize {
    const LINE: usize = 64;
    const MEMBER: usize = 128;
    let reports = |reports: &[TopicReport]| -> usize {
        reports.iter().map(|report| MEMBER + report.racks.size_bytes()).sum()
    };
    match command {
        Command::JoinGroup(join) => {
            1024 + (join.topics.len() + join.labels.len()) * MEMBER
                + reports(&join.report)
                + join.selection.as_ref().map_or(0, String::len)
                + join.declared_types.as_ref().map_or(0, String::len)
        }
        Command::LeaveGroup(leave) => {
            leave.partitions.iter().map(|release| LINE + release.failure.error.len()).sum()
        }
        Command::ReportTopics(report) => reports(&report.topics),
        Command::ExpireMembers { members }
        | Command::ReserveMembers { members, .. }
        | Command::MarkMembersHeard { members } => members.len() * MEMBER,
        Command::MarkMembersSilent { members } => members.len() * MEMBER,
        Command::InstallTarget(install) => install.changes.len() * MEMBER,
        Command::ReleasePartitions(release) => {
            release.partitions.iter().map(|release| LINE + release.failure.error.len()).sum()
        }
        Command::CommitOffsets(commit) => {
            commit.commits.iter().map(|commit| LINE + commit.metadata.len()).sum()
        }
        Command::RevokeUnreported { grants } => grants.len() * MEMBER,
        Command::RecordObservations { observations } => observations.len() * MEMBER,
        Command::RecordFindings { findings } => findings.len() * 2 * MEMBER,
        Command::MoveLetterPosition { to, .. } => {
            2 * MEMBER + to.offsets.len() * 2 * size_of::<u64>()
        }
        Command::RetryPartitions(retry) => retry.grants.len() * LINE,
        Command::RebalanceGroup(rebalance) => rebalance.changes.len() * MEMBER,
        Command::ResetOffsets(reset) => reset.partitions.len() * LINE,
        Command::RewindOffset(rewind) => LINE + rewind.commit.metadata.len(),
        Command::AcknowledgeAcquired(_)
        | Command::AcknowledgePrepared(_)
        | Command::AnnounceStop { .. }
        | Command::FenceForgotten { .. }
        | Command::ChangeLetters { .. }
        | Command::OverrideRollout { .. }
        | Command::AdvanceReset(_)
        | Command::MovePartition(_)
        | Command::ChangeIntent(_)
        | Command::EvictMember(_)
        | Command::RaiseEpochFloor { .. }
        | Command::RaiseFeatureLevel { .. }
        | Command::FoundCluster { .. }
        | Command::ChangeSettings { .. }
        | Command::ResumeGroup { .. }
        | Command::DeleteGroup { .. }
        | Command::DeleteTopic { .. }
        | Command::EndDue
        | Command::MarkDigest
        | Command::IdentifyCluster { .. }
        | Command::CompareDigest { .. } => 1024,
    }
}
