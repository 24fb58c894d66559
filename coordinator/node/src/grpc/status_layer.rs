//! Gives the transport's own refusals a stable code: a message above the limit, or one that cannot be read.

use std::sync::Arc;
use std::time::Instant;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use tenure_model::ErrorCode;
use tenure_model::limits::REQUEST_BYTES_MAX;
use tenure_proto::{CODE_METADATA_KEY, error_of_status, status_of_error};
use tonic::{Code, Status};

use super::metrics::Metrics;

/// The middleware that gives every refusal a code, and counts the calls.
pub(super) async fn observe(
    State(metrics): State<Arc<Metrics>>,
    request: Request,
    next: Next,
) -> Response {
    let started = Instant::now();
    let lengths = metrics.lengths_of(request.uri().path());

    let response = with_code(next.run(request).await, &metrics);
    if let Some(lengths) = lengths {
        lengths.observe(started.elapsed().as_secs_f64());
    }
    response
}

fn with_code(response: Response, metrics: &Metrics) -> Response {
    match Status::from_header_map(response.headers()) {
        Some(status) if status.code() != Code::Ok => {
            let status = with_error_code(&status);
            metrics.refused(&error_of_status(&status).code);
            status.into_http()
        }
        Some(_) | None => response,
    }
}

/// The transport's status with a code of ours; one that has a code stays as it is.
#[allow(clippy::wildcard_enum_match_arm, reason = "the codes are the transport's")]
pub(crate) fn with_error_code(status: &Status) -> Status {
    if status.metadata().contains_key(CODE_METADATA_KEY) {
        return status.clone();
    }
    match status.code() {
        Code::OutOfRange => status_of_error(
            ErrorCode::TooLarge,
            &format!("the request is larger than {REQUEST_BYTES_MAX} bytes: send it in parts"),
            "",
        ),
        // The transport says so of a body that is not the message it should be.
        Code::Internal | Code::InvalidArgument => status_of_error(
            ErrorCode::InvalidArgument,
            &format!(
                "the request cannot be read ({}): compare the versions of client and coordinator",
                status.message()
            ),
            "",
        ),
        Code::Unimplemented => status_of_error(
            ErrorCode::Unsupported,
            "this version does not know the method: compare the versions of client and coordinator",
            "",
        ),
        _ => status.clone(),
    }
}
