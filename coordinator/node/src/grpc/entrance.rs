//! The client port, from the moment it is open: a node that does not take part yet says what it waits for.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::pin::Pin;
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};

use tenure_model::ErrorCode;
use tokio::sync::watch;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::header::CONTENT_TYPE;
use tonic::codegen::http::{Request, Response, StatusCode};
use tonic::service::Routes;

use crate::error::CallError;
use crate::raft::NodeId;

/// The services of a node, once it has them. Clones share them.
#[derive(Clone)]
pub(crate) struct Entrance {
    node: NodeId,
    /// The nodes that do not answer, while this one cannot start without them.
    missing: watch::Receiver<BTreeSet<NodeId>>,
    routes: Arc<OnceLock<Routes>>,
}

impl Entrance {
    pub(crate) fn new(node: NodeId, missing: watch::Receiver<BTreeSet<NodeId>>) -> Self {
        Self { node, missing, routes: Arc::default() }
    }

    /// Lets callers in.
    pub(crate) fn open(&self, routes: Routes) {
        self.routes.get_or_init(|| routes.prepare());
    }

    /// Says what this node waits for. Browsers and probes get it as HTTP: the process lives and is not ready.
    fn not_yet(&self, request: &Request<Body>) -> Response<Body> {
        let status = self.waits();
        let kind = request.headers().get(CONTENT_TYPE);
        if kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc")) {
            return status.into_http();
        }
        let is_probe_of_life = request.uri().path() == "/live";
        let mut response = Response::new(Body::new(format!("{}\n", status.message())));
        if !is_probe_of_life {
            *response.status_mut() = StatusCode::SERVICE_UNAVAILABLE;
        }
        response
    }

    fn waits(&self) -> Status {
        let missing: Vec<String> = self.missing.borrow().iter().map(NodeId::to_string).collect();
        let waits_for = match &missing[..] {
            [] => "the start of its cluster".to_owned(),
            [one] => format!("node {one}"),
            [first @ .., last] => format!("nodes {} and {last}", first.join(", ")),
        };
        let message = format!("node {} waits for {waits_for}", self.node);
        CallError::new(ErrorCode::NoLeader, message).into()
    }
}

impl Service<Request<Body>> for Entrance {
    type Response = Response<Body>;
    type Error = Infallible;
    type Future = Pin<Box<dyn Future<Output = Result<Response<Body>, Infallible>> + Send>>;

    fn poll_ready(&mut self, _context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<Body>) -> Self::Future {
        match self.routes.get() {
            // Routes are always ready.
            Some(routes) => Box::pin(routes.clone().call(request)),
            None => Box::pin(std::future::ready(Ok(self.not_yet(&request)))),
        }
    }
}
