//! What an error of PostgreSQL means.

use std::error::Error as StdError;
use std::io::{self, ErrorKind};

use deadpool_postgres::{HookError, PoolError, TimeoutType};
use tenure_model::Epoch;
use tenure_sdk::sink::{ErrorClass, LOGIN_FAILED, Recorder, SinkError};
use tokio_postgres::Error;
use tokio_postgres::error::DbError;
use tokio_postgres::types::WrongType;

use crate::settings::refusal;
use crate::sqlstate::Meaning;
use crate::statements::{TLS_FIX, misconfigured, refused_login};

/// The driver's own errors that depend on the values of a record. It exposes their kind only as text.
const OF_DATA: [&str; 4] = [
    "error serializing parameter",
    "error deserializing column",
    "error encoding message",
    "query returned an unexpected number of rows",
];

/// How the messages of the driver and its pool start, for the errors that neither a record nor the server causes.
const MESSAGES: [(&str, ErrorClass); 13] = [
    ("error communicating with the server", ErrorClass::Transient),
    ("error connecting to server", ErrorClass::Transient),
    ("timeout waiting for server", ErrorClass::Transient),
    ("unexpected message from server", ErrorClass::Transient),
    ("error parsing response from server", ErrorClass::Transient),
    ("error performing TLS handshake", ErrorClass::Transient),
    ("Timeout occurred while waiting for a slot", ErrorClass::Transient),
    ("Timeout occurred while creating a new object", ErrorClass::Transient),
    ("Timeout occurred while recycling an object", ErrorClass::Transient),
    ("Error occurred while creating a new object", ErrorClass::Transient),
    ("`post_create` hook failed", ErrorClass::Transient),
    ("Pool has been closed", ErrorClass::Transient),
    ("query returned an unexpected number of columns", ErrorClass::Misconfigured),
];

/// As [`MESSAGES`], for words that an application may also give as the reason of a rejection.
const AMBIGUOUS_MESSAGES: [(&str, ErrorClass); 5] = [
    ("connection closed", ErrorClass::Transient),
    ("authentication error", ErrorClass::Misconfigured),
    ("invalid configuration", ErrorClass::Misconfigured),
    ("invalid connection string", ErrorClass::Misconfigured),
    ("invalid column `", ErrorClass::Misconfigured),
];

/// Meaning of an error before COMMIT was sent: nothing was written. By [`Meaning`]; without a SQLSTATE, a connection that
/// broke is `Transient`, and a Rust type that does not match its column is `Misconfigured`.
#[must_use]
pub fn classify(error: Error) -> SinkError {
    Recorder::record_in_handler(match meaning(&error) {
        Meaning::Transient => SinkError::transient(error),
        Meaning::Rejected => SinkError::Rejected(Box::new(error)),
        Meaning::Misconfigured => match error.as_db_error() {
            Some(cause) => misconfigured(cause.code().code(), cause.message()),
            None => SinkError::Misconfigured(describe(&error)),
        },
    })
}

