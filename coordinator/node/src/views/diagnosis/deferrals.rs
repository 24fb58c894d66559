//! Groups that defer records instead of handling them. A deferral commits its offset, so the lag does not show it.

use tenure_proto::v1;

use super::work::is_stopped;
use super::{Diagnosis, Known, Problem, seconds};

/// Fewer deferrals, in a minute or in a row, are counted but are no problem of the group.
const FLOOD_MIN: u64 = 10;

impl Known<'_> {
    /// The sum over the members, with the reason of the one that defers most. `None` if an operator has stopped the group.
    pub(in crate::views) fn deferrals(&self) -> Option<v1::Deferrals> {
        let all = || self.heard.work(self.id).filter_map(|work| work.deferrals.as_ref());
        let sum = |of: fn(&v1::Deferrals) -> u64| all().map(of).fold(0, u64::saturating_add);
        let busiest = all()
            .max_by_key(|each| (each.last_minute, each.in_a_row))
            .filter(|_| !is_stopped(self.group))?;

        Some(v1::Deferrals {
            last_minute: sum(|each| each.last_minute),
            in_a_row: sum(|each| each.in_a_row),
            first_ago_ms: all().map(|each| each.first_ago_ms).max()?,
            last_reason: busiest.last_reason.clone(),
        })
    }

    pub(in crate::views) fn handled_last_minute(&self) -> u64 {
        self.heard.work(self.id).map(|work| work.handled_last_minute).fold(0, u64::saturating_add)
    }

    pub(super) fn of_deferrals(&self) -> Option<Diagnosis> {
        let deferrals = self.deferrals()?;
        let pending = self.deferred().map_or(0, |rows| rows.pending);
        let counts = flood(&deferrals, self.handled_last_minute(), pending)?;

        let reason = match deferrals.last_reason.as_str() {
            "" => String::new(),
            reason => format!("\nthe last reason: {reason}"),
        };
        Some(Diagnosis::new(
            Problem::DeferralFlood,
            format!("{counts}\n{pending} rows wait for a retry{reason}"),
            format!(
                "fix what the handler waits for, or stop the group with {}\n`tenure letters list --deferred` shows the rows",
                self.change("pause", None, &[])
            ),
        ))
    }
}

/// Describes the counts if they are a flood.
///
/// A handler that delays every record once handles as many as it defers, so a flood takes twice as many.
fn flood(deferrals: &v1::Deferrals, handled: u64, pending: u64) -> Option<String> {
    let v1::Deferrals { last_minute, in_a_row, first_ago_ms, .. } = *deferrals;
    if handled == 0 && in_a_row >= FLOOD_MIN && pending > 0 {
        let since = seconds(first_ago_ms);
        return Some(format!(
            "handlers have deferred {in_a_row} records in a row, the first {since} ago"
        ));
    }

    (last_minute >= FLOOD_MIN.max(handled.saturating_mul(2)) && pending > 0).then(|| {
        format!("handlers deferred {last_minute} records and handled {handled} in the last minute")
    })
}
