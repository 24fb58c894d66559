//! Keeps the addresses in the membership equal to those in each node's settings.
//!
//! Only a node that responds at its registered Raft address is followed. One that appears elsewhere may be a clone of the
//! disk, so an operator registers it with `add-learner`.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::Reports;
use crate::raft::{NodeAddresses, NodeId, NodeStatus, RaftNode, RaftStatus};
use crate::replica::GroupMachine;

const CHANGE_LIMIT: Duration = Duration::from_secs(5);

/// A failing change blocks the changes of operators while it runs, so it is retried rarely.
const RETRY_PAUSE: Duration = Duration::from_secs(15);

/// Acts on each round of reports. There are none while another node leads.
pub(super) async fn follow(raft: &RaftNode<GroupMachine>, mut reports: watch::Receiver<Reports>) {
    let mut failed: BTreeMap<NodeId, Instant> = BTreeMap::new();

    while reports.changed().await.is_ok() {
        let status = raft.status();
        failed.retain(|_, at| at.elapsed() < RETRY_PAUSE);

        for known in &status.nodes {
            let node = known.node;
            let addresses = wanted(raft, &status, known, &reports.borrow());
            if addresses == known.addresses || failed.contains_key(&node) {
                continue;
            }

            match raft.readdress(node, addresses.clone(), CHANGE_LIMIT).await {
                Ok(()) => tracing::info!(%node, %addresses, "advertised addresses updated"),
                Err(error) => {
                    tracing::warn!(%node, %addresses, %error, "advertised addresses not updated");
                    failed.insert(node, Instant::now());
                }
            }
        }
    }
}

fn wanted(
    raft: &RaftNode<GroupMachine>,
    status: &RaftStatus,
    known: &NodeStatus,
    reports: &Reports,
) -> NodeAddresses {
    let mut addresses = known.addresses.clone();
    let Some(report) = reports.get(&known.node) else { return addresses };
    if status.nodes.len() == 1 {
        return raft.configured_addresses().clone();
    }

    // One address per round: a wrong Raft address must not hold up the client address. The leader cannot verify that others
    // reach its own Raft address, so the next leader updates that one.
    if let Some(client) = &report.advertised.client_address
        && *client != addresses.client_address
    {
        addresses.client_address.clone_from(client);
    } else if let Some(address) = &report.advertised.raft_address
        && known.node != status.node
    {
        addresses.raft_address.clone_from(address);
    }
    addresses
}
