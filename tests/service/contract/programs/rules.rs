//! The manual's rules for a handler, as a model that predicts each call that keeps them.

use super::program::Action::*;
use super::program::Block::*;
use super::program::{Action, Block, Step, flatten, numbered};
use super::target::Target;
use super::trace::{Mark, Outcome, Trace};

pub(crate) struct Prediction {
    pub(crate) trace: Trace,
    /// An outage is retried, whatever the handler makes of its error.
    pub(crate) is_outage: bool,
}

/// `None` if the call breaks a rule, or if the manual does not say what it sees.
pub(crate) fn predict(target: Target, steps: &[Step]) -> Option<Prediction> {
    let marks = vec![Mark::NotRun; flatten(steps).len()];
    let mut model = Model { target, marks, is_aborted: false };

    let flow = model.run(steps, 0)?;
    if flow == Flow::Continues && model.is_aborted {
        return None;
    }
    Some(Prediction {
        trace: Trace(model.marks),
        is_outage: matches!(flow, Flow::Outage | Flow::Timeout),
    })
}

/// Whether the offset must pass a record whose handler runs `steps`.
pub(crate) fn completes(target: Target, steps: &[Step]) -> bool {
    predict(target, steps)
        .is_some_and(|it| !it.is_outage && it.trace.outcome(steps, 0) != Outcome::Retried)
}

/// How a step ends.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Flow {
    Continues,
    Error,
    /// An outage that a handler may catch in its own transaction.
    Timeout,
    Outage,
}

struct Model {
    target: Target,
    marks: Vec<Mark>,
    /// A statement has failed, and no savepoint has undone that.
    is_aborted: bool,
}

impl Model {
    fn run(&mut self, steps: &[Step], first: usize) -> Option<Flow> {
        for (number, step) in numbered(steps, first) {
            let flow = match step {
                Step::Do(action) => self.act(*action)?,
                Step::In(block, body) => self.enter(*block, body, number + 1)?,
            };

            if flow != Flow::Continues {
                self.marks[number] = Mark::Failed;
                return Some(flow);
            }
            self.marks[number] = Mark::Succeeded;
        }
        Some(Flow::Continues)
    }

    fn act(&mut self, action: Action) -> Option<Flow> {
        let flow = match action {
            Visit => return Some(Flow::Continues),
            Raise | Reject | Defer | Skip => return Some(Flow::Error),
            _ if self.is_aborted => return None,
            Write | Read => return Some(Flow::Continues),
            Abandon if self.target.disconnects_at_a_cancellation() => return None,
            Abandon => Flow::Continues,
            Duplicate => Flow::Error,
            TimeOut => Flow::Timeout,
            MissingTable | Disconnect => Flow::Outage,
            DuplicateOrRollback
            | Commit
            | Rollback
            | Close
            | SqlBegin
            | SqlBeginReadWrite
            | SqlCommit
            | SqlRollback
            | SqlAbort
            | SqlRollbackAndChain
            | SqlRollbackAndWrite
            | SqlHiddenRollbackAndWrite
            | Panic => return None,
        };
        self.is_aborted = true;
        Some(flow)
    }

    fn enter(&mut self, block: Block, body: &[Step], first: usize) -> Option<Flow> {
        if self.is_aborted && matches!(block, Nest | Below) {
            return None;
        }

        match (block, self.run(body, first)?) {
            (Unwrapped | Autocommit | Cancel | CancelLater, _) | (Catch, Flow::Outage) => None,
            (Catch, Flow::Timeout)
                if self.is_aborted || self.target.driver.shares_transactions() =>
            {
                None
            }
            (Catch, _) => Some(Flow::Continues),
            (Nest, Flow::Continues) if self.is_aborted => None,
            (Nest, flow) => {
                self.is_aborted &= !self.target.recovers_at_savepoints();
                Some(flow)
            }
            (Below | RejectErrors | Wrap, flow) => Some(flow),
        }
    }
}
