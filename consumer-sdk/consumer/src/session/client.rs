//! Unary calls to the coordinator.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_identity::{Channel, Credentials};
use tenure_model::{
    CommitSequence, Epoch, ErrorCode, GroupId, MemberId, NextOffset, OffsetMove, Partition,
    RequestId, RetryClass, TopicName, limits,
};
use tenure_proto::convert::{offset_move_to_wire, partition_to_wire};
use tenure_proto::v1;
use tenure_proto::v1::offsets_client::OffsetsClient;
use tenure_proto::v1::ownership_client::OwnershipClient;
use tokio::time::Instant;
use tonic::Status;

use super::attempts::{Attempts, Failure, PAUSE_MAX};
use super::connect::{ConnectError, Dial, Transport, connect};
use super::nodes::Nodes;
use super::secret::Secret;
use super::wire;
use crate::backoff::Backoff;
use crate::opinion::Terms;
use crate::partition::PendingReset;

/// Longest wait for one attempt, so that a node that went silent does not use up the whole deadline.
const ATTEMPT_MAX: Duration = Duration::from_secs(3);

/// Longest wait for a connection.
const CONNECT_MAX: Duration = Duration::from_secs(1);

/// Keep-alive of idle connections: a peer that is gone without a word is noticed within two of these.
const KEEP_ALIVE: Duration = Duration::from_secs(2);

/// That wait at a node that has just gone silent, see [`Nodes::is_probed`].
const PROBE_MAX: Duration = Duration::from_millis(500);

/// After so long without an answer the other nodes are asked whether they know another raft leader. Much longer than a
/// commit takes, and shorter than an election with the wait before it.
const PATIENCE: Duration = Duration::from_millis(800);

/// Client for the coordinator's unary calls. Cheap to clone; clones share connections and what is known of the raft
/// leader.
///
/// Calls go to the Raft leader, whose address the other nodes return. A call that had no effect is retried until its
/// deadline. One whose outcome is unknown is retried only if it is idempotent.
#[derive(Clone)]
pub struct CoordinatorClient {
    shared: Arc<Shared>,
}

struct Shared {
    state: Mutex<State>,
    transport: Transport,
}

struct State {
    /// Where calls go: where the last answer came from, or where a node said that the raft leader is.
    current: String,
    nodes: Nodes,
    channels: BTreeMap<String, Channel>,
}

/// Whether a call may be repeated when its outcome is unknown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Repeat {
    /// It may: the call is a read, or is identified by a commit sequence or a request ID.
    Safe,
    /// It may not: the call is repeated only if it is known to have had no effect.
    OnlyWhenNothingHappened,
}

/// One offset to commit.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OffsetCommit {
    /// The partition.
    pub partition: Partition,
    /// Epoch of the grant.
    pub epoch: Epoch,
    /// From 1, rising within one epoch. A repetition carries the same one.
    pub sequence: CommitSequence,
    /// Record to read next.
    pub next_offset: NextOffset,
    /// At most 4096 bytes.
    pub metadata: Vec<u8>,
}

/// A grant that is current.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct VerifyOk {
    /// Committed offset, if the coordinator is the home and ever had one.
    pub next_offset: Option<NextOffset>,
    /// Whether the home certainly has an offset.
    pub home_initialised: bool,
    /// Whether the partition appeared after the group knew its topic.
    pub starts_at_earliest: bool,
    /// What the owner has to do with the offset before it reads.
    pub reset: Option<PendingReset>,
    /// An operator's fence holds: the owner reads and writes nothing, and releases the partition.
    pub fence_holds: bool,
}

/// A [`VerifyOk`] with the offset and leader epoch that the coordinator has stored.
#[derive(Debug)]
pub(crate) struct Verdict {
    pub(crate) ok: VerifyOk,
    pub(crate) position: Option<(NextOffset, i32)>,
    /// Set if the pending reset is relative to the home's offset.
    pub(crate) shift: Option<i64>,
    pub(crate) follows_lost_owners: bool,
    pub(crate) terms: Terms,
}

