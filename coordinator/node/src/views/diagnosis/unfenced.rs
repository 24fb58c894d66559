//! Attempts in which a handler ended its transaction, so that rows may have committed outside the fence.

use tenure_proto::v1;

use super::{Diagnosis, Known, Problem, seconds};

/// How long a member's attempts are reported after the last one.
const REPORTED_MS: u64 = 3_600_000;

impl Known<'_> {
    pub(in crate::views) fn unfenced_attempt_count(&self) -> u64 {
        self.unfenced_attempts().map(|attempts| attempts.count).fold(0, u64::saturating_add)
    }

    /// Combines the group's most severe `other` problem with such attempts, so that neither hides the other.
    pub(super) fn with_unfenced_writes(&self, other: Option<Diagnosis>) -> Option<Diagnosis> {
        let Some(unfenced) = self.of_unfenced_writes() else { return other };
        let Some(mut other) = other.filter(|other| !other.passes()) else { return Some(unfenced) };

        other.cause = format!("{}\n{}", other.cause, unfenced.cause);
        other.next = format!("{}\n{}", other.next, unfenced.next);
        Some(other)
    }

    fn of_unfenced_writes(&self) -> Option<Diagnosis> {
        let newest = self.unfenced_attempts().min_by_key(|attempts| attempts.last_ago_ms)?;
        let records = match newest.last_record_count {
            0 | 1 => newest.last_record.clone(),
            count => format!("{count} records, starting at {},", newest.last_record),
        };

        let cause = format!(
            "rows of {records} may have committed outside the fence {} ago, because the handler ended its transaction \
             (such attempts so far: {})",
            seconds(newest.last_ago_ms),
            self.unfenced_attempt_count()
        );
        let next = "search the members' logs for \"outside the fence\", and check those records for duplicate effects\n\
                    the handler must not commit or roll back, and must return the error of a nested `begin`";
        Some(Diagnosis::new(Problem::UnfencedWrites, cause, next))
    }

    fn unfenced_attempts(&self) -> impl Iterator<Item = &v1::UnfencedAttempts> {
        let all = self.heard.work(self.id).filter_map(|work| work.unfenced_attempts.as_ref());
        all.filter(|attempts| attempts.last_ago_ms < REPORTED_MS)
    }
}