/// The class of one link of a handler's error chain, if it comes from the driver.
pub(crate) fn class_of(error: &(dyn StdError + 'static)) -> Option<ErrorClass> {
    if let Some(cause) = error.downcast_ref::<DbError>() {
        Some(Meaning::of_routine(cause.code().code(), cause.routine()).into())
    } else if error.is::<WrongType>() {
        Some(ErrorClass::Misconfigured)
    } else if has_too_many_parameters(error) {
        Some(ErrorClass::Data)
    } else if error.is::<PoolError>() {
        Some(ErrorClass::Transient)
    } else if let Some(error) = error.downcast_ref() {
        Some(meaning(error).into())
    } else {
        ErrorClass::of_message(error, &MESSAGES).or_else(|| of_ambiguous_message(error))
    }
}

/// Requires the fields of the driver's error in the alternate `Debug` form, which wrappers include.
fn of_ambiguous_message(error: &dyn StdError) -> Option<ErrorClass> {
    let class = ErrorClass::of_message(error, &AMBIGUOUS_MESSAGES)?;
    let debug = format!("{error:#?}");
    ["Error {\n", " kind: ", " cause: "].iter().all(|part| debug.contains(part)).then_some(class)
}

/// The server prepares such a statement, but their number overflows in its response.
fn has_too_many_parameters(error: &dyn StdError) -> bool {
    error.source().is_some_and(|cause| {
        cause.to_string() == "invalid message length: parameters is not drained"
    })
}

fn meaning(error: &Error) -> Meaning {
    if let Some(cause) = error.as_db_error() {
        return Meaning::of_routine(cause.code().code(), cause.routine());
    }

    let text = error.to_string();
    if error.source().is_some_and(|cause| cause.is::<WrongType>()) {
        Meaning::Misconfigured
    } else if OF_DATA.iter().any(|start| text.starts_with(start)) || has_too_many_parameters(error)
    {
        Meaning::Rejected
    } else if error.is_closed()
        || io_kind(error).is_some()
        || text.starts_with("unexpected message")
    {
        Meaning::Transient
    } else {
        Meaning::Misconfigured
    }
}

/// Meaning of an error of a call over the fence.
pub(crate) fn of_call(error: Error, ours: Epoch) -> SinkError {
    let refused = error
        .as_db_error()
        .and_then(|cause| refusal(ours, cause.code().code(), cause.message(), cause.detail()));
    refused.unwrap_or_else(|| classify(error))
}

/// Meaning of an error of the pool.
pub(crate) fn no_connection(error: PoolError) -> SinkError {
    match error {
        PoolError::Backend(cause) | PoolError::PostCreateHook(HookError::Backend(cause)) => {
            of_connect(cause)
        }
        PoolError::PostCreateHook(HookError::Message(message)) => {
            SinkError::transient(message.into_owned())
        }
        PoolError::Timeout(TimeoutType::Wait) => SinkError::transient(
            "all connections of the pool are in use; if this persists, raise connections_max",
        ),
        PoolError::Timeout(_) => SinkError::transient(
            "no connection within connect_timeout; check the host, the port and the network",
        ),
        PoolError::Closed | PoolError::NoRuntimeSpecified => SinkError::transient(error),
    }
}

/// Meaning of a failure to connect, which is never the fault of a record.
pub(crate) fn of_connect(error: Error) -> SinkError {
    let text = describe(&error);
    match error.as_db_error() {
        Some(cause) => {
            refused_login(cause.code().code(), cause.message()).unwrap_or(match meaning(&error) {
                Meaning::Transient => SinkError::transient(text),
                Meaning::Rejected | Meaning::Misconfigured => SinkError::Misconfigured(text),
            })
        }
        None if is_network(&error) => SinkError::transient(text),
        None if text.contains("TLS") => {
            SinkError::Misconfigured(format!("{LOGIN_FAILED}{text}; {TLS_FIX}"))
        }
        None => SinkError::Misconfigured(format!(
            "{LOGIN_FAILED}{text}; check the credentials and options of the URL"
        )),
    }
}

/// Whether connecting failed in the network. rustls and SCRAM report their refusals as invalid data or input.
pub(crate) fn is_network(error: &Error) -> bool {
    let is_refusal = |kind| matches!(kind, ErrorKind::InvalidData | ErrorKind::InvalidInput);
    error.is_closed() || io_kind(error).is_some_and(|kind| !is_refusal(kind))
}

pub(crate) fn io_kind(error: &Error) -> Option<ErrorKind> {
    let mut causes = std::iter::successors(error.source(), |cause| (*cause).source());
    causes.find_map(|cause| cause.downcast_ref::<io::Error>()).map(io::Error::kind)
}

/// The server's own words: the driver's text is only `db error`.
pub(crate) fn describe(error: &Error) -> String {
    match (error.as_db_error(), error.source()) {
        (Some(cause), _) => format!("{} ({})", cause.message(), cause.code().code()),
        (None, Some(cause)) => format!("{error}: {cause}"),
        (None, None) => error.to_string(),
    }
}
