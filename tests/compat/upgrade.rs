//! Real programs of earlier releases beside the working tree.

use tenure_core::level::NEWEST;
use tenure_harness::cluster::block_on;
use tenure_harness::tier::Tier;
use tenure_harness::wait::eventually;
use tenure_proto::v1::cluster_client::ClusterClient;
use tenure_proto::v1::ownership_client::OwnershipClient;
use tenure_proto::{error_of_status, v1};

use crate::nodes::Nodes;
use crate::release::{CURRENT, LAST, RELEASES, Release, UPGRADABLE, WITH_FORWARDED_CALLS, succeed};
use crate::workers::{PARTITION_COUNT, Workers};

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
    upgrade_under_load(UPGRADABLE[UPGRADABLE.len() - 1]);
}

#[test]
#[ignore = "full tier"]
fn rolling_upgrade_from_earlier_releases_loses_no_lease_and_no_commit() {
    UPGRADABLE.into_iter().filter(|(release, _)| *release != LAST).for_each(upgrade_under_load);
}

fn upgrade_under_load((release, level): (Release, u32)) {
    // Only an idle machine is certain to elect a leader within the default lease.
    let ttl_ms = if Tier::current() == Tier::Full { TTL_MS } else { LONG_TTL_MS };
    let mut nodes = Nodes::start(release, 3, &format!("{RAFT}digest_interval_ms = 500"));
    let mut workers = Workers::new(ttl_ms, RECORD_COUNT, 4);
    workers.start(&nodes, "released", release);
    workers.start(&nodes, "current", CURRENT);
    workers.wait_for_commits(&nodes, 10);

    for node in 1..=3 {
        assert_eq!(nodes.cluster().feature_level, level);
        nodes.stop(node);
        nodes.run(node, CURRENT, "existing");
        nodes.wait_for_health();

        // While the cluster is mixed, each version leads and hands partitions over.
        for (leader, owner) in [(node, "current"), (node % 3 + 1, "released")] {
            transfer_leadership(&nodes, leader);
            if leader > node {
                assert_follows(&nodes, node, release);
            }
            move_partition(&nodes, owner);
            workers.wait_for_commits(&nodes, 10);
            wait_for_equal_digests(&nodes);
        }
    }

    nodes.wait_for("the new level", || nodes.cluster().feature_level == NEWEST.0);
    succeed(&mut nodes.tenure(release, "describe offsets"));
    let lock_grants = workers.events(&nodes, "acquired locks");
    workers.audit(&nodes);
    assert_eq!(lock_grants.len(), 1, "the lock never moved");
}

#[test]
#[ignore = "full tier"]
fn consumers_and_commands_of_all_releases_share_groups_on_current_nodes() {
    // Each member needs a partition, including the current one.
    RELEASES.chunks(PARTITION_COUNT - 1).for_each(share_groups);
}

fn share_groups(releases: &[Release]) {
    let nodes = Nodes::start(CURRENT, 3, RAFT);
    let mut workers = Workers::new(TTL_MS, RECORD_COUNT, 4);
    for &release in releases.iter().chain([&CURRENT]) {
        workers.start(&nodes, release.0, release);
        workers.wait_for_commits(&nodes, 5);
    }

    let oldest = releases[0].0;
    let drain = format!("drain rows {oldest} -r test");
    let owns = || nodes.partitions("rows").iter().any(|partition| partition.member == oldest);
    for (leader, &release) in (1..=3).cycle().zip(releases) {
        transfer_leadership(&nodes, leader);
        for command in ["describe rows", "cluster", "lock job -- true", &drain] {
            nodes.retry(release, command);
        }
        nodes.wait_for("the drain", || !owns());
        nodes.retry(release, &format!("undrain rows {oldest} -r test"));
        nodes.wait_for("the end of the drain", owns);
    }

    workers.wait_for_commits(&nodes, 5);
    workers.audit(&nodes);
}

pub(crate) fn transfer_leadership(nodes: &Nodes, node: u64) {
    let mut transfer = nodes.tenure(CURRENT, &format!("cluster transfer --to {node} -r test"));
    nodes.wait_for("the transfer of leadership", || {
        transfer.output().unwrap();
        nodes.cluster().leader == node
    });
}

/// A follower forwards a call if the leader's release accepts that, and redirects the caller otherwise. Every release
/// responds to the follower's own queries.
fn assert_follows(nodes: &Nodes, follower: u64, leader: Release) {
    let address = format!("http://{}", nodes.addresses_of(follower).0);
    let mut cluster = block_on(ClusterClient::connect(address.clone())).unwrap();
    let mut code = || {
        let status = block_on(cluster.status(v1::ClusterStatusRequest { local: false }));
        status.err().map(|status| error_of_status(&status).code)
    };
    let expected = (!WITH_FORWARDED_CALLS.contains(&leader)).then_some("NOT_LEADER");
    eventually(&mut code, |code| code.as_deref() == expected);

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
