//! Restoring twice, or beside a cluster that still works.

use std::fs::File;
use std::process::Command;
use std::time::Duration;

use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::wait::{TIMEOUT, until};

use crate::mistakes::nodes::{ThreeNodes, ends, eventually, exits, serve, shell, until_serving};

/// A backup, and three stopped nodes whose data is in `old-ID`.
fn after_disaster() -> ThreeNodes {
    let mut nodes = ThreeNodes::start();
    eventually(&mut nodes.command("cluster backup backup"), 0, "");
    for node in 1..=3 {
        nodes.kill(node);
        shell(nodes.folder(), &format!("mv node-{node} old-{node}"));
    }
    nodes
}

fn restore(nodes: &ThreeNodes, node: u64) -> Command {
    nodes.command(&format!("cluster restore backup --config node-{node}.toml"))
}

#[test]
fn second_restore_is_refused_and_the_node_joins_instead() {
    let mut nodes = after_disaster();
    exits(&mut restore(&nodes, 1), 0, "do not restore on them");
    nodes.run(1);
    let restored = until_serving(&nodes.client_address(1));

    exits(&mut restore(&nodes, 2), 1, "restore on one node only");
    let recover = "cluster recover --config node-3.toml --data-dir old-3";
    exits(&mut nodes.command(recover), 1, "restore on one node only");

    nodes.join(2, 2);
    let raft = nodes.raft_address(2);
    let client = nodes.client_address(2);
    nodes.change(&["add-learner", "2", "--raft-address", &raft, "--client-address", &client]);
    nodes.change(&["promote", "2"]);
    assert_eq!(until_serving(&client).cluster_id, restored.cluster_id);
    nodes.until_healthy();
}

#[test]
fn of_restores_on_every_node_before_any_start_only_one_serves() {
    let nodes = after_disaster();
    for node in 1..=3 {
        exits(&mut restore(&nodes, node), 0, "");
    }

    let mut processes = [3, 2, 1].map(|node| Process::spawn("node", &mut serve(&nodes.file(node))));
    let mut serving = 0;
    for node in &mut processes {
        match node.wait_for_line(|line| line.contains("serving clients"), TIMEOUT) {
            Ok(_) => serving += 1,
            Err(_) => drop(ends(node, 9, "keep this data directory")),
        }
    }
    assert_eq!(serving, 1);
}

#[test]
fn old_node_is_retired_by_the_restore_and_told_to_keep_its_data() {
    let mut nodes = after_disaster();
    exits(&mut restore(&nodes, 1), 0, "");
    nodes.run(1);

    let old = "serve --config node-2.toml --data-dir old-2";
    exits(&mut nodes.command(old), 7, "keep its data directory");
    nodes.until_healthy();
}

#[test]
fn restore_beside_a_healthy_cluster_is_refused() {
    let mut nodes = ThreeNodes::start();
    eventually(&mut nodes.command("cluster backup backup"), 0, "");
    nodes.kill(3);

    exits(&mut restore(&nodes, 3), 1, "keep it, since it may be newer");
    exits(restore(&nodes, 3).args(["--data-dir", "new"]), 1, "a majority of its voters");
    nodes.run(3);
    nodes.assert_intact();
}

#[test]
fn node_from_a_restore_drill_is_refused_as_a_learner_and_retires_no_voter() {
    let mut nodes = after_disaster();
    let drill = nodes.extra(4, "existing");
    exits(nodes.command("cluster restore backup --config").arg(&drill.file), 0, "");
    for node in 1..=3 {
        shell(nodes.folder(), &format!("mv old-{node} node-{node}"));
        nodes.run(node);
    }
    nodes.until_healthy();
    let _running = drill.start();

    exits(&mut nodes.command(&drill.add_learner()), 1, "was restored from this cluster's data");
    let raft = nodes.raft_address(1);
    let client = nodes.client_address(1);
    let reverse =
        format!("cluster add-learner 1 --raft-address {raft} --client-address {client} -r test -c");
    exits(nodes.command(&reverse).arg(&drill.client), 1, "from before this cluster was restored");
    nodes.assert_intact();
}

#[test]
fn restored_node_stops_when_its_snapshot_is_deleted() {
    let nodes = after_disaster();
    exits(&mut restore(&nodes, 1), 0, "");
    let mut node = Process::spawn("node", &mut serve(&nodes.file(1)));
    nodes.until_healthy();
    assert!(node.wait(Duration::ZERO).is_none());

    shell(nodes.folder(), "rm node-1/snapshots/*");
    ends(&mut node, 1, "*.snapshot was deleted");
}

#[test]
fn time_of_the_last_backup_survives_a_restart() {
    let mut nodes = ThreeNodes::start();
    assert!(!nodes.until_healthy().contains("last backup"));
    eventually(&mut nodes.command("cluster backup backup"), 0, "");
    until("the record", || (1..=3).any(|node| nodes.folder_of(node).join("last-backup").exists()));

    (1..=3).for_each(|node| nodes.kill(node));
    (1..=3).for_each(|node| nodes.run(node));
    assert!(nodes.until_healthy().contains("last backup"));
}

#[test]
fn huge_file_is_refused_without_being_read() {
    let directory = tempfile::tempdir().unwrap();
    File::create(directory.path().join("huge")).unwrap().set_len(3 << 30).unwrap();

    for (words, code, part) in
        [("cluster verify", 1, "not a Tenure backup"), ("certs show", 2, "huge: ")]
    {
        let mut limited = Command::new("sh");
        limited.args(["-c", &format!("ulimit -v 1500000; exec \"$0\" {words} huge")]);
        let message = exits(limited.arg(tenure_bin()).current_dir(&directory), code, part);
        assert!(!message.contains("memory"), "{message}");
    }
}
