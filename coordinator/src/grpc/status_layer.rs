//! Gives the transport's own refusals a stable code: a message above the limit, or one that cannot be read.

use std::convert::Infallible;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Instant;

use tenure_model::ErrorCode;
use tenure_model::limits::REQUEST_BYTES_MAX;
use tenure_proto::{CODE_METADATA_KEY, error_of_status, status_of_error};
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{Request, Response};
use tonic::server::NamedService;
use tonic::{Code, Status};

use super::metrics::Metrics;

/// A service whose refusals all carry a code, and whose calls are counted.
#[derive(Clone)]
pub(crate) struct StatusLayer<S> {
    service: S,
    metrics: Arc<Metrics>,
}

impl<S> StatusLayer<S> {
    pub(crate) fn new(service: S, metrics: &Arc<Metrics>) -> Self {
        Self { service, metrics: Arc::clone(metrics) }
    }
}

impl<S: NamedService> NamedService for StatusLayer<S> {
    const NAME: &'static str = S::NAME;
}

impl<S> Service<Request<Body>> for StatusLayer<S>
where
    S: Service<Request<Body>, Response = Response<Body>, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.service.poll_ready(context)
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        let (metrics, started) = (Arc::clone(&self.metrics), Instant::now());
        let lengths = metrics.lengths_of(request.uri().path());
        let answer = self.service.call(request);
        Box::pin(async move {
            let answer = answer.await.map(|response| with_code(response, &metrics));
            if let Some(lengths) = lengths {
                lengths.observe(started.elapsed().as_secs_f64());
            }
            answer
        })
    }
}

fn with_code(response: Response<Body>, metrics: &Metrics) -> Response<Body> {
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
