//! The health of the coordinator nodes.

use std::collections::BTreeSet;

use tenure_proto::v1;

/// A node that has not responded to the Raft leader for this long is down.
const DOWN_AFTER_MS: u64 = 3_000;

/// The nodes that are down, according to the status of the Raft leader.
pub(crate) fn unreachable(status: &v1::ClusterStatusResponse) -> BTreeSet<u64> {
    status
        .nodes
        .iter()
        .filter(|node| {
            node.node != status.leader && node.acked_ago_ms.is_none_or(|ago| ago > DOWN_AFTER_MS)
        })
        .map(|node| node.node)
        .collect()
}
