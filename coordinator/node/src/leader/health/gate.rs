//! Decides whether a member does clearly worse than the settled ones. All thresholds of a rollout are here.

use std::iter::Sum;
use std::ops::{Add, Mul};

/// A shorter failure is routine, and raises no concern.
pub(super) const LASTING_MS: u64 = 3_000;

/// How long a record fails before it is tried elsewhere, and the shortest call that raises a concern.
pub(super) const STUCK_MS: u64 = 10_000;

/// A trial starts within this time of a failed attempt. Otherwise the cause could simply have ended.
pub(super) const PROMPT_MS: u64 = 750;

/// A suspect call also takes this multiple of the mean.
const CALL_FACTOR: f64 = 5.0;

/// A member hangs if this many calls have been suspect for `OVERDUE_MS`, and it has handled no record for `IDLE_MS`.
const OVERDUE_CALLS_MIN: usize = 2;
pub(super) const OVERDUE_MS: u64 = 20_000;
const IDLE_MS: u64 = 30_000;

/// A new member that runs one call at a time is drained for one such call among this many first records.
const FIRST_RECORDS: f64 = 10.0;

/// A count is clearly worse above this multiple of the expected one, plus `MARGIN`.
const WORSE_FACTOR: f64 = 3.0;
const MARGIN: f64 = 2.0;

/// The margin for the lost trials of a new member.
const NEW_MARGIN: f64 = 1.0;

/// After this many samples in a row that no witness has passed, a member gets no further one.
pub(super) const SAMPLES_MAX: u32 = 8;

/// The time constant with which the counts of settled members fade.
const PAST_MS: f64 = 300_000.0;

/// After this much time without a concern, a member is settled and its verdict ends.
pub(super) const SETTLE_MS: u64 = 120_000;

/// The records that a new member needs after a drain before it is ready.
pub(super) const PROOF_RECORDS: f64 = 100.0;

/// As `PartitionTotals` in `membership.proto`, over some period.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct Tally {
    pub(super) records: f64,
    pub(super) setbacks: f64,
    pub(super) calls: f64,
    pub(super) busy_ms: f64,
}

/// How often a member's records have failed.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct FailureCounts {
    pub(super) records: f64,
    /// Records that failed for [`STUCK_MS`].
    pub(super) stuck: f64,
    /// Records that a witness then passed.
    pub(super) lost_trials: f64,
}

/// Whether a member has lost more trials than the failures of the `settled` ones explain.
pub(super) fn fails_more(own: FailureCounts, is_new: bool, settled: FailureCounts) -> bool {
    let share = (settled.stuck + 1.0) / (settled.records + 1.0);
    let margin = if is_new { NEW_MARGIN } else { MARGIN };
    own.lost_trials > margin + WORSE_FACTOR * share * own.records
}

/// The setbacks of a new member in one partition that the partition's `past` does not explain.
pub(super) fn surplus(own: Tally, past: Tally) -> f64 {
    own.setbacks - own.records * (WORSE_FACTOR * past.share()).min(1.0)
}

/// Whether the `surplus` in a new member's `record_count` records calls for samples. It never drains the member.
pub(super) fn is_unusual(surplus: f64, record_count: f64, past_record_count: f64) -> bool {
    // A short past without a setback does not show that they are rare.
    let tolerated = WORSE_FACTOR / (past_record_count + 1.0);
    surplus > MARGIN + tolerated * record_count
}

/// The time after which a call with `record_count` records is suspect. `None` if the usual time is unknown.
pub(super) fn patience_ms(usual: Tally, record_count: u32) -> Option<f64> {
    if usual.calls <= 0.0 {
        return None;
    }

    // A member that catches up has larger batches than usual.
    let by_record = usual.busy_ms / usual.records.max(usual.calls) * f64::from(record_count);
    let mean_ms = by_record.max(usual.busy_ms / usual.calls);
    Some((CALL_FACTOR * mean_ms).max(STUCK_MS as f64))
}

pub(super) const fn is_hung(overdue_count: usize, idle_ms: u64) -> bool {
    overdue_count >= OVERDUE_CALLS_MIN && idle_ms >= IDLE_MS
}

/// Whether the one call of a member that has handled `record_count` records shows that its release hangs.
pub(super) fn hangs_at_start(is_overdue: bool, idle_ms: u64, record_count: f64) -> bool {
    is_overdue && idle_ms >= IDLE_MS && record_count < FIRST_RECORDS
}

/// The share of a count that remains after `elapsed_ms`.
pub(super) fn fading(elapsed_ms: u64) -> f64 {
    PAST_MS / (PAST_MS + elapsed_ms as f64)
}

impl Tally {
    fn share(self) -> f64 {
        if self.records > 0.0 { self.setbacks / self.records } else { 0.0 }
    }
}

impl Add for Tally {
    type Output = Self;

    fn add(self, other: Self) -> Self {
        Self {
            records: self.records + other.records,
            setbacks: self.setbacks + other.setbacks,
            calls: self.calls + other.calls,
            busy_ms: self.busy_ms + other.busy_ms,
        }
    }
}

impl Mul<f64> for Tally {
    type Output = Self;

    fn mul(self, factor: f64) -> Self {
        Self {
            records: self.records * factor,
            setbacks: self.setbacks * factor,
            calls: self.calls * factor,
            busy_ms: self.busy_ms * factor,
        }
    }
}

impl Sum for Tally {
    fn sum<I: Iterator<Item = Self>>(all: I) -> Self {
        all.fold(Self::default(), Add::add)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn tally(setbacks: f64, records: f64) -> Tally {
        Tally { records, setbacks, ..Tally::default() }
    }

    #[test]
    fn setbacks_count_unless_the_past_explains_them() {
        let clean = tally(0.0, 1_000.0);
        let dirty = tally(150.0, 1_000.0);
        let is_worse =
            |own: Tally, past: Tally| is_unusual(surplus(own, past), own.records, past.records);

        assert!(is_worse(tally(30.0, 100.0), clean));
        assert!(!is_worse(tally(30.0, 100.0), dirty));
        assert!(!is_worse(tally(30.0, 100.0), tally(0.0, 5.0)));
        assert!(!is_worse(tally(2.0, 2.0), clean));
        assert!(!is_worse(tally(20.0, 10_000.0), clean));
    }

    #[test]
    fn two_lost_trials_suffice_only_for_a_new_member_that_has_handled_little() {
        let settled = FailureCounts { records: 1_000.0, ..FailureCounts::default() };
        let own = |records| FailureCounts { records, stuck: 2.0, lost_trials: 2.0 };

        assert!(fails_more(own(10.0), true, settled));
        assert!(!fails_more(own(10.0), false, settled));
        assert!(!fails_more(own(1_000.0), true, settled));
        assert!(!fails_more(own(10.0), true, FailureCounts { stuck: 50.0, ..settled }));
    }

    #[test]
    fn patience_grows_with_the_usual_call_and_with_the_batch() {
        let usual = |call_ms| Tally { records: 10.0, calls: 1.0, busy_ms: call_ms, setbacks: 0.0 };

        assert_eq!(patience_ms(Tally::default(), 1), None);
        assert_eq!(patience_ms(usual(100.0), 1), Some(10_000.0));
        assert_eq!(patience_ms(usual(20_000.0), 1), Some(100_000.0));
        assert_eq!(patience_ms(usual(100.0), 500), Some(25_000.0));
    }
}
