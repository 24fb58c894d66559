//! The verdict on the nodes, which `tenure cluster`, `tenure why`, the web UI and the metrics all show.
//!
//! `docs/reference/nodes.md` lists the kinds.

use std::collections::BTreeMap;

use tenure_core::level::OLDEST_SERVED;
use tenure_proto::v1::{ClusterNode, ClusterStatusResponse, Disk, NodeHealth, NodeProblem};

use crate::feature_level::REMEDY;

/// How long a node may lack an entry, or wait for its disk.
const STALLED_AFTER_MS: u64 = 5_000;

/// How long a node is reported after its log went backwards.
const REVERSION_SHOWN_MS: u64 = 3_600_000;

/// The problems in the `status` of the Raft leader and in what each node reports as its own `health`.
#[must_use]
pub fn node_problems(
    status: &ClusterStatusResponse,
    health: &BTreeMap<u64, NodeHealth>,
) -> Vec<NodeProblem> {
    let mut found = Findings { status, health, problems: Vec::new() };
    found.check_epochs();
    for node in &status.nodes {
        found.check_health(node);
        found.check_report(node);
    }
    found.check_same_access();
    found.problems
}

struct Findings<'a> {
    status: &'a ClusterStatusResponse,
    health: &'a BTreeMap<u64, NodeHealth>,
    problems: Vec<NodeProblem>,
}

impl Findings<'_> {
    fn add(&mut self, kind: &str, node: u64, message: String, next: &str) {
        self.problems.push(NodeProblem {
            kind: kind.to_owned(),
            node,
            message,
            next: next.to_owned(),
        });
    }

    fn check_epochs(&mut self) {
        let ClusterStatusResponse { node, epoch_seen, epoch_counter, .. } = *self.status;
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
        for (node, health) in self.health {
            if let Some(digest) = health.access_digest {
                nodes_by_digest.entry(digest).or_default().push(*node);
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
        let Some(health) = self.health.get(&id) else {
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

        if let Some(level) = node.supported_level.filter(|level| *level < OLDEST_SERVED.0) {
            self.add(
                "version_too_old",
                id,
                format!(
                    "node {id} supports feature level {level}, and a Raft leader of this version serves no requests below \
                     level {OLDEST_SERVED}"
                ),
                REMEDY,
            );
        }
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
}

/// A length in its two largest units, cut.
#[must_use]
pub fn length(ms: u64) -> String {
    let seconds = ms / 1_000;
    match (seconds / 86_400, seconds / 3_600 % 24, seconds / 60 % 60, seconds % 60) {
        (0, 0, 0, seconds) => format!("{seconds} s"),
        (0, 0, minutes, seconds) => format!("{minutes} min {seconds} s"),
        (0, hours, minutes, _) => format!("{hours} h {minutes} min"),
        (days, hours, _, _) => format!("{days} d {hours} h"),
    }
}
