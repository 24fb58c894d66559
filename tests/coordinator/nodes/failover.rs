//! A raft leader whose process is gone is replaced at once; one that lives stays.

use std::time::{Duration, Instant};

use tenure_harness::cluster::{Cluster, block_on};
use tenure_harness::figures::tell;
use tenure_harness::wait::{assert_elapsed, happens};
use tenure_proto::v1::DescribeClusterRequest;
use tenure_proto::v1::ownership_client::OwnershipClient;

use super::{beside_others, calm_settings, measuring};

const KILLS: usize = 3;

/// From the kill to another raft leader, in the middle of all kills.
const REPLACED_WITHIN: Duration = Duration::from_millis(300);

/// A node can appear level to the leader before it serves again.
fn restart(cluster: &mut Cluster, node: u64) {
    cluster.run(node);

    let address = format!("http://{}", cluster.client_address(node));
    let follows = || {
        let Ok(mut client) = block_on(OwnershipClient::connect(address.clone())) else {
            return false;
        };
        let known = block_on(client.describe_cluster(DescribeClusterRequest {}));
        known.is_ok_and(|known| ![0, node].contains(&known.into_inner().leader))
    };
    assert!(happens(follows), "{}", cluster.output());
}

/// Kills the raft leader; gives how long the others follow it.
fn replace(cluster: &mut Cluster) -> Duration {
    let old = cluster.raft_leader().0;
    let other = cluster.running().into_iter().find(|node| *node != old).unwrap();
    let address = format!("http://{}", cluster.client_address(other));
    let mut client = block_on(OwnershipClient::connect(address)).unwrap();
    let killed = Instant::now();
    cluster.kill(old);
    let is_replaced = || {
        let known = block_on(client.describe_cluster(DescribeClusterRequest {}));
        known.is_ok_and(|known| ![0, old].contains(&known.into_inner().leader))
    };
    assert!(happens(is_replaced), "{}", cluster.output());
    let after = killed.elapsed();

    restart(cluster, old);
    after
}

#[test]
fn killed_raft_leader_is_replaced_when_its_connections_close() {
    let _machine = measuring();
    let mut cluster = Cluster::start_with(3, &calm_settings());
    let mut after: Vec<Duration> = (0..KILLS)
        .map(|_| {
            cluster.wait_until_level();
            replace(&mut cluster)
        })
        .collect();
    tell(format_args!("replaced after {after:?}"));
    after.sort();
    assert_elapsed("the median failover", after[KILLS / 2], REPLACED_WITHIN);

    let mut lines = cluster.running().into_iter().flat_map(|node| cluster.node(node).lines());
    assert!(lines.any(|line| line.contains("is gone, it is replaced")), "{}", cluster.output());
}

#[test]
fn cut_connections_of_a_raft_leader_that_lives_cause_no_election() {
    let _machine = beside_others();
    let cluster = Cluster::start_proxied(3, &calm_settings());
    cluster.wait_until_level();
    let before = cluster.raft_leader();
    for _ in 0..3 {
        for node in cluster.running().into_iter().filter(|node| *node != before.0) {
            cluster.proxy(node).cut();
        }
        std::thread::sleep(Duration::from_millis(300));
    }
    let has_noticed = || cluster.output().contains("closed its connections, and lives");
    assert!(happens(has_noticed), "{}", cluster.output());
    cluster.wait_until_level();
    assert_eq!(cluster.raft_leader(), before, "{}", cluster.output());
}
