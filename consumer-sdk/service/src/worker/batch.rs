//! Decides how many records a partition takes, and which of them go into one transaction. Performs no I/O.

use std::time::Duration;

use tenure_sdk::Limits;
use tenure_sdk::model::NextOffset;

/// All partitions together hold about this many full batches of decoded records, which bounds their memory.
const BATCHES_IN_FLIGHT: usize = 16;

/// During a retest, this many rejections count as failures. Their retries take about a minute, which allows for a trial.
const RETEST_DOUBTS: u8 = 14;

/// A transaction that single messages share aims at this duration, because it keeps the turn and has one deadline.
const SHARED_TIME: Duration = Duration::from_millis(500);

/// The size of such a transaction before the handler's speed is known.
pub(crate) const FIRST_SHARED_RECORDS: usize = 16;

/// Returns that size after `record_count` messages took `elapsed`. It grows only as far as transactions use it.
pub(crate) fn next_shared_records(limit: usize, record_count: usize, elapsed: Duration) -> usize {
    let fitting = record_count as u128 * SHARED_TIME.as_micros() / elapsed.as_micros().max(1);
    let fitting = usize::try_from(fitting).unwrap_or(usize::MAX);
    fitting.clamp(1, limit.max(record_count.saturating_mul(4)))
}

/// The limits of a batch while `competitor_count` other partitions hold one, or wait for one.
pub(crate) fn divided_limits(limits: Limits, competitor_count: usize) -> Limits {
    let divisor = competitor_count.div_ceil(BATCHES_IN_FLIGHT).clamp(1, BATCHES_IN_FLIGHT);
    Limits {
        records: limits.records.div_ceil(divisor),
        bytes: limits.bytes.div_ceil(divisor),
        ..limits
    }
}

/// What a record needs from a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Need {
    /// A call of a handler that does not share transactions.
    Own,
    /// The same without a database, where one write makes the calls of many records.
    Run,
    /// A call of a handler that shares, or a change to the stored records.
    Shared,
    /// Only that the offset passes it.
    Offset,
}

/// How many leading records may be in one transaction. Those that follow an own one cannot fail.
pub(crate) fn joinable(mut needs: impl Iterator<Item = Need>) -> usize {
    match needs.next() {
        None => 0,
        Some(Need::Own) => 1 + needs.take_while(|need| *need == Need::Offset).count(),
        Some(Need::Run) => {
            1 + needs.take_while(|need| matches!(need, Need::Run | Need::Offset)).count()
        }
        Some(Need::Shared | Need::Offset) => {
            1 + needs.take_while(|need| matches!(need, Need::Shared | Need::Offset)).count()
        }
    }
}

/// What the next transaction contains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Cut {
    /// The first `count` records, which end with `streak` consecutive dead letters.
    Write { count: usize, streak: u32 },
    /// Nothing: the first record would be a dead letter after `streak` others.
    Stop { streak: u32 },
    /// Nothing: the first record was rejected during a retest, before any was handled.
    Doubt,
}

/// Cuts one partition's records into transactions. It outlives a restart of the partition at the same offset.
///
/// | Result of a transaction | Next transaction |
/// |---|---|
/// | Committed | The following records, as many as before |
/// | It had other partitions, and failed | The same records alone |
/// | Several records rejected | The first half |
/// | One record rejected | Its dead letter and all following records |
/// | The handler met an outage | One record at a time, until those records are committed |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Cutter {
    committed: NextOffset,
    /// The number of consecutive dead letters that end at `committed`.
    streak: u32,
    /// Set during a bisection.
    count_max: Option<usize>,
    /// Records before this offset were in a transaction whose handler met an outage.
    suspects_end: NextOffset,
    /// How many further rejections count as failures. `None` outside of a retest.
    doubts: Option<u8>,
}

impl Cutter {
    /// Starts a batch. What `earlier` knows holds only if the offset has not moved since.
    pub(crate) fn at(committed: NextOffset, earlier: Option<Self>) -> Self {
        let new = Self {
            committed,
            streak: 0,
            count_max: None,
            suspects_end: NextOffset::ZERO,
            doubts: None,
        };
        let earlier = earlier.filter(|earlier| earlier.committed == committed);
        Self { count_max: None, ..earlier.unwrap_or(new) }
    }