/// A committed offset.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CommittedOffset {
    /// The partition.
    pub partition: Partition,
    /// Name of its topic.
    pub topic: TopicName,
    /// The offset, or `None` if none was ever committed.
    pub next_offset: Option<NextOffset>,
    /// Epoch under which it was committed.
    pub epoch: Option<Epoch>,
    /// As committed.
    pub metadata: Vec<u8>,
}

/// What the members of a group subscribe to.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Subscriptions {
    /// The topics that at least one member reads.
    pub topics: BTreeSet<String>,
    /// Whether an operator has fenced the group, so that its members must not write.
    pub is_fenced: bool,
}

/// A refusal by the coordinator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{code}: {message}")]
pub struct Refused {
    /// Stable code.
    pub code: ErrorCode,
    /// A human-readable description, with the next step.
    pub message: String,
    /// `FENCED`: the epoch that is current now, if any.
    pub current_epoch: Option<Epoch>,
}

/// Why a call has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CallError {
    /// The call was refused; nothing happened.
    #[error(transparent)]
    Refused(#[from] Refused),
    /// No definite response arrived within the deadline. The call may have taken effect.
    #[error("no definite response after {attempts} attempts, the last one: {last}")]
    Unknown {
        /// The number of attempts.
        attempts: u32,
        /// The error of the last attempt.
        last: String,
    },
}

impl fmt::Debug for CoordinatorClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let state = self.lock();
        f.debug_struct("CoordinatorClient")
            .field("nodes", &state.nodes)
            .field("current", &state.current)
            .finish_non_exhaustive()
    }
}

impl CoordinatorClient {
    /// Client for the nodes at `coordinators` (`host:port`); connects at the first call.
    #[must_use]
    pub fn new(coordinators: Vec<String>) -> Self {
        Self::by(coordinators, Transport::PlainText)
    }

    /// As [`CoordinatorClient::new`], with optional credentials for nodes that require authentication.
    #[must_use]
    pub fn identified(coordinators: Vec<String>, credentials: Option<Credentials>) -> Self {
        Self::by(coordinators, credentials.into())
    }

    /// As [`CoordinatorClient::new`], with connections made by `dial`. For simulations; not an interface.
    #[doc(hidden)]
    #[must_use]
    pub fn over(coordinators: Vec<String>, dial: Dial) -> Self {
        Self::by(coordinators, Transport::Dial(dial))
    }

    pub(super) fn by(coordinators: Vec<String>, transport: Transport) -> Self {
        let mut nodes = Nodes::new(coordinators);
        let state = State { current: nodes.next(), nodes, channels: BTreeMap::new() };
        Self { shared: Arc::new(Shared { state: Mutex::new(state), transport }) }
    }

    /// Commits offsets and returns one result for each, in order. Retries until `deadline` has passed.
    ///
    /// The member must be one of this process: a membership belongs to the process that joined it.
    ///
    /// # Errors
    ///
    /// [`CallError::Refused`] if the whole request was refused. [`CallError::Unknown`] if no response arrived in time;
    /// commit the same sequence again to learn the outcome.
    pub async fn commit(
        &self,
        group: &GroupId,
        member: &MemberId,
        commits: Vec<OffsetCommit>,
        deadline: Duration,
    ) -> Result<Vec<Result<(), Refused>>, CallError> {
        let commits = commits.into_iter().map(|commit| (commit, None)).collect();
        self.commit_with_leader_epochs(group, member, commits, deadline).await
    }

    pub(crate) async fn commit_with_leader_epochs(
        &self,
        group: &GroupId,
        member: &MemberId,
        commits: Vec<(OffsetCommit, Option<i32>)>,
        deadline: Duration,
    ) -> Result<Vec<Result<(), Refused>>, CallError> {
        let started = Instant::now();
        let mut verdicts = Vec::with_capacity(commits.len());
        for part in commits.chunks(limits::REQUEST_PARTITIONS_MAX) {
            let request = v1::CommitRequest {
                group: group.to_string(),
                member: member.to_string(),
                commits: part
                    .iter()
                    .map(|(commit, epoch)| wire::offset_commit(commit, *epoch))
                    .collect(),
                secret: Secret::of_this_process().to_bytes(),
            };
            let left = deadline.saturating_sub(started.elapsed());
            let response = self
                .send(left, request, |channel, request| async move {
                    OffsetsClient::new(channel).commit(request).await
                })
                .await?;
            same_count(part.len(), response.verdicts.len())?;
            verdicts.extend(response.verdicts.into_iter().map(|verdict| match verdict.error {
                None => Ok(()),
                Some(error) => Err(wire::refused(&error)),
            }));
        }
        Ok(verdicts)
    }

