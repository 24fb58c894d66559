//! The last known offset of a partition whose home is a sink, kept while no owner reports it in heartbeats.
//!
//! | event                                              | stored offset                         |
//! |----------------------------------------------------|---------------------------------------|
//! | an owner starts to read                            | none                                  |
//! | it releases the partition                          | the one that the release reports      |
//! | it is lost                                         | that of its last heartbeat, not final |
//! | a grant that reported no start ends without notice | the same, no longer final             |
//! | a reset is about to move the home                  | the lower of both offsets, not final  |
//! | the home has moved                                 | the new offset, not final             |
//! | the cluster is restored                            | none                                  |
//!
//! The stored offset is never ahead of the home, unless the sink itself loses commits or is changed by hand.

use serde::{Deserialize, Serialize};
use tenure_model::{Epoch, NextOffset};

use crate::command::ReleaseReason;
use crate::event::FreeCause;
use crate::reset::ResetStage;
use crate::state::{Ownership, PartitionState};

/// An offset that a sink has committed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HomeOffset {
    pub next_offset: NextOffset,
    /// No later offset can have been committed.
    pub is_final: bool,
}

impl PartitionState {
    /// Whether the sink is exactly at the stored offset.
    #[must_use]
    pub fn has_exact_home_offset(&self) -> bool {
        self.ownership == Ownership::Free && self.home_offset.is_some_and(|offset| offset.is_final)
    }

    /// Whether the grant of `epoch` was the last to read, and has ended without leaving its offset.
    pub(crate) fn lacks_home_offset_of(&self, epoch: Epoch) -> bool {
        let mut past = self.past.iter().flat_map(|past| past.grants.iter().rev());
        let last_reader = past.find(|grant| grant.records.first.is_some());

        self.home_offset.is_none()
            && self.records.first.is_none()
            && last_reader.is_some_and(|grant| grant.epoch == epoch)
    }

    /// An owner that was lost may have committed before its start was reported.
    pub(crate) fn doubt_home_offset(&mut self, cause: FreeCause) {
        let was_idle = cause.is_orderly()
            || matches!(cause, FreeCause::Left | FreeCause::Released(ReleaseReason::Registered));
        if let Some(offset) = &mut self.home_offset {
            offset.is_final &= was_idle;
        }
    }

    /// Follows the step that a reset has just taken.
    pub(crate) fn reset_home_offset(&mut self, stage: ResetStage) {
        let was_begun = |before: ResetStage| matches!(before, ResetStage::Found(_));
        let next_offset = match stage {
            ResetStage::Found(found) => found.from.map_or(found.to, |from| from.min(found.to)),
            ResetStage::Done(found)
                if self.offset_reset.as_ref().is_some_and(|reset| was_begun(reset.stage)) =>
            {
                found.to
            }
            // Cancelling a reset brings back the record of an earlier one.
            ResetStage::Waiting | ResetStage::Done(_) => return,
        };
        self.home_offset = Some(HomeOffset { next_offset, is_final: false });
    }
}
