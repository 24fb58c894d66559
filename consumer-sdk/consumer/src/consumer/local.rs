//! Grants all partitions to the only member of a group, without a coordinator. Not part of the public API.
//!
//! The fences of the home are its only state. One more fence, the *claim*, names the local member that started last.
//! Without a database, the fences are in memory.

mod grants;
mod memory;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure_model::{CommitSequence, MemberEpoch, NextOffset, OffsetMove, RequestId};
use tokio::sync::{Notify, mpsc};
use tokio::time::timeout;

use self::grants::{Decision, LocalGrants};
pub use self::grants::{Fences, check_no_cluster, claim_resource};
use self::memory::MemoryFences;
use super::home::AnyHome;
use super::owned::{AnyHandler, any_handler};
use super::{Consumer, ConsumerError, Member, Owned, Stopped};
use crate::coordinator::{Coordinator, OffsetMark};
use crate::grant::Grant;
use crate::opinion::Terms;
use crate::partition::PendingReset;
use crate::session::machine::Act;
use crate::session::{CallError, EndCause, SessionEvent};
use crate::sink::{BoxError, FencedSink, SinkError, Verified};

/// How soon an idle member notices a later one, and the pause before a failed partition is granted again.
const POLL_INTERVAL: Duration = Duration::from_millis(500);

/// Reads the fences of the group and its claim from the home.
pub type ReadFences = Box<dyn Fn() -> BoxFuture<'static, Result<Fences, SinkError>> + Send + Sync>;

impl<S: FencedSink> Consumer<S> {
    /// As [`Consumer::run`], as the only member of its group. It neither succeeds a Kafka group nor mirrors offsets.
    ///
    /// `read_fences` is `None` if the coordinator is the home.
    #[doc(hidden)]
    pub fn run_local<F, Fut>(
        self,
        read_fences: impl Into<Option<ReadFences>>,
        handler: F,
    ) -> BoxFuture<'static, Result<Stopped, ConsumerError>>
    where
        F: Fn(Owned<S>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        self.member.run_local(read_fences.into(), any_handler(handler))
    }
}

impl Member {
    fn run_local(
        mut self,
        read_fences: Option<ReadFences>,
        handler: AnyHandler,
    ) -> BoxFuture<'static, Result<Stopped, ConsumerError>> {
        self.parts.predecessor = None;
        self.parts.mirror = None;
        self.parts.offsets.set_mirror(None);

        let coordinator = Arc::new(LocalCoordinator {
            grants: Mutex::new(LocalGrants::new(self.session.group.clone())),
            memory: Mutex::default(),
            topics_reported: Notify::new(),
            has_ended: AtomicBool::new(false),
        });
        let (events, received) = mpsc::unbounded_channel();
        let home = Arc::clone(&self.parts.home);
        let topics = self.subscription();

        Box::pin(async move {
            let mut running =
                Box::pin(self.run_on(Arc::clone(&coordinator) as _, received, handler, topics));
            let cause = tokio::select! {
                stopped = &mut running => return stopped,
                cause = coordinator.serve(&*home, read_fences.as_ref(), &events) => cause,
            };

            coordinator.abandon();
            drop(events.send(SessionEvent::Ended { cause: EndCause::Failed(cause) }));
            running.await
        })
    }
}

struct LocalCoordinator {
    grants: Mutex<LocalGrants>,
    /// Empty with a database.
    memory: Mutex<MemoryFences>,
    topics_reported: Notify,
    has_ended: AtomicBool,
}

impl LocalCoordinator {
    /// Grants partitions until the member must stop, and returns the cause.
    async fn serve(
        &self,
        home: &dyn AnyHome,
        read_fences: Option<&ReadFences>,
        events: &mpsc::UnboundedSender<SessionEvent>,
    ) -> String {
        drop(events.send(SessionEvent::Joined { member_epoch: MemberEpoch(1) }));

        loop {
            let decision = match read_fences {
                Some(read) => read().await.map(|fences| self.grants.lock().decide(&fences)),
                None => Ok(self.decide_in_memory()),
            };
            match decision {
                Ok(Decision::Stop(cause)) => return cause,
                Ok(Decision::Claim(claim)) => match home.register_only(&claim).await {
                    Ok(_) => {
                        self.grants.lock().note_claim();
                        continue;
                    }
                    Err(error) => crate::warn_or_count!(
                        claim.group.as_str(),
                        "cannot claim the group; retrying",
                        error
                    ),
                },
                Ok(Decision::Announce(changes)) => {
                    changes.into_iter().for_each(|event| drop(events.send(event)));
                }
                // The partitions and the check of the home report an outage.
                Err(error) => tracing::debug!(%error, "cannot read the fences"),
            }

            let _is_early = timeout(POLL_INTERVAL, self.topics_reported.notified()).await;
        }
    }

