//! The error that sends a record to the dead-letter table.

use std::error::Error;

use tenure_sdk::sink::{BoxError, SinkError};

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

/// The reason, if `error` was caused by [`reject`].
pub(crate) fn reason(error: &BoxError) -> Option<String> {
    let mut of_sinks = chain(&**error).filter_map(|link| link.downcast_ref::<SinkError>());
    if of_sinks.any(|cause| cause.class().is_outage()) {
        return None;
    }

    chain(&**error).find(|link| link.is::<Rejection>()).map(describe)
}

/// An error and its causes, in one line.
pub(crate) fn describe(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    for cause in chain(error).skip(1).map(ToString::to_string) {
        if !text.ends_with(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}

fn chain<'a>(error: &'a (dyn Error + 'static)) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |link| (*link).source())
}
