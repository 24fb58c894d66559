//! What fails, where it fails, and what the application makes of the error.

use std::error::Error;
use std::time::Duration;

use tenure::{reject, retry_after, skip};

#[derive(Clone, Copy, Debug)]
pub(super) struct Case {
    pub(super) fault: Fault,
    pub(super) place: Place,
    form: Form,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    /// The connection is closed, and the statement gets no response.
    Lost,
    /// The server reports that it ends the session.
    Shutdown,
    /// The pool has no connection, or SQLite's file is locked.
    Busy,
    Deadlock,
    ReadOnly,
    Constraint,
    MalformedJson,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Place {
    /// The library's own connection in the handler's transaction.
    Transaction,
    /// Another connection, in the handler.
    Lookup,
    /// Another connection, in the `before` step.
    Before,
}

#[derive(Clone, Copy, Debug)]
enum Form {
    Bare,
    Anyhow,
    Context,
    Transparent,
    /// Returned with `?` instead of rejected.
    Returned,
    /// Rejected with these words instead of the error.
    Replaced(&'static str),
    Deferred,
    Skipped,
}

#[derive(Debug, thiserror::Error)]
enum RepositoryError<E> {
    #[error(transparent)]
    Database(E),
}

impl Case {
    pub(super) fn is_rejection(self) -> bool {
        matches!(self.fault, Fault::Constraint | Fault::MalformedJson)
    }

    /// In how many calls the fault occurs.
    pub(super) fn failure_count(self) -> usize {
        // The error policy splits a batch before it counts a failure.
        let is_returned = matches!(self.form, Form::Returned);
        if self.is_rejection() { usize::MAX } else { 1 + usize::from(is_returned) }
    }

    /// What the application returns for the result of its library.
    pub(super) fn wrap<T>(
        self,
        result: Result<T, impl Error + Send + Sync + 'static>,
    ) -> tenure::Result<()> {
        result.map(drop).map_err(|error| match self.form {
            Form::Bare => reject(error),
            Form::Anyhow => reject(anyhow::Error::new(error)),
            Form::Context => reject(anyhow::Error::new(error).context("cannot bill")),
            Form::Transparent => reject(RepositoryError::Database(error)),
            Form::Returned => error.into(),
            Form::Replaced(reason) => reject(reason),
            Form::Deferred => retry_after(Duration::ZERO),
            Form::Skipped => skip(),
        })
    }
}

pub(super) fn of_server() -> Vec<Case> {
    let inside =
        [Fault::Lost, Fault::Shutdown, Fault::Deadlock, Fault::ReadOnly, Fault::Constraint];

    // The `before` steps come first, because the restart after an earlier record's outage would discard their results.
    let mut cases = wrapped(Place::Before, &[Fault::Lost, Fault::Constraint]);
    cases.extend(wrapped(Place::Transaction, &inside));
    cases.extend(wrapped(Place::Lookup, &[Fault::Busy]));
    cases.push(Case { fault: Fault::Lost, place: Place::Transaction, form: Form::Returned });
    cases.push(Case { fault: Fault::Busy, place: Place::Lookup, form: Form::Returned });

    // Only the state of the connection shows these outages.
    for form in [Form::Replaced("cannot bill"), Form::Deferred, Form::Skipped] {
        cases.push(Case { fault: Fault::Lost, place: Place::Transaction, form });
    }

    // These reasons only resemble an outage.
    for reason in
        ["connection closed", "bad note: pool timed out while waiting for an open connection"]
    {
        cases.push(Case {
            fault: Fault::Constraint,
            place: Place::Transaction,
            form: Form::Replaced(reason),
        });
    }
    cases
}

pub(super) fn of_sqlite() -> Vec<Case> {
    let mut cases = wrapped(Place::Before, &[Fault::ReadOnly, Fault::MalformedJson]);
    cases.extend(wrapped(Place::Transaction, &[Fault::ReadOnly, Fault::Constraint]));
    cases.extend(wrapped(Place::Lookup, &[Fault::Busy]));
    cases
}

/// Each fault in each form of rejection that keeps the error.
fn wrapped(place: Place, faults: &[Fault]) -> Vec<Case> {
    let forms = [Form::Bare, Form::Anyhow, Form::Context, Form::Transparent];
    faults.iter().flat_map(|&fault| forms.map(|form| Case { fault, place, form })).collect()
}