    /// Sets one offset to any value, including a lower one, under its grant. `request` makes the call idempotent, even
    /// after later commits.
    ///
    /// # Errors
    ///
    /// [`CallError`]; after [`CallError::Unknown`] repeat it under the same name.
    pub async fn rewind(
        &self,
        group: &GroupId,
        member: &MemberId,
        commit: OffsetCommit,
        request: &RequestId,
        deadline: Duration,
    ) -> Result<(), CallError> {
        let request = v1::RewindRequest {
            group: group.to_string(),
            member: member.to_string(),
            commit: Some(wire::offset_commit(&commit, None)),
            request: request.to_string(),
            secret: Secret::of_this_process().to_bytes(),
        };
        self.send(deadline, request, |channel, request| async move {
            OffsetsClient::new(channel).rewind(request).await
        })
        .await
        .map(drop)
    }

    /// Says how far a reset of an operator's is under a grant: the offset is about to move, or without `found` it has.
    ///
    /// # Errors
    ///
    /// [`CallError`]; after [`CallError::Unknown`] repeat it.
    pub(crate) async fn advance_reset(
        &self,
        group: &GroupId,
        member: &MemberId,
        (partition, epoch): (Partition, Epoch),
        request: &RequestId,
        (found, kept): (Option<OffsetMove>, bool),
        deadline: Duration,
    ) -> Result<(), CallError> {
        let request = v1::AdvanceResetRequest {
            group: group.to_string(),
            member: member.to_string(),
            partition: Some(partition_to_wire(partition)),
            epoch: epoch.get(),
            request: request.to_string(),
            found: found.map(offset_move_to_wire),
            kept,
            secret: Secret::of_this_process().to_bytes(),
        };
        self.send(deadline, request, |channel, request| async move {
            OffsetsClient::new(channel).advance_reset(request).await
        })
        .await
        .map(drop)
    }

    /// Checks whether grants are current, and returns one result for each, in order. The read is linearizable.
    ///
    /// # Errors
    ///
    /// [`CallError::Refused`] if the whole request was refused; [`CallError::Unknown`] if no response arrived in time.
    pub async fn verify(
        &self,
        group: &GroupId,
        member: &MemberId,
        grants: &[(Partition, Epoch)],
        deadline: Duration,
    ) -> Result<Vec<Result<VerifyOk, Refused>>, CallError> {
        let verdicts = self.verify_with_positions(group, member, grants, deadline).await?;
        Ok(verdicts.into_iter().map(|verdict| Ok(verdict?.ok)).collect())
    }

    pub(crate) async fn verify_with_positions(
        &self,
        group: &GroupId,
        member: &MemberId,
        grants: &[(Partition, Epoch)],
        deadline: Duration,
    ) -> Result<Vec<Result<Verdict, Refused>>, CallError> {
        let started = Instant::now();
        let mut verdicts = Vec::with_capacity(grants.len());
        for part in grants.chunks(limits::REQUEST_PARTITIONS_MAX) {
            let request = v1::VerifyRequest {
                group: group.to_string(),
                member: member.to_string(),
                grants: part
                    .iter()
                    .map(|(partition, epoch)| wire::grant(*partition, *epoch))
                    .collect(),
            };
            let left = deadline.saturating_sub(started.elapsed());
            let response = self
                .send(left, request, |channel, request| async move {
                    OwnershipClient::new(channel).verify(request).await
                })
                .await?;
            same_count(part.len(), response.verdicts.len())?;
            for verdict in response.verdicts {
                verdicts
                    .push(wire::verify_verdict(verdict, &response.selections).map_err(malformed)?);
            }
        }
        Ok(verdicts)
    }

