//! Batch sizes after an outage, a failed batch or a crash.

use tenure_model::NextOffset;

/// Batches that are delivered at the largest size below the one that failed.
const HOLD_BATCHES: usize = 16;

/// Limits the batches of a handler that restarts after an outage, a failed batch or a crash.
///
/// The batch itself may have caused the failure, by exceeding a timeout of the sink. So the limit starts at one record
/// and doubles with each batch, and it stays below the failed size for a while. Each failure starts at one record again,
/// so a bad record ends up alone.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ramp {
    records: usize,
    failed_records: usize,
    hold_left: usize,
    /// One of the records before this offset may be bad.
    suspects_end: NextOffset,
    /// Whether each of those is a batch of its own.
    is_singly: bool,
}

impl Ramp {
    /// No limit.
    pub const NONE: Self = Self {
        records: usize::MAX,
        failed_records: 0,
        hold_left: 0,
        suspects_end: NextOffset::ZERO,
        is_singly: false,
    };

    pub(super) const fn after(failed_records: usize) -> Self {
        let hold_left = if failed_records > 1 { HOLD_BATCHES } else { 0 };
        Self { records: 1, failed_records, hold_left, ..Self::NONE }
    }

    /// The same ramp if a record before `suspects_end` may be bad.
    pub(super) const fn with_suspects(self, suspects_end: NextOffset, is_singly: bool) -> Self {
        Self { suspects_end, is_singly, ..self }
    }

    /// The same ramp if the next `count` records must each be a batch of their own.
    pub(crate) const fn singly_for(self, count: usize) -> Self {
        Self { records: 1, failed_records: 2, hold_left: count.saturating_sub(1), ..self }
    }

    /// The offset after the last record that may have caused a failure.
    #[must_use]
    pub const fn suspects_end(&self) -> NextOffset {
        self.suspects_end
    }

    /// Maximum number of records in the batch that starts at `position`.
    #[must_use]
    pub fn records(&self, position: NextOffset) -> usize {
        if self.is_singly && position < self.suspects_end { 1 } else { self.records }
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
