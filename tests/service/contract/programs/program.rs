//! A handler as data.

use std::fmt;
use std::str::SplitWhitespace;

use serde::{Deserialize, Serialize};
use serde_json::{Value, from_value, json};

/// What a handler does with one record.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Program {
    /// The first call, which may break any rule. If it should complete, all calls run it.
    pub(crate) first: Vec<Step>,
    /// The later calls, which keep the rules and complete.
    pub(crate) retry: Vec<Step>,
}

/// Part of a handler. An error ends each enclosing block, up to a `Catch`. No block is empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    Do(Action),
    In(Block, Vec<Step>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Action {
    /// Inserts a row that names the program, the call and the step.
    Write,
    /// A query, whose `PREPARE` has a response of several packets on MySQL. It is not generated.
    Read,
    /// Starts a write of another user of the pool, and does not wait for it.
    Visit,

    // Statements that fail.
    Duplicate,
    DuplicateOrRollback,
    TimeOut,
    MissingTable,
    Disconnect,
    /// Stops waiting for a slow statement. Only the handler's error or decision follows.
    Abandon,

    // Methods of the library.
    Commit,
    Rollback,
    Close,

    // Statements that control transactions.
    SqlBegin,
    SqlBeginReadWrite,
    SqlCommit,
    SqlRollback,
    /// A synonym of `ROLLBACK`, after a comment.
    SqlAbort,
    SqlRollbackAndChain,
    /// Two statements in one string.
    SqlRollbackAndWrite,
    /// The same, after a comment that ends at a carriage return. It is not generated.
    SqlHiddenRollbackAndWrite,

    // Errors of the handler.
    Raise,
    Panic,
    Reject,
    Defer,
    Skip,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Block {
    /// Ignores an error.
    Catch,
    /// The library's nested transaction, or a savepoint if it has none.
    Nest,
    /// Uses the next lower layer, such as the connection of a session or one cursor of a connection.
    Below,
    /// Uses an object that Tenure cannot guard: JDBC's `unwrap`, or a `cursor_factory` of psycopg2.
    Unwrapped,
    /// Turns autocommit on, and afterwards off.
    Autocommit,
    /// Cancels the block when it first waits, and continues.
    Cancel,
    /// As `Cancel`, after about two round trips.
    CancelLater,
    /// Rejects the record with an error as the cause. It contains no decision and no `Wrap`.
    RejectErrors,
    /// Wraps an error in a type without `source()`.
    Wrap,
}

impl Program {
    /// Reads the notation of `Display`.
    pub(crate) fn parse(text: &str) -> Self {
        let spaced = text.replace('(', "( ").replace(')', " )");
        let mut words = spaced.split_whitespace();
        Self { first: parse_steps(&mut words), retry: parse_steps(&mut words) }
    }

    pub(crate) fn size(&self) -> usize {
        flatten(&self.first).len() + flatten(&self.retry).len()
    }
}

impl Step {
    pub(crate) fn body(&self) -> &[Self] {
        match self {
            Self::Do(_) => &[],
            Self::In(_, body) => body,
        }
    }
}

/// All steps in the order in which they are written. A step's position in this list is its number.
pub(crate) fn flatten(steps: &[Step]) -> Vec<&Step> {
    steps.iter().flat_map(|step| [vec![step], flatten(step.body())].concat()).collect()
}

/// The steps of one block with their numbers, which start at `first`.
pub(crate) fn numbered(steps: &[Step], first: usize) -> impl Iterator<Item = (usize, &Step)> {
    steps.iter().scan(first, |next, step| {
        let number = *next;
        *next += 1 + flatten(step.body()).len();
        Some((number, step))
    })
}

pub(crate) fn contains(steps: &[Step], action: Action) -> bool {
    flatten(steps).contains(&&Step::Do(action))
}

/// The notation is `write catch(nest(duplicate)) raise | write`, with the retry after the bar.
impl fmt::Display for Program {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&format_steps(&self.first))?;
        if !self.retry.is_empty() {
            write!(f, " | {}", format_steps(&self.retry))?;
        }
        Ok(())
    }
}

fn format_steps(steps: &[Step]) -> String {
    let name = |value: Value| value.as_str().unwrap().to_owned();
    let words = steps.iter().map(|step| match step {
        Step::Do(action) => name(json!(action)),
        Step::In(block, body) => format!("{}({})", name(json!(block)), format_steps(body)),
    });
    Vec::from_iter(words).join(" ")
}

fn parse_steps(words: &mut SplitWhitespace<'_>) -> Vec<Step> {
    let mut steps = Vec::new();
    while let Some(word) = words.next().filter(|word| ![")", "|"].contains(word)) {
        steps.push(match word.strip_suffix('(') {
            Some(block) => Step::In(from_value(json!(block)).unwrap(), parse_steps(words)),
            None => Step::Do(from_value(json!(word)).unwrap()),
        });
    }
    steps
}
