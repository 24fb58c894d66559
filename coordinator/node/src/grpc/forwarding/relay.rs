//! Connections to the Raft leader.

use std::task::{Context, Poll};
use std::time::Duration;

use parking_lot::Mutex;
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
#[derive(Clone)]
pub(in crate::grpc) struct Relay {
    channel: Channel,
    path: Uri,
    /// The identity of the caller.
    identity: HeaderMap,
}

impl Service<Request<Body>> for Relay {
    type Response = Response<Body>;
    type Error = transport::Error;
    type Future = ResponseFuture;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Self::Error>> {
        self.channel.poll_ready(context)
    }

    fn call(&mut self, mut request: Request<Body>) -> Self::Future {
        *request.uri_mut() = self.path.clone();
        request.headers_mut().extend(self.identity.clone());
        self.channel.call(request)
    }
}

/// Whether the leader has refused the forwarding itself: it lacks the method, or does not accept this node.
pub(super) fn is_rejected(status: &Status) -> bool {
    let codes = [Code::Unimplemented, Code::PermissionDenied, Code::Unauthenticated];
    codes.contains(&status.code()) && !status.metadata().contains_key(ACCEPTED)
}

/// The connection that queries share, with its address. Under overload, a TLS handshake can take all of a query's time.
#[derive(Default)]
pub(in crate::grpc) struct QueryChannel(Mutex<Option<(String, Channel)>>);

impl QueryChannel {
    /// The channel reconnects automatically.
    pub(super) fn get(&self, address: &str, dial: Option<&Dial>) -> Option<Channel> {
        let mut kept = self.0.lock();
        if kept.as_ref().is_none_or(|(known, _)| known != address) {
            *kept = Some((address.to_owned(), Services::channel_through(address, dial)?));
        }
        kept.as_ref().map(|(_, channel)| channel.clone())
    }

    pub(super) fn discard(&self) {
        *self.0.lock() = None;
    }
}

impl Services {
    /// Connects to `address` for `call`; `None` if that may not be forwarded.
    ///
    /// The connection is new, because a change that is sent on a dead one has an unknown outcome.
    pub(super) fn relay(&self, address: &str, call: &Call) -> Option<Relay> {
        self.relay_over(Self::channel_through(address, self.0.dial.as_ref())?, call)
    }

    /// As [`Self::relay`], on a given connection.
    pub(super) fn relay_over(&self, channel: Channel, call: &Call) -> Option<Relay> {
        let path = format!("{PATH}{}", call.forwardable()?.name()).parse().ok()?;
        let identity = call.forwarding_headers(self.0.settings.node);
        Some(Relay { channel, path, identity })
    }

    /// A new channel, which connects at its first call.
    pub(crate) fn channel_through(address: &str, dial: Option<&Dial>) -> Option<Channel> {
        let endpoint = Endpoint::from_shared(format!("http://{address}"))
            .ok()?
            .connect_timeout(CONNECT_WAIT)
            .http2_keep_alive_interval(KEEP_ALIVE)
            .keep_alive_timeout(KEEP_ALIVE)
            .keep_alive_while_idle(true)
            .tcp_nodelay(true);
        Some(match dial {
            None => endpoint.connect_lazy(),
            Some(dial) => dial(endpoint),
        })
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;
    use std::sync::atomic::{AtomicUsize, Ordering};

    use super::*;

    #[tokio::test]
    async fn queries_share_a_channel_until_the_leader_changes_or_rejects_it() {
        static DIALED: AtomicUsize = AtomicUsize::new(0);
        let dial: Dial = Arc::new(|endpoint: Endpoint| {
            DIALED.fetch_add(1, Ordering::Relaxed);
            endpoint.connect_lazy()
        });
        let shared = QueryChannel::default();
        let dialed_after = |address: &str| {
            assert!(shared.get(address, Some(&dial)).is_some());
            DIALED.load(Ordering::Relaxed)
        };

        assert_eq!(dialed_after("127.0.0.1:1"), 1);
        assert_eq!(dialed_after("127.0.0.1:1"), 1);
        assert_eq!(dialed_after("127.0.0.1:2"), 2);

        shared.discard();
        assert_eq!(dialed_after("127.0.0.1:2"), 3);
    }
}
