//! Every gRPC method as `POST /api/SERVICE/METHOD`, with JSON in both directions.
//!
//! Messages are translated by the descriptors that reflection serves, and go through the same services as those of any
//! other caller. A streaming answer is one line of JSON for each message.

use std::future::poll_fn;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, Bytes};
use axum::extract::{Extension, Path, State};
use axum::http::{HeaderMap, Method, Request, Response, StatusCode, header};
use axum::response::IntoResponse;
use futures::stream;
use http_body_util::BodyExt as _;
use prost::Message as _;
use prost_reflect::{DynamicMessage, MessageDescriptor, MethodDescriptor, SerializeOptions};
use serde_json::{Value, json};
use tenure_model::ErrorCode;
use tenure_model::limits::REQUEST_BYTES_MAX;
use tenure_proto::error_of_status;
use tokio::time::timeout;
use tonic::codegen::Service as _;
use tonic::{Code, Status};

use crate::access::Peer;
use crate::grpc::Services;
use crate::grpc::compression::PREFIX_BYTES;
use crate::grpc::descriptors::{DESCRIPTORS, PACKAGE};

/// How long a request's body may take. Whoever sends it is not known yet.
const BODY_WAIT: Duration = Duration::from_secs(10);

/// Calls the method at this node. Follows the redirect of a call that the node does not forward, with the caller's token.
async fn call(
    mut grpc: Router,
    method: &MethodDescriptor,
    headers: &HeaderMap,
    peer: Peer,
    message: &Bytes,
) -> Result<Response<Body>, Status> {
    let dial = peer.caller.dial();
    let mut own = request(method, headers, message);
    // The services ask who it is that calls, and refuse whoever may not before they refer to the raft leader.
    own.extensions_mut().insert(peer);
    let answer = grpc.call(own).await;
    let answer = answer.unwrap_or_else(|never| match never {});
    let refused = Status::from_header_map(answer.headers());
    let leader = refused.map(|status| error_of_status(&status).leader_address);
    let Some(leader) = leader.filter(|leader| !leader.is_empty()) else { return Ok(answer) };
    let Some(dial) = dial else { return Ok(answer) };
    let unreachable =
        || Status::unavailable(format!("the raft leader at {leader} cannot be reached"));
    let channel = Services::channel_through(&leader, Some(&dial));
    let mut channel = channel.ok_or_else(unreachable)?;
    let request = request(method, headers, message).map(tonic::body::Body::new);
    let ready = poll_fn(|context| channel.poll_ready(context)).await;
    ready.map_err(|_error| unreachable())?;
    let answer = channel.call(request).await.map_err(|_error| unreachable())?;
    Ok(answer.map(Body::new))
}

fn find(service: &str, method: &str) -> Option<MethodDescriptor> {
    let service = DESCRIPTORS.get_service_by_name(&format!("{PACKAGE}.{service}"))?;
    service.methods().find(|found| found.name() == method && !found.is_client_streaming())
}

/// Answers one call.
pub(super) async fn answer(
    State(grpc): State<Router>,
    Path((service, method)): Path<(String, String)>,
    headers: HeaderMap,
    Extension(peer): Extension<Peer>,
    body: Body,
) -> Response<Body> {
    let Some(found) = find(&service, &method) else {
        let message = format!("there is no method {service}/{method}: compare the versions");
        return refuse(StatusCode::NOT_FOUND, ErrorCode::Unsupported, &message);
    };
    // Forms of other sites cannot send this type without asking first.
    let is_json = |kind: &axum::http::HeaderValue| kind.as_bytes().starts_with(b"application/json");
    if !headers.get(header::CONTENT_TYPE).is_some_and(is_json) {
        let message = "the body has to be JSON: send the header content-type: application/json";
        return refuse(StatusCode::UNSUPPORTED_MEDIA_TYPE, ErrorCode::InvalidArgument, message);
    }
    let read = timeout(BODY_WAIT, axum::body::to_bytes(body, REQUEST_BYTES_MAX)).await;
    let Ok(Ok(body)) = read else {
        let message = "the body did not come whole within 10 s, or is too large";
        return refuse(StatusCode::BAD_REQUEST, ErrorCode::InvalidArgument, message);
    };
    let message = match read_json(found.input(), &body) {
        Ok(message) => message,
        Err(error) => {
            let message = format!("the body is no {}: {error}", found.input().name());
            return refuse(StatusCode::BAD_REQUEST, ErrorCode::InvalidArgument, &message);
        }
    };
    match call(grpc, &found, &headers, peer, &message).await {
        Err(status) => refuse_as(&status),
        Ok(answer) => match Status::from_header_map(answer.headers()) {
            Some(status) if status.code() != Code::Ok => refuse_as(&status),
            Some(_) | None if found.is_server_streaming() => {
                lines(found.output(), answer.into_body())
            }
            Some(_) | None => whole(found.output(), answer.into_body()).await,
        },
    }
}

fn read_json(kind: MessageDescriptor, body: &[u8]) -> Result<Bytes, serde_json::Error> {
    let body: &[u8] = if body.is_empty() { b"{}" } else { body };
    let mut reader = serde_json::Deserializer::from_slice(body);
    let message = DynamicMessage::deserialize(kind, &mut reader)?;
    reader.end()?;
    let length = u32::try_from(message.encoded_len()).unwrap_or(u32::MAX);
    let mut framed = Vec::with_capacity(PREFIX_BYTES + message.encoded_len());
    framed.push(0);
    framed.extend(length.to_be_bytes());
    framed.extend(message.encode_to_vec());
    Ok(framed.into())
}