    /// Reads committed offsets; all of the group when `partitions` is empty. Linearizable.
    ///
    /// # Errors
    ///
    /// [`CallError::Refused`], for example without such a group; [`CallError::Unknown`] when no response arrived in
    /// time, which never means that there is no offset.
    pub async fn fetch(
        &self,
        group: &GroupId,
        partitions: &[Partition],
        deadline: Duration,
    ) -> Result<Vec<CommittedOffset>, CallError> {
        let request = v1::FetchRequest {
            group: group.to_string(),
            partitions: partitions.iter().map(|partition| partition_to_wire(*partition)).collect(),
        };
        let response = self
            .send(deadline, request, |channel, request| async move {
                OffsetsClient::new(channel).fetch(request).await
            })
            .await?;
        response
            .offsets
            .into_iter()
            .map(|offset| wire::committed_offset(offset).map_err(malformed))
            .collect()
    }

    /// Returns what the members of a group subscribe to.
    ///
    /// # Errors
    ///
    /// As [`CoordinatorClient::call`].
    pub async fn subscriptions(
        &self,
        group: &GroupId,
        deadline: Duration,
    ) -> Result<Subscriptions, CallError> {
        let v1::DescribeGroupResponse { members, summary, .. } =
            self.overview(group, deadline).await?;
        Ok(Subscriptions {
            topics: members.into_iter().flat_map(|member| member.topics).collect(),
            is_fenced: summary.is_some_and(|summary| summary.fence.is_some()),
        })
    }

    /// Whether an operator has paused the partition, or fenced its group.
    ///
    /// # Errors
    ///
    /// As [`CoordinatorClient::call`].
    #[doc(hidden)]
    pub async fn is_paused(
        &self,
        group: &GroupId,
        partition: Partition,
        deadline: Duration,
    ) -> Result<bool, CallError> {
        let request = v1::QueryGroupRequest {
            group: group.to_string(),
            topic: partition.topic_id.to_string(),
            index: Some(partition.index.get()),
            ..Default::default()
        };
        let response = self.query_group(request, deadline).await?;
        Ok(response.partitions.iter().any(|info| info.paused))
    }

    /// Returns a group without its partitions.
    pub(crate) async fn overview(
        &self,
        group: &GroupId,
        deadline: Duration,
    ) -> Result<v1::DescribeGroupResponse, CallError> {
        let request = v1::QueryGroupRequest {
            group: group.to_string(),
            overview: true,
            ..Default::default()
        };
        let response = self.query_group(request, deadline).await?;
        Ok(response.overview.unwrap_or_default())
    }

    async fn query_group(
        &self,
        request: v1::QueryGroupRequest,
        deadline: Duration,
    ) -> Result<v1::QueryGroupResponse, CallError> {
        self.send(deadline, request, |channel, request| async move {
            OwnershipClient::new(channel).query_group(request).await
        })
        .await
    }

    /// As [`CoordinatorClient::call`], for a request that is safe to repeat. Each attempt gets a copy of it.
    async fn send<R: Clone, T, F: Future<Output = Result<tonic::Response<T>, Status>>>(
        &self,
        deadline: Duration,
        request: R,
        method: impl Fn(Channel, R) -> F,
    ) -> Result<T, CallError> {
        let attempt = |channel| method(channel, request.clone());
        self.call(Repeat::Safe, deadline, attempt).await.map(tonic::Response::into_inner)
    }

    /// Makes a unary call to the Raft leader. `send` receives a connection and returns the response or the status.
    ///
    /// # Errors
    ///
    /// [`CallError::Refused`] if the coordinator refused the call, or if all attempts until `deadline` failed without
    /// effect; [`CallError::Unknown`] if the call may have taken effect.
    pub async fn call<T, F, S>(
        &self,
        repeat: Repeat,
        deadline: Duration,
        send: S,
    ) -> Result<T, CallError>
    where
        S: Fn(Channel) -> F,
        F: Future<Output = Result<T, Status>>,
    {
        let mut attempts = Attempts::new(deadline);
        loop {
            let address = self.lock().current.clone();
            let failure = match self.attempt(&address, attempts.left(), repeat, &send).await {
                Ok((answer, by)) => {
                    self.found_leader(&by);
                    return Ok(answer);
                }
                Err(failure) => failure,
            };
            tracing::debug!(address, code = %failure.refused.code, error = failure.refused.message, "call failed");
            self.lock().learn(&address, &failure);
            if let Some(pause) = attempts.next(failure, repeat)? {
                tokio::time::sleep(pause).await;
            }
        }
    }

