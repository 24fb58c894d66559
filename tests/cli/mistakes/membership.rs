//! Adding, promoting and removing the wrong node.

use std::fs;

use tenure_harness::process::Process;
use tenure_harness::wait::{TIMEOUT, until};

use crate::mistakes::nodes::{ThreeNodes, ends, eventually, exits, serve, until_serving};

#[test]
fn bootstrapped_node_is_refused_as_a_learner() {
    let nodes = ThreeNodes::start();
    let stranger = nodes.extra(4, "bootstrap");
    let _running = stranger.start();
    until("its cluster ID", || until_serving(&stranger.client).cluster_id.is_some());

    let message = exits(&mut nodes.command(&stranger.add_learner()), 1, "has bootstrapped");
    assert!(message.contains("start = \"join\""), "{message}");
    nodes.until_healthy();
    nodes.assert_intact();

    let both = format!("cluster -c {},{}", nodes.client_address(1), stranger.client);
    eventually(&mut nodes.command(&both), 4, "belongs to a different cluster");
}

#[test]
fn learner_that_bootstraps_after_it_was_added_stops_no_node() {
    let nodes = ThreeNodes::start();
    let stranger = nodes.extra(4, "bootstrap");
    eventually(&mut nodes.command(&stranger.add_learner()), 0, "");
    let _running = stranger.start();

    let was_refused =
        |node| nodes.node(node).lines().concat().contains("another cluster of the same name");
    until("a refused packet", || (1..=3).any(was_refused));
    nodes.until_problem("different_cluster", 4);
    nodes.assert_intact();
    until_serving(&stranger.client);

    nodes.change(&["remove", "4"]);
    nodes.until_healthy();
}

#[test]
fn voter_that_is_wiped_and_bootstrapped_alone_is_kept_apart_by_the_cluster_id() {
    // Both clusters have the same name and the same incarnation.
    let mut nodes = ThreeNodes::start_with("first_epoch = 1\n");
    nodes.kill(3);
    nodes.wipe(3);
    let settings = fs::read_to_string(nodes.file(3)).unwrap();
    fs::write(nodes.file(3), settings.split_once("[[peers]]").unwrap().0).unwrap();
    nodes.run(3);

    nodes.until_problem("different_cluster", 3);
    nodes.kill(3);
    nodes.assert_intact();
}

#[test]
fn learner_with_the_wrong_id_or_swapped_ports_is_refused() {
    let nodes = ThreeNodes::start();
    let learner = nodes.extra(4, "join");
    let _running = learner.start();
    let add = |node, raft: &str, client: &str| {
        nodes.command(&format!(
            "cluster add-learner {node} --raft-address {raft} --client-address {client} -r test"
        ))
    };

    exits(&mut add(5, &learner.raft, &learner.client), 1, "this is node 4");
    exits(&mut add(4, &learner.client, &learner.raft), 1, "does not serve Raft on that port");
    exits(nodes.command("cluster -c").arg(&learner.client), 5, "node 4 is waiting to join");
    assert_eq!(nodes.status().unwrap().nodes.len(), 3);
    nodes.assert_intact();
}

#[test]
fn promoting_a_lagging_learner_is_a_definite_refusal() {
    let nodes = ThreeNodes::start();
    let learner = nodes.extra(4, "join");
    let running = learner.start();
    eventually(&mut nodes.command(&learner.add_learner()), 0, "");
    running.pause();
    nodes.write();

    // Each refusal takes 1.25 s, so this timeout falls into an attempt.
    exits(
        &mut nodes.command("cluster promote 4 -r test --timeout-ms 4800"),
        1,
        "OVERLOADED: node 4 has the log up to",
    );

    running.resume();
    nodes.change(&["promote", "4"]);
    nodes.assert_intact();
}

#[test]
fn learner_that_loses_its_volume_receives_the_log_again() {
    let nodes = ThreeNodes::start();
    let learner = nodes.extra(4, "join");
    let mut running = learner.start();
    eventually(&mut nodes.command(&learner.add_learner()), 0, "");
    nodes.until_replicated();

    running.kill();
    fs::remove_dir_all(&learner.data_dir).unwrap();
    let _running = learner.start();
    nodes.write();

    nodes.until_replicated();
    nodes.assert_intact();
}

#[test]
fn only_a_committed_removal_retires_a_data_directory() {
    let mut nodes = ThreeNodes::start();
    nodes.kill(3);
    let mut third = Process::spawn("third", &mut serve(&nodes.file(3)));
    nodes.until_healthy();

    // Losing contact with the others is not a removal.
    nodes.kill(1);
    nodes.kill(2);
    until("the loss of the majority", || until_serving(&nodes.client_address(3)).no_majority);
    nodes.run(1);
    nodes.run(2);
    third.wait_for_line(|line| line.contains("is there again"), TIMEOUT).unwrap();

    nodes.change(&["remove", "3"]);
    ends(&mut third, 6, "cannot be reused");
    nodes.assert_intact();
}
