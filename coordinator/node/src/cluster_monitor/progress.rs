//! Measures replication lag in time. A count of entries cannot tell a busy cluster from a stalled node.

use std::collections::BTreeMap;

use tenure_model::Index;
use tokio::time::Instant;

use super::Reports;
use crate::raft::{NodeId, RaftStatus};

/// For each node, the end of the leader's log that it has to reach next, and since when.
#[derive(Default)]
pub(super) struct Progress(BTreeMap<NodeId, (Option<Index>, Instant)>);

impl Progress {
    pub(super) fn mark_behind(&mut self, reports: &mut Reports, status: &RaftStatus) {
        // A node that was down gets its full time to catch up.
        self.0.retain(|node, _| reports.contains_key(node));

        let now = Instant::now();
        for node in &status.nodes {
            let Some(report) = reports.get_mut(&node.node) else { continue };
            let (target, since) = self.0.entry(node.node).or_insert((status.last_log, now));
            if node.matched >= *target {
                (*target, *since) = (status.last_log, now);
            }
            report.behind_for = now - *since;
        }
    }
}
