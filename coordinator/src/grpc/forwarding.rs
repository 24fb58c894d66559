//! Forwards questions to the raft leader, which alone hears the members.

use std::future::Future;
use std::time::Duration;

use tenure_proto::v1::ownership_client::OwnershipClient;
use tokio::time::timeout;
use tonic::metadata::MetadataValue;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Response, Status};

use super::Services;
use crate::net::Dial;

/// Metadata key of a question that another node has forwarded. Who gets it answers by itself: no question goes round
/// while nodes disagree on who leads.
const FORWARDED: &str = "tenure-forwarded";

/// How long the raft leader may take, connection included. After that a node answers from its own state.
const ANSWER_WAIT: Duration = Duration::from_secs(1);

impl Services {
    /// The raft leader's answer. Nothing where this node leads, where another node asks, and where the raft leader is not
    /// known, refuses, or does not answer in time.
    pub(super) async fn ask_leader<Q, A, F>(
        &self,
        request: &Request<Q>,
        ask: impl FnOnce(OwnershipClient<Channel>, Request<Q>) -> F,
    ) -> Option<Response<A>>
    where
        Q: Clone,
        F: Future<Output = Result<Response<A>, Status>>,
    {
        if request.metadata().contains_key(FORWARDED) {
            return None;
        }
        let address = self.other_leader()?;
        let mut question = Request::new(request.get_ref().clone());
        question.metadata_mut().insert(FORWARDED, MetadataValue::from_static("1"));
        question.set_timeout(ANSWER_WAIT);
        // The answer may be as large as the one that this node would give.
        let client =
            OwnershipClient::new(self.channel(&address)?).max_decoding_message_size(usize::MAX);
        match timeout(ANSWER_WAIT, ask(client, question)).await {
            Ok(Ok(answer)) => return Some(Response::new(answer.into_inner())),
            Ok(Err(status)) => {
                tracing::debug!(address, reason = status.message(), "raft leader does not respond");
            }
            Err(_elapsed) => tracing::debug!(address, "raft leader does not respond in time"),
        }
        None
    }

    /// Client address of the raft leader, if that is another node.
    fn other_leader(&self) -> Option<String> {
        let leadership = self.0.raft.leadership();
        let now = leadership.borrow();
        let is_other = now.leader.is_some_and(|leader| leader.0 != self.0.settings.node);
        now.leader_client_address.clone().filter(|_| is_other)
    }

    /// A new connection for each question: they are rare, and one that was kept could be dead without a sign of it.
    pub(crate) fn channel(&self, address: &str) -> Option<Channel> {
        Self::channel_through(address, self.0.dial.as_ref())
    }

    pub(crate) fn channel_through(address: &str, dial: Option<&Dial>) -> Option<Channel> {
        let endpoint = Endpoint::from_shared(format!("http://{address}")).ok()?;
        let endpoint = endpoint.connect_timeout(ANSWER_WAIT).tcp_nodelay(true);
        Some(match dial {
            None => endpoint.connect_lazy(),
            Some(dial) => dial(endpoint),
        })
    }
}
