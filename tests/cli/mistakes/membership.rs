//! Adding, promoting and removing the wrong node.

use std::fs;

use tenure_harness::process::Process;
use tenure_harness::wait::{TIMEOUT, until};

use crate::mistakes::site::{Site, ends, eventually, exits, serve, until_serving};

#[test]
fn bootstrapped_node_is_refused_as_a_learner() {
    let site = Site::start();
    let stranger = site.extra(4, "bootstrap");
    let _running = stranger.start();
    until("its cluster ID", || until_serving(&stranger.client).cluster_id.is_some());

    let message = exits(&mut site.command(&stranger.add_learner()), 1, "has bootstrapped");
    assert!(message.contains("start = \"join\""), "{message}");
    site.until_healthy();
    site.assert_intact();

    let both = format!("cluster -c {},{}", site.client_address(1), stranger.client);
    eventually(&mut site.command(&both), 4, "belongs to a different cluster");
}

#[test]
fn learner_that_bootstraps_after_it_was_added_stops_no_node() {
    let site = Site::start();
    let stranger = site.extra(4, "bootstrap");
    eventually(&mut site.command(&stranger.add_learner()), 0, "");
    let _running = stranger.start();

    let was_refused =
        |node| site.node(node).lines().concat().contains("another cluster of the same name");
    until("a refused packet", || (1..=3).any(was_refused));
    site.until_problem("different_cluster", 4);
    site.assert_intact();
    until_serving(&stranger.client);

    site.change(&["remove", "4"]);
    site.until_healthy();
}

#[test]
fn voter_that_is_wiped_and_bootstrapped_alone_is_kept_apart_by_the_cluster_id() {
    // Both clusters have the same name and the same incarnation.
    let mut site = Site::start_with("first_epoch = 1\n");
    site.kill(3);
    site.wipe(3);
    let settings = fs::read_to_string(site.file(3)).unwrap();
    fs::write(site.file(3), settings.split_once("[[peers]]").unwrap().0).unwrap();
    site.run(3);

    site.until_problem("different_cluster", 3);
    site.kill(3);
    site.assert_intact();
}

#[test]
fn learner_with_the_wrong_id_or_swapped_ports_is_refused() {
    let site = Site::start();
    let learner = site.extra(4, "join");
    let _running = learner.start();
    let add = |node, raft: &str, client: &str| {
        site.command(&format!(
            "cluster add-learner {node} --raft-address {raft} --client-address {client} -r test"
        ))
    };

    exits(&mut add(5, &learner.raft, &learner.client), 1, "this is node 4");
    exits(&mut add(4, &learner.client, &learner.raft), 1, "does not serve Raft on that port");
    exits(site.command("cluster -c").arg(&learner.client), 5, "node 4 is waiting to join");
    assert_eq!(site.status().unwrap().nodes.len(), 3);
    site.assert_intact();
}

#[test]
fn promoting_a_lagging_learner_is_a_definite_refusal() {
    let site = Site::start();
    let learner = site.extra(4, "join");
    let running = learner.start();
    eventually(&mut site.command(&learner.add_learner()), 0, "");
    running.pause();
    site.write();

    // Each refusal takes 1.25 s, so this timeout falls into an attempt.
    exits(
        &mut site.command("cluster promote 4 -r test --timeout-ms 4800"),
        1,
        "OVERLOADED: node 4 has the log up to",
    );

    running.resume();
    site.change(&["promote", "4"]);
    site.assert_intact();
}

#[test]
fn learner_that_loses_its_volume_receives_the_log_again() {
    let site = Site::start();
    let learner = site.extra(4, "join");
    let mut running = learner.start();
    eventually(&mut site.command(&learner.add_learner()), 0, "");
    site.until_replicated();

    running.kill();
    fs::remove_dir_all(&learner.data_dir).unwrap();
    let _running = learner.start();
    site.write();

    site.until_replicated();
    site.assert_intact();
}

#[test]
fn only_a_committed_removal_retires_a_data_directory() {
    let mut site = Site::start();
    site.kill(3);
    let mut third = Process::spawn("third", &mut serve(&site.file(3)));
    site.until_healthy();

    // Losing contact with the others is not a removal.
    site.kill(1);
    site.kill(2);
    until("the loss of the majority", || until_serving(&site.client_address(3)).no_majority);
    site.run(1);
    site.run(2);
    third.wait_for_line(|line| line.contains("is there again"), TIMEOUT).unwrap();

    site.change(&["remove", "3"]);
    ends(&mut third, 6, "cannot be reused");
    site.assert_intact();
}
