//! Members that are behind the ends of their partitions.

use std::cmp::Reverse;

use tenure_model::MemberId;

use super::progress::connection_limit;
use super::{Diagnosis, Known, Problem, seconds};
use crate::leader::member_status::{Backlog, Growth, Held};
use crate::naming::partition_name;

/// A backlog that takes longer than this to clear needs attention.
const CATCH_UP_MS_MAX: u64 = 3_600_000;

/// A partition with this share of its owner's lag is hot.
const HOT_PERCENT: u64 = 80;

impl Known<'_> {
    pub(super) fn of_backlog(&self, member: &MemberId) -> Option<Diagnosis> {
        let status = self.heard.status(self.id, member)?;
        let Backlog { records, largest, growth } = status.backlog?;
        let name = partition_name(self.state, self.id, largest);
        let (problem, trend) = trend(records, growth);
        let who = self.who(member);
        let mut cause = format!("{who} is {records} records behind, most on {name}; {trend}");

        let held = self.group.partitions.get(&largest).and_then(|found| self.held(largest, found));
        let largest_lag = held.as_ref().map_or(0, lag);
        let mut advice = if problem != Problem::Lagging {
            "wait".to_owned()
        } else if largest_lag.saturating_mul(100) >= records.saturating_mul(HOT_PERCENT) {
            cause += &format!("; {name} is a hot partition");
            format!(
                "speed up the handler of {member}, or spread the keys over more partitions: more members cannot share one partition"
            )
        } else {
            let (limit, raise) =
                connection_limit(status.work.as_ref().and_then(|work| work.slow_batches));
            cause += &limit;
            format!("check the handler and the sinks of {member}, or add members{raise}")
        };

        if status.work.as_ref().is_some_and(|work| work.waits_for_commits) {
            cause += "; it commits each message separately, and mostly waits for those commits";
            advice += "; a batch handler or queued writes save commits";
        }

        let partitions = self.query("partitions", None);
        let next = format!("{advice}; {partitions} shows the lag of each partition");
        Some(Diagnosis {
            rank: Reverse(records),
            partition: name,
            ..Diagnosis::new(problem, cause, next)
        })
    }

    /// A member's backlog is also that of its partitions with more than half of an even share.
    pub(super) fn of_share(&self, member: &MemberId, held: &Held) -> Option<Diagnosis> {
        let status = self.heard.status(self.id, member)?;
        let has_share =
            lag(held).saturating_mul(2 * status.held.len() as u64) > status.backlog?.records;
        has_share.then(|| self.of_backlog(member))?
    }
}

fn lag(held: &Held) -> u64 {
    held.end_offset.unwrap_or(0).saturating_sub(held.progress())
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
