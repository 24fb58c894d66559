//! What a grant knows about the source's log, and what a consumer does when that log was truncated.

use tenure_model::NextOffset;

/// Why a run was interrupted by a [`Mismatch`].
pub(super) const MISMATCH: &str = "the offset is not in the source's log";

/// What a consumer does when the source has lost records that were already processed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum TruncationPolicy {
    /// Stop the partition until an operator runs `tenure offsets reset`.
    #[default]
    Stop,
    /// Move the offset back to where the logs diverge, and continue. If the source cannot determine that offset, stop.
    ///
    /// The effects of the lost records remain, and new records reuse their offsets and idempotency keys.
    Rewind,
}

/// What a grant knows about the source's log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct LogState {
    /// The last committed offset whose leader epoch is known.
    pub(super) position: Option<(NextOffset, i32)>,
    /// Whether the home stores leader epochs. If not, the coordinator does.
    pub(super) is_stored_at_home: bool,
    pub(super) mismatch: Option<Mismatch>,
}

impl LogState {
    pub(super) fn leader_epoch(&self, next: NextOffset) -> Option<i32> {
        self.position.filter(|(offset, _)| *offset == next).map(|(_, epoch)| epoch)
    }
}

/// The source's report that an offset is not in its log.
#[derive(Clone, Copy, Debug)]
pub(super) enum Mismatch {
    OutOfRange {
        wanted: NextOffset,
    },
    Truncated {
        divergence: Option<NextOffset>,
    },
    /// Other records have the offsets of those that were finished beyond the committed one.
    Replaced {
        at: NextOffset,
    },
}
