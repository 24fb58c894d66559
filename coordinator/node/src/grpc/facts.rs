//! What the page and the metrics ask of a node: answered from what it has, without asking another one.

use tenure_proto::v1;

use super::Services;
use super::metrics::Metrics;
use crate::net::host_of;
use crate::raft::NodeId;
use crate::views::describe;
use crate::views::heard::heard;

impl Services {
    pub(crate) fn metrics(&self) -> &Metrics {
        &self.0.metrics
    }

    /// Whether what this node knows is what the cluster knows.
    pub(crate) fn hears_a_majority(&self) -> bool {
        *self.0.raft.has_majority().borrow()
    }

    /// Whether the Raft leader reaches this node, and it lacks no older entry.
    pub(crate) fn is_caught_up(&self) -> bool {
        self.0.raft.is_caught_up()
    }

    /// The host names under which this node responds to HTTP requests.
    pub(crate) fn http_hosts(&self) -> Vec<String> {
        let me = NodeId(self.0.settings.node);
        let status = self.0.raft.status();
        let own = status.nodes.iter().find(|node| node.node == me);

        let mut hosts = self.0.settings.http_hosts.clone();
        hosts.extend(own.map(|node| host_of(&node.addresses.client_address).to_owned()));
        hosts
    }

    pub(crate) fn disk_free_bytes(&self) -> Option<u64> {
        let disk = rustix::fs::statvfs(&self.0.settings.data_dir).ok()?;
        Some(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    pub(crate) async fn groups(&self) -> Vec<v1::GroupSummary> {
        let statuses = self.statuses(None).await;
        let listed = self.look(move |state| {
            describe::list_groups(state, heard(state, statuses.as_ref())).groups
        });
        // Said in the log where it failed.
        listed.await.unwrap_or_default()
    }
}
