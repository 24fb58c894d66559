//! Narrows repeated losses of a partition's owner down to one record.
//!
//! A crash rolls back a whole batch. So after two losses the next owners are told to commit each record alone, and the
//! offset at which they then stop is that of the record.

use tenure_core::history::PastGrant;
use tenure_core::state::{Group, PartitionState};
use tenure_model::{NextOffset, Timestamp};

use super::diagnosis::OWNERS_LOST_TOLD_MS;

/// The number of consecutive lost owners after which a record is suspected.
const SUSPECT_AFTER: usize = 2;

/// Whether a grant that is verified at `now` follows recently lost owners.
pub(super) fn follows_lost_owners(
    group: &Group,
    partition: &PartitionState,
    now: Timestamp,
) -> bool {
    group.lost_owners(partition, SUSPECT_AFTER).is_some_and(|lost| are_recent(&lost, now))
}

/// The offset of the record at which an owner was lost although it had been told to commit each record alone.
pub(super) fn crashing_record(group: &Group, partition: &PartitionState) -> Option<NextOffset> {
    let lost = group.lost_owners(partition, SUSPECT_AFTER + 2)?;
    let [last, told, earlier @ ..] = lost.as_slice() else { return None };

    // The last owner resumed where its predecessor had, so that one committed nothing.
    let is_proven =
        are_recent(earlier, told.ended.time) && told.records.first == last.records.first;
    let record = last.records.first.filter(|_| is_proven)?;

    // With parallel keys, the offset also stays at a stuck key while later records run.
    let is_passed = partition.has_retried(record)
        || [last, told].iter().any(|grant| partition.has_finished_under(grant.epoch));
    (!is_passed).then_some(record)
}

pub(super) fn are_recent(lost: &[&PastGrant], now: Timestamp) -> bool {
    lost.iter().all(|grant| now.0.saturating_sub(grant.ended.time.0) < OWNERS_LOST_TOLD_MS)
}
