//! A connection to the Raft leader for one call.

use std::task::{Context, Poll};
use std::time::Duration;

use tonic::body::Body;
use tonic::codegen::Service;
use tonic::codegen::http::{HeaderMap, Request, Response, Uri};
use tonic::transport::channel::ResponseFuture;
use tonic::transport::{self, Channel, Endpoint};
use tonic::{Code, Status};

use crate::access::Call;
use crate::grpc::Services;
use crate::net::Dial;

/// The path of a forwarded call, without the method.
pub(super) const PATH: &str = "/tenure.node.v1.Forwarding/";

/// The header of a response for which the leader has taken the call as one of the original caller.
pub(super) const ACCEPTED: &str = "tenure-forwarding-accepted";

const CONNECT_WAIT: Duration = Duration::from_secs(1);

/// A call without a deadline ends within twice this time after the leader falls silent.
const KEEP_ALIVE: Duration = Duration::from_secs(5);

/// Sends a call to the leader.
pub(in crate::grpc) struct Relay {
    channel: Channel,
    /// The path, and the identity of the caller. `None`: this node calls in its own name.
    on_behalf: Option<(Uri, HeaderMap)>,
}

impl Service<Request<Body>> for Relay {
    type Response = Response<Body>;
    type Error = transport::Error;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        if let Some((path, identity)) = self.on_behalf.clone() {
            *request.uri_mut() = path;
            request.headers_mut().extend(identity);
        }
        self.channel.call(request)
    }
}

/// Whether the leader has refused the forwarding itself: it is of an earlier release, or does not accept this node.
pub(super) fn is_rejected(status: &Status) -> bool {
    let codes = [Code::Unimplemented, Code::PermissionDenied, Code::Unauthenticated];
    codes.contains(&status.code()) && !status.metadata().contains_key(ACCEPTED)
}

impl Services {
    /// Connects to `address` for `call`; `None` if that may not be forwarded.
    pub(super) fn relay(&self, address: &str, call: &Call) -> Option<Relay> {
        let path = format!("{PATH}{}", call.forwardable()?.name()).parse().ok()?;
        let on_behalf = Some((path, call.forwarding_headers(self.0.settings.node)));
        Some(Relay { on_behalf, ..self.own_relay(address)? })
    }

    /// Connects to `address` in the name of this node.
    pub(super) fn own_relay(&self, address: &str) -> Option<Relay> {
        let channel = Self::channel_through(address, self.0.dial.as_ref())?;
        Some(Relay { channel, on_behalf: None })
    }

    /// A new connection for each call: they are rare, and one that was kept could be dead without a sign of it.
    pub(crate) fn channel_through(address: &str, dial: Option<&Dial>) -> Option<Channel> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .ok()?
            .connect_timeout(CONNECT_WAIT)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .tcp_nodelay(true);
        Some(match dial {
            None => endpoint.connect_lazy(),
            Some(dial) => dial(endpoint),
        })
    }
}
