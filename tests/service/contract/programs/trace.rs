//! What a handler has seen during one call, and what it may therefore expect.

use std::ops::Range;

use super::program::Action::{Commit, Defer, Reject, Rollback, Skip, SqlRollbackAndWrite, Write};
use super::program::Block::{Nest, RejectErrors};
use super::program::{Step, contains, flatten, numbered};

/// The result of each step, by its number.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Trace(pub(crate) Vec<Mark>);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Mark {
    NotRun,
    Interrupted,
    Succeeded,
    Failed,
}

/// What a call asks for its record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Outcome {
    Handled,
    Rejected,
    Deferred,
    Skipped,
    Retried,
}

/// The numbers of the writes that a successful call leaves.
#[derive(Debug, Default)]
pub(crate) struct Writes {
    pub(crate) certain: Vec<usize>,
    /// The handler cannot know whether these have happened.
    pub(crate) possible: Vec<usize>,
}

impl Trace {
    /// Reads what a worker has printed.
    pub(crate) fn parse(text: &str) -> Self {
        let marks = text.chars().map(|mark| match mark {
            '-' => Mark::NotRun,
            '?' => Mark::Interrupted,
            '+' => Mark::Succeeded,
            '!' => Mark::Failed,
            _ => panic!("{text:?} is not a trace"),
        });
        Self(marks.collect())
    }

    pub(crate) fn mark(&self, number: usize) -> Mark {
        self.0[number]
    }

    /// Follows the error that has left `steps`, whose numbers start at `first`, to its origin.
    pub(crate) fn outcome(&self, steps: &[Step], first: usize) -> Outcome {
        let unfinished =
            numbered(steps, first).find(|(number, _)| self.mark(*number) != Mark::Succeeded);
        let Some((number, step)) = unfinished else { return Outcome::Handled };

        match step {
            _ if self.mark(number) != Mark::Failed => Outcome::Retried,
            Step::Do(Reject) | Step::In(RejectErrors, _) => Outcome::Rejected,
            Step::Do(Defer) => Outcome::Deferred,
            Step::Do(Skip) => Outcome::Skipped,
            Step::Do(_) => Outcome::Retried,
            Step::In(_, body) => {
                let inner = self.outcome(body, number + 1);
                if inner == Outcome::Handled { Outcome::Retried } else { inner }
            }
        }
    }

    pub(crate) fn writes(&self, steps: &[Step], first: usize) -> Writes {
        let mut writes = Writes::default();

        for (number, step) in numbered(steps, first) {
            let inner = self.writes(step.body(), number + 1);
            // In SQLAlchemy and Diesel, these methods end the savepoint before its block does.
            let ends_early = contains(step.body(), Commit) || contains(step.body(), Rollback);

            match (step, self.mark(number)) {
                (Step::Do(Write | SqlRollbackAndWrite), Mark::Succeeded) => {
                    writes.certain.push(number)
                }
                (Step::Do(Write), Mark::Interrupted) => writes.possible.push(number),
                (Step::In(Nest, _), mark) if ends_early || mark == Mark::Interrupted => {
                    writes.possible.extend([inner.certain, inner.possible].concat());
                }
                (Step::Do(_), _) | (Step::In(Nest, _), Mark::Failed) => {}
                (Step::In(..), _) => {
                    writes.certain.extend(inner.certain);
                    writes.possible.extend(inner.possible);
                }
            }
        }
        writes
    }

    /// The steps that were rolled back, if each commit or rollback ends the innermost open savepoint, whichever block
    /// has begun it. `open` has the numbers of those blocks.
    pub(crate) fn rolled_back(
        &self,
        steps: &[Step],
        first: usize,
        open: &mut Vec<usize>,
    ) -> Vec<Range<usize>> {
        let mut undone = Vec::new();

        for (number, step) in numbered(steps, first) {
            if matches!(step, Step::In(Nest, _)) && self.mark(number) != Mark::NotRun {
                open.push(number);
            }
            undone.extend(self.rolled_back(step.body(), number + 1, open));

            let end = number + 1 + flatten(step.body()).len();
            match (step, self.mark(number)) {
                (Step::Do(Commit) | Step::In(Nest, _), Mark::Succeeded) => drop(open.pop()),
                (Step::Do(Rollback), Mark::Succeeded) | (Step::In(Nest, _), Mark::Failed) => {
                    undone.extend(open.pop().map(|start| start..end));
                }
                _ => {}
            }
        }
        undone
    }
}
