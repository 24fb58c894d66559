//! Offsets that operators move. What is wanted stays with the partition until an owner has done it.
//!
//! | from    | event                             | to                     |
//! |---------|-----------------------------------|------------------------|
//! | any     | an operator asks                  | Waiting                |
//! | Waiting | he takes it back                  | what was before it     |
//! | Waiting | an owner has found the offset     | Found                  |
//! | Found   | an owner has moved the home there | Done                   |
//! | pending | the cluster is restored           | none: it may have done |
//!
//! Whoever owns the partition when an operator asks is told to release it, so that the offset is moved by an owner that
//! was granted the partition after that and has read nothing yet. It reads once the reset is done.
//! The offset is logged before the home moves: an owner that dies in between is followed by one that goes to the very
//! same place, and where the offset was is known to whoever wants it back.

use serde::{Deserialize, Serialize};
use tenure_model::{Home, Incarnation, OffsetMove, OffsetTarget, RequestId};

use crate::finished::lists_finished_records;
use crate::history::Moment;
use crate::state::{Committed, PartitionState};

/// The last time that an operator has moved the offset of a partition, or wants to.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OffsetReset {
    /// His request; its operation says who asked, and why.
    pub request: RequestId,
    pub to: OffsetTarget,
    pub asked: Moment,
    pub stage: ResetStage,
    /// What had come of the one before it, for whoever takes this one back.
    pub before: Option<ResetStage>,
    /// The offset moves by this much from where the owner finds it, and `to` is an estimate. From feature level 3.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub shift: Option<i64>,
    /// The home holds a copy of the skipped record. From feature level 6.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_kept: bool,
    /// The records beyond the old offset that were finished, and no longer are. From feature level 8.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cleared_count: Option<u64>,
}

/// How far a reset has come.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ResetStage {
    /// Nobody has looked yet where the offset is to go.
    Waiting,
    /// The home is about to move, or has moved.
    Found(OffsetMove),
    /// The home has moved, once.
    Done(OffsetMove),
}

impl ResetStage {
    /// Where the offset was and where it goes, once that is known.
    #[must_use]
    pub const fn found(&self) -> Option<OffsetMove> {
        match self {
            Self::Waiting => None,
            Self::Found(found) | Self::Done(found) => Some(*found),
        }
    }
}

impl OffsetReset {
    /// Where its owner moves the offset. What has come since an operator asked for the latest is read.
    #[must_use]
    pub fn wanted(&self) -> OffsetTarget {
        if self.to == OffsetTarget::Latest { OffsetTarget::Since(self.asked.time) } else { self.to }
    }

    /// Whether an owner still has something to do for it.
    #[must_use]
    pub const fn is_pending(&self) -> bool {
        match self.stage {
            ResetStage::Waiting | ResetStage::Found(_) => true,
            ResetStage::Done(_) => false,
        }
    }
}

impl PartitionState {
    /// What whoever owns the partition has to do before it reads. One that had it before the operator asked, and is to
    /// release it, begins with nothing.
    #[must_use]
    pub fn pending_reset(&self) -> Option<&OffsetReset> {
        let reset = self.offset_reset.as_deref().filter(|reset| reset.is_pending())?;
        let had_it_before = self.granted.revision < reset.asked.revision;
        let leaves_it =
            self.ownership.is_revoking() && had_it_before && reset.stage == ResetStage::Waiting;
        (!leaves_it).then_some(reset)
    }

    /// Whether a move makes all records beyond the new offset unfinished. After a truncation, others may have their offsets.
    pub(crate) fn is_cleared_by(&self, found: OffsetMove) -> bool {
        Some(found.to) < found.from || self.divergence.is_some()
    }

    /// Where the coordinator is the home of the offset, that moves in the entry that says so.
    pub(crate) fn set_reset(
        &mut self,
        reset: Option<&OffsetReset>,
        home: Home,
        incarnation: Incarnation,
        keeps_finished: bool,
    ) {
        if let Some(ResetStage::Found(OffsetMove { from: Some(from), .. })) =
            reset.map(|reset| reset.stage)
        {
            self.end_records(from, incarnation);
        }
        let known = std::mem::replace(&mut self.offset_reset, reset.cloned().map(Box::new));
        let was_begun = known.is_some_and(|known| matches!(known.stage, ResetStage::Found(_)));
        let stage = reset.map(|reset| reset.stage).filter(|_| was_begun);
        let Some(ResetStage::Done(found)) = stage else { return };
        self.home_initialised = true;

        let is_cleared = self.is_cleared_by(found);
        if is_cleared {
            self.clear_finished_from(found.to);
        }

        if found.from != Some(found.to) || self.divergence.is_some() {
            self.position = None;
        }
        self.divergence = None;
        if self.has_failing_handler() && !self.is_backing_off() {
            self.failed_acquires = None;
        }
        let Some(epoch) = self.epoch.filter(|_| home == Home::Coordinator) else { return };
        let before = self.committed.take();

        // A skip must not repeat the records that are finished beyond it. Other metadata describes only the old offset.
        let is_kept = |before: &&Committed| {
            keeps_finished && !is_cleared && lists_finished_records(&before.metadata)
        };
        let metadata = before.as_ref().filter(is_kept).map(|before| before.metadata.clone());

        self.committed = Some(Committed {
            next_offset: found.to,
            epoch,
            sequence: before
                .as_ref()
                .filter(|before| before.epoch == epoch)
                .map(|before| before.sequence)
                .unwrap_or_default(),
            metadata: metadata.unwrap_or_default(),
            rewinds: before.map(|before| before.rewinds).unwrap_or_default(),
        });
    }
}
