//! What only a node itself knows about its health, on the way to the Raft leader.

use std::time::{Duration, UNIX_EPOCH};

use tenure_proto::raft::NodeCondition;
use tenure_proto::v1;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::access::Access;
use crate::clock::millis;
use crate::node_problems::length;
use crate::raft::RaftNode;
use crate::replica::GroupMachine;

const INTERVAL: Duration = Duration::from_secs(1);

/// How long before its end a certificate is reported.
const EXPIRY_WARNING_MS: u64 = 14 * 86_400_000;

/// Keeps the condition in this node's reports current, until `closing` is set.
pub(crate) async fn publish(
    raft: RaftNode<GroupMachine>,
    access: Access,
    mut closing: watch::Receiver<bool>,
) {
    loop {
        let expires = access.expires_at().and_then(|end| end.duration_since(UNIX_EPOCH).ok());
        let condition = NodeCondition {
            disk_wait_ms: millis(raft.disk_wait()),
            access_error_count: access.error_count().try_into().unwrap_or(u32::MAX),
            access_digest: access.digest(),
            certificate_expires_unix_ms: expires.map(millis),
        };
        raft.with_machine(|machine| machine.set_condition(condition));

        if timeout(INTERVAL, closing.wait_for(|closing| *closing)).await.is_ok() {
            return;
        }
    }
}

/// The errors themselves quote the node's files, so they stay there.
pub(crate) fn health(condition: NodeCondition) -> v1::NodeHealth {
    let error = || "its access or TLS files: see the node's log".to_owned();
    v1::NodeHealth {
        disk_wait_ms: condition.disk_wait_ms,
        access_errors: Vec::from_iter((condition.access_error_count > 0).then(error)),
        access_digest: condition.access_digest,
        ..v1::NodeHealth::default()
    }
}

pub(crate) fn expiring_certificate(
    node: u64,
    condition: NodeCondition,
    now_unix_ms: u64,
) -> Option<v1::NodeProblem> {
    let left_ms = condition.certificate_expires_unix_ms?.saturating_sub(now_unix_ms);
    (left_ms < EXPIRY_WARNING_MS).then(|| v1::NodeProblem {
        kind: "certificate_expiring".to_owned(),
        node,
        message: format!("the certificate of node {node} expires in {}", length(left_ms)),
        next: "renew it with `tenure certs node`; the node reloads it automatically".to_owned(),
    })
}
