//! What crosses between Rust and the other language.

use std::sync::Arc;

use tenure::backend::{Decision, Delivery, Entry, Value};
use tenure_sink_postgres::statements::Rows;
use tokio::sync::{Notify, oneshot};

/// What a lane does. Exhaustive, because a binding must implement all of it. SQL may consist of several statements.
/// A number selects a handler, in the order in which they were added.
pub enum Command {
    /// Runs SQL, commits, and returns the rows of all statements.
    Run(String),
    /// Opens a transaction that a handler cannot end, and runs SQL as `Execute` does.
    Begin(String),
    /// Runs SQL in the open transaction. Only SQLite must return the rows.
    Execute(String),
    /// Decodes records of one topic, up to the first failure that is no decision. The lane has no connection.
    Decode(usize, Vec<Arc<Delivery>>),
    /// Calls the handler of one topic. An entry may come again, and each call must get unused values.
    Handle(usize, Vec<Entry>),
    /// Sends the writes that handlers have queued, and fails like a handler.
    Flush,
    /// Calls the `before` step of a record and returns the result.
    Before(usize, Entry),
    /// Runs SQL in the open transaction, commits, and runs the handlers' callbacks, each after [`Call::note_callback`].
    Commit(String, Arc<Notify>),
    /// Rolls back the open transaction, if any.
    RollBack,
    /// Interrupts the running command, closes the connection and ends the lane. No other command reaches a busy lane.
    Close,
}

/// A command that waits for its response.
pub struct Call {
    /// The first call with a new number creates the lane.
    pub lane: u64,
    /// What to do.
    pub command: Command,
    pub(crate) response: oneshot::Sender<Result<Reply, Failure>>,
}

impl Call {
    /// Reports that the transaction has committed, and that its next callback starts.
    pub fn note_callback(&self) {
        if let Command::Commit(_, callback_started) = &self.command {
            callback_started.notify_one();
        }
    }

    /// Sends the response.
    pub fn respond(self, response: Result<Reply, Failure>) {
        drop(self.response.send(response));
    }
}

/// The result of a command.
#[derive(Default)]
#[non_exhaustive]
pub struct Reply {
    /// Values in the database's text format.
    pub rows: Rows,
    /// The result of a `before` step.
    pub value: Option<Value>,
    /// The decoder's result for each record.
    pub decoded: Vec<Result<Value, Failure>>,
    /// Whether [`Command::Flush`] must follow the handlers.
    pub has_queued: bool,
}

/// An exception, with the fields of the database error that caused it.
#[derive(Debug, Default, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct Failure {
    /// One line, for operators.
    pub message: String,
    /// What the user's code wants for the record, if it raised the exception for that.
    pub decision: Option<Decision>,
    /// The SQLSTATE, or the name of SQLite's result code.
    pub code: Option<String>,
    /// PostgreSQL's `DETAIL`.
    pub detail: Option<String>,
    /// The PostgreSQL routine that reported the error.
    pub routine: Option<String>,
}

impl Failure {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), ..Self::default() }
    }
}
