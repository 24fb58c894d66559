//! The committed offset of a grant: reported to the coordinator, mirrored, and compared with the home's.

use std::sync::Arc;
use std::time::Duration;

use tenure_model::NextOffset;

use super::scope::Scope;
use crate::failure::{Failure, describe};
use crate::grant::Grant;
use crate::journal::FenceCheck;
use crate::offsets::MirroredOffset;
use crate::partition::{Continuity, End, Fault, FaultKind, LostCause};
use crate::session::machine::Status;
use crate::sink::{SinkError, Verified};

/// Up to this many partitions are each checked once per interval. More share the same rate of checks.
const CHECKS_PER_INTERVAL: usize = 100;

impl Scope {
    /// The offset that the home is known to have; `None` before it was read, or if its writer records no commits.
    pub(super) fn committed(&self) -> Option<NextOffset> {
        match self.tracker() {
            Some(tracker) => tracker.committed(),
            None => self.journal().committed_at_home(),
        }
    }

    /// What the coordinator needs to know about the grant, with the home at `committed`.
    pub(super) fn status(&self, committed: Option<NextOffset>, fault: Option<Fault>) -> Status {
        let read = committed.and_then(|next| Some((next, self.journal().leader_epoch(next)?)));
        let mut log = self.log.lock();
        log.position = read.or(log.position);

        let checkpointed = committed.filter(|_| !log.is_stored_at_home);
        let mut status = Status::new(committed, fault);
        status.leader_epoch = checkpointed.and_then(|next| log.leader_epoch(next));
        status.window = self.control.window.lock().state.clone().map(Box::new);
        status
    }

    pub(super) fn mirror(&self, next_offset: NextOffset) {
        if let Some(mirror) = &self.running.parts.mirror
            && self.grant.lease.is_live()
        {
            let Grant { partition, epoch, .. } = self.grant;
            let topic = self.grant.topic.clone();
            mirror.note(MirroredOffset { topic, partition, epoch, next_offset });
        }
    }

    /// Mirrors the offset of a sink home, which is read from it if its writer records no commits.
    pub(super) async fn mirror_home(&self) -> Result<(), SinkError> {
        let mut committed = self.committed();
        if committed.is_none() && self.running.parts.mirror.is_some() {
            let mut writer = self.running.parts.home.register_any(&self.grant).await?;
            committed = writer.read_offset(&Verified::without_coordinator(false)).await?;
        }

        if let Some(committed) = committed {
            self.mirror(committed);
        }
        Ok(())
    }

    pub(super) fn home_check_interval(&self) -> Duration {
        let parts = &self.running.parts;
        let rounds = parts.grants.count().div_ceil(CHECKS_PER_INTERVAL).max(1);
        parts.settings.idle_check_interval.saturating_mul(u32::try_from(rounds).unwrap_or(u32::MAX))
    }

    /// Restarts the handler if the home has lost commits. Returns the fault if the home cannot be read.
    pub(super) async fn check_home(self: Arc<Self>) -> Option<Fault> {
        // Taken before the read, so that a concurrent commit is not mistaken for a lost one.
        let (journal, expected) = (self.journal(), self.committed());
        let error = match self.compare_home(expected).await.err()? {
            error @ (SinkError::FenceRegressed { .. } | SinkError::OffsetConflict { .. }) => error,
            SinkError::Fenced { seen, .. } if self.grant.lease.continuity() != Continuity::Off => {
                self.control.end(End::Lost { cause: LostCause::FencedBySink { current: seen } });
                return None;
            }
            // The coordinator reports the new owner, and the next write is refused.
            SinkError::Fenced { .. } | SinkError::LeaseEnded(_) => return None,
            error @ (SinkError::Unknown(_)
            | SinkError::Transient { .. }
            | SinkError::Rejected(_)
            | SinkError::Misconfigured(_)) => {
                let name = self.running.parts.home.name();
                return Some(FaultKind::Sink.with(format!("sink {name}: {}", describe(&error))));
            }
        };

        let message = format!("the home lost commits in a failover or a restore: {error}");
        journal.failed(Failure { message, ..Failure::of(&error) }, None);
        journal.interrupt();
        None
    }

    pub(super) fn fence_check(&self) -> FenceCheck {
        let (home, grant) = (Arc::clone(&self.running.parts.home), self.grant.clone());
        Box::new(move || {
            let (home, grant) = (Arc::clone(&home), grant.clone());
            Box::pin(async move { Ok(home.read_stored_offset(&grant).await.map(drop)?) })
        })
    }

    async fn compare_home(&self, expected: Option<NextOffset>) -> Result<(), SinkError> {
        let stored = self.running.parts.home.read_stored_offset(&self.grant).await?;
        match expected.zip(stored) {
            Some((expected, found)) if found < expected => {
                Err(SinkError::OffsetConflict { expected, found })
            }
            Some(_) | None => self.mirror_home().await,
        }
    }
}
