//! What a fence answers when it refuses, on the wire of both sides.

use std::time::Duration;

use http::StatusCode;
use http::header::{HeaderMap, HeaderName, HeaderValue, RETRY_AFTER};
use tenure_model::{Epoch, NextOffset};

use crate::headers;

/// Why a request was not admitted. Nothing was written, unless the variant states otherwise.
///
/// | Refusal | Word | HTTP | gRPC |
/// |---|---|---|---|
/// | `Missing` | `missing` | 428 | `FAILED_PRECONDITION` |
/// | `Malformed` | `malformed` | 400 | `INVALID_ARGUMENT` |
/// | `Token` | `token` | 403 | `PERMISSION_DENIED` |
/// | `TokenEnded` | `token-ended` | 403 | `PERMISSION_DENIED` |
/// | `Unregistered` | `unregistered` | 428 | `FAILED_PRECONDITION` |
/// | `Stale` | `stale` | 412 | `FAILED_PRECONDITION` |
/// | `OffsetConflict` | `offset-conflict` | 409 | `ABORTED` |
/// | `Absent` | `absent` | 404 | `NOT_FOUND` |
/// | `Rejected` | `rejected` | 422 | `INVALID_ARGUMENT` |
/// | `Misconfigured` | `misconfigured` | 500 | `INTERNAL` |
/// | `Unavailable` | `unavailable` | 503 | `UNAVAILABLE` |
/// | `InDoubt` | `in-doubt` | 500 | `UNKNOWN` |
/// | `Unchecked` | `unchecked` | 500 | `INTERNAL` |
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// A protected request without a stamp.
    #[error("header {header} is missing: writes here carry a resource and an epoch")]
    Missing {
        /// The header.
        header: HeaderName,
    },
    /// A header has an invalid value.
    #[error("header {header} is malformed")]
    Malformed {
        /// The header.
        header: HeaderName,
    },
    /// The token is not trusted, or is required and missing.
    #[error("token: {why}")]
    Token {
        /// A human-readable description.
        why: String,
    },
    /// The token has expired.
    #[error("{why}")]
    TokenEnded {
        /// A human-readable description.
        why: String,
    },
    /// The epoch is not registered: the fence is absent or below it.
    #[error("epoch {given} is not registered here: register it first")]
    Unregistered {
        /// Epoch of the request.
        given: Epoch,
        /// Epoch of the fence.
        current: Option<Epoch>,
    },
    /// A newer epoch is registered.
    #[error("fenced: given {given}, current is {current}: stop writing")]
    Stale {
        /// Epoch of the request.
        given: Epoch,
        /// Epoch of the fence.
        current: Epoch,
    },
    /// The offset or the sequence is not the expected one, under the same epoch.
    #[error("offset conflict: the offset is not the expected one")]
    OffsetConflict {
        /// Where the offset is.
        found: Option<NextOffset>,
        /// The number of applied writes.
        sequence: u64,
    },
    /// No such fence.
    #[error("there is no such fence")]
    Absent,
    /// The store refuses the data, such as by a constraint; certainly nothing was written.
    #[error("data refused: {why}")]
    Rejected {
        /// A human-readable description, which is not sent to the client.
        why: String,
    },
    /// The store is not set up correctly: for example, a table is missing. Nothing was written.
    #[error("misconfigured: {why}")]
    Misconfigured {
        /// A human-readable description, which is not sent to the client.
        why: String,
    },
    /// The store is unavailable. Nothing was written.
    #[error("failed for now, nothing was written: {why}")]
    Unavailable {
        /// A human-readable description, which is not sent to the client.
        why: String,
        /// The delay that the service requests before a retry.
        retry_after: Option<Duration>,
    },
    /// The write may have been applied.
    #[error("outcome unknown: {why}")]
    InDoubt {
        /// A human-readable description, which is not sent to the client.
        why: String,
    },
    /// The handler succeeded without checking the fence, which is a bug in the service. Its effect was not fenced.
    #[error("the service did not check the epoch")]
    Unchecked,
}

impl From<headers::Malformed> for Refusal {
    fn from(malformed: headers::Malformed) -> Self {
        Self::Malformed { header: malformed.0 }
    }
}

impl Refusal {
    /// The refusal for a writer with the epoch `given`, if the fence has another epoch or is missing.
    #[must_use]
    pub fn of_epochs(given: Epoch, current: Option<Epoch>) -> Self {
        match current {
            Some(current) if current >= given => Self::Stale { given, current },
            current => Self::Unregistered { given, current },
        }
    }

    /// The store failed before anything was written.
    pub fn unavailable(why: impl std::fmt::Display) -> Self {
        Self::Unavailable { why: why.to_string(), retry_after: None }
    }

