//! Queries that a follower can answer from its own state, and for which the Raft leader also knows the heartbeats.

use std::future::Future;
use std::time::Duration;

use tenure_proto::v1::ownership_client::OwnershipClient;
use tokio::time::timeout;
use tonic::metadata::MetadataValue;
use tonic::{Code, Request, Response, Status};

use super::relay::{ACCEPTED, Relay, is_rejected};
use crate::access::Call;
use crate::grpc::Services;

/// Metadata key of a query that a node makes in its own name. The receiver answers it, so that no query goes round while
/// nodes disagree on the leader.
const FORWARDED: &str = "tenure-forwarded";

/// How long the raft leader may take, connection included. After that a node answers from its own state.
const ANSWER_WAIT: Duration = Duration::from_secs(1);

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
        let Some(relay) = self.relay(&address, call) else { return Ok(None) };

        let send = |relay| {
            let mut query = Request::new(request.get_ref().clone());
            query.metadata_mut().insert(FORWARDED, MetadataValue::from_static("1"));
            query.set_timeout(ANSWER_WAIT);
            // The answer may be as large as the one that this node would give.
            ask(OwnershipClient::new(relay).max_decoding_message_size(usize::MAX), query)
        };
        let asked = async {
            match send(relay).await {
                // A leader of release 0.1.4 answers this node, which has authorized the caller.
                Err(status) if is_rejected(&status) => match self.own_relay(&address) {
                    Some(relay) => Ok(send(relay).await.ok()),
                    None => Ok(None),
                },
                Err(mut status) if refuses_caller(&status) => {
                    status.metadata_mut().remove(ACCEPTED);
                    Err(status)
                }
                outcome => Ok(outcome.ok()),
            }
        };

        let response = timeout(ANSWER_WAIT, asked).await.unwrap_or(Ok(None))?;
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
