//! The running tasks, and the events that Java takes from them.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use anyhow::{Context, Result};
use parking_lot::Mutex;
use tenure::testing::Report;
use tenure_host::{Host, Outcome, log};

use crate::plan::LEVELS;
use crate::wire::Writer;
use crate::{call, record};

/// Bounds the delay of log events, which do not wake the dispatcher.
const WAIT_MAX: Duration = Duration::from_millis(50);

/// Java holds numbers instead of pointers, so that a late operation finds nothing instead of freed memory.
static TASKS: Mutex<BTreeMap<i64, Arc<Task>>> = Mutex::new(BTreeMap::new());
static LAST_ID: AtomicI64 = AtomicI64::new(0);

/// The numbers of the Java objects that a task no longer needs.
pub(crate) type Released = Arc<Mutex<Vec<i64>>>;

struct Task {
    host: Host,
    released: Released,
}

pub(crate) fn add(host: Host) -> i64 {
    let id = LAST_ID.fetch_add(1, Ordering::Relaxed) + 1;
    TASKS.lock().insert(id, Arc::new(Task { host, released: Released::default() }));
    id
}

/// Waits briefly, and writes the calls, the released objects, the log events and the outcome.
pub(crate) fn take(id: i64, out: &mut Writer) -> Result<()> {
    let task = find(id).context("the task has ended")?;
    task.host.wait(WAIT_MAX);
    // Read first, so that the last log events precede it.
    let outcome = task.host.outcome();

    out.list(task.host.take(), |out, call| call::add(call, &task.released, out));
    let released = std::mem::take(&mut *task.released.lock());
    out.list(released, Writer::long);
    out.list(log::take(), |out, event| {
        out.count(LEVELS.iter().position(|level| *level == event.level).unwrap_or(0));
        out.text(&event.line);
    });

    out.flag(outcome.is_some());
    if let Some(outcome) = outcome {
        write_outcome(outcome, out);
    }
    Ok(())
}

pub(crate) fn stop(id: i64) {
    if let Some(task) = find(id) {
        task.host.stop();
    }
}

/// Stops the task if it still runs, and fails its calls.
pub(crate) fn release(id: i64) {
    let task = TASKS.lock().remove(&id);
    if let Some(task) = task {
        call::abandon_all(&task.released);
    }
}

pub(crate) fn write_status(id: i64, out: &mut Writer) {
    let task = find(id);
    out.flag(task.as_ref().is_some_and(|task| task.host.has_started()));
    out.flag(task.as_ref().is_some_and(|task| task.host.is_ready()));
    out.text(&task.and_then(|task| task.host.rollout_halt()).unwrap_or_default());
}

fn find(id: i64) -> Option<Arc<Task>> {
    TASKS.lock().get(&id).cloned()
}

/// Writes the error, whether the JVM had stalled, and the result.
fn write_outcome(outcome: &Outcome, out: &mut Writer) {
    out.optional_text(if let Outcome::Failed(cause) = outcome { Some(cause) } else { None });
    out.flag(matches!(outcome, Outcome::Stalled));

    match outcome {
        Outcome::Done | Outcome::Stalled | Outcome::Failed(_) => {}
        Outcome::Letters(letters) => out.list(letters, record::write_letter),
        Outcome::Retried(report) => {
            out.count(report.handled);
            out.list(&report.failed, |out, (id, error)| {
                out.text(id);
                out.text(error);
            });
        }
        Outcome::Drilled(report) => write_report(report, out),
    }
}

fn write_report(report: &Report, out: &mut Writer) {
    out.flag(report.problems.is_empty());
    out.text(&report.to_string());
    out.count(report.committed);

    out.list(&report.dead_letters, record::write_letter);
    out.list(&report.deferred, |out, deferred| {
        out.text(&deferred.reason);
        record::write(&deferred.record, out);
    });
    out.list(&report.published, record::write_output);
}
