//! Members that are behind the ends of their partitions.

use tenure_model::MemberId;

use super::{Diagnosis, Known, Problem, seconds};
use crate::leader::member_status::{Backlog, Growth};
use crate::naming::partition_name;

/// A backlog that takes longer than this to clear needs attention.
const CATCH_UP_MS_MAX: u64 = 3_600_000;

impl Known<'_> {
    pub(super) fn of_backlog(&self, member: &MemberId) -> Option<Diagnosis> {
        let Backlog { records, largest, growth } = self.heard.status(self.id, member)?.backlog?;
        let largest = partition_name(self.state, self.id, largest);
        let (problem, trend) = trend(records, growth);

        let partitions = self.query("partitions", None);
        let advice = if problem == Problem::Lagging {
            format!("check the handler and the sinks of {member}, or add members")
        } else {
            "wait".to_owned()
        };
        Some(Diagnosis {
            rank: std::cmp::Reverse(records),
            ..Diagnosis::new(
                problem,
                format!("{member} is {records} records behind, most on {largest}; {trend}"),
                format!("{advice}; {partitions} shows the lag of each partition"),
            )
        })
    }
}

fn trend(lag: u64, growth: Option<Growth>) -> (Problem, String) {
    let Some(Growth { records, within_ms }) = growth else {
        return (Problem::Backlog, "the trend is not measured yet".to_owned());
    };
    let (change, within) = (records.unsigned_abs(), seconds(within_ms));
    if records > 0 {
        return (Problem::Lagging, format!("the lag grew by {change} in {within}"));
    }

    match lag.saturating_mul(within_ms).checked_div(change) {
        None => (Problem::Lagging, format!("the lag has not fallen in {within}")),
        Some(remaining_ms @ ..=CATCH_UP_MS_MAX) => {
            (Problem::Backlog, format!("it will catch up in about {}", seconds(remaining_ms)))
        }
        Some(_) => (Problem::Lagging, format!("the lag fell by only {change} in {within}")),
    }
}