    /// A member that was drained for its failures must not store a new streak of dead letters at each retest.
    pub(crate) fn retesting(self, is_retest: bool) -> Self {
        Self { doubts: is_retest.then(|| self.doubts.unwrap_or(RETEST_DOUBTS)), ..self }
    }

    /// A rejection has counted as a failure.
    pub(crate) fn doubted(&mut self) {
        self.doubts = self.doubts.map(|doubts| doubts.saturating_sub(1));
    }

    /// A handler has committed a record.
    pub(crate) fn trust(&mut self) {
        self.doubts = self.doubts.map(|_| 0);
    }

    /// `are_rejected` has an item for each uncommitted record, in order. `None` neither extends nor ends a streak.
    pub(crate) fn cut(
        &self,
        are_rejected: impl Iterator<Item = Option<bool>>,
        streak_max: u32,
    ) -> Cut {
        let count_max = if self.has_suspects() { 1 } else { self.count_max.unwrap_or(usize::MAX) };
        let mut count = 0;
        let mut streak = self.streak;

        for is_rejected in are_rejected.take(count_max) {
            match (is_rejected, streak < streak_max && self.doubts.unwrap_or(0) == 0, count) {
                (None, ..) => {}
                (Some(false), ..) => streak = 0,
                (Some(true), true, _) => streak += 1,
                (Some(true), false, 0) if streak < streak_max => return Cut::Doubt,
                (Some(true), false, 0) => return Cut::Stop { streak },
                (Some(true), false, _) => break,
            }
            count += 1;
        }
        Cut::Write { count, streak }
    }

    pub(crate) const fn committed(&mut self, next: NextOffset, streak: u32) {
        self.committed = next;
        self.streak = streak;
    }

    /// The last records that have ended, in any order, are `streak` dead letters.
    pub(crate) const fn set_streak(&mut self, streak: u32) {
        self.streak = streak;
    }

    /// A dead letter that was counted in advance has not been stored.
    pub(crate) const fn uncount_letter(&mut self) {
        self.streak = self.streak.saturating_sub(1);
    }

    /// The offset has moved without a record.
    pub(crate) const fn passed(&mut self, next: NextOffset) {
        self.committed = next;
    }

    /// A call with `count` of these records and those of other partitions has failed.
    pub(crate) const fn failed_together(&mut self, count: usize) {
        self.count_max = Some(count);
    }

    /// The handler rejected one of `count` records. Returns whether that is known to be the first.
    pub(crate) fn rejected(&mut self, count: usize) -> bool {
        self.count_max = (count > 1).then_some(count / 2);
        count == 1
    }

    /// The handler met an outage with the `count` records before `end`. Returns whether the first one keeps failing alone.
    pub(crate) fn met_outage(&mut self, count: usize, end: NextOffset) -> bool {
        let is_repeated = self.has_suspects();
        self.suspects_end = self.suspects_end.max(end);
        is_repeated && count == 1
    }

    /// Whether no failure limits the size of transactions.
    pub(crate) fn is_unrestricted(&self) -> bool {
        self.count_max.is_none() && !self.has_suspects()
    }

