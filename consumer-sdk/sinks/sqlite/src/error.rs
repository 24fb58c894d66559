//! What an error of SQLite means.

use rusqlite::{Error, ErrorCode as Code, ffi};
use tenure_sdk::details;
use tenure_sdk::sink::{ErrorClass, SinkError};

/// Meaning of an error before COMMIT was sent: nothing was written.
pub(crate) fn classify(error: Error) -> SinkError {
    let class = class(&error);
    if error.sqlite_extended_error_code() == Some(ffi::SQLITE_CONSTRAINT_COMMITHOOK) {
        SinkError::Misconfigured(
            "a handler must not send COMMIT: only Tenure may end its transaction".into(),
        )
    } else if class == ErrorClass::Data {
        SinkError::Rejected(Box::new(error))
    } else if class == ErrorClass::Transient {
        SinkError::transient(error)
    } else if matches!(error, Error::SqlInputError { .. }) {
        // Its message has the whole statement.
        SinkError::Misconfigured(details::join("a statement is invalid", error))
    } else {
        SinkError::Misconfigured(error.to_string())
    }
}

/// The class of one link of a handler's error chain, if it comes from the driver.
pub(crate) fn class_of(error: &(dyn std::error::Error + 'static)) -> Option<ErrorClass> {
    if let Some(error) = error.downcast_ref() {
        return Some(class(error));
    }

    // The generic code needs its message, which the previous link has.
    if let Some(ffi::Error { extended_code: code, .. }) = error.downcast_ref() {
        return (*code != ffi::SQLITE_ERROR).then(|| class_of_code(*code, None));
    }

    // A wrapper hides the driver's error, but forwards its message and its source.
    match error.source().and_then(|source| source.downcast_ref::<ffi::Error>()) {
        Some(source) => Some(class_of_code(source.extended_code, Some(&error.to_string()))),
        None => ErrorClass::of_message(error, &MESSAGES),
    }
}

/// How the driver's messages start, for the mistakes in a program that have no result code.
const MESSAGES: [(&str, ErrorClass); 6] = [
    ("Invalid parameter name: ", ErrorClass::Misconfigured),
    ("Wrong number of parameters passed to query", ErrorClass::Misconfigured),
    ("Invalid column index: ", ErrorClass::Misconfigured),
    ("Invalid column name: ", ErrorClass::Misconfigured),
    ("Execute returned results", ErrorClass::Misconfigured),
    ("Multiple statements provided", ErrorClass::Misconfigured),
];

/// The primary result codes that are not [`ErrorClass::Misconfigured`].
const CODES: [(i32, &str, ErrorClass); 12] = [
    (ffi::SQLITE_CONSTRAINT, "CONSTRAINT", ErrorClass::Data),
    (ffi::SQLITE_MISMATCH, "MISMATCH", ErrorClass::Data),
    (ffi::SQLITE_TOOBIG, "TOOBIG", ErrorClass::Data),
    (ffi::SQLITE_BUSY, "BUSY", ErrorClass::Transient),
    (ffi::SQLITE_LOCKED, "LOCKED", ErrorClass::Transient),
    (ffi::SQLITE_FULL, "FULL", ErrorClass::Transient),
    (ffi::SQLITE_NOMEM, "NOMEM", ErrorClass::Transient),
    (ffi::SQLITE_IOERR, "IOERR", ErrorClass::Transient),
    (ffi::SQLITE_INTERRUPT, "INTERRUPT", ErrorClass::Transient),
    (ffi::SQLITE_ABORT, "ABORT", ErrorClass::Transient),
    (ffi::SQLITE_PROTOCOL, "PROTOCOL", ErrorClass::Transient),
    (ffi::SQLITE_SCHEMA, "SCHEMA", ErrorClass::Transient),
];

/// How the errors start that a record's values cause. They share their code with syntax errors and missing tables.
const OF_VALUE: [&str; 4] = [
    "malformed JSON",
    "integer overflow",
    "too many SQL variables",
    "variable number must be between",
];

#[allow(clippy::wildcard_enum_match_arm, reason = "the driver's enum, which grows")]
fn class(error: &Error) -> ErrorClass {
    match error {
        Error::SqliteFailure(cause, text) => class_of_code(cause.extended_code, text.as_deref()),
        Error::SqlInputError { error, msg, .. } => class_of_code(error.extended_code, Some(msg)),
        Error::InvalidParameterName(_)
        | Error::InvalidParameterCount(..)
        | Error::InvalidColumnIndex(_)
        | Error::InvalidColumnName(_)
        | Error::InvalidPath(_)
        | Error::ExecuteReturnedResults
        | Error::MultipleStatement => ErrorClass::Misconfigured,
        _ => ErrorClass::Data,
    }
}

fn class_of_code(code: i32, message: Option<&str>) -> ErrorClass {
    let primary = code & 0xff;
    match CODES.iter().find(|(known, ..)| *known == primary) {
        Some((.., class)) => *class,
        None if message
            .is_some_and(|text| OF_VALUE.iter().any(|start| text.starts_with(start))) =>
        {
            ErrorClass::Data
        }
        None => ErrorClass::Misconfigured,
    }
}

/// The class of a result code such as `SQLITE_CONSTRAINT_UNIQUE`, with SQLite's message; `None` for another name.
#[must_use]
pub fn class_of_name(name: &str, message: Option<&str>) -> Option<ErrorClass> {
    let primary = name.strip_prefix("SQLITE_")?.split('_').next()?;
    let known = CODES.iter().find(|(_, known, _)| *known == primary);
    Some(class_of_code(known.map_or(ffi::SQLITE_ERROR, |(code, ..)| *code), message))
}

/// Meaning of an error of a statement over the fence table.
pub(crate) fn of_fence(error: rusqlite::Error) -> SinkError {
    let text = error.to_string();
    if text.contains("no such table") {
        return SinkError::Misconfigured(format!(
            "{text}; the fence is not installed: run what `tenure sink sql sqlite` prints, or in Rust call migrate()"
        ));
    }
    classify(error)
}

pub(crate) fn is_busy(error: &rusqlite::Error) -> bool {
    matches!(error.sqlite_error_code(), Some(Code::DatabaseBusy | Code::DatabaseLocked))
}
