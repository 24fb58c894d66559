//! Deprecated names from release 28246fe.

#![allow(deprecated, reason = "these items refer to each other")]

use crate::{Epoch, ErrorCode, RetryClass};

/// Start of the error text of a release that a sink caused.
#[deprecated = "read the field `sink` of the failure"]
pub const SINK_ERROR_PREFIX: &str = "sink ";

/// Precedes the sink's epoch in that text.
#[deprecated = "read the field `seen_epoch` of the failure"]
pub const SEEN_EPOCH_MARK: &str = "current is ";

/// Extracts the sink's epoch from the error text of a release.
#[deprecated = "read the field `seen_epoch` of the failure"]
#[must_use]
pub fn seen_epoch(error: &str) -> Option<Epoch> {
    let (_, seen) = error.strip_prefix(SINK_ERROR_PREFIX)?.rsplit_once(SEEN_EPOCH_MARK)?;
    let digits = seen.strip_prefix('e')?.split(|next: char| !next.is_ascii_digit()).next()?;
    Epoch::new(digits.parse().ok()?).ok()
}

impl ErrorCode {
    /// Whether the failed call certainly changed nothing.
    #[deprecated = "compare `retry_class` with `RetryClass::Unknown`"]
    #[must_use]
    pub const fn has_no_side_effects(self) -> bool {
        !matches!(self.retry_class(), RetryClass::Unknown)
    }
}
