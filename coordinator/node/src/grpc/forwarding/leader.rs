//! Receives forwarded calls.

use axum::Router;
use axum::extract::{Extension, Path, Request, State};
use axum::response::Response;
use axum::routing::post;
use tenure_model::ErrorCode;
use tenure_proto::Rpc;
use tonic::Status;
use tonic::codegen::Service as _;
use tonic::codegen::http::HeaderValue;

use super::relay::{ACCEPTED, PATH};
use crate::access::{Peer, is_forwarded};
use crate::error::CallError;
use crate::grpc::Services;

/// Adds the path of forwarded calls to the `guarded` services, which then check the original caller.
pub(in crate::grpc) fn routes(guarded: Router, services: Services) -> Router {
    let path = format!("{PATH}{{method}}");
    guarded.clone().route(&path, post(receive).with_state((guarded, services)))
}

async fn receive(
    State((mut guarded, services)): State<(Router, Services)>,
    Path(method): Path<String>,
    Extension(peer): Extension<Peer>,
    mut request: Request,
) -> Response {
    let nodes = services.0.raft.status().nodes;
    let is_current = |id| nodes.iter().any(|node| node.node.0 == id);
    let caller = match peer.caller.on_behalf_of(request.headers(), is_current) {
        Ok(caller) => caller,
        Err(refusal) => return refuse(refusal.code(), refusal.to_string()),
    };
    let Some(rpc) = Rpc::ALL.iter().find(|rpc| rpc.name() == method && is_forwarded(**rpc)) else {
        return refuse(ErrorCode::Unsupported, "this method cannot be forwarded".to_owned());
    };

    let path = format!("/tenure.v1.{}", rpc.name().replace('.', "/"));
    *request.uri_mut() = path.parse().expect("names of methods are paths");
    request.extensions_mut().clear();
    request.extensions_mut().insert(Peer { caller, ..peer });

    let Ok(mut response) = guarded.call(request).await;
    response.headers_mut().insert(ACCEPTED, HeaderValue::from_static("1"));
    response
}

fn refuse(code: ErrorCode, message: String) -> Response {
    Status::from(CallError::new(code, message)).into_http()
}
