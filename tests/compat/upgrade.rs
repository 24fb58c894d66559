//! Real programs of the last release beside the working tree.

use tenure_core::level::NEWEST;
use tenure_harness::cluster::block_on;
use tenure_harness::tier::Tier;
use tenure_harness::wait::eventually;
use tenure_proto::v1;
use tenure_proto::v1::cluster_client::ClusterClient;
use tenure_proto::v1::ownership_client::OwnershipClient;

use crate::nodes::Nodes;
use crate::release::{CURRENT, LAST, LAST_LEVEL, succeed};
use crate::workers::Workers;

/// The default lease duration.
const TTL_MS: u64 = 10_000;
const LONG_TTL_MS: u64 = 600_000;
const RECORD_COUNT: u64 = 30_000;
/// Keeps the leader in office on a busy test machine.
pub(crate) const RAFT: &str =
    "[raft]\nelection_timeout_min_ms = 1000\nelection_timeout_max_ms = 2000\n";

#[test]
fn rolling_upgrade_from_the_last_release_loses_no_lease_and_no_commit() {
    let Some(()) = LAST.require_source() else { return };

    // Only an idle machine is certain to elect a leader within the default lease.
    let ttl_ms = if Tier::current() == Tier::Full { TTL_MS } else { LONG_TTL_MS };
    let mut nodes = Nodes::start(LAST, 3, &format!("{RAFT}digest_interval_ms = 500"));
    let mut workers = Workers::new(ttl_ms, RECORD_COUNT, 4);
    workers.start(&nodes, "released", LAST);
    workers.start(&nodes, "current", CURRENT);
    workers.wait_for_commits(&nodes, 10);

    for node in 1..=3 {
        assert_eq!(nodes.cluster().feature_level, LAST_LEVEL);
        nodes.stop(node);
        nodes.run(node, CURRENT, "existing");
        nodes.wait_for_health();

        // While the cluster is mixed, each version leads and hands partitions over.
        for (leader, owner) in [(node, "current"), (node % 3 + 1, "released")] {
            transfer_leadership(&nodes, leader);
            if leader > node {
                assert_follows(&nodes, node);
            }
            move_partition(&nodes, owner);
            workers.wait_for_commits(&nodes, 10);
            wait_for_equal_digests(&nodes);
        }
    }

    nodes.wait_for("the new level", || nodes.cluster().feature_level == NEWEST.0);
    succeed(&mut nodes.tenure(LAST, "describe offsets"));
    let lock_grants = workers.events(&nodes, "acquired locks");
    workers.audit(&nodes);
    assert_eq!(lock_grants.len(), 1, "the lock never moved");
}

#[test]
fn commands_of_the_last_release_work_on_current_nodes() {
    let Some(()) = LAST.require_source() else { return };
    let nodes = Nodes::start(CURRENT, 1, RAFT);
    let mut workers = Workers::new(LONG_TTL_MS, RECORD_COUNT, 4);
    workers.start(&nodes, "released", LAST);
    workers.start(&nodes, "current", CURRENT);
    let owns = || nodes.partitions("rows").iter().any(|partition| partition.member == "released");

    for command in ["describe rows", "cluster", "lock job -- true", "drain rows released -r test"] {
        nodes.retry(LAST, command);
    }
    nodes.wait_for("the drain", || !owns());
    nodes.retry(LAST, "undrain rows released -r test");
    nodes.wait_for("the end of the drain", owns);

    workers.wait_for_commits(&nodes, 5);
    workers.audit(&nodes);
}

fn transfer_leadership(nodes: &Nodes, node: u64) {
    let mut transfer = nodes.tenure(CURRENT, &format!("cluster transfer --to {node} -r test"));
    nodes.wait_for("the transfer of leadership", || {
        transfer.output().unwrap();
        nodes.cluster().leader == node
    });
}

/// A current follower forwards a call to the released leader, which also responds to the follower's own queries.
fn assert_follows(nodes: &Nodes, follower: u64) {
    let address = format!("http://{}", nodes.addresses_of(follower).0);
    let mut cluster = block_on(ClusterClient::connect(address.clone())).unwrap();
    let request = v1::ClusterStatusRequest { local: false };
    eventually(|| block_on(cluster.status(request)).err(), Option::is_none);

    let mut ownership = block_on(OwnershipClient::connect(address)).unwrap();
    nodes.wait_for("a lease, which only the leader knows", || {
        let request = v1::DescribeGroupRequest { group: "rows".to_owned() };
        let group = block_on(ownership.describe_group(request)).unwrap().into_inner();
        group.members.iter().any(|member| member.lease_remaining_ms.is_some())
    });
}

fn move_partition(nodes: &Nodes, owner: &str) {
    for group in ["rows", "offsets"] {
        if nodes.partitions(group)[0].member != owner {
            nodes.retry(CURRENT, &format!("move {group} orders/0 --to {owner} -r test"));
        }
        nodes.wait_for("the move", || nodes.partitions(group)[0].member == owner);
    }
}

/// Waits until every node has compared a state that includes all entries so far. A node that differs stops.
fn wait_for_equal_digests(nodes: &Nodes) {
    let applied = nodes.status(1).applied.max(nodes.status(2).applied);
    for node in 1..=3 {
        nodes.wait_for("equal digests", || nodes.status(node).digest_agreed >= applied);
    }
}
