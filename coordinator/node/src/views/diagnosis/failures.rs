//! Diagnoses of failures. Only a failure that its owner narrowed down to one record leads to the advice to skip.
//!
//! If an outage could cause the same error, other partitions must show that the sink works.

use tenure_core::command::ReleaseReason;
use tenure_core::deadline::Deadline;
use tenure_core::event::FreeCause;
use tenure_core::fault::{Divergence, Fault};
use tenure_core::state::{FailedAcquires, PartitionState};
use tenure_model::{NextOffset, Partition};

use super::opinions::Blame;
use super::{Diagnosis, Known, Problem, is_sink_unreachable};

impl Known<'_> {
    /// Why earlier owners released a partition.
    pub(super) fn of_failed(
        &self,
        name: &str,
        partition: Partition,
        found: &PartitionState,
    ) -> Option<Diagnosis> {
        let FailedAcquires { count, last, .. } = found.failed_acquires.as_deref()?;
        let error = &last.error;
        let retry = match self.until(&Deadline::Backoff(partition)) {
            Some(wait) => format!("the next retry is in {wait}"),
            None => "it is being retried".to_owned(),
        };

        if let Some(sink) = &last.sink
            && is_sink_unreachable(self.group, partition, found)
        {
            // The SDK names the sink too.
            let error = error.strip_prefix(&format!("sink {sink}: ")).unwrap_or(error);
            return Some(Diagnosis::new(
                Problem::SinkUnreachable,
                format!("{name} is not running: no member can use the sink {sink}: {error}"),
                format!("fix the sink {sink}\n{retry}"),
            ));
        }

        let was_handler = found.freed_by == Some(FreeCause::Released(ReleaseReason::HandlerFailed));
        match last.fault.or(was_handler.then_some(Fault::Handler { record: None })) {
            // The stop has its own diagnosis, and ends before this record of it does.
            Some(Fault::LogDiverged(_)) => None,
            Some(fault) => Some(self.of_fault(name, partition, fault, error, &retry)),
            None => Some(Diagnosis::new(
                Problem::AcquireFails,
                format!("{name} is not running: attempt {count} to acquire it failed: {error}"),
                format!("fix the cause of the error\n{retry}"),
            )),
        }
    }

    /// A failure of a known class. `retry` tells when the partition is retried.
    pub(super) fn of_fault(
        &self,
        name: &str,
        partition: Partition,
        fault: Fault,
        error: &str,
        retry: &str,
    ) -> Diagnosis {
        let (problem, what, fix) = match fault {
            Fault::LogDiverged(divergence) => return self.of_divergence(name, divergence),
            Fault::Sink => {
                (Problem::SinkUnreachable, "a sink is unavailable".to_owned(), "fix the sink")
            }
            Fault::SinkAt { record } => (
                Problem::SinkUnreachable,
                format!("the record at offset {record} keeps failing, or a sink is unavailable"),
                "fix the sink or the handler",
            ),
            Fault::Source => (
                Problem::SourceUnreachable,
                "its source is unavailable".to_owned(),
                "fix the brokers or the consumer's access to them",
            ),
            Fault::Handler { record } => (
                Problem::HandlerFails,
                format!("its handler failed{}", at_offset(record)),
                fix_handler(record),
            ),
        };
        let held =
            self.group.partitions.get(&partition).and_then(|found| self.held(partition, found));
        let is_one_key =
            problem == Problem::HandlerFails && held.is_some_and(|held| held.blocked().is_some());
        let state = if is_one_key { "has a blocked key" } else { "is not running" };
        let symptom = format!("{name} {state}");
        let failure = format!("{what}: {error}");

        let (record, is_plausible) = match fault {
            Fault::Handler { record: Some(record) } => (record, true),
            Fault::SinkAt { record } => (record, self.do_others_advance(partition)),
            Fault::Handler { record: None }
            | Fault::Sink
            | Fault::Source
            | Fault::LogDiverged(_) => {
                return Diagnosis::new(
                    problem,
                    format!("{symptom}: {failure}"),
                    format!("{fix}\n{retry}"),
                );
            }
        };
        let Blame { conclusion, evidence, fix, may_skip } =
            self.blame(name, partition, record, fix, is_plausible);
        let cause = match conclusion {
            Some(conclusion) => format!("{symptom}, and {conclusion}: {failure}{evidence}"),
            None => format!("{symptom}: {failure}{evidence}"),
        };
        Diagnosis {
            record: Some((record, may_skip)),
            ..Diagnosis::new(problem, cause, format!("{fix}\n{retry}"))
        }
    }

    pub(super) fn skip(&self, name: &str, record: NextOffset) -> String {
        self.change("offsets skip", Some(name), &[("--at", &record.to_string())])
    }

    pub(super) fn of_divergence(&self, name: &str, Divergence { offset }: Divergence) -> Diagnosis {
        let cause = format!(
            "{name} is stopped: its log was truncated{}, so processed records are gone and new ones may reuse their offsets",
            at_offset(offset)
        );
        let next = match offset {
            Some(offset) => {
                let reset =
                    self.change("offsets reset", Some(name), &[("--to", &offset.to_string())]);
                format!("check the effects of the lost records, then continue with {reset}")
            }
            None => {
                let reset = self.change("offsets reset", Some(name), &[("--to", "OFFSET")]);
                format!(
                    "find the truncation offset in the broker's log, then continue with {reset}"
                )
            }
        };
        Diagnosis::new(Problem::LogDiverged, cause, next)
    }
}

pub(super) fn at_offset(offset: Option<NextOffset>) -> String {
    offset.map(|offset| format!(" at offset {offset}")).unwrap_or_default()
}

pub(super) const fn fix_handler(record: Option<NextOffset>) -> &'static str {
    if record.is_some() { "fix the handler or what it calls" } else { "fix the cause of the error" }
}
