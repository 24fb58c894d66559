//! Members that are behind the ends of their partitions.

use std::cmp::Reverse;
use std::time::Duration;

use tenure_model::MemberId;

use super::bottleneck::{self, Bottleneck};
use super::progress::connection_limit;
use super::{Diagnosis, Known, Problem, seconds};
use crate::leader::member_status::{Backlog, Growth, Held, MemberStatus};
use crate::naming::partition_name;

/// A backlog that takes longer than this to clear needs attention.
const CATCH_UP_MS_MAX: u64 = 3_600_000;

/// The ways to run more than one call at a time, each with what it requires of the handler.
const MORE_THAN_ONE_CALL: &str = "add members, whose handlers must tolerate other processes\n\
    or use a batch handler, which takes many records in one call\n\
    or move slow calls to a `before` step, which runs outside the transaction, is not fenced and may repeat\n\
    or run keys in parallel with `parallel_keys`, if the handler is thread-safe and locks the rows that keys share\n\
    or run partitions in parallel with TENURE_ONE_AT_A_TIME=off or a Spring listener's `concurrency`, \
    if the handler is thread-safe and locks the rows that partitions share";

impl Known<'_> {
    pub(super) fn of_backlog(&self, member: &MemberId) -> Option<Diagnosis> {
        let status = self.heard.status(self.id, member)?;
        let Backlog { records, largest, growth } = status.backlog?;
        let name = partition_name(self.state, self.id, largest);
        let (problem, trend) = trend(records, growth);
        let who = self.who(member);
        let mut cause = format!("{who} is {records} records behind, led by {name}; {trend}");

        let mut advice = "wait".to_owned();
        let bottleneck = bottleneck::find(status, largest, records);
        let (evidence, remedy) = self.explain(bottleneck, member, status, &name);
        if problem == Problem::Lagging || (growth.is_none() && status.slowness.is_some()) {
            cause += &evidence;
            advice = remedy;
        } else if bottleneck == Bottleneck::Turn {
            cause += &evidence;
            advice = format!("wait\nor {remedy}");
        }

        if status.work.as_ref().is_some_and(|work| work.waits_for_commits) {
            cause += "\nit commits each message separately, and mostly waits for those commits";
            advice += "\na batch handler or queued writes save commits";
        }

        let partitions = self.query("partitions", None);
        let next = format!("{advice}\n{partitions} shows the lag of each partition");
        Some(Diagnosis {
            rank: Reverse(records),
            partition: name,
            ..Diagnosis::new(problem, cause, next)
        })
    }

    /// The end of the cause, and the advice. `name` is the partition with the largest lag.
    fn explain(
        &self,
        bottleneck: Bottleneck,
        member: &MemberId,
        status: &MemberStatus,
        name: &str,
    ) -> (String, String) {
        let (limit, raise) =
            connection_limit(status.work.as_ref().and_then(|work| work.slow_batches));
        match bottleneck {
            Bottleneck::SlowMember(slowness) => (
                format!("\nthis member is slow: a record takes {}, against {} on other members", duration(slowness.own_us), duration(slowness.typical_us)),
                format!("check its release, its host and its limits\n{} moves its partitions", self.change("drain", Some(member.as_str()), &[])),
            ),
            Bottleneck::HotPartition => (
                format!("\n{name} is a hot partition"),
                format!("speed up the handler of {member}, set or raise its `parallel_keys`, or use a batch handler or a `before` step: more members cannot share one partition"),
            ),
            Bottleneck::Processor { percent } => (
                format!("\nits process is full: it uses {percent}% of a processor"),
                "add members, or reduce the processor time of the handler".to_owned(),
            ),
            Bottleneck::Turn => (
                "\nit runs one call at a time, and its partitions wait for their turn".to_owned(),
                MORE_THAN_ONE_CALL.to_owned(),
            ),
            Bottleneck::BeforeSteps { record_us } => (
                format!("\nits `before` steps wait: a record takes {}", duration(record_us)),
                "raise their concurrency, or add members\nsteps of one key never overlap".to_owned(),
            ),
            Bottleneck::Handlers { record_us } => (
                format!("\nits handlers wait: a record takes {}, and {name} is in a handler most of the time", duration(record_us)),
                "set or raise `parallel_keys`, move slow calls to a `before` step, or use a batch handler: more members cannot share one partition".to_owned(),
            ),
            Bottleneck::OutsideHandlers { occupied_percent } => (
                format!("\n{name} is in a handler only {occupied_percent}% of the time{limit}"),
                format!("if the database and Kafka keep up, the process is full: add members{raise}"),
            ),
            Bottleneck::Unknown => (limit, format!("check the handler and the sinks of {member}, or add members{raise}")),
        }
    }

    /// A member's backlog is also that of its partitions with more than half of an even share.
    pub(super) fn of_share(&self, member: &MemberId, held: &Held) -> Option<Diagnosis> {
        let status = self.heard.status(self.id, member)?;
        let has_share =
            held.lag().saturating_mul(2 * status.held.len() as u64) > status.backlog?.records;
        has_share.then(|| self.of_backlog(member))?
    }
}

fn duration(micros: u64) -> String {
    format!("{:.1?}", Duration::from_micros(micros))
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