    /// No other member can see these fences, so the group needs no claim.
    fn decide_in_memory(&self) -> Decision {
        let mut memory = self.memory.lock();
        let mut grants = self.grants.lock();
        grants.note_claim();

        let changes = grants.assign(&memory.rows);
        for change in &changes {
            if let SessionEvent::Granted(grant) = change {
                memory.register(grant);
            }
        }
        Decision::Announce(changes)
    }
}

#[async_trait]
impl Coordinator for LocalCoordinator {
    fn act(&self, act: Act) {
        let mut grants = self.grants.lock();
        match act {
            Act::ReportTopics { topics } => {
                grants.note_topics(topics, &[]);
                self.topics_reported.notify_one();
            }
            Act::ReportMatches { topics, deleted, .. } => {
                grants.note_topics(topics, &deleted);
                self.topics_reported.notify_one();
            }
            Act::Acquired { partition, .. } => grants.note_acquired(partition),
            Act::Release { partition, epoch, .. } => grants.note_release(partition, epoch),
            Act::Subscribe { .. }
            | Act::Prepared { .. }
            | Act::Phase { .. }
            | Act::Progress { .. }
            | Act::Stopping
            | Act::Leave { .. }
            | Act::Status { .. }
            | Act::SetupError { .. }
            | Act::Work(_)
            | Act::Handlers(_)
            | Act::WaitingForTurn(_)
            | Act::RefusedWrite { .. } => {}
        }
    }

    async fn leave(&self, _deadline: Duration) {
        self.abandon();
    }

    fn abandon(&self) {
        self.has_ended.store(true, Ordering::Relaxed);
        self.grants.lock().end_leases();
    }

    fn is_ready(&self) -> bool {
        !self.has_ended.load(Ordering::Relaxed) && self.grants.lock().has_acquired_all()
    }

    async fn verify(
        &self,
        grant: &Grant,
        _deadline: Duration,
    ) -> Result<(Verified, Option<PendingReset>, Terms), CallError> {
        let is_new = self.grants.lock().has_appeared(grant.partition);
        let next_offset = self.memory.lock().next_offset(grant);
        let is_initialised = grant.home_initialised || next_offset.is_some();
        Ok((
            Verified::new(next_offset, is_initialised).starting_at_earliest(is_new),
            None,
            Terms::default(),
        ))
    }

    async fn advance_reset(
        &self,
        _grant: &Grant,
        _request: &RequestId,
        _found: Option<OffsetMove>,
        _is_kept: bool,
        _deadline: Duration,
    ) -> Result<(), CallError> {
        Err(stores_no_offsets())
    }

    async fn commit(
        &self,
        grant: &Grant,
        mark: OffsetMark,
        _deadline: Duration,
    ) -> Result<(), CallError> {
        let is_stored = self.memory.lock().commit(grant, mark.next_offset);
        is_stored.then_some(()).ok_or_else(stores_no_offsets)
    }

    async fn committed_metadata(
        &self,
        _grant: &Grant,
        _deadline: Duration,
    ) -> Result<Vec<u8>, CallError> {
        Err(stores_no_offsets())
    }

    async fn rewind(
        &self,
        _grant: &Grant,
        _sequence: CommitSequence,
        _to: NextOffset,
        _request: &RequestId,
        _deadline: Duration,
    ) -> Result<(), CallError> {
        Err(stores_no_offsets())
    }
}

fn stores_no_offsets() -> CallError {
    CallError::Unknown { attempts: 1, last: "the local mode cannot store this offset".into() }
}
