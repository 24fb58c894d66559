//! Finds nodes whose wall clocks disagree with the others'. Leases do not use these clocks; history and certificates do.

use tenure_model::Timestamp;

use super::Reports;

/// The largest tolerated distance from the median.
const SKEW_MS_MAX: u64 = 2_000;

/// The smallest offset that explains a reading taken between `asked` and `answered`, so that delay never counts as skew.
pub(super) fn offset_ms(theirs: u64, asked: Timestamp, answered: Timestamp) -> i64 {
    let nearest = theirs.max(asked.0).min(answered.0);
    theirs.wrapping_sub(nearest).cast_signed()
}

/// Sets the skew of each node, and logs those that had none in the `previous` round.
pub(super) fn mark_skewed(reports: &mut Reports, previous: &Reports) {
    let mut offsets: Vec<i64> = reports.values().filter_map(|node| node.clock_offset_ms).collect();
    offsets.sort_unstable();
    if offsets.is_empty() {
        return;
    }
    // With two nodes that disagree there is no telling which is right, and both are named.
    let median = offsets[(offsets.len() - 1) / 2].midpoint(offsets[offsets.len() / 2]);

    for (node, report) in reports {
        let skew_ms = report.clock_offset_ms.map(|offset| offset.saturating_sub(median));
        report.clock_skew_ms = skew_ms.filter(|skew| skew.unsigned_abs() > SKEW_MS_MAX);

        let is_new = previous.get(node).is_none_or(|before| before.clock_skew_ms.is_none());
        if is_new && let Some(skew_ms) = report.clock_skew_ms {
            tracing::warn!(%node, skew_ms, "the wall clock of a node is skewed: check its time synchronization");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_response_is_not_an_offset() {
        let offset = |theirs| offset_ms(theirs, Timestamp(10_000), Timestamp(19_000));
        assert_eq!([4_000, 10_000, 15_000, 19_500].map(offset), [-6_000, 0, 0, 500]);
    }
}
