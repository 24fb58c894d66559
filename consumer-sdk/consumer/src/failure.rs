//! Finds the class of an error, whatever it is wrapped in.
//!
//! `anyhow` and `#[error(transparent)]` hide the wrapped error from `downcast_ref`, and `Error::provide` is unstable.
//! They do forward `Display`. So the SDK's errors declare their fields while [`Failure::of`] formats them.
//! A driver's error is recognized by its source, which these wrappers forward too, or else by its fixed message.

use std::cell::RefCell;
use std::error::Error;
use std::time::Duration;

use tenure_model::{Epoch, NextOffset};

thread_local! {
    /// Set only within [`Failure::of`].
    static INSPECTED: RefCell<Option<Failure>> = const { RefCell::new(None) };
}

/// How the messages of sqlx start, on any database, for the errors that do not come from the server. The first match applies.
const SQLX_MESSAGES: [(&str, ErrorClass); 14] = [
    (
        "encountered unexpected or invalid data: PgConnection::run(): too many arguments",
        ErrorClass::Data,
    ),
    ("error communicating with database: ", ErrorClass::Transient),
    ("encountered unexpected or invalid data: ", ErrorClass::Transient),
    ("pool timed out while waiting for an open connection", ErrorClass::Transient),
    ("attempted to acquire a connection on a closed pool", ErrorClass::Transient),
    ("attempted to communicate with a crashed background worker", ErrorClass::Transient),
    ("got unexpected connection status after attempting to begin", ErrorClass::Transient),
    ("error occurred while attempting to establish a TLS connection: ", ErrorClass::Misconfigured),
    ("error with configuration: ", ErrorClass::Misconfigured),
    ("attempted to call begin_with at non-zero transaction depth", ErrorClass::Misconfigured),
    ("column index out of bounds: the len is ", ErrorClass::Misconfigured),
    ("no column found for name: ", ErrorClass::Misconfigured),
    ("mismatched types; Rust type ", ErrorClass::Misconfigured),
    ("type named ", ErrorClass::Misconfigured),
];

/// Decides how a consumer reacts to an error. Of several classes in one error, the greatest applies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum ErrorClass {
    /// The record or the handler is at fault: the error policy applies.
    #[default]
    Data,
    /// Nothing was written, and a retry may succeed.
    Transient,
    /// The sink lacks a table, a column or a privilege. Retries succeed once that is fixed.
    Misconfigured,
    /// The write may have been applied.
    Unknown,
    /// The grant has ended.
    Fenced,
}

impl ErrorClass {
    /// Returns the class of an error, whatever it is wrapped in.
    ///
    /// `classify` recognizes the errors of a database driver, as [`FencedSink::classify`](crate::sink::FencedSink::classify)
    /// does. An error that neither the SDK nor `classify` recognizes is [`ErrorClass::Data`].
    #[must_use]
    pub fn of(
        error: &(dyn Error + 'static),
        classify: impl Fn(&(dyn Error + 'static)) -> Option<Self>,
    ) -> Self {
        Failure::classified(error, classify).class
    }

    /// The class of a driver's error whose type a wrapper hides, by how the driver's `messages` start.
    ///
    /// Only the start counts, because the rest of a message may quote a record.
    #[doc(hidden)]
    #[must_use]
    pub fn of_message(link: &dyn Error, messages: &[(&str, Self)]) -> Option<Self> {
        let text = link.to_string();
        messages.iter().find(|(start, _)| text.starts_with(start)).map(|(_, class)| *class)
    }

    /// Classifies one link of an error chain by the messages of sqlx, which remain when a wrapper hides the error's type.
    ///
    /// Returns `None` for an error of the server, and for one that sqlx has not created.
    #[must_use]
    pub fn of_sqlx_message(link: &dyn Error) -> Option<Self> {
        Self::of_message(link, &SQLX_MESSAGES)
    }

    /// Whether the consumer waits and retries, without counting the error against a record.
    #[must_use]
    pub const fn is_outage(self) -> bool {
        match self {
            Self::Transient | Self::Misconfigured | Self::Unknown => true,
            Self::Data | Self::Fenced => false,
        }
    }
}

/// What the SDK knows about an error.
#[derive(Clone, Debug, Default)]
pub(crate) struct Failure {
    pub(crate) class: ErrorClass,
    /// The error and its causes, in one line.
    pub(crate) message: String,
    /// Minimum pause that the sink requested.
    pub(crate) retry_after: Option<Duration>,
    /// Whether a sink has classified it.
    pub(crate) is_from_sink: bool,
    /// Whether a sink refused the epoch, as opposed to the local lease check.
    pub(crate) is_refused_by_sink: bool,
    /// The sink's newer epoch.
    pub(crate) seen_epoch: Option<Epoch>,
    /// The record that the handler blames.
    pub(crate) record: Option<NextOffset>,
    /// The pause that the handler requested.
    pub(crate) pause: Option<Duration>,
}

impl Failure {
    pub(crate) fn of(error: &(dyn Error + 'static)) -> Self {
        INSPECTED.set(Some(Self::default()));
        let message = describe(error);
        Self { message, ..INSPECTED.take().unwrap_or_default() }
    }

    /// As [`Failure::of`], for an error of the user's code, which may contain a driver's error.
    pub(crate) fn classified(
        error: &(dyn Error + 'static),
        classify: impl Fn(&(dyn Error + 'static)) -> Option<ErrorClass>,
    ) -> Self {
        let mut failure = Self::of(error);
        // A sink knows more than the driver's error that it wraps.
        if !failure.is_from_sink {
            failure.class = causes(error).filter_map(classify).fold(failure.class, Ord::max);
        }
        failure
    }

    /// Of two failures, the one with the greater severity decides.
    pub(crate) const fn severity(&self) -> (ErrorClass, bool) {
        (self.class, self.is_refused_by_sink)
    }

    /// Adds to the failure under inspection, if there is one. Called from `Display`.
    pub(crate) fn declare(add: impl FnOnce(&mut Self)) {
        // An error may be formatted while the thread's locals are destroyed.
        let _declared = INSPECTED.try_with(|inspected| inspected.borrow_mut().as_mut().map(add));
    }
}

/// An error, followed by its causes.
pub fn causes<'a>(
    error: &'a (dyn Error + 'static),
) -> impl Iterator<Item = &'a (dyn Error + 'static)> {
    std::iter::successors(Some(error), |link| (*link).source())
}

/// An error with its causes, in one line.
#[must_use]
pub fn describe(error: &(dyn Error + 'static)) -> String {
    let mut text = error.to_string();
    for cause in causes(error).skip(1).map(ToString::to_string) {
        // Many errors print their cause already.
        if !text.ends_with(&cause) {
            text = format!("{text}: {cause}");
        }
    }
    text
}
