//! Queries that a follower can answer from its own state, and for which the Raft leader also knows the heartbeats.

use std::error::Error as _;
use std::future::Future;

use tenure_proto::v1::ownership_client::OwnershipClient;
use tokio::time::timeout;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Response, Status};

use super::relay::{ACCEPTED, Relay, is_rejected};
use crate::access::Call;
use crate::grpc::Services;
use crate::views::heard::LEADER_WAIT;

/// Metadata key of a query that a node has passed on. The receiver answers it, so that no query goes round while
/// nodes disagree on the leader.
const FORWARDED: &str = "tenure-forwarded";

impl Services {
    /// The Raft leader's response, or `None` if this node must answer the query.
    ///
    /// # Errors
    ///
    /// The leader refuses the caller.
    pub(in crate::grpc) async fn ask_leader<Q, A, F>(
        &self,
        request: &Request<Q>,
        ask: impl Fn(OwnershipClient<Relay>, Request<Q>) -> F,
    ) -> Result<Option<Response<A>>, Status>
    where
        Q: Clone,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        let call = Call::of(request)?;
        let leader = self.other_leader().filter(|_| !request.metadata().contains_key(FORWARDED));
        let Some(address) = leader else { return Ok(None) };
        let shared = &self.0.query_channel;
        let Some(channel) = shared.get(&address, self.0.dial.as_ref()) else { return Ok(None) };
        let Some(relay) = self.relay_over(channel, call) else { return Ok(None) };

        let send = |relay| {
            let mut query = Request::new(request.get_ref().clone());
            query.metadata_mut().insert(FORWARDED, MetadataValue::from_static("1"));
            query.set_timeout(LEADER_WAIT);
            // The answer may be as large as the one that this node would give.
            ask(OwnershipClient::new(relay).max_decoding_message_size(usize::MAX), query)
        };
        let asked = async {
            let mut outcome = send(relay.clone()).await;
            // The connection has broken since the last query. A status from the leader has no source.
            if outcome.as_ref().is_err_and(|status| status.source().is_some()) {
                outcome = send(relay).await;
            }

            match outcome {
                Err(status) if is_rejected(&status) => {
                    // The leader may have refused a certificate, and only a new connection presents the next one.
                    shared.discard();
                    Ok(None)
                }
                Err(mut status) if refuses_caller(&status) => {
                    status.metadata_mut().remove(ACCEPTED);
                    Err(status)
                }
                outcome => Ok(outcome.ok()),
            }
        };

        let response = timeout(LEADER_WAIT, asked).await.unwrap_or(Ok(None))?;
        if response.is_none() {
            tracing::debug!(address, "raft leader does not respond");
        }
        Ok(response.map(|response| Response::new(response.into_inner())))
    }

    /// Client address of the raft leader, if that is another node.
    fn other_leader(&self) -> Option<String> {
        let leadership = self.0.raft.leadership();
        let now = leadership.borrow();
        let is_other = now.leader.is_some_and(|leader| leader.0 != self.0.settings.node);
        now.leader_client_address.clone().filter(|_| is_other)
    }
}

fn refuses_caller(status: &Status) -> bool {
    [Code::Unauthenticated, Code::PermissionDenied].contains(&status.code())
}
