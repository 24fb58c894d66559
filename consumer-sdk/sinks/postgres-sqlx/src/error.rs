//! What an error of sqlx means.

use std::io::ErrorKind;

use sqlx::postgres::PgDatabaseError;
use sqlx::{Error, PgPool};
use tenure_adapter::class_of;
use tenure_sdk::sink::{ErrorClass, LOGIN_FAILED, Recorder, SinkError, causes};
use tenure_sink_postgres::statements::{TLS_FIX, misconfigured, refused_login};

/// Classifies an error before `COMMIT`, when nothing was written, by its SQLSTATE as in `tenure-sink-postgres`. Without
/// a SQLSTATE, a broken or unavailable connection is `Transient`, and a value that does not fit is `Rejected`.
#[must_use]
pub fn classify(error: Error) -> SinkError {
    let class = causes(&error).filter_map(class_of::<PgPool>).max();
    Recorder::record_in_handler(match (class, server_error(&error)) {
        (Some(ErrorClass::Transient), _) => SinkError::transient(error),
        (Some(ErrorClass::Data), _) => SinkError::Rejected(Box::new(error)),
        (_, Some(cause)) => misconfigured(cause.code(), cause.message()),
        (_, None) => SinkError::Misconfigured(error.to_string()),
    })
}

/// Meaning of a failure to get a connection.
pub(crate) fn of_connect(error: Error) -> SinkError {
    // A refused certificate and an unreadable certificate file are I/O errors.
    let of_tls = [ErrorKind::InvalidData, ErrorKind::NotFound, ErrorKind::PermissionDenied];
    if matches!(&error, Error::Io(cause) if of_tls.contains(&cause.kind()))
        || matches!(error, Error::Tls(_))
    {
        return SinkError::Misconfigured(format!("{LOGIN_FAILED}{error}; {TLS_FIX}"));
    }

    let refused =
        server_error(&error).and_then(|cause| refused_login(cause.code(), cause.message()));
    refused.unwrap_or_else(|| classify(error))
}

/// Whether the server or the network has closed the connection on which `error` occurred.
pub(crate) fn is_closed(error: &SinkError) -> bool {
    let SinkError::Transient { source, .. } = error else { return false };
    source.downcast_ref().is_some_and(|error| {
        matches!(error, Error::Io(_))
            || server_error(error).is_some_and(|cause| cause.code().starts_with("57P"))
    })
}

pub(crate) fn server_error(error: &Error) -> Option<&PgDatabaseError> {
    error.as_database_error()?.try_downcast_ref()
}
