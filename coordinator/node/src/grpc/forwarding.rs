//! Forwards the calls of operators and observers to the Raft leader, in the name of their callers.
//!
//! A follower runs each call itself, which authorizes and validates it, and forwards it if the result is `NOT_LEADER`. The
//! leader receives it under a path of its own, so that it never takes the follower for the caller.
//! Where the leader has certainly not run the call, the caller receives the follower's redirect.

mod leader;
mod queries;
mod relay;

use std::error::Error;
use std::future::poll_fn;
use std::time::Duration;

use axum::extract::State;
use axum::middleware::Next;
use axum::response::IntoResponse;
use bytes::Bytes;
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use tenure_model::ErrorCode;
use tenure_model::limits::REQUEST_BYTES_MAX;
use tenure_proto::{LEADER_METADATA_KEY, Rpc};
use tokio::time::Instant;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::header::{CONTENT_TYPE, TE};
use tonic::codegen::http::{HeaderMap, Method, Request, Response};
use tonic::{ConnectError, Status};

pub(super) use self::leader::routes;
use self::relay::{ACCEPTED, is_rejected};
pub(super) use self::relay::{QueryChannel, Relay};
use super::Services;
use super::compression::PREFIX_BYTES;
use crate::access::{Call, is_change};
use crate::error::CallError;

const TIMEOUT: &str = "grpc-timeout";

/// The middleware that continues a call at the Raft leader.
pub(super) async fn continue_at_leader(
    State(services): State<Services>,
    request: axum::extract::Request,
    next: Next,
) -> axum::response::Response {
    let call = request.extensions().get::<Call>();
    let Some((rpc, call)) = call.and_then(|call| Some((call.forwardable()?, call.clone()))) else {
        return next.run(request).await;
    };

    let deadline = timeout_of(request.headers()).and_then(|at| Instant::now().checked_add(at));
    let (head, body) = request.into_parts();
    let message = match read(Body::new(body)).await {
        Ok(message) => message,
        Err(status) => return status.into_http(),
    };

    let own = next.run(Request::from_parts(head, message.clone().into())).await;
    let leader = own.headers().get(LEADER_METADATA_KEY).and_then(|at| at.to_str().ok());
    let Some(relay) = leader.and_then(|leader| services.relay(leader, &call)) else { return own };

    let forwarded = Box::pin(forward(relay, &call, rpc, request_of(message, deadline))).await;
    forwarded.map_or(own, IntoResponse::into_response)
}

/// Returns `None` if the call has certainly changed nothing, and there is no response.
async fn forward(
    mut relay: Relay,
    call: &Call,
    rpc: Rpc,
    request: Request<Body>,
) -> Option<Response<Body>> {
    poll_fn(|context| relay.poll_ready(context)).await.ok()?;
    let mut response = match relay.call(request).await {
        Ok(response) => response,
        Err(error) if !is_change(rpc) || is_of_connecting(&error) => return None,
        Err(_) => {
            let message = "the Raft leader did not respond, and may have applied the change: repeat the \
                           request with the same ID";
            return Some(Status::from(CallError::new(ErrorCode::Unknown, message)).into_http());
        }
    };

    if Status::from_header_map(response.headers()).is_some_and(|status| is_rejected(&status)) {
        return None;
    }
    if response.headers_mut().remove(ACCEPTED).is_some() {
        call.set_forwarded();
    }
    Some(response)
}

fn is_of_connecting(error: &(dyn Error + 'static)) -> bool {
    std::iter::successors(Some(error), |link| (*link).source()).any(<dyn Error>::is::<ConnectError>)
}

async fn read(body: Body) -> Result<Bytes, Status> {
    match Limited::new(body, PREFIX_BYTES + REQUEST_BYTES_MAX).collect().await {
        Ok(collected) => Ok(collected.to_bytes()),
        Err(error) if error.is::<LengthLimitError>() => Err(Status::out_of_range("too large")),
        Err(error) => Err(Status::from_error(error)),
    }
}

/// The request has none of the caller's headers, which could claim another identity.
fn request_of(message: Bytes, deadline: Option<Instant>) -> Request<Body> {
    let mut head = tonic::Request::new(());
    if let Some(deadline) = deadline {
        head.set_timeout(deadline.saturating_duration_since(Instant::now()));
    }

    let mut request = Request::new(Body::new(Full::new(message)));
    *request.method_mut() = Method::POST;
    *request.headers_mut() = head.into_parts().0.into_headers();
    request.headers_mut().insert(CONTENT_TYPE, tonic::metadata::GRPC_CONTENT_TYPE);
    request.headers_mut().insert(TE, "trailers".parse().expect("the constant is a header value"));
    request
}

/// Reads `grpc-timeout`: at most eight digits and a unit.
fn timeout_of(headers: &HeaderMap) -> Option<Duration> {
    let text = headers.get(TIMEOUT)?.to_str().ok()?;
    let (digits, unit) = text.split_at_checked(text.len().checked_sub(1)?)?;
    let count: u32 = digits.parse().ok().filter(|_| digits.len() <= 8)?;

    let unit = match unit {
        "H" => Duration::from_secs(3600),
        "M" => Duration::from_secs(60),
        "S" => Duration::from_secs(1),
        "m" => Duration::from_millis(1),
        "u" => Duration::from_micros(1),
        "n" => Duration::from_nanos(1),
        _ => return None,
    };
    unit.checked_mul(count)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn leader_receives_the_rest_of_the_timeout() {
        let parse = |text: &str| {
            timeout_of(&HeaderMap::from_iter([(TIMEOUT.parse().unwrap(), text.parse().unwrap())]))
        };
        assert_eq!([parse(""), parse("S"), parse("1x"), parse("123456789S")], [None; 4]);

        for (text, seconds) in [("1500m", 1.5), ("2M", 120.0), ("99999999H", 359_999_996_400.0)] {
            let deadline = Instant::now() + parse(text).unwrap();
            tokio::time::advance(Duration::from_secs(1)).await;

            let rest = timeout_of(request_of(Bytes::new(), Some(deadline)).headers()).unwrap();
            let expected = Duration::from_secs_f64(seconds - 1.0);
            assert!(rest <= expected && expected - rest <= expected / 1_000, "{text}: {rest:?}");
        }
    }
}
