//! Dead letters, outbox rows and deferred rows, as the members of a group report them.

use tenure_core::state::Group;
use tenure_model::Home;
use tenure_proto::v1;

use super::{Diagnosis, Known, Problem, seconds};

/// Fewer dead letters in a minute are counted, but are no problem of the group.
const DEAD_LETTERS_PER_MINUTE: u64 = 10;

impl Known<'_> {
    pub(super) fn of_work(&self) -> Option<Diagnosis> {
        let outbox = || {
            let next = "fix the cause of the error\nthe rows are retried automatically, and a refused row that Kafka \
                        will never accept can be deleted from tenure_outbox";
            of_rows(Problem::OutboxStuck, "outbox", &self.outbox()?, next)
        };
        let deferred = || {
            let next = "fix the cause of the error\nthe rows are retried automatically, and \
                        `tenure letters list --deferred` shows them";
            of_rows(Problem::DeferredStuck, "deferred", &self.deferred()?, next)
        };
        let found = self.of_dead_letters().or_else(|| self.of_lost_callbacks());
        found.or_else(|| self.of_deferrals()).or_else(outbox).or_else(deferred)
    }

    fn of_lost_callbacks(&self) -> Option<Diagnosis> {
        let counts = self.heard.work(self.id).map(|work| work.lost_callbacks_last_minute);
        let count = counts.fold(0, u64::saturating_add);
        (count > 0).then(|| {
            Diagnosis::new(
                Problem::CallbacksLost,
                format!("commit callbacks have failed or were dropped, {count} in the last minute\nthey are not retried"),
                "find their records in the members' logs, and repeat their effects\npublish a record instead of a \
                 callback whose effect must not be lost",
            )
        })
    }

    /// The sum over the members, with the newest letter.
    pub(in crate::views) fn dead_letters(&self) -> Option<v1::DeadLetters> {
        let all = || self.heard.work(self.id).filter_map(|work| work.dead_letters.as_ref());
        let sum = |of: fn(&v1::DeadLetters) -> u64| all().map(of).fold(0, u64::saturating_add);
        let newest = all().min_by_key(|letters| (letters.count == 0, letters.last_ago_ms))?;
        Some(v1::DeadLetters {
            count: sum(|letters| letters.count),
            last_minute: sum(|letters| letters.last_minute),
            ..newest.clone()
        })
    }

    pub(in crate::views) fn outbox(&self) -> Option<v1::RowQueue> {
        largest(self.heard.work(self.id).filter_map(|work| work.outbox.as_ref()))
    }

    pub(in crate::views) fn deferred(&self) -> Option<v1::RowQueue> {
        let reports = || self.heard.work(self.id);
        let mut rows = largest(reports().filter_map(|work| work.deferred.as_ref()))?;

        // A consumer that calls `set_deferred` counts the rows of all partitions, including paused ones.
        let own = || reports().filter(|work| work.counts_own_rows).flat_map(|work| &work.deferred);
        let sum = |of: fn(&v1::RowQueue) -> u64| own().map(of).fold(0, u64::saturating_add);
        rows.refused = rows.refused.max(sum(|rows| rows.refused));
        rows.overdue = rows.overdue.max(sum(|rows| rows.overdue));

        if is_stopped(self.group) {
            (rows.refused, rows.overdue) = (0, 0);
        }
        Some(rows)
    }

    fn of_dead_letters(&self) -> Option<Diagnosis> {
        let v1::DeadLetters { count, last_minute, last_record, last_reason, .. } =
            self.dead_letters()?;
        if last_minute < DEAD_LETTERS_PER_MINUTE {
            return None;
        }

        let reason = if last_reason.is_empty() { last_reason } else { format!(": {last_reason}") };
        let place = if self.group.settings.home == Home::Sink {
            format!("{} lists them", self.query("letters list", None))
        } else {
            "they are in the topic of TENURE_DEAD_LETTER_TOPIC".to_owned()
        };
        Some(Diagnosis::new(
            Problem::DeadLetters,
            format!(
                "{last_minute} records became dead letters in the last minute, and {count} since the members started; the last was {last_record}{reason}"
            ),
            format!(
                "fix the producer or the handler, or roll back a bad release, and then retry the letters\n{place}"
            ),
        ))
    }
}

/// Whether the group is fenced, or all its partitions are paused.
pub(super) fn is_stopped(group: &Group) -> bool {
    let mut partitions = group.partitions.keys().peekable();
    group.is_fenced()
        || (partitions.peek().is_some() && partitions.all(|at| group.paused_by(*at).is_some()))
}

fn of_rows(problem: Problem, kind: &str, rows: &v1::RowQueue, next: &str) -> Option<Diagnosis> {
    let v1::RowQueue { pending, refused, overdue, oldest_ms, last_error } = rows;
    if *refused == 0 && *overdue == 0 {
        return None;
    }

    let error = if last_error.is_empty() { String::new() } else { format!(": {last_error}") };
    let cause = format!(
        "of {pending} pending {kind} rows, {refused} were refused and {overdue} are overdue; the oldest has waited for {}{error}",
        seconds(*oldest_ms)
    );
    Some(Diagnosis::new(problem, cause, next))
}

/// Members count the same table, so their figures are not added.
fn largest<'a>(reports: impl Iterator<Item = &'a v1::RowQueue>) -> Option<v1::RowQueue> {
    reports.cloned().reduce(|left, right| v1::RowQueue {
        pending: left.pending.max(right.pending),
        refused: left.refused.max(right.refused),
        overdue: left.overdue.max(right.overdue),
        oldest_ms: left.oldest_ms.max(right.oldest_ms),
        last_error: left.last_error.max(right.last_error),
    })
}
