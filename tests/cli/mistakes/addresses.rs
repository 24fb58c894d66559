//! Advertised addresses that are wrong or change.

use tenure_harness::cluster::Cluster;
use tenure_harness::process::Process;
use tenure_harness::wait::until;

use crate::mistakes::nodes::{ThreeNodes, eventually, free_address, serve, suggested, tenure};

fn advertise(nodes: &mut ThreeNodes, key: &str, old: &str, new: &str) {
    nodes.terminate(3);
    nodes.edit(3, &format!("{key} = \"{old}\""), &format!("{key} = \"{new}\""));
    nodes.run(3);
}

#[test]
fn wrong_client_address_is_named_and_fixed_in_the_settings() {
    let mut nodes = ThreeNodes::start();
    let (right, dead, neighbor) =
        (nodes.client_address(3), free_address(), nodes.client_address(2));

    advertise(&mut nodes, "client_address", &right, &dead);
    eventually(
        &mut nodes.command("cluster"),
        4,
        &format!("node 3 advertises {dead}, which does not respond"),
    );

    advertise(&mut nodes, "client_address", &dead, &neighbor);
    eventually(&mut nodes.command("cluster"), 4, "leads to node 2");

    advertise(&mut nodes, "client_address", &neighbor, &right);
    nodes.until_healthy();
    nodes.assert_intact();
}

#[test]
fn raft_address_follows_the_settings_only_if_the_node_responds_there() {
    let mut nodes = ThreeNodes::start();
    let registered = |nodes: &ThreeNodes| nodes.status().unwrap().nodes[2].raft_address.clone();
    let numeric = nodes.raft_address(3);
    let dead = free_address();
    let named = numeric.replace("127.0.0.1", "localhost");
    let lead_elsewhere = |nodes: &ThreeNodes| {
        if nodes.raft_leader().0 == 3 {
            nodes.change(&["transfer"]);
        }
    };

    advertise(&mut nodes, "raft_address", &numeric, &named);
    until("the new name", || {
        lead_elsewhere(&nodes);
        registered(&nodes) == named
    });

    advertise(&mut nodes, "raft_address", &named, &dead);
    until("the warning", || {
        lead_elsewhere(&nodes);
        (1..=2)
            .any(|node| nodes.node(node).lines().concat().contains(&format!("not found at {dead}")))
    });
    assert_eq!(registered(&nodes), named);
    nodes.assert_intact();
}

#[test]
fn node_on_a_new_raft_port_is_named_with_the_command_that_registers_it() {
    let mut nodes = ThreeNodes::start();
    nodes.terminate(3);
    nodes.write();
    nodes.edit(3, &nodes.raft_address(3), &free_address());
    nodes.run(3);

    let problem = nodes.until_problem("raft_unreachable", 3);
    eventually(&mut nodes.command(suggested(&problem)), 0, "");
    nodes.until_healthy();
    nodes.assert_intact();
}

#[test]
fn single_node_advertises_its_new_ports() {
    let mut cluster = Cluster::start(1);
    cluster.terminate(1);
    let client = free_address();
    let raft = free_address();
    let settings = std::fs::read_to_string(cluster.file(1)).unwrap();
    std::fs::write(cluster.file(1), settings.split_once("[[peers]]").unwrap().0).unwrap();

    let mut command = serve(&cluster.file(1));
    let _node = Process::spawn("node", command.args(["--listen", &client, "--raft-listen", &raft]));
    eventually(tenure("cluster -c").arg(&client), 0, &raft);
}

#[test]
fn addresses_that_neither_the_client_nor_a_follower_reaches_are_a_problem() {
    let mut nodes = ThreeNodes::start();
    for node in 1..=3 {
        let right = format!("client_address = \"{}\"", nodes.client_address(node));
        nodes.kill(node);
        nodes.edit(node, &right, &format!("client_address = \"{}\"", free_address()));
    }
    (1..=3).for_each(|node| nodes.run(node));

    for node in 1..=3 {
        eventually(&mut nodes.command("cluster"), 4, &format!("node {node} advertises"));
    }
}
