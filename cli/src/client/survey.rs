//! Queries every given and every advertised address: the leader's view alone misses what only a client can see.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::join_all;
use tenure_proto::error_of_status;
use tenure_proto::v1::{ClusterNode, ClusterStatusRequest, ClusterStatusResponse};

use crate::client::{Cluster, Nodes};
use crate::error::Failure;

/// A node that has not responded to the Raft leader for this long is down.
const DOWN_AFTER_MS: u64 = 3_000;

const RESPONSE_WAIT: Duration = Duration::from_secs(2);

const LOCAL: ClusterStatusRequest = ClusterStatusRequest { local: true };
const OF_LEADER: ClusterStatusRequest = ClusterStatusRequest { local: false };

pub(crate) struct Survey {
    /// The status of the Raft leader, or of another node if no leader responds.
    pub(crate) status: ClusterStatusResponse,
    /// The local status at each client address, or why there is none.
    pub(crate) responses: BTreeMap<String, Result<ClusterStatusResponse, String>>,
    /// This client reaches a cluster of several nodes only through other addresses, such as that of a load balancer.
    pub(crate) is_outside: bool,
}

impl Survey {
    pub(crate) async fn take(cluster: &Cluster) -> Result<Self, Failure> {
        let survey = Self::query_all(cluster).await?;
        let down = survey.down();
        let is_explained = |id: u64| down.contains(&id) || survey.own_status(id).is_some();
        if survey.is_outside || survey.status.nodes.iter().all(|node| is_explained(node.node)) {
            return Ok(survey);
        }

        // Until the leader misses it too, a node that has just stopped looks like a wrong advertised address.
        tokio::time::sleep(Duration::from_millis(DOWN_AFTER_MS)).await;
        Self::query_all(cluster).await
    }

    async fn query_all(cluster: &Cluster) -> Result<Self, Failure> {
        let status = cluster.read(Nodes::status, LOCAL).await?;
        let mut survey = Self { status, responses: BTreeMap::new(), is_outside: false };

        // The first node may not know all the others.
        for _ in 0..2 {
            survey.query_new_addresses(cluster).await;
            survey.choose_status();
        }

        survey.check_outside(cluster).await;
        Ok(survey)
    }

    async fn check_outside(&mut self, cluster: &Cluster) {
        let is_reached = |node: &ClusterNode| {
            self.responses.get(&node.client_address).is_some_and(Result::is_ok)
        };
        if self.status.nodes.len() < 2 || self.status.nodes.iter().any(is_reached) {
            return;
        }

        let is_follower = |own: &ClusterStatusResponse| own.leader != own.node;
        let follower = self.responses.iter().find(|(_, own)| own.as_ref().is_ok_and(is_follower));
        let Some((address, _)) = follower else {
            self.is_outside = !is_follower(&self.status);
            return;
        };

        // If a follower cannot reach the leader's address either, that address is wrong for every client.
        if let Ok(status) = query(cluster, address, OF_LEADER).await
            && !self.is_foreign(&status)
        {
            self.status = status;
            self.is_outside = true;
        }
    }

    async fn query_new_addresses(&mut self, cluster: &Cluster) {
        let advertised = self.status.nodes.iter().map(|node| &node.client_address);
        let mut addresses: BTreeSet<String> =
            advertised.chain(&cluster.addresses).cloned().collect();
        addresses.retain(|address| !self.responses.contains_key(address));

        let responses =
            join_all(addresses.iter().map(|address| query(cluster, address, LOCAL))).await;
        self.responses.extend(addresses.into_iter().zip(responses));
    }

    fn choose_status(&mut self) {
        let candidates = self.responses.values().flatten().filter(|other| !self.is_foreign(other));
        let best = candidates.chain([&self.status]).max_by_key(|status| {
            (status.leader == status.node, !status.nodes.is_empty(), status.term)
        });
        if let Some(best) = best {
            self.status = best.clone();
        }
    }

    /// Whether `other` comes from a different cluster, or from a different restore of this one.
    pub(crate) fn is_foreign(&self, other: &ClusterStatusResponse) -> bool {
        let own = &self.status;
        let ids = own.cluster_id.as_ref().zip(other.cluster_id.as_ref());
        let both_have_state = own.incarnation != 0 && other.incarnation != 0;

        own.cluster != other.cluster
            || ids.is_some_and(|(ours, theirs)| ours != theirs)
            || (both_have_state && own.incarnation != other.incarnation)
    }

    /// What a node of this cluster reports about itself, at whichever address.
    pub(crate) fn own_status(&self, node: u64) -> Option<&ClusterStatusResponse> {
        let mut all = self.responses.values().flatten().chain([&self.status]);
        all.find(|status| status.node == node && !self.is_foreign(status))
    }

    /// The own status of each node that responds.
    pub(crate) fn members(&self) -> impl Iterator<Item = &ClusterStatusResponse> {
        self.status.nodes.iter().filter_map(|node| self.own_status(node.node))
    }

    /// The nodes that do not respond to the Raft leader; without a leader, those that do not respond to this client.
    pub(crate) fn down(&self) -> BTreeSet<u64> {
        if self.status.leader == self.status.node {
            return unreachable(&self.status);
        }
        let ids = self.status.nodes.iter().map(|node| node.node);
        ids.filter(|node| self.own_status(*node).is_none()).collect()
    }

    pub(crate) fn last_backup_unix_ms(&self) -> Option<u64> {
        self.members().filter_map(|own| own.health.as_ref()?.last_backup_unix_ms).max()
    }
}

async fn query(
    cluster: &Cluster,
    address: &str,
    request: ClusterStatusRequest,
) -> Result<ClusterStatusResponse, String> {
    let call = async {
        let channel = cluster.client.connect(address, RESPONSE_WAIT).await?;
        match Nodes::new(channel).status(request).await {
            Ok(response) => Ok(response.into_inner()),
            Err(status) => Err(error_of_status(&status).message),
        }
    };

    let response = tokio::time::timeout(RESPONSE_WAIT, call).await;
    response.unwrap_or_else(|_elapsed| Err("timed out".to_owned()))
}

/// The nodes that are down, according to the status of the Raft leader.
fn unreachable(status: &ClusterStatusResponse) -> BTreeSet<u64> {
    status
        .nodes
        .iter()
        .filter(|node| {
            node.node != status.leader && node.acked_ago_ms.is_none_or(|ago| ago > DOWN_AFTER_MS)
        })
        .map(|node| node.node)
        .collect()
}
