//! The records that an owner has read and not finished, in a partition whose records finish out of order.

use tenure_core::finished::Finished;
use tenure_model::NextOffset;

/// What a heartbeat reports of a window.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Window {
    pub finished: Finished,
    pub unfinished_count: u32,
    /// No further record is read until one finishes.
    pub is_full: bool,
    /// It is not full, and its records are paused or wait behind a paused one.
    pub only_waits: bool,
    /// The oldest record that holds up its key.
    pub blocked: Option<BlockedRecord>,
}

/// A record that fails, pauses or has run for 3 s or more.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockedRecord {
    pub offset: NextOffset,
    pub cause: BlockCause,
    /// The error, or the reason of the pause. Empty: none, or withheld.
    pub reason: String,
    /// Since its first attempt under this grant.
    pub age_ms: u64,
    /// The records of its key that wait behind it.
    pub waiting_count: u32,
    /// The blocked records of the partition, including this one.
    pub blocked_count: u32,
}

/// What keeps a record from finishing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum BlockCause {
    Slow,
    Paused,
    Failed,
}