fn request(method: &MethodDescriptor, headers: &HeaderMap, message: &Bytes) -> Request<Body> {
    let path = format!("/{}/{}", method.parent_service().full_name(), method.name());
    let mut request = Request::new(Body::from(message.clone()));
    *request.method_mut() = Method::POST;
    *request.uri_mut() = path.parse().expect("names of methods are paths");
    let sent = request.headers_mut();
    sent.insert(header::CONTENT_TYPE, header::HeaderValue::from_static("application/grpc"));
    sent.insert(header::TE, header::HeaderValue::from_static("trailers"));
    if let Some(who) = headers.get(header::AUTHORIZATION) {
        sent.insert(header::AUTHORIZATION, who.clone());
    }
    request
}

async fn whole(kind: MessageDescriptor, body: Body) -> Response<Body> {
    let Ok(collected) = body.collect().await else {
        return refuse_as(&Status::unknown("the response is incomplete: retry"));
    };
    let status = collected.trailers().and_then(Status::from_header_map);
    if let Some(status) = status.filter(|status| status.code() != Code::Ok) {
        return refuse_as(&status);
    }
    let answer = collected.to_bytes();
    match answer.get(PREFIX_BYTES..).map(|message| to_json(&kind, message)) {
        Some(Ok(value)) => axum::Json(value).into_response(),
        Some(Err(_)) | None => refuse_as(&Status::internal("the response cannot be read")),
    }
}

fn to_json(kind: &MessageDescriptor, message: &[u8]) -> Result<Value, Status> {
    let unreadable = |error: String| Status::internal(error);
    let message = DynamicMessage::decode(kind.clone(), message);
    let message = message.map_err(|error| unreadable(error.to_string()))?;
    let options = SerializeOptions::new()
        .stringify_64_bit_integers(false)
        .skip_default_fields(false)
        .use_proto_field_name(true);
    let written = message.serialize_with_options(serde_json::value::Serializer, &options);
    written.map_err(|error| unreadable(error.to_string()))
}

/// A streaming answer, each message as a line; the last line has the error, if there is one.
fn lines(kind: MessageDescriptor, body: Body) -> Response<Body> {
    let state = (body, Vec::new(), kind);
    let lines = stream::unfold(Some(state), |state| async move {
        let (mut body, mut waiting, kind) = state?;
        loop {
            if let Some(message) = take_message(&mut waiting) {
                let value = to_json(&kind, &message).unwrap_or_else(|status| error_json(&status));
                return Some((
                    Ok::<_, std::convert::Infallible>(format!("{value}\n")),
                    Some((body, waiting, kind)),
                ));
            }
            let frame = match body.frame().await {
                Some(Ok(frame)) => frame,
                Some(Err(_)) | None => return None,
            };
            match frame.into_data() {
                Ok(data) => waiting.extend_from_slice(&data),
                Err(frame) => {
                    let status = frame.trailers_ref().and_then(Status::from_header_map);
                    let status = status.filter(|status| status.code() != Code::Ok)?;
                    return Some((Ok(format!("{}\n", error_json(&status))), None));
                }
            }
        }
    });

    // By default, nginx holds the lines back until its buffer is full.
    let headers = [("content-type", "application/x-ndjson"), ("x-accel-buffering", "no")];
    (headers, Body::from_stream(lines)).into_response()
}

/// The first message of what has arrived, if it is whole.
fn take_message(waiting: &mut Vec<u8>) -> Option<Vec<u8>> {
    let length: [u8; 4] = waiting.get(1..PREFIX_BYTES)?.try_into().ok()?;
    let end = PREFIX_BYTES + u32::from_be_bytes(length) as usize;
    if waiting.len() < end {
        return None;
    }
    let rest = waiting.split_off(end);
    let message = std::mem::replace(waiting, rest);
    Some(message[PREFIX_BYTES..].to_vec())
}

fn error_json(status: &Status) -> Value {
    let error = error_of_status(status);
    json!({ "error": { "code": error.code, "message": error.message } })
}

pub(super) fn refuse_as(status: &Status) -> Response<Body> {
    let http = match status.code() {
        Code::InvalidArgument | Code::OutOfRange => StatusCode::BAD_REQUEST,
        Code::Unauthenticated => StatusCode::UNAUTHORIZED,
        Code::PermissionDenied => StatusCode::FORBIDDEN,
        Code::NotFound | Code::Unimplemented => StatusCode::NOT_FOUND,
        Code::FailedPrecondition | Code::Aborted | Code::AlreadyExists => StatusCode::CONFLICT,
        Code::ResourceExhausted => StatusCode::TOO_MANY_REQUESTS,
        Code::Unavailable => StatusCode::SERVICE_UNAVAILABLE,
        Code::DeadlineExceeded | Code::Cancelled => StatusCode::GATEWAY_TIMEOUT,
        Code::Ok | Code::Unknown | Code::Internal | Code::DataLoss => {
            StatusCode::INTERNAL_SERVER_ERROR
        }
    };
    (http, axum::Json(error_json(status))).into_response()
}

fn refuse(http: StatusCode, code: ErrorCode, message: &str) -> Response<Body> {
    let error = json!({ "error": { "code": code.as_str(), "message": message } });
    (http, axum::Json(error)).into_response()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn stream_disables_the_buffering_of_a_proxy() {
        let kind = DESCRIPTORS.get_message_by_name("tenure.v1.WatchResponse").unwrap();
        let response = lines(kind, Body::empty());

        assert_eq!(response.headers()["x-accel-buffering"], "no");
    }
}
