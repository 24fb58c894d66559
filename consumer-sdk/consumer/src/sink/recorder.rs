//! Reports the outcome of a writer's calls to the consumer.

use std::fmt;
use std::panic::{RefUnwindSafe, UnwindSafe};
use std::sync::Arc;

use tenure_model::NextOffset;

use super::{Role, SinkError};
use crate::failure::{ErrorClass, Failure};
use crate::grant::Grant;
use crate::journal::Journal;

tokio::task_local! {
    /// The journal of the handler that the current task runs.
    static CURRENT: Arc<Journal>;
}

/// Reports errors and commits to the consumer, whatever the handler does with them. Cheap to clone.
///
/// [`FenceWriter`](super::FenceWriter) has one built in. A sink needs its own for the data methods of its transaction,
/// and for a writer that is not a `FenceWriter`.
#[derive(Clone)]
pub struct Recorder {
    journal: Arc<Journal>,
    is_home: bool,
}

// No foreign code runs while the journal is locked.
impl UnwindSafe for Recorder {}
impl RefUnwindSafe for Recorder {}

impl fmt::Debug for Recorder {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Recorder").field("is_home", &self.is_home).finish_non_exhaustive()
    }
}

impl Recorder {
    /// Creates the recorder of a writer. With [`Role::Home`], every commit must go through [`Recorder::commit`].
    #[must_use]
    pub fn new(grant: &Grant, role: Role) -> Self {
        let journal = Arc::clone(grant.lease.journal());
        let is_home = role == Role::Home;
        if is_home {
            journal.add_home_writer();
        }
        Self { journal, is_home }
    }

    /// Records an outage for the handler that the current task runs, if any, and returns `error`.
    ///
    /// For a sink's function that classifies errors of the driver, and has no grant at hand.
    #[must_use]
    pub fn record_in_handler(error: SinkError) -> SinkError {
        if error.class().is_outage()
            && let Ok(journal) = CURRENT.try_with(Arc::clone)
        {
            journal.failed(Failure::of(&error), None);
        }
        error
    }

    /// Returns `grant` for one of several concurrent calls, whose failures concern neither the others nor the partition.
    #[doc(hidden)]
    #[must_use]
    pub fn separate(grant: &Grant) -> Grant {
        Grant { lease: grant.lease.with_journal(Arc::default()), ..grant.clone() }
    }

    /// Runs a handler so that [`Recorder::record_in_handler`] records here.
    #[doc(hidden)]
    pub fn scope<F: Future>(self, handler: F) -> impl Future<Output = F::Output> {
        CURRENT.scope(self.journal, handler)
    }

    /// Records the error of a call that moves no offset, and returns `result`.
    ///
    /// # Errors
    ///
    /// That of `result`.
    pub fn record<T>(&self, result: Result<T, SinkError>) -> Result<T, SinkError> {
        result.inspect_err(|error| self.journal.failed(Failure::of(error), None))
    }

    /// Whether a call has failed since the last commit for a reason other than its data.
    #[must_use]
    pub fn has_sink_failure(&self) -> bool {
        self.journal.failure().is_some_and(|failure| failure.class != ErrorClass::Data)
    }

    /// Forgets the failures so far. For a handler that has just committed, and never passes over a record that it has not
    /// written.
    #[doc(hidden)]
    pub fn forget_failures(&self) {
        self.journal.resolved();
    }

    /// Runs `write`, which moves the offset to `next`, and records its outcome.
    ///
    /// # Errors
    ///
    /// That of `write`. [`SinkError::Transient`], without running it, if `next` lies beyond a batch that an outage kept
    /// from being written.
    pub async fn commit<T>(
        &self,
        next: NextOffset,
        write: impl Future<Output = Result<T, SinkError>>,
    ) -> Result<T, SinkError> {
        self.admit(next)?;
        self.record_commit(next, write.await)
    }

    pub(crate) fn admit(&self, next: NextOffset) -> Result<(), SinkError> {
        if self.journal.admits(self.is_home, next) {
            return Ok(());
        }

        let cause = self.journal.failure().unwrap_or_default().message;
        Err(SinkError::transient(format!(
            "a commit up to offset {next} would skip a batch that was not written: {cause}"
        )))
    }

    pub(crate) fn record_commit<T>(
        &self,
        next: NextOffset,
        result: Result<T, SinkError>,
    ) -> Result<T, SinkError> {
        match &result {
            Ok(_) => self.journal.committed(self.is_home, next),
            Err(error) => self.journal.failed(Failure::of(error), Some(next)),
        }
        result
    }

    /// Leaves the unresolved write, if any, to the next writer of the grant.
    pub(super) fn set_in_doubt(&self, sequence: Option<u64>) {
        if self.is_home {
            self.journal.set_in_doubt(sequence);
        }
    }
}
