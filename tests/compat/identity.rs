//! A cluster of a release without cluster IDs is upgraded through a stop, and then proves its identity like a new one.

use std::process::Command;

use tenure_harness::process::Process;
use tenure_harness::wait::TIMEOUT;

use crate::nodes::Nodes;
use crate::release::{CURRENT, SECOND, fail, read_tree, succeed, write_tree};

#[test]
#[ignore = "full tier"]
fn upgraded_cluster_gets_an_id_and_detects_strangers_copies_and_restores() {
    let mut nodes = Nodes::start(SECOND, 3, "");
    nodes.wait_for("their state", || (1..=3).all(|node| nodes.status(node).incarnation > 0));
    assert_eq!(nodes.status(1).cluster_id, None);

    (1..=3).for_each(|node| nodes.stop(node));
    (1..=3).for_each(|node| nodes.run(node, CURRENT, "existing"));
    nodes.wait_for_health();
    nodes
        .wait_for("the cluster ID", || (1..=3).all(|node| nodes.status(node).cluster_id.is_some()));
    let id = nodes.status(1).cluster_id;

    // A cluster of the same name, with a higher incarnation and no ID.
    let strangers = Nodes::start(SECOND, 4, "");
    strangers.wait_for("its state", || strangers.status(4).incarnation > 0);
    let (client, raft) = strangers.addresses_of(4);
    let add =
        format!("cluster add-learner 4 --raft-address {raft} --client-address {client} -r test");
    let refusal = fail(&mut nodes.tenure(CURRENT, &add));
    assert!(refusal.contains("another cluster of the same name"), "{refusal}");
    nodes.wait_for_health();
    drop(strangers);

    (1..=3).for_each(|node| nodes.kill(node));
    write_tree(&nodes.path("copy"), read_tree(&nodes.path("node-3")));
    assert_eq!(
        exit_code(nodes.tenure(CURRENT, "serve --config node-3.toml --data-dir copy")),
        Some(9)
    );

    succeed(&mut nodes.tenure(CURRENT, "cluster recover --config node-1.toml"));
    nodes.run(1, CURRENT, "existing");
    assert_eq!(nodes.status(1).cluster_id, id);
    assert_eq!(exit_code(nodes.tenure(CURRENT, "serve --config node-2.toml")), Some(7));
}

#[test]
#[ignore = "full tier"]
fn recovery_of_released_data_retires_old_nodes_of_both_versions() {
    let mut nodes = Nodes::start(SECOND, 3, "");
    nodes.wait_for("their state", || (1..=3).all(|node| nodes.status(node).incarnation > 0));
    (1..=3).for_each(|node| nodes.stop(node));

    succeed(&mut nodes.tenure(CURRENT, "cluster recover --config node-1.toml"));
    nodes.run(1, CURRENT, "existing");

    assert_eq!(exit_code(nodes.tenure(CURRENT, "serve --config node-2.toml")), Some(7));
    assert_eq!(exit_code(nodes.tenure(SECOND, "serve --config node-3.toml")), Some(7));
}

fn exit_code(mut command: Command) -> Option<i32> {
    Process::spawn("node", &mut command).wait(TIMEOUT)?.code()
}