    /// Asks one node; gives the answer, and who gave it.
    ///
    /// While the node says nothing, the others are asked as well, where a repetition does no harm.
    async fn attempt<T, F, S>(
        &self,
        address: &str,
        left: Duration,
        repeat: Repeat,
        send: &S,
    ) -> Result<(T, String), Failure>
    where
        S: Fn(Channel) -> F,
        F: Future<Output = Result<T, Status>>,
    {
        let is_probed = self.lock().nodes.is_probed(address);
        let longest = if is_probed { PROBE_MAX } else { ATTEMPT_MAX };
        let asked = self.ask(address, longest.min(left), send);
        match repeat {
            Repeat::OnlyWhenNothingHappened => Ok((asked.await?, address.to_owned())),
            Repeat::Safe => tokio::select! {
                biased;
                answer = asked => Ok((answer?, address.to_owned())),
                answer = self.look_around(address, send) => answer,
            },
        }
    }

    /// Asks the others once `silent` has said nothing for a while, until one of them answers or names another raft
    /// leader.
    async fn look_around<T, F, S>(&self, silent: &str, send: &S) -> Result<(T, String), Failure>
    where
        S: Fn(Channel) -> F,
        F: Future<Output = Result<T, Status>>,
    {
        tokio::time::sleep(PATIENCE).await;
        let others = self.lock().nodes.others(silent);
        let mut backoff = Backoff::for_nodes(PAUSE_MAX).start();
        for other in others.iter().cycle() {
            let failure = match self.ask(other, PROBE_MAX, send).await {
                Ok(answer) => return Ok((answer, other.clone())),
                Err(failure) => failure,
            };
            if failure.refused.code.retry_class() == RetryClass::Never {
                return Err(failure.instead_of(silent, other));
            }
            if let Some(leader) = failure.leader.clone().filter(|leader| leader != silent) {
                return Err(failure.instead_of(silent, &leader));
            }
            tokio::time::sleep(backoff.pause()).await;
        }
        // Nobody else to ask.
        std::future::pending().await
    }

    async fn ask<T, F, S>(&self, address: &str, limit: Duration, send: &S) -> Result<T, Failure>
    where
        S: Fn(Channel) -> F,
        F: Future<Output = Result<T, Status>>,
    {
        let was_connected = self.lock().channels.contains_key(address);
        match self.ask_once(address, limit, send).await {
            // A connection keeps the credentials with which it was opened, and they may have been replaced since.
            Err(failure) if was_connected && failure.refused.code == ErrorCode::Unauthenticated => {
                self.lock().channels.remove(address);
                self.ask_once(address, limit, send).await
            }
            outcome => outcome,
        }
    }

    async fn ask_once<T, F, S>(
        &self,
        address: &str,
        limit: Duration,
        send: &S,
    ) -> Result<T, Failure>
    where
        S: Fn(Channel) -> F,
        F: Future<Output = Result<T, Status>>,
    {
        let connect = tokio::time::timeout(CONNECT_MAX.min(limit), self.channel(address));
        let channel = match connect.await {
            Ok(Ok(channel)) => channel,
            Ok(Err(error)) => return Err(Failure::not_connected(address, &error)),
            Err(_elapsed) => return Err(Failure::unreachable(address, "no connection in time")),
        };
        match tokio::time::timeout(limit, send(channel)).await {
            Ok(Ok(answer)) => Ok(answer),
            Ok(Err(status)) => Err(Failure::answered(address, &status)),
            Err(_elapsed) => Err(Failure::silent(address)),
        }
    }

    /// Opens a separate connection to one node, for streaming calls.
    ///
    /// # Errors
    ///
    /// A human-readable message if no connection was established within `timeout`.
    pub async fn connect(&self, address: &str, timeout: Duration) -> Result<Channel, String> {
        connect(address, timeout, KEEP_ALIVE, &self.shared.transport)
            .await
            .map_err(|error| error.message)
    }

