//! The coordinator as the run loop sees it; tests put one in memory behind it.

mod batcher;

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use tenure_model::{
    CommitSequence, Epoch, GroupId, NextOffset, OffsetMove, Partition, RequestId, TopicName,
};
use tokio::sync::{mpsc, oneshot};

use self::batcher::{Queued, send_batches};
use crate::grant::Grant;
use crate::opinion::Terms;
use crate::partition::PendingReset;
use crate::rollout::Rollout;
use crate::session::machine::Act;
use crate::session::{CallError, OffsetCommit, SessionHandle, Verdict};
use crate::sink::Verified;

/// Session of one membership, and the coordinator behind it. No method but the futures waits for anything.
#[async_trait]
pub(crate) trait Coordinator: Send + Sync + 'static {
    /// Says something of the member or of one of its grants.
    fn act(&self, act: Act);

    async fn leave(&self, deadline: Duration);

    /// Ends the membership without waiting for it: the run is over, whoever still holds this.
    fn abandon(&self);

    fn is_ready(&self) -> bool;

    /// The session, if there is a real coordinator.
    fn session(&self) -> Option<SessionHandle> {
        None
    }

    /// What the coordinator has reported about the group's rollout; `None` without a session.
    fn rollout(&self) -> Option<Rollout> {
        Some(self.session()?.rollout().borrow().clone())
    }

    /// The time since the member's lease ended.
    fn unconfirmed_for(&self) -> Duration {
        self.session().map_or(Duration::ZERO, |session| session.unconfirmed_for())
    }

    /// Announces the shutdown. Returns whether the coordinator will move the partitions.
    fn announce_stop(&self) -> bool {
        self.session().is_some_and(|session| session.announce_stop())
    }

    /// Whether the cluster was restored since this process first joined it.
    fn was_restored(&self) -> bool {
        self.session().is_some_and(|session| session.was_restored())
    }

    /// The topics of a group, without those that it knows to be deleted.
    async fn topics(
        &self,
        group: &GroupId,
        deadline: Duration,
    ) -> Result<Vec<TopicName>, CallError> {
        let Some(session) = self.session() else { return Ok(Vec::new()) };

        let overview = session.coordinator().overview(group, deadline).await?;
        let present = overview.topics.iter().filter(|info| !info.deleted);
        Ok(present.filter_map(|info| info.topic.parse().ok()).collect())
    }

    /// Confirms the grant, linearizably; also answers what an operator wants done with the offset first.
    async fn verify(
        &self,
        grant: &Grant,
        deadline: Duration,
    ) -> Result<(Verified, Option<PendingReset>, Terms), CallError>;

    /// Says that an offset is about to move as an operator wants it, or without `found` that it has.
    async fn advance_reset(
        &self,
        grant: &Grant,
        request: &RequestId,
        found: Option<OffsetMove>,
        is_kept: bool,
        deadline: Duration,
    ) -> Result<(), CallError>;

    /// Commits one offset; a refusal of the partition is a refusal of the call.
    async fn commit(
        &self,
        grant: &Grant,
        mark: OffsetMark,
        deadline: Duration,
    ) -> Result<(), CallError>;

    /// Metadata of the committed offset; empty without any.
    async fn committed_metadata(
        &self,
        grant: &Grant,
        deadline: Duration,
    ) -> Result<Vec<u8>, CallError>;

    /// Moves one offset to any place, once for each name.
    async fn rewind(
        &self,
        grant: &Grant,
        sequence: CommitSequence,
        to: NextOffset,
        request: &RequestId,
        deadline: Duration,
    ) -> Result<(), CallError>;
}

/// One commit of one partition.
#[derive(Clone, Debug)]
pub(crate) struct OffsetMark {
    pub(crate) sequence: CommitSequence,
    pub(crate) next_offset: NextOffset,
    /// At most as long as the limit.
    pub(crate) metadata: Arc<[u8]>,
}

/// Session with a real coordinator.
pub(crate) struct SessionCoordinator {
    session: SessionHandle,
    commits: mpsc::UnboundedSender<Queued<(OffsetCommit, Option<i32>), ()>>,
    verifies: mpsc::UnboundedSender<Queued<(Partition, Epoch), Verdict>>,
}

