//! What an error of SQLite means.

use rusqlite::{Error, ErrorCode as Code, ffi};
use tenure_sdk::sink::{ErrorClass, SinkError};

/// Meaning of an error before COMMIT was sent: nothing was written.
pub(crate) fn classify(error: Error) -> SinkError {
    let class = class(&error);
    if error.sqlite_extended_error_code() == Some(ffi::SQLITE_CONSTRAINT_COMMITHOOK) {
        SinkError::Misconfigured(
            "a handler must not send COMMIT: call commit on the transaction".into(),
        )
    } else if class == ErrorClass::Data {
        SinkError::Rejected(Box::new(error))
    } else if class == ErrorClass::Transient {
        SinkError::transient(error)
    } else {
        SinkError::Misconfigured(error.to_string())
    }
}

/// The class of one link of a handler's error chain, if it comes from the driver.
pub(crate) fn class_of(error: &(dyn std::error::Error + 'static)) -> Option<ErrorClass> {
    error.downcast_ref().map(class)
}

/// Errors of functions over a value. They share their code with syntax errors and missing tables.
const OF_VALUE: [&str; 2] = ["malformed JSON", "integer overflow"];

#[allow(clippy::wildcard_enum_match_arm, reason = "the driver's enum, which grows")]
fn class(error: &Error) -> ErrorClass {
    match error {
        Error::SqliteFailure(_, Some(text)) if OF_VALUE.contains(&text.as_str()) => {
            ErrorClass::Data
        }
        Error::SqliteFailure(cause, _) => class_of_code(cause),
        Error::SqlInputError { .. }
        | Error::InvalidParameterName(_)
        | Error::InvalidParameterCount(..)
        | Error::InvalidColumnIndex(_)
        | Error::InvalidColumnName(_)
        | Error::InvalidPath(_)
        | Error::ExecuteReturnedResults
        | Error::MultipleStatement => ErrorClass::Misconfigured,
        _ => ErrorClass::Data,
    }
}

#[allow(clippy::wildcard_enum_match_arm, reason = "the driver's enum, which grows")]
const fn class_of_code(error: &ffi::Error) -> ErrorClass {
    match error.code {
        Code::ConstraintViolation | Code::TypeMismatch | Code::TooBig => ErrorClass::Data,
        Code::DatabaseBusy
        | Code::DatabaseLocked
        | Code::DiskFull
        | Code::OutOfMemory
        | Code::SystemIoFailure
        | Code::OperationInterrupted
        | Code::OperationAborted
        | Code::FileLockingProtocolFailed
        | Code::SchemaChanged => ErrorClass::Transient,
        _ => ErrorClass::Misconfigured,
    }
}

/// Meaning of an error of a statement over the fence table.
pub(crate) fn of_fence(error: rusqlite::Error) -> SinkError {
    let text = error.to_string();
    if text.contains("no such table") {
        return SinkError::Misconfigured(format!(
            "{text}; the fence is not installed: call migrate(), or run what `tenure sink sql sqlite` prints"
        ));
    }
    classify(error)
}

pub(crate) fn is_busy(error: &rusqlite::Error) -> bool {
    matches!(error.sqlite_error_code(), Some(Code::DatabaseBusy | Code::DatabaseLocked))
}