    fn has_suspects(&self) -> bool {
        self.committed < self.suspects_end
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offset(number: u64) -> NextOffset {
        NextOffset::new(number).unwrap()
    }

    /// `x` is a rejected record, and `-` a deferred or skipped one.
    fn cut(cutter: &Cutter, records: &str) -> Cut {
        cutter.cut(records.chars().map(|record| (record != '-').then_some(record == 'x')), 2)
    }

    #[test]
    fn batches_shrink_with_the_number_of_competitors_down_to_a_sixteenth() {
        let records = |count| divided_limits(Limits::DEFAULT, count).records;
        assert_eq!([0, 16, 17, 256, 5000].map(records), [500, 500, 250, 32, 32]);
    }

    #[test]
    fn shared_transaction_follows_the_speed_of_its_handler() {
        let next = |limit, count, ms| next_shared_records(limit, count, Duration::from_millis(ms));

        assert_eq!(next(16, 1, 80), 6);
        assert_eq!(next(500, 1, 9000), 1);
        assert_eq!(next(16, 16, 2), 64);
        assert_eq!(next(500, 2, 1), 500);
    }

    #[test]
    fn own_message_shares_its_transaction_only_with_the_skipped_records_after_it() {
        let need = |record| match record {
            'o' => Need::Own,
            's' => Need::Shared,
            'r' => Need::Run,
            _ => Need::Offset,
        };
        for (records, count) in
            [("oo", 1), ("os", 1), ("o--s-", 3), ("--o", 2), ("s-s-o-", 4), ("r-rs", 3), ("-r", 1)]
        {
            assert_eq!(joinable(records.chars().map(need)), count, "{records}");
        }
    }

    #[test]
    fn transaction_ends_before_the_dead_letter_that_exceeds_the_streak() {
        let mut cutter = Cutter::at(offset(0), None);
        assert_eq!(cut(&cutter, "xx.xx."), Cut::Write { count: 6, streak: 0 });
        assert_eq!(cut(&cutter, ".xxx."), Cut::Write { count: 3, streak: 2 });

        cutter.committed(offset(3), 2);
        assert_eq!(cut(&cutter, "x."), Cut::Stop { streak: 2 });
        assert_eq!(cut(&Cutter::at(offset(3), Some(cutter)), "x."), Cut::Stop { streak: 2 });
        assert_eq!(
            cut(&Cutter::at(offset(9), Some(cutter)), "x"),
            Cut::Write { count: 1, streak: 1 }
        );
    }

    #[test]
    fn deferred_and_skipped_records_neither_extend_nor_end_a_streak() {
        let cutter = Cutter::at(offset(0), None);
        assert_eq!(cut(&cutter, "-----"), Cut::Write { count: 5, streak: 0 });
        assert_eq!(cut(&cutter, "x-x-x"), Cut::Write { count: 4, streak: 2 });
    }

    #[test]
    fn retest_stores_no_dead_letter_until_a_record_is_handled_or_the_doubts_are_used_up() {
        let mut cutter = Cutter::at(offset(0), None).retesting(true);
        assert_eq!(cut(&cutter, "-.x"), Cut::Write { count: 2, streak: 0 });
        assert_eq!(cut(&cutter.retesting(false), "x"), Cut::Write { count: 1, streak: 1 });

        let mut trusted = cutter;
        trusted.trust();
        for _ in 0..RETEST_DOUBTS {
            assert_eq!(cut(&cutter, "x"), Cut::Doubt);
            cutter.doubted();
        }
        for cutter in [trusted, cutter] {
            assert_eq!(cut(&cutter.retesting(true), "x"), Cut::Write { count: 1, streak: 1 });
        }
    }

    #[test]
    fn rejection_halves_the_transaction_until_one_record_is_left() {
        let mut cutter = Cutter::at(offset(0), None);
        for (count, half) in [(5, 2), (2, 1)] {
            assert!(!cutter.rejected(count));
            assert_eq!(cut(&cutter, "....."), Cut::Write { count: half, streak: 0 });
        }

        assert!(cutter.rejected(1));
        assert_eq!(cut(&cutter, "x...."), Cut::Write { count: 5, streak: 0 });
    }

    #[test]
    fn record_is_named_when_it_meets_a_second_outage_alone() {
        let mut cutter = Cutter::at(offset(0), None);
        assert!(!cutter.met_outage(3, offset(3)));
        assert_eq!(cut(&cutter, "...."), Cut::Write { count: 1, streak: 0 });

        cutter.committed(offset(1), 0);
        assert!(cutter.met_outage(1, offset(2)));

        cutter.committed(offset(3), 0);
        assert_eq!(cut(&cutter, "...."), Cut::Write { count: 4, streak: 0 });
        assert!(!cutter.met_outage(1, offset(4)));
    }
}
