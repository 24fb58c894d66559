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

/// The reason for a dead letter, if an error of a decoder, a `before` step or a handler calls for one: it was caused by
/// [`reject`], and not by an outage.
pub(crate) fn reason(error: &BoxError, home: &impl Home) -> Option<String> {
    let rejection = causes(&**error).find(|link| link.is::<Rejection>())?;
    let class = ErrorClass::of(&**error, |link| home.class_of(link));
    (class == ErrorClass::Data).then(|| describe(rejection))
}
