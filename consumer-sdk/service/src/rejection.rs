//! The error that sends a record to the dead-letter table.

pub(crate) use tenure_sdk::sink::describe;
use tenure_sdk::sink::{BoxError, ErrorClass, causes};

use crate::home::Home;

#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Rejection(#[source] BoxError);

/// Creates the error with which a decoder, a `before` step or a handler declares a record invalid.
///
/// The record goes to the dead-letter table, and the handler's writes for it are rolled back. If a batch handler returns
/// it, the batch is split until the record is found. Every other error is retried.
///
/// Pass a database error itself, not its text: an outage is then recognized and retried.
pub fn reject(reason: impl Into<BoxError>) -> anyhow::Error {
    // Boxing an `anyhow::Error` hides the type of its outermost error, but not of its sources.
    anyhow::Error::new(Rejection(reason.into())).context("rejected")
}

/// What an error of a decoder, a `before` step or a handler means for its record.
pub(crate) enum Verdict {
    /// It was caused by [`reject`], and not by an outage.
    DeadLetter(String),
    Outage,
    Failure,
}

impl Verdict {
    pub(crate) fn of(error: &BoxError, home: &impl Home) -> Self {
        let rejection = causes(&**error).find(|link| link.is::<Rejection>());
        match (ErrorClass::of(&**error, |link| home.class_of(link)), rejection) {
            (ErrorClass::Data, Some(rejection)) => Self::DeadLetter(describe(rejection)),
            (class, _) if class.is_outage() => Self::Outage,
            _ => Self::Failure,
        }
    }
}

/// The reason for a dead letter, if `error` calls for one.
pub(crate) fn reason(error: &BoxError, home: &impl Home) -> Option<String> {
    match Verdict::of(error, home) {
        Verdict::DeadLetter(reason) => Some(reason),
        Verdict::Outage | Verdict::Failure => None,
    }
}
