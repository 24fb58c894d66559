//! Marks the message of an error that Tenure has not written, because it may quote a record. See [`details`].

use std::error::Error;
use std::fmt;

use tenure_sdk::sink::{BoxError, ErrorClass, causes, describe};
use tenure_sdk::{HandlerError, details};

use super::Classify;
use super::decided::Decided;

#[derive(Debug, thiserror::Error)]
struct Foreign {
    summary: String,
    source: BoxError,
}

impl fmt::Display for Foreign {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&details::join(&self.summary, &self.source))
    }
}

/// Marks an error that the user's `code`, such as a handler, has returned. The reason of a decision or a pause is exempt.
pub(crate) fn of_code(code: &str, error: BoxError) -> BoxError {
    // A pause can also be the context of a library's error.
    let is_pause = || HandlerError::pause_of(&*error).is_some() && has_message_as_root(&*error);
    if Decided::find(&*error).is_some() || is_pause() {
        return error;
    }
    mark(error, &format!(" in the {code}"))
}

/// Marks the reason of a rejection, unless it is a text.
pub(super) fn of_reason(reason: BoxError) -> BoxError {
    if reason.source().is_none() && has_message_as_root(&*reason) {
        return reason;
    }
    mark(reason, "")
}

/// Marks the database's refusal of data that no handler has seen, as of a queued write or at the commit.
pub(crate) fn of_refusal(error: BoxError, home: &impl Classify) -> BoxError {
    let is_of_driver = causes(&*error).any(|link| home.classify_link(link).is_some());
    if !is_of_driver || details::are_in(&describe(&*error)) {
        return error;
    }
    of_code("transaction", error)
}

fn mark(source: BoxError, place: &str) -> BoxError {
    if is_advice_of_sink(&*source) {
        return source;
    }

    let kind = details::root_type(&*source).unwrap_or_else(|| "an error".to_owned());
    Box::new(Foreign { summary: format!("{kind}{place}"), source })
}

/// Whether it is a `SinkError::Misconfigured` without any context. A sink marks the details of that itself.
fn is_advice_of_sink(error: &(dyn Error + 'static)) -> bool {
    error.source().is_none()
        && error.to_string().starts_with("misconfigured: ")
        && ErrorClass::of(error, |_| None) == ErrorClass::Misconfigured
}

/// The `Debug` form of an error that was made of a text is that text in quotes.
fn has_message_as_root(error: &(dyn Error + 'static)) -> bool {
    causes(error).last().is_some_and(|root| format!("{root:#?}").starts_with('"'))
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use anyhow::anyhow;
    use tenure_sdk::sink::SinkError;

    use super::*;
    use crate::{pause, reject, retry_after};

    #[test]
    fn only_a_reason_that_is_given_as_text_leaves_the_service() {
        let invalid = || "card".parse::<u8>().unwrap_err();
        let no_table = || anyhow::Error::new(SinkError::Misconfigured("no table".into()));
        let delay = Duration::from_secs(1);

        for (error, reported) in [
            (anyhow!("card {}", 4111), "an error in the handler"),
            (anyhow!(invalid()).context("4111"), "ParseIntError (InvalidDigit) in the handler"),
            (
                anyhow!(invalid()).context(pause(delay)),
                "ParseIntError (InvalidDigit) in the handler",
            ),
            (no_table(), "misconfigured: no table"),
            (no_table().context("4111"), "Misconfigured in the handler"),
            (reject("negative amount"), "rejected: negative amount"),
            (reject(invalid()), "rejected: ParseIntError (InvalidDigit)"),
            (retry_after(delay).context("no order"), "no order: deferred: retry after 1s"),
            (pause(delay).context("quota"), "quota: paused for 1s: the record waits"),
        ] {
            let text = describe(&*of_code("handler", error.into()));
            assert_eq!(details::remove(&text).unwrap_or(text), reported);
        }
    }
}
