//! The state of one grant that its driver, its steps and its input share.

use std::sync::{Arc, Once, OnceLock};

use parking_lot::Mutex;
use tenure_model::NextOffset;
use tokio::sync::Notify;

use super::control::Control;
use super::log_state::{LogState, Mismatch};
use super::parts::Running;
use crate::grant::Grant;
use crate::journal::Journal;
use crate::offsets::Tracker;
use crate::opinion::{Objection, Terms};
use crate::partition::{Continuity, End, LostCause, Phase};
use crate::rollout::AwaitedType;
use crate::session::machine::Act;
use crate::source::SourceError;

/// One grant, and all that is done under it.
pub(super) struct Scope {
    pub(super) running: Arc<Running>,
    pub(super) grant: Grant,
    pub(super) control: Arc<Control>,
    /// The handler is to be aborted.
    pub(super) abort: Notify,
    /// The grant has started to wait for the predecessor.
    pub(super) first_wait: Once,
    /// The end of the log at that time, if the policy `latest` may apply to the partition.
    pub(super) end_before_wait: OnceLock<NextOffset>,
    /// Of the current run, or of the one that is being acquired.
    pub(super) journal: Mutex<Arc<Journal>>,
    pub(super) log: Mutex<LogState>,
    /// Why the source ended the current run.
    pub(super) source_error: Mutex<Option<String>>,
    /// As of the last verification.
    pub(super) terms: Mutex<Arc<Terms>>,
    /// Set if the last run has ended with one.
    pub(super) objection: Mutex<Option<Box<Objection>>>,
    /// Set while the run waits for another member.
    pub(super) awaited_type: Mutex<Option<Box<AwaitedType>>>,
}

impl Scope {
    pub(super) fn tracker(&self) -> Option<Arc<Tracker>> {
        self.running.parts.offsets.tracker(self.grant.partition, self.grant.epoch)
    }

    pub(super) fn journal(&self) -> Arc<Journal> {
        Arc::clone(&self.journal.lock())
    }

    /// The grant for the current run: its writers record in that run's journal.
    pub(super) fn run_grant(&self) -> Grant {
        Grant { lease: self.grant.lease.with_journal(self.journal()), ..self.grant.clone() }
    }

    /// Tells coordinator and inspectors how far the grant is.
    pub(super) fn report(&self, phase: Phase, error: Option<String>) {
        // Loading is not standing still.
        let is_loading = phase == Phase::Running && self.control.is_loading();
        let phase = if is_loading { Phase::Resuming } else { phase };
        self.running.parts.grants.note(&self.grant, phase, error.as_ref());
        let (Grant { partition, epoch, .. }, position) =
            (&self.grant, self.control.reported_position());
        let (partition, epoch) = (*partition, *epoch);
        let act = Act::Phase { partition, epoch, phase, position, error };
        self.running.coordinator.act(act);
    }

    /// Ends the grant. While it is cut off, ends only the run of `journal`, so that it can be retried.
    pub(super) fn lose_source(&self, error: String, journal: &Journal) {
        // A drain closes the source, and a handler on another thread can see that before it sees the drain.
        if self.control.has_ended() {
            return;
        }

        if self.grant.lease.continuity() == Continuity::CutOff {
            *self.source_error.lock() = Some(error);
            journal.interrupt();
        } else {
            self.control.end(End::Lost { cause: LostCause::Source(error) });
        }
    }

    /// Keeps an error for the next open of the partition to judge; `false` if it is not about the offset.
    pub(super) fn note_mismatch(&self, error: &SourceError) -> bool {
        let mismatch = match error {
            SourceError::OutOfRange { wanted, .. } => Mismatch::OutOfRange { wanted: *wanted },
            SourceError::Truncated { .. } => {
                let divergence = self.running.parts.source.divergence(self.grant.partition);
                Mismatch::Truncated { divergence }
            }
            SourceError::UnknownPartition { .. }
            | SourceError::OtherTopicId { .. }
            | SourceError::Transient(_)
            | SourceError::Fatal(_) => return false,
        };
        self.log.lock().mismatch = Some(mismatch);
        true
    }
}
