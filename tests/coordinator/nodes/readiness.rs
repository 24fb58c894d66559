//! `/ready` of a restarted node, on which a rollout decides to stop the next voter.

use std::io::{self, Write as _};
use std::net::TcpStream;

use tenure_harness::cluster::Cluster;
use tenure_harness::proxy::Direction;
use tenure_harness::wait::{TIMEOUT, eventually, until};

use super::{beside_others, calm_settings};

#[test]
fn restarted_node_is_not_ready_until_the_leader_reaches_it() {
    let _machine = beside_others();
    let mut cluster = Cluster::start_proxied(3, &calm_settings());
    let follower = ready_follower(&cluster);

    // As with a stale DNS record, the node reaches the others but they do not reach it.
    cluster.kill(follower);
    cluster.proxy(follower).hold(Direction::ToServer);
    restart(&mut cluster, follower);
    assert_behind(&cluster, follower);

    cluster.proxy(follower).release();
    wait_until_ready(&cluster, follower);
}

#[test]
fn restarted_node_that_receives_heartbeats_is_not_ready_until_it_has_the_missing_entries() {
    let _machine = beside_others();
    let mut cluster = Cluster::start_with(3, &calm_settings());
    let follower = ready_follower(&cluster);

    // No disk has this reserve, so the node will accept heartbeats and refuse entries.
    let limits = "[limits]\ndisk_reserve_mib = 80000000";
    cluster.set_settings(&format!("{}\n{limits}\n", calm_settings()));
    cluster.kill(follower);
    cluster.change(&["settings", "stalled_after_ms=60000"]);
    until("the leader misses the node", || is_unreachable(&cluster, follower) == Some(true));

    restart(&mut cluster, follower);
    until("the leader reaches the node", || is_unreachable(&cluster, follower) == Some(false));
    assert_behind(&cluster, follower);

    cluster.set_settings(&calm_settings());
    cluster.kill(follower);
    restart(&mut cluster, follower);
    wait_until_ready(&cluster, follower);
}

fn ready_follower(cluster: &Cluster) -> u64 {
    for node in cluster.running() {
        wait_until_ready(cluster, node);
    }
    cluster.raft_leader().0 % 3 + 1
}

fn restart(cluster: &mut Cluster, node: u64) {
    cluster.run(node);
    cluster.node(node).wait_for_line(|line| line.contains("node started"), TIMEOUT).unwrap();
}

fn is_unreachable(cluster: &Cluster, node: u64) -> Option<bool> {
    cluster.status().ok()?.nodes.iter().find(|known| known.node == node)?.unreachable
}

fn assert_behind(cluster: &Cluster, node: u64) {
    let response = readiness(cluster, node);
    assert!(response.contains(" 503 "), "{response}");
}

fn wait_until_ready(cluster: &Cluster, node: u64) {
    eventually(|| readiness(cluster, node), |response| response.contains(" 200 "));
}

fn readiness(cluster: &Cluster, node: u64) -> String {
    let request = || {
        let mut stream = TcpStream::connect(cluster.client_address(node))?;
        stream.write_all(b"GET /ready HTTP/1.0\r\nhost: localhost\r\n\r\n")?;
        io::read_to_string(stream)
    };
    request().unwrap_or_default()
}
