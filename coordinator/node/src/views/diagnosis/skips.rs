//! Records that no handler selects, as the members of a group report them.

use tenure_proto::v1;

use super::{Diagnosis, Known, Problem};

/// Fewer skipped records in a row are not worth a note.
const IN_A_ROW_MIN: u64 = 5;

impl Known<'_> {
    pub(super) fn of_skips(&self) -> Option<Diagnosis> {
        let mut all: Vec<_> = self.heard.work(self.id).flat_map(|work| &work.skipped).collect();
        all.sort_by_key(|report| &report.topic);

        let topics = all.chunk_by(|one, next| one.topic == next.topic);
        topics.filter_map(|reports| of_near_misses(reports).or_else(|| of_all(reports))).min()
    }
}

fn of_near_misses(reports: &[&v1::SkippedRecords]) -> Option<Diagnosis> {
    let count = reports.iter().map(|report| report.near_misses).fold(0, u64::saturating_add);
    let found = reports.iter().find(|report| report.near_misses > 0)?;

    Some(Diagnosis::new(
        Problem::NearMisses,
        format!(
            "records of {} that seemed meant for a handler were skipped, {count} in all, because the service keeps no dead letters{}",
            found.topic,
            example(&found.last_near_miss)
        ),
        "correct the handler's condition or the producer, and then reset the offsets\nthe service's log names the first such records",
    ))
}

fn of_all(reports: &[&v1::SkippedRecords]) -> Option<Diagnosis> {
    let count = reports.iter().map(|report| report.in_a_row).fold(0, u64::saturating_add);
    if count < IN_A_ROW_MIN || reports.iter().any(|report| report.has_selected) {
        return None;
    }

    let found = reports.iter().max_by_key(|report| report.in_a_row)?;
    Some(Diagnosis::new(
        Problem::AllSkipped,
        format!(
            "no handler has selected any of the last {count} records of {}{}",
            found.topic,
            example(&found.last)
        ),
        "nothing, if these are other event types\notherwise correct `when_header` or `when_field`, and reset the offsets",
    ))
}

fn example(found: &str) -> String {
    if found.is_empty() { String::new() } else { format!("\nin the last one, {found}") }
}
