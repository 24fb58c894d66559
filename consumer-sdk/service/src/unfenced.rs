//! Reports the attempts whose rows may have committed outside the fence, and limits their number for each record.

use std::collections::BTreeMap;

use parking_lot::Mutex;
use tenure_sdk::model::{GroupId, NextOffset, Partition};
use tenure_sdk::report::Reporter;
use tenure_sdk::source::Record;

pub(crate) const PROBLEM: &str =
    "the handler ended the transaction, so its rows may have committed outside the fence";

/// After this many such attempts, a record gets no further one automatically.
const ATTEMPTS_MAX: u32 = 2;

/// Bounds the counts that remain when partitions move.
const RECORDS_MAX: usize = 100_000;

/// The unfenced attempts of one service.
pub(crate) struct UnfencedAttempts {
    group: GroupId,
    reporter: Reporter,
    /// Of the unfinished records. 0 if another message of a shared transaction may have been the cause.
    counts: Mutex<BTreeMap<(Partition, NextOffset), u32>>,
}

/// What follows an unfenced attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Consequence {
    /// The attempt's error or decision applies.
    None,
    /// The stored record becomes a dead letter, because its partition must not wait for it.
    Letter,
    Park,
}

impl UnfencedAttempts {
    pub(crate) fn new(group: &GroupId, reporter: &Reporter) -> Self {
        Self { group: group.clone(), reporter: reporter.clone(), counts: Mutex::default() }
    }

    /// Reports one attempt with `records`. It counts against them if they were in one call of a handler.
    pub(crate) fn report(&self, records: &[&Record], is_one_call: bool) {
        let Some(first) = records.first() else { return };
        self.reporter.unfenced_attempt(first, records.len());
        metrics::counter!("tenure_consumer_unfenced_attempts_total", "group" => self.group.to_string()).increment(1);

        for record in records {
            tracing::error!(
                topic = %record.topic, partition = %record.partition.index, offset = %record.offset,
                records_in_attempt = records.len(),
                "{PROBLEM}; check this record for duplicate effects"
            );

            let mut counts = self.counts.lock();
            if counts.len() >= RECORDS_MAX {
                counts.pop_first();
            }
            *counts.entry(key(record)).or_default() += u32::from(is_one_call);
        }
    }

    /// `None` unless `record` was in such an attempt. It must then have a transaction of its own.
    pub(crate) fn count(&self, record: &Record) -> Option<u32> {
        self.counts.lock().get(&key(record)).copied()
    }

    /// `record` has been handled or skipped, or has become a dead letter.
    pub(crate) fn forget(&self, record: &Record) {
        self.counts.lock().remove(&key(record));
    }
}

/// Decides what follows the `count`th unfenced attempt of a record. `is_final` means that its handler rejected or skipped it.
pub(crate) const fn consequence(
    count: u32,
    is_final: bool,
    can_become_letter: bool,
) -> Consequence {
    // A rejected record gets another attempt if its letter cannot be stored, as at the limit of letters in a row.
    if count < ATTEMPTS_MAX || (is_final && count == ATTEMPTS_MAX) {
        Consequence::None
    } else if can_become_letter {
        Consequence::Letter
    } else {
        Consequence::Park
    }
}

const fn key(record: &Record) -> (Partition, NextOffset) {
    (record.partition, record.offset)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn record_stops_at_its_second_unfenced_attempt_unless_that_ends_it() {
        for (count, is_final, can_become_letter, expected) in [
            (1, false, false, Consequence::None),
            (2, false, false, Consequence::Park),
            (2, false, true, Consequence::Letter),
            (2, true, false, Consequence::None),
            (3, true, false, Consequence::Park),
        ] {
            assert_eq!(
                consequence(count, is_final, can_become_letter),
                expected,
                "attempt {count}"
            );
        }
    }
}