    async fn channel(&self, address: &str) -> Result<Channel, ConnectError> {
        if let Some(channel) = self.lock().channels.get(address) {
            return Ok(channel.clone());
        }
        let channel = connect(address, CONNECT_MAX, KEEP_ALIVE, &self.shared.transport).await?;
        self.lock().channels.insert(address.to_owned(), channel.clone());
        Ok(channel)
    }

    /// Notes where the raft leader is.
    pub(super) fn found_leader(&self, address: &str) {
        if !address.is_empty() {
            let mut state = self.lock();
            address.clone_into(&mut state.current);
            state.nodes.heard();
        }
    }

    fn lock(&self) -> parking_lot::MutexGuard<'_, State> {
        self.shared.state.lock()
    }
}

impl State {
    /// Keeps what a failed attempt at `asked` told about the nodes.
    fn learn(&mut self, asked: &str, failure: &Failure) {
        if let Some(broken) = &failure.broken {
            // A fresh connection resolves the name again.
            self.channels.remove(broken);
        }
        let is_no = failure.refused.code.retry_class() == RetryClass::Never;
        // Over its quota a caller is heard again by the same node.
        let is_here = is_no || failure.refused.code == ErrorCode::QuotaExceeded;
        // Of calls that failed together the first one moves the others: what they say is older.
        if (is_here && failure.silent.is_none()) || self.current != asked {
            return;
        }
        if let Some(silent) = &failure.silent {
            self.nodes.give_up(silent);
        }
        self.current = match &failure.leader {
            Some(leader) if leader != asked => leader.clone(),
            Some(_) | None => self.nodes.next(),
        };
    }
}

fn same_count(asked: usize, answered: usize) -> Result<(), CallError> {
    if asked == answered {
        Ok(())
    } else {
        let last = format!("{answered} verdicts for {asked} questions");
        Err(CallError::Unknown { attempts: 1, last })
    }
}

fn malformed(problem: tenure_proto::convert::Malformed) -> CallError {
    CallError::Unknown { attempts: 1, last: format!("malformed response: {problem}") }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state() -> State {
        let client = CoordinatorClient::new(vec!["a".into(), "b".into(), "c".into()]);
        let shared = Arc::into_inner(client.shared).unwrap();
        shared.state.into_inner()
    }

    fn not_leader(asked: &str, leader: &str) -> Failure {
        let status = tenure_proto::status_of_error(ErrorCode::NotLeader, "not the leader", leader);
        Failure::answered(asked, &status)
    }

    #[test]
    fn caller_over_its_quota_stays_at_the_node() {
        let mut state = state();
        let status = tenure_proto::status_of_error(ErrorCode::QuotaExceeded, "try again soon", "");
        state.learn("a", &Failure::answered("a", &status));
        assert_eq!(state.current, "a");
    }

    #[test]
    fn calls_that_failed_together_at_a_silent_node_move_on_once() {
        let mut state = state();
        for _ in 0..16 {
            state.learn("a", &Failure::silent("a"));
        }
        assert_eq!(state.current, "b");
        assert!(state.nodes.is_probed("a"), "it was given up once");
    }

    #[test]
    fn node_that_cannot_be_reached_counts_as_silent() {
        let mut state = state();
        state.learn("a", &Failure::unreachable("a", "deadline has elapsed"));
        assert_eq!(state.current, "b");
        assert!(state.nodes.is_probed("a"));
    }

    #[test]
    fn failure_of_a_call_that_began_earlier_does_not_hide_the_raft_leader() {
        let mut state = state();
        state.learn("a", &not_leader("b", "c").instead_of("a", "c"));
        assert_eq!(state.current, "c");
        state.learn("a", &Failure::silent("a"));
        assert_eq!(state.current, "c");
    }

    #[test]
    fn node_that_others_still_name_gets_a_short_wait() {
        let mut state = state();
        state.learn("a", &Failure::silent("a"));
        state.learn("b", &not_leader("b", "a"));
        assert_eq!(state.current, "a");
        assert!(state.nodes.is_probed("a"));
    }
}
