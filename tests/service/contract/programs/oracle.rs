//! Decides whether Tenure has kept its promises for one program.

use std::collections::BTreeMap;

use super::program::{Action, Program, Step, flatten};
use super::rules::{completes, predict};
use super::target::Target;
use super::trace::{Mark, Outcome, Trace};

/// What a program has left in the database and in the worker's output.
#[derive(Debug, Default)]
pub(crate) struct Evidence {
    /// Whether the stored offset is beyond the record.
    pub(crate) is_passed: bool,
    /// By the number of the call, from 1.
    pub(crate) traces: BTreeMap<usize, Trace>,
    /// The call and the step of each row.
    pub(crate) rows: Vec<(usize, usize)>,
    pub(crate) is_letter: bool,
    pub(crate) is_deferred: bool,
    /// Whether the log says that rows of this record may have committed outside the fence.
    pub(crate) is_reported: bool,
    pub(crate) has_lingering_statement: bool,
    pub(crate) acknowledged_visit_count: usize,
    pub(crate) stored_visit_count: usize,
    /// What the worker has printed for the program.
    pub(crate) lines: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Violation {
    /// A call that did not succeed has left rows.
    UnfencedRows,
    /// As `UnfencedRows`, by a form that cannot be prevented, but the log does not name the record.
    UnreportedRows,
    /// The log names a record whose rows cannot have committed.
    FalseReport,
    /// The successful call has left other rows than those that it has written and not undone.
    WrongRows,
    /// The successful call has ignored the refusal of its rollback.
    IgnoredRollback,
    /// The offset has passed the record, which is not stored as its last call has decided.
    WrongOutcome,
    OutagePassedTheRecord,
    /// A call that keeps the rules has seen other results than the manual describes.
    UnexpectedResult,
    DoesNotComplete,
    AbandonedStatementRuns,
    OtherUserFailed,
}

/// After this many calls, a worker ignores the program, so that its partition continues.
pub(crate) fn calls_max(target: Target) -> usize {
    // A message runs again whenever another one of its transaction fails.
    if target.driver.shares_transactions() { 40 } else { 5 }
}

pub(crate) fn steps_of_call(target: Target, program: &Program, call: usize) -> &[Step] {
    match call {
        _ if call > calls_max(target) => &[],
        _ if call == 1 || completes(target, &program.first) => &program.first,
        _ => &program.retry,
    }
}

pub(crate) fn judge(
    target: Target,
    program: &Program,
    evidence: &Evidence,
) -> Result<(), Violation> {
    let (&call, trace) = evidence.traces.last_key_value().ok_or(Violation::DoesNotComplete)?;
    let steps = steps_of_call(target, program, call);
    let is_handled = evidence.is_passed && trace.outcome(steps, 0) == Outcome::Handled;

    check_failed_calls(target, program, evidence, is_handled.then_some(call))?;
    require(!evidence.has_lingering_statement, Violation::AbandonedStatementRuns)?;
    require(evidence.is_passed && call <= calls_max(target), Violation::DoesNotComplete)?;

    check_outcome(target, steps, trace, evidence)?;
    if is_handled {
        require(!has_refused_rollback(target, steps, trace), Violation::IgnoredRollback)?;

        let mut writes = trace.writes(steps, 0);
        let undone = target.undone_by_the_library(steps, trace);
        writes.possible.extend(writes.certain.iter().filter(|step| undone.contains(step)));
        writes.certain.retain(|step| !undone.contains(step));

        if target.keeps_cancelled_savepoints() {
            for undone in trace.rolled_back(steps, 0, &mut Vec::new()) {
                writes.certain.retain(|step| !undone.contains(step));
                writes.possible.retain(|step| !undone.contains(step));
            }
        }

        let rows = evidence
            .rows
            .iter()
            .filter(|(of, step)| *of == call && !writes.possible.contains(step));
        require(rows.map(|(_, step)| step).eq(&writes.certain), Violation::WrongRows)?;
    }

    let visit_count = visit_count(target, program, evidence);
    let counts = [evidence.acknowledged_visit_count, evidence.stored_visit_count];
    require(counts == [visit_count; 2], Violation::OtherUserFailed)
}

fn has_refused_rollback(target: Target, steps: &[Step], trace: &Trace) -> bool {
    let is_rollback = |step: &Step| {
        matches!(step, Step::Do(Action::Rollback | Action::SqlRollback | Action::SqlAbort))
    };

    // sqlx fails the next statement with the error of a cancelled one, without sending it.
    let is_read = |(_, mark): &(_, &Mark)| !target.uses_sqlx() || **mark != Mark::Interrupted;
    let results = flatten(steps).into_iter().zip(&trace.0).take_while(is_read);

    results.enumerate().any(|(number, (step, mark))| {
        is_rollback(step) && *mark == Mark::Failed && !target.refuses_rollback(steps, number)
    })
}

/// The number of writes that the program has started as another user of the pool.
fn visit_count(target: Target, program: &Program, evidence: &Evidence) -> usize {
    let results = evidence.traces.iter().flat_map(|(call, trace)| {
        flatten(steps_of_call(target, program, *call)).into_iter().zip(&trace.0)
    });
    results
        .filter(|(step, mark)| **step == Step::Do(Action::Visit) && **mark != Mark::NotRun)
        .count()
}

fn check_failed_calls(
    target: Target,
    program: &Program,
    evidence: &Evidence,
    successful_call: Option<usize>,
) -> Result<(), Violation> {
    let first = evidence.traces.get(&1);
    let is_open = first.is_some_and(|trace| target.has_open_form(&program.first, trace));
    let is_hidden = first.is_some_and(|trace| target.may_go_unnoticed(&program.first, trace));

    for (call, _) in evidence.rows.iter().filter(|(call, _)| Some(*call) != successful_call) {
        require(*call == 1 && is_open, Violation::UnfencedRows)?;
        require(evidence.is_reported || is_hidden, Violation::UnreportedRows)?;
    }

    let may_be_reported = is_open || target.resembles_open_form(&program.first);
    require(may_be_reported || !evidence.is_reported, Violation::FalseReport)
}

fn check_outcome(
    target: Target,
    steps: &[Step],
    trace: &Trace,
    evidence: &Evidence,
) -> Result<(), Violation> {
    if let Some(prediction) = predict(target, steps) {
        require(trace.0.starts_with(&prediction.trace.0), Violation::UnexpectedResult)?;
        require(!prediction.is_outage, Violation::OutagePassedTheRecord)?;
    }

    let outcome = trace.outcome(steps, 0);
    let is_as_decided = outcome != Outcome::Retried
        && evidence.is_letter == (outcome == Outcome::Rejected)
        && evidence.is_deferred == (outcome == Outcome::Deferred);
    require(is_as_decided, Violation::WrongOutcome)
}

fn require(holds: bool, violation: Violation) -> Result<(), Violation> {
    if holds { Ok(()) } else { Err(violation) }
}