    /// The store failed, and whether anything was written is not known.
    pub fn in_doubt(why: impl std::fmt::Display) -> Self {
        Self::InDoubt { why: why.to_string() }
    }

    /// Word, HTTP status and gRPC code, as in the table above.
    const fn codes(&self) -> (&'static str, StatusCode, i32) {
        match self {
            Self::Missing { .. } => ("missing", StatusCode::PRECONDITION_REQUIRED, 9),
            Self::Malformed { .. } => ("malformed", StatusCode::BAD_REQUEST, 3),
            Self::Token { .. } => ("token", StatusCode::FORBIDDEN, 7),
            Self::TokenEnded { .. } => ("token-ended", StatusCode::FORBIDDEN, 7),
            Self::Unregistered { .. } => ("unregistered", StatusCode::PRECONDITION_REQUIRED, 9),
            Self::Stale { .. } => ("stale", StatusCode::PRECONDITION_FAILED, 9),
            Self::OffsetConflict { .. } => ("offset-conflict", StatusCode::CONFLICT, 10),
            Self::Absent => ("absent", StatusCode::NOT_FOUND, 5),
            Self::Rejected { .. } => ("rejected", StatusCode::UNPROCESSABLE_ENTITY, 3),
            Self::Misconfigured { .. } => ("misconfigured", StatusCode::INTERNAL_SERVER_ERROR, 13),
            Self::Unavailable { .. } => ("unavailable", StatusCode::SERVICE_UNAVAILABLE, 14),
            Self::InDoubt { .. } => ("in-doubt", StatusCode::INTERNAL_SERVER_ERROR, 2),
            Self::Unchecked => ("unchecked", StatusCode::INTERNAL_SERVER_ERROR, 13),
        }
    }

    /// Word in the header `Ownership-Refusal`. Part of the protocol: never renamed, never reused.
    #[must_use]
    pub const fn as_str(&self) -> &'static str {
        self.codes().0
    }

    /// HTTP status.
    #[must_use]
    pub const fn status(&self) -> StatusCode {
        self.codes().1
    }

    /// Code of a gRPC status.
    #[must_use]
    pub const fn grpc_code(&self) -> i32 {
        self.codes().2
    }

    /// The refusal as headers of a response, or as metadata of a gRPC status.
    #[must_use]
    pub fn to_headers(&self) -> HeaderMap {
        let mut map = HeaderMap::new();
        map.insert(headers::REFUSAL, HeaderValue::from_static(self.as_str()));
        match self {
            Self::Unregistered { given, current } => {
                headers::put(&mut map, &headers::EPOCH, given.get());
                if let Some(current) = current {
                    headers::put(&mut map, &headers::CURRENT_EPOCH, current.get());
                }
            }
            Self::Stale { given, current } => {
                headers::put(&mut map, &headers::EPOCH, given.get());
                headers::put(&mut map, &headers::CURRENT_EPOCH, current.get());
            }
            Self::OffsetConflict { found, sequence } => {
                if let Some(found) = found {
                    headers::put(&mut map, &headers::NEXT_OFFSET, found.get());
                }
                headers::put(&mut map, &headers::SEQUENCE, *sequence);
            }
            Self::Unavailable { retry_after: Some(pause), .. } => {
                let seconds = pause.as_secs() + u64::from(pause.subsec_nanos() > 0);
                headers::put(&mut map, &RETRY_AFTER, seconds);
            }
            Self::Missing { .. }
            | Self::Malformed { .. }
            | Self::Token { .. }
            | Self::TokenEnded { .. }
            | Self::Absent
            | Self::Rejected { .. }
            | Self::Misconfigured { .. }
            | Self::Unavailable { retry_after: None, .. }
            | Self::InDoubt { .. }
            | Self::Unchecked => {}
        }
        map
    }

    /// Converts the refusal to a gRPC or HTTP response with an empty body.
    #[must_use]
    pub fn to_response<B: Default>(&self, is_grpc: bool) -> http::Response<B> {
        let mut response = http::Response::new(B::default());
        *response.headers_mut() = self.to_headers();
        if is_grpc {
            let code = HeaderValue::from(self.grpc_code());
            response.headers_mut().insert("grpc-status", code);
            let message = HeaderValue::from_static(self.as_str());
            response.headers_mut().insert("grpc-message", message);
            let form = HeaderValue::from_static("application/grpc");
            response.headers_mut().insert(http::header::CONTENT_TYPE, form);
        } else {
            *response.status_mut() = self.status();
        }
        response
    }
}

#[cfg(feature = "tonic")]
impl From<Refusal> for tonic::Status {
    fn from(refusal: Refusal) -> Self {
        let metadata = tonic::metadata::MetadataMap::from_headers(refusal.to_headers());
        let code = tonic::Code::from_i32(refusal.grpc_code());
        Self::with_metadata(code, refusal.as_str(), metadata)
    }
}
