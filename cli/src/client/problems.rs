//! What makes a cluster unhealthy. `docs/reference/nodes.md` lists the kinds.

use std::collections::{BTreeMap, BTreeSet};

use serde::Serialize;
use tenure_proto::v1::{ClusterNode, ClusterStatusResponse, Disk};

use super::survey::Survey;
use crate::render::length;

/// How long a node may lack an entry, or wait for its disk.
const STALLED_AFTER_MS: u64 = 5_000;

/// How long a node is reported after its log went backwards.
const REVERSION_SHOWN_MS: u64 = 3_600_000;

#[derive(Debug, Serialize)]
pub(crate) struct Problem {
    /// Stable, for scripts.
    kind: &'static str,
    node: u64,
    pub(crate) message: String,
    pub(crate) next: String,
}

pub(crate) fn find(survey: &Survey, down: &BTreeSet<u64>) -> Vec<Problem> {
    let mut found = Findings { survey, problems: Vec::new() };
    found.check_one_cluster();
    found.check_epochs();

    for node in &survey.status.nodes {
        found.check_health(node);
        found.check_report(node);
        if down.contains(&node.node) {
            found.explain_down(node);
        } else {
            found.check_client_address(node);
        }
    }
    found.check_same_access();
    found.problems
}

struct Findings<'a> {
    survey: &'a Survey,
    problems: Vec<Problem>,
}

