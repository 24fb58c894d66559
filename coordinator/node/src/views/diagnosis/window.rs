//! Records that hold up their key, and windows that they fill.

use tenure_core::state::PartitionState;
use tenure_model::Partition;

use super::{Diagnosis, Known, Problem, seconds};
use crate::leader::waits::STILL_REPORTED_MS;
use crate::leader::window::{BlockCause, BlockedRecord, Window};

impl Known<'_> {
    /// Reports the oldest blocked record of a partition, or adds it to a more severe `diagnosis`.
    pub(super) fn of_window(
        &self,
        name: &str,
        partition: Partition,
        found: &PartitionState,
        diagnosis: Option<Diagnosis>,
    ) -> Option<Diagnosis> {
        // The last heartbeat of a silent owner is no evidence of the present.
        let known = diagnosis.as_ref().map(|known| known.problem);
        let held = self.held(partition, found).filter(|_| known != Some(Problem::MemberSilent));
        let Some(held) = held else { return diagnosis };
        let Some((window, blocked)) = held.window.as_deref().zip(held.blocked()) else {
            return diagnosis;
        };

        // A partition with a backlog always has a full window, which matters only while nothing leaves it.
        let stopped_ms = if window.is_full { held.still_ms } else { 0 };
        let problem = match blocked.cause {
            _ if stopped_ms >= self.stall_bound_ms() => Problem::WindowFull,
            BlockCause::Slow if blocked.age_ms < self.no_progress_after_ms() => return diagnosis,
            BlockCause::Slow => Problem::SlowHandler,
            BlockCause::Paused | BlockCause::Failed => Problem::KeyBlocked,
        };

        let is_quoted = known == Some(Problem::HandlerFails) && blocked.reason == held.error;
        let facts = describe(window, blocked, stopped_ms, is_quoted);
        match diagnosis {
            Some(mut other) if other.problem <= problem || other.problem == Problem::Releasing => {
                other.cause += &format!("\n{facts}");
                Some(other)
            }
            Some(_) | None => Some(self.of_blocked_key(name, problem, &facts, window, blocked)),
        }
    }

    fn of_blocked_key(
        &self,
        name: &str,
        problem: Problem,
        facts: &str,
        window: &Window,
        blocked: &BlockedRecord,
    ) -> Diagnosis {
        let mut next = match blocked.cause {
            BlockCause::Slow => "find what the call waits for, and give it a timeout",
            BlockCause::Paused => {
                "fix the cause of the pause, or wait\nthe record is retried automatically"
            }
            BlockCause::Failed => {
                "fix the handler or what it calls\nthe record is retried automatically"
            }
        }
        .to_owned();

        // Only the oldest unfinished record can be skipped.
        let is_stuck = problem != Problem::KeyBlocked || blocked.cause == BlockCause::Paused;
        let may_skip = is_stuck && blocked.offset == window.finished.offset;
        if may_skip {
            next += &format!(
                "\nif it cannot succeed, skip it with {}",
                self.skip(name, blocked.offset)
            );
        }

        Diagnosis {
            record: Some((blocked.offset, may_skip)),
            ..Diagnosis::new(problem, format!("{name} has a blocked key: {facts}"), next)
        }
    }
}

/// `is_quoted` is set if the diagnosis contains the record's error already.
fn describe(window: &Window, blocked: &BlockedRecord, stopped_ms: u64, is_quoted: bool) -> String {
    let BlockedRecord { offset, cause, reason, age_ms, waiting_count, blocked_count } = blocked;
    let state = match cause {
        BlockCause::Slow => "running",
        BlockCause::Paused => "paused",
        BlockCause::Failed => "failing",
    };
    let mut text =
        format!("the record at offset {offset} has been {state} for {}", seconds(*age_ms));
    if !reason.is_empty() && !is_quoted {
        text += &format!(" ({reason})");
    }

    text += &match waiting_count {
        1 => ", and 1 record of its key waits behind it".to_owned(),
        count => format!(", and {count} records of its key wait behind it"),
    };
    if *blocked_count > 1 {
        text += &format!("\nit is the oldest of {blocked_count} blocked records");
    }
    if stopped_ms >= STILL_REPORTED_MS {
        text += &format!(
            "\nthe window is full, with {} unfinished records, so the whole partition has been stopped for {}",
            window.unfinished_count,
            seconds(stopped_ms)
        );
    }
    text
}