impl SessionCoordinator {
    /// Of a session; commits and verifies go out in batches until it is dropped.
    pub(crate) fn new(session: SessionHandle) -> Self {
        let (commits, queue) = mpsc::unbounded_channel();
        let coordinator = session.coordinator();
        drop(tokio::spawn(send_batches(queue, move |group, member, commits, deadline| {
            let coordinator = coordinator.clone();
            async move {
                coordinator.commit_with_leader_epochs(&group, &member, commits, deadline).await
            }
        })));
        let (verifies, queue) = mpsc::unbounded_channel();
        let coordinator = session.coordinator();
        drop(tokio::spawn(send_batches(queue, move |group, member, grants, deadline| {
            let coordinator = coordinator.clone();
            async move { coordinator.verify_with_positions(&group, &member, &grants, deadline).await }
        })));
        Self { session, commits, verifies }
    }
}

/// Puts one partition's part into the queue of a batched call, and waits for its verdict.
async fn queue<T, V>(
    calls: &mpsc::UnboundedSender<Queued<T, V>>,
    grant: &Grant,
    part: T,
    deadline: Duration,
) -> Result<V, CallError> {
    let (verdict, answered) = oneshot::channel();
    let (group, member) = (grant.group.clone(), grant.member.clone());
    // Refused or dropped by a batcher that has ended with the runtime: there is no verdict either way.
    let _queued = calls.send(Queued { group, member, part, deadline, verdict });
    answered.await.unwrap_or_else(|_| Err(no_verdict()))
}

fn no_verdict() -> CallError {
    CallError::Unknown { attempts: 1, last: "the response has no verdict".to_owned() }
}

#[async_trait]
impl Coordinator for SessionCoordinator {
    fn act(&self, act: Act) {
        self.session.act(act);
    }

    async fn leave(&self, deadline: Duration) {
        self.session.leave(deadline).await;
    }

    fn abandon(&self) {
        self.session.abandon();
    }

    fn is_ready(&self) -> bool {
        self.session.is_ready()
    }

    fn session(&self) -> Option<SessionHandle> {
        Some(self.session.clone())
    }

    async fn verify(
        &self,
        grant: &Grant,
        deadline: Duration,
    ) -> Result<(Verified, Option<PendingReset>, Terms), CallError> {
        let part = (grant.partition, grant.epoch);
        let Verdict { ok, position, shift, follows_lost_owners, terms } =
            queue(&self.verifies, grant, part, deadline).await?;
        let verified = Verified::new(ok.next_offset, ok.home_initialised)
            .starting_at_earliest(ok.starts_at_earliest)
            .under_fence(ok.fence_holds)
            .with_position(position)
            .with_shift(shift)
            .after_lost_owners(follows_lost_owners);
        Ok((verified, ok.reset, terms))
    }

    async fn advance_reset(
        &self,
        grant: &Grant,
        request: &RequestId,
        found: Option<OffsetMove>,
        is_kept: bool,
        deadline: Duration,
    ) -> Result<(), CallError> {
        let Grant { group, member, partition, epoch, .. } = grant;
        let coordinator = self.session.coordinator();
        coordinator
            .advance_reset(group, member, (*partition, *epoch), request, (found, is_kept), deadline)
            .await
    }

    async fn commit(
        &self,
        grant: &Grant,
        mark: OffsetMark,
        deadline: Duration,
    ) -> Result<(), CallError> {
        let OffsetMark { sequence, next_offset, metadata } = mark;
        let commit = OffsetCommit {
            partition: grant.partition,
            epoch: grant.epoch,
            sequence,
            next_offset,
            metadata: metadata.to_vec(),
        };
        queue(&self.commits, grant, (commit, grant.leader_epoch(next_offset)), deadline).await
    }

    async fn committed_metadata(
        &self,
        grant: &Grant,
        deadline: Duration,
    ) -> Result<Vec<u8>, CallError> {
        let coordinator = self.session.coordinator();
        let found = coordinator.fetch(&grant.group, &[grant.partition], deadline).await?;
        Ok(found.into_iter().next().ok_or_else(no_verdict)?.metadata)
    }

    async fn rewind(
        &self,
        grant: &Grant,
        sequence: CommitSequence,
        to: NextOffset,
        request: &RequestId,
        deadline: Duration,
    ) -> Result<(), CallError> {
        let commit = OffsetCommit {
            partition: grant.partition,
            epoch: grant.epoch,
            sequence,
            next_offset: to,
            metadata: Vec::new(),
        };
        let coordinator = self.session.coordinator();
        coordinator.rewind(&grant.group, &grant.member, commit, request, deadline).await
    }
}
