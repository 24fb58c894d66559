//! Removes one protection at a time, and expects a scenario to fail.
//!
//! The product has no switch for this: the model changes what goes into it, or ignores what comes out.

use std::cell::Cell;

use super::{keys, scenarios, turns};

thread_local! {
    static REMOVED: Cell<Option<Protection>> = const { Cell::new(None) };
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Protection {
    /// The database compares the epoch and the sequence of a write.
    Fence,
    /// A rejection that an outage caused is not a dead letter.
    Classifier,
    /// Batches shrink with the number of partitions.
    Batching,
    /// A partition stops after too many dead letters in a row.
    Streak,
    /// Partitions share transactions.
    Grouping,
    /// A message has its own transaction unless its handler shares.
    OwnTransaction,
    /// Blocked partitions keep to a part of the pool.
    Isolation,
    /// After a conflict, processes take turns.
    SerialLock,
    /// The wait for that turn is bounded.
    LockWait,
    /// A process runs one call at a time.
    Turn,
    /// A record waits for the earlier ones of its key.
    KeyOrder,
    /// The database refuses the call of a record that has a marker.
    Marker,
    /// A new owner skips the records that have markers.
    MarkerRead,
    /// A registration waits for the calls of the previous owner.
    SharedLock,
    /// A call checks that the database still has the previous record of its key.
    Predecessor,
    /// A checkpoint checks that the database still has each marker that it replaces.
    CheckpointCount,
}

impl Protection {
    pub(super) fn is_removed(self) -> bool {
        REMOVED.get() == Some(self)
    }

    pub(super) fn is_any_removed() -> bool {
        REMOVED.get().is_some()
    }

    /// The scenario is also a test of its own, which shows that it passes with the protection.
    #[track_caller]
    fn is_missed_by(self, scenario: fn()) {
        REMOVED.set(Some(self));
        let result = std::panic::catch_unwind(scenario);
        REMOVED.set(None);
        assert!(result.is_err(), "the scenario passes without {self:?}");
    }
}

#[test]
fn safety_needs_each_protection() {
    Protection::Fence.is_missed_by(scenarios::each_record_has_one_effect_in_order_under_all_faults);
    Protection::Fence.is_missed_by(scenarios::each_record_of_a_run_has_one_effect_under_all_faults);
    Protection::Classifier.is_missed_by(scenarios::outage_that_a_handler_rejects_is_no_dead_letter);
    Protection::OwnTransaction.is_missed_by(scenarios::failure_of_one_record_repeats_no_other);
    Protection::Turn.is_missed_by(turns::calls_of_a_process_never_overlap_under_all_faults);
    Protection::Streak.is_missed_by(scenarios::partition_stops_after_ten_dead_letters_in_a_row);
}

#[test]
fn parallel_keys_need_each_protection() {
    use Protection::{
        CheckpointCount, Fence, KeyOrder, Marker, MarkerRead, Predecessor, SharedLock,
    };

    for protection in [Fence, KeyOrder, Marker, MarkerRead, SharedLock] {
        protection.is_missed_by(keys::each_key_has_its_effects_once_and_in_order_under_all_faults);
    }
    for protection in [Predecessor, CheckpointCount] {
        protection.is_missed_by(keys::failover_that_loses_commits_loses_no_record);
    }
}

#[test]
fn progress_needs_each_protection() {
    Protection::Batching.is_missed_by(scenarios::every_partition_of_a_wide_backlog_gets_a_turn);
    Protection::Grouping.is_missed_by(scenarios::quiet_partitions_share_transactions);
    Protection::Isolation.is_missed_by(scenarios::locked_table_delays_no_other_topic);
    Protection::SerialLock.is_missed_by(scenarios::three_processes_keep_up_on_shared_rows);
    Protection::LockWait.is_missed_by(
        scenarios::suspended_holder_of_the_serial_lock_delays_its_topic_briefly_and_no_other,
    );
}
