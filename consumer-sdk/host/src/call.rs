//! What crosses between Rust and the other language.

use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure::backend::{Decision, Delivery, Entry, ForeignCallbacks, Run, Value, resume_here};
use tenure_sink_postgres::statements::{Link, Rows, Terms, Watch};
use tokio::sync::{Notify, oneshot};

use crate::mailbox;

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
    ///
    /// The call for a single message, including a decoder that has not run yet, follows [`Call::start_call`].
    Handle(usize, Vec<Entry>),
    /// Sends the writes that handlers have queued, and fails like a handler.
    Flush,
    /// Calls the `before` step of a record and returns the result.
    Before(usize, Entry),
    /// Runs SQL in the open transaction, commits, and runs the handlers' callbacks, each after [`Call::note_callback`].
    Commit(String, Arc<Notify>),
    /// Runs SQL that commits the open transaction and begins the next on its connection. It follows only a reply with
    /// [`Reply::can_chain`], and the transaction has no callbacks.
    Chain(Link),
    /// Rolls back the open transaction, if any, and then runs SQL on its connection. That is empty for the application's pool.
    RollBack(&'static str),
    /// Makes the driver's pool, if it has one, replace its connections, each as soon as it is idle.
    RenewPool,
    /// Returns the process ID that the connection of the last `Run` received at its login. A pooler invents one.
    ProcessId,
    /// Interrupts the running command, closes the connection and ends the lane. Only this and the next command reach a busy lane.
    Close,
    /// Returns a row if the lane waits for a response of the database. The lane's own thread is not involved.
    IsWaiting,
}

/// A command that waits for its response.
pub struct Call {
    /// The first call with a new number creates the lane.
    pub lane: u64,
    /// What to do.
    pub command: Command,
    /// `None` unless the lane has a transaction of handlers.
    pub(crate) open: Option<Arc<Open>>,
    /// `None` for a command that concerns no transaction.
    pub(crate) callbacks: Option<Arc<ForeignCallbacks>>,
    /// Set if the lane calls a handler of single messages that has no database.
    pub(crate) run: Option<Arc<Run>>,
    pub(crate) unfenced: Range<u32>,
    pub(crate) response: oneshot::Sender<Result<Reply, Failure>>,
}

/// What both sides know about a PostgreSQL transaction of handlers.
#[derive(Default)]
pub(crate) struct Open {
    pub(crate) watch: Watch,
    pub(crate) has_queued: AtomicBool,
}

impl Call {
    /// Starts the call for the next message. If it returns false, the lane responds without handling the rest.
    #[must_use]
    pub fn start_call(&self) -> bool {
        self.run.as_ref().is_none_or(|run| run.start_call())
    }

    /// Whether the transaction of a [`Command::Handle`] may contain more than one message.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        let has_several =
            || matches!(&self.command, Command::Handle(_, entries) if entries.len() > 1);
        self.terms().map_or_else(has_several, |terms| terms.is_shared)
    }

    /// Whether the error of a statement must fail the handler, even if the handler catches it.
    #[must_use]
    pub fn is_imposed(&self, sqlstate: &str) -> bool {
        // A binding sets no statement timeout, so the duration of the statement does not matter.
        self.terms().is_some_and(|terms| terms.is_imposed(sqlstate, Duration::ZERO))
    }

    /// How long a queued write may remain unsent.
    #[must_use]
    pub fn flush_after(&self) -> Duration {
        self.terms().map_or(Duration::ZERO, |terms| terms.flush_after)
    }

    /// Reports that the handler has queued a write.
    pub fn note_queue(&self) {
        if let Some(open) = &self.open {
            open.has_queued.store(true, Ordering::Relaxed);
        }
    }

    fn terms(&self) -> Option<Terms> {
        self.open.as_ref()?.watch.terms()
    }

    /// Reports how many callbacks wait for the commit of the transaction.
    pub fn note_pending_callbacks(&self, count: usize) {
        if let Some(callbacks) = &self.callbacks {
            callbacks.set_pending(count);
        }

        // The callbacks of a record precede the call of the next.
        self.run.iter().for_each(|run| run.stop());
    }

    /// Reports that a callback has failed, which the binding logs.
    pub fn note_failed_callback(&self) {
        if let Some(callbacks) = &self.callbacks {
            callbacks.note_failure();
        }
    }

    /// Reports that the transaction has committed, and that its next callback starts.
    pub fn note_callback(&self) {
        self.note_pending_callbacks(0);
        if let Command::Commit(_, callback_started) = &self.command {
            callback_started.notify_one();
        }
    }

    /// Reports that the handler of these entries has ended the transaction, and that rows may have committed. The call must
    /// then fail.
    pub fn note_unfenced(&mut self, entries: Range<u32>) {
        self.unfenced = entries;
    }

    /// Sends the response.
    pub fn respond(self, response: Result<Reply, Failure>) {
        let response = response.map_err(|failure| Failure { unfenced: self.unfenced, ..failure });
        drop(self.response.send(response));
    }

    /// Sends the response, and returns the lane's next call if that follows at once.
    ///
    /// The partition decides on this thread, which must not hold a lock of its language.
    #[must_use]
    pub fn respond_and_continue(self, reply: Reply) -> Option<Self> {
        if self.open.is_none() {
            self.respond(Ok(reply));
            return None;
        }

        mailbox::intercept(self.lane, || resume_here(|| self.respond(Ok(reply))))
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
    /// Whether the library's commit after these handlers would do nothing but send `COMMIT`.
    pub can_chain: bool,
    /// Those of the transaction in which the command ran.
    pub(crate) callbacks: Option<Arc<ForeignCallbacks>>,
}

/// An exception, with the fields of the database error that caused it.
#[derive(Debug, Default, thiserror::Error)]
#[error("{message}")]
#[non_exhaustive]
pub struct Failure {
    /// One line, for operators. What may quote a record is among its [details](tenure::sdk::details).
    pub message: String,
    /// What the user's code wants for the record, if it raised the exception for that.
    pub(crate) decision: Option<Decision>,
    /// How long the user's code wants the partition to wait before the record comes again.
    pub(crate) pause_ms: Option<u32>,
    /// The SQLSTATE, or the name of SQLite's result code.
    pub code: Option<String>,
    /// PostgreSQL's `DETAIL`.
    pub detail: Option<Box<str>>,
    /// The PostgreSQL routine that reported the error.
    pub routine: Option<Box<str>>,
    /// Whether the application's pool has stopped waiting for a connection.
    pub is_pool_timeout: bool,
    /// As [`Call::note_unfenced`].
    pub(crate) unfenced: Range<u32>,
}

impl Failure {
    pub(crate) fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), ..Self::default() }
    }

    /// Records what the user's code wants, by the name that the bindings use. Any other name is a plain failure.
    pub fn decide(&mut self, name: &str, delay: Duration) {
        match name {
            "reject" => self.decision = Some(Decision::Reject),
            "defer" => self.decision = Some(Decision::Defer(delay)),
            "skip" => self.decision = Some(Decision::Skip),
            "pause" => self.pause_ms = Some(delay.as_millis().try_into().unwrap_or(u32::MAX)),
            _ => {}
        }
    }
}