impl Findings<'_> {
    fn add(&mut self, kind: &'static str, node: u64, message: String, next: &str) {
        self.problems.push(Problem { kind, node, message, next: next.to_owned() });
    }

    fn check_one_cluster(&mut self) {
        let survey = self.survey;
        for (address, response) in &survey.responses {
            if let Ok(other) = response
                && survey.is_foreign(other)
            {
                let (theirs, ours) = (identity(other), identity(&survey.status));
                self.add(
                    "different_cluster",
                    other.node,
                    format!("{address} belongs to a different cluster: it is {theirs}, and this status is from {ours}"),
                    "both can grant the same partition: compare them with `tenure groups -c ADDRESS`, then correct the \
                     address, or stop the unwanted cluster and keep its data",
                );
            }
        }
    }

    fn check_epochs(&mut self) {
        let ClusterStatusResponse { node, epoch_seen, epoch_counter, .. } = self.survey.status;
        if epoch_seen > 0 {
            self.add(
                "epoch_regression",
                node,
                format!(
                    "EPOCH ABOVE THE COUNTER: a sink has seen e{epoch_seen}, but this cluster has granted none above \
                     e{epoch_counter}, so it has lost history"
                ),
                &format!("`tenure raise-epoch-floor {epoch_seen} --reason TEXT`"),
            );
        }
    }

    /// Reports the nodes whose access rules differ from the most common ones.
    fn check_same_access(&mut self) {
        let mut nodes_by_digest = BTreeMap::<u64, Vec<u64>>::new();
        for status in self.survey.members() {
            if let Some(digest) = status.health.as_ref().and_then(|health| health.access_digest) {
                nodes_by_digest.entry(digest).or_default().push(status.node);
            }
        }

        let mut groups = Vec::from_iter(nodes_by_digest.into_values());
        groups.sort_by_key(Vec::len);
        let Some(common) = groups.pop() else { return };
        for id in groups.concat() {
            self.add(
                "access_differs",
                id,
                format!("the access rules of node {id} differ from those of node {}", common[0]),
                "copy the current access file to every node: until then, a revoked client can use a node that lacks it",
            );
        }
    }

    /// Checks what the node reports about itself.
    fn check_health(&mut self, node: &ClusterNode) {
        let id = node.node;
        let Some(health) = self.survey.own_status(id).and_then(|own| own.health.as_ref()) else {
            return;
        };

        if health.disk_wait_ms > STALLED_AFTER_MS {
            self.add(
                "disk_hung",
                id,
                format!(
                    "the disk of node {id} has not completed a write for {}",
                    length(health.disk_wait_ms)
                ),
                "check its volume and kernel log; the node resumes when the write completes",
            );
        }
        for error in &health.access_errors {
            let error = error.split_whitespace().collect::<Vec<_>>().join(" ");
            self.add(
                "access_rejected",
                id,
                format!("node {id} rejected {error}"),
                "fix the file; the node reloads it within a second",
            );
        }
    }

    /// Checks what the Raft leader reports about the node.
    fn check_report(&mut self, node: &ClusterNode) {
        let id = node.node;

        if matches!(node.disk(), Disk::Reserve | Disk::Full) {
            self.add(
                "disk_full",
                id,
                format!("DISK FULL: node {id} has less free space than limits.disk_reserve_mib"),
                "enlarge the volume, or free space outside the data directory; the node resumes automatically",
            );
        }
        if node.behind_for_ms() > STALLED_AFTER_MS {
            let (lag, duration) = (node.lag(), length(node.behind_for_ms()));
            self.add(
                "not_catching_up",
                id,
                format!("node {id} is not catching up: it is {lag} entries and {duration} behind"),
                "check its log, disk and network, and do not restart another node meanwhile",
            );
        }
        if let Some(ago_ms) = node.log_reverted_ago_ms.filter(|ago| *ago < REVERSION_SHOWN_MS) {
            self.add(
                "log_reverted",
                id,
                format!("node {id} lost entries that it had acknowledged, {} ago", length(ago_ms)),
                "the leader sends them again; find the restored volume, the second copy of its data directory or the \
                 disk that ignores fsync, because a second such loss can lose data",
            );
        }
        if let Some(skew_ms) = node.clock_skew_ms {
            let direction = if skew_ms > 0 { "ahead of" } else { "behind" };
            self.add(
                "clock_skew",
                id,
                format!("the clock of node {id} is {} {direction} the others", length(skew_ms.unsigned_abs())),
                "fix its time synchronization; history times and certificates depend on it, leases do not",
            );
        }
    }

    fn check_client_address(&mut self, node: &ClusterNode) {
        let (id, address) = (node.node, &node.client_address);
        let fault = match self.survey.responses.get(address) {
            Some(Err(error)) => format!("does not respond: {error}"),
            Some(Ok(other)) if other.node != id => format!("leads to node {}", other.node),
            Some(Ok(_)) | None => return,
        };

        self.add(
            "advertised_address",
            id,
            format!("node {id} advertises {address}, which {fault}"),
            "clients are redirected there: make it reachable, or correct client_advertised or [[peers]] and restart the node",
        );
    }

    fn explain_down(&mut self, node: &ClusterNode) {
        let ClusterNode { node: id, raft_address, client_address, .. } = node;
        let Some(own) = self.survey.own_status(*id) else {
            return self.add(
                "down",
                *id,
                format!("node {id} does not respond at its advertised address {client_address}"),
                "check that it is running and reachable there; its log names the cause of an exit",
            );
        };

        let configured = own.health.as_ref().map(|health| &health.configured_raft_address);
        let next = match configured.filter(|configured| *configured != raft_address) {
            Some(moved) => format!(
                "if it has moved, run `tenure cluster add-learner {id} --raft-address {} --client-address {} --reason moved`",
                shlex::try_quote(moved).unwrap_or_default(),
                shlex::try_quote(client_address).unwrap_or_default(),
            ),
            None => "check its log, and the network and certificates between the nodes".to_owned(),
        };
        let message =
            format!("node {id} is running, but does not respond to the leader at {raft_address}");
        self.add("raft_unreachable", *id, message, &next);
    }
}

fn identity(status: &ClusterStatusResponse) -> String {
    let ClusterStatusResponse { node, cluster, incarnation, .. } = status;
    let id = status.cluster_id.as_deref().unwrap_or("none");
    format!("node {node} of {cluster} (ID {id}, incarnation {incarnation})")
}
