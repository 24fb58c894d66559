//! Batch sizes after an outage or a failed batch.

/// Batches that are delivered at the largest size below the one that failed.
const HOLD_BATCHES: u32 = 16;

/// Limits the batches of a handler that restarts after an outage or a failed batch.
///
/// The batch itself may have caused the failure, by exceeding a timeout of the sink. So the limit starts at one record
/// and doubles with each batch, and it stays below the failed size for a while.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ramp {
    records: usize,
    failed_records: usize,
    hold_left: u32,
    is_search: bool,
}

impl Ramp {
    /// No limit.
    pub const NONE: Self =
        Self { records: usize::MAX, failed_records: 0, hold_left: 0, is_search: false };

    pub(super) const fn after(failed_records: usize) -> Self {
        let hold_left = if failed_records > 1 { HOLD_BATCHES } else { 0 };
        Self { records: 1, failed_records, hold_left, is_search: false }
    }

    /// The same if one of the records may be bad. Each failure starts at one record again, so that record ends up alone.
    pub(super) const fn search(failed_records: usize) -> Self {
        Self { is_search: true, ..Self::after(failed_records) }
    }

    /// Whether it replaces the single records of [`Run::singly_before`](super::Run::singly_before).
    pub(crate) const fn is_search(&self) -> bool {
        self.is_search
    }

    /// Maximum number of records in the next batch.
    #[must_use]
    pub const fn records(&self) -> usize {
        self.records
    }

    /// Counts a delivered batch.
    pub const fn advance(&mut self) {
        let doubled = self.records.saturating_mul(2);
        if doubled >= self.failed_records && self.hold_left > 0 {
            self.hold_left -= 1;
        } else {
            self.records = doubled;
        }
    }
}
