//! From the data directories of 28246fe to a running cluster.

use std::fs;
use std::process::Command;

use crate::nodes::Nodes;
use crate::release::{CURRENT, FIRST, SECOND, fail, read_tree, succeed, write_tree};
use crate::workers::Workers;

const MIGRATE: &str = "cluster migrate --config node-1.toml";

#[test]
fn old_data_directory_is_left_unchanged_and_serve_names_the_migration() {
    let nodes = Nodes::at_recorded_ports();
    let original = read_tree(&FIRST.file("data"));
    write_tree(&nodes.path("node-1"), original.clone());

    for command in ["serve --config node-1.toml", "cluster recover --config node-1.toml"] {
        assert_fails(&mut nodes.tenure(CURRENT, command), "tenure cluster migrate");
    }
    assert_fails(nodes.tenure(CURRENT, MIGRATE).arg(FIRST.file("export")), "is not empty");

    assert!(read_tree(&nodes.path("node-1")) == original);
}

#[test]
fn only_an_intact_export_is_migrated() {
    let nodes = Nodes::at_recorded_ports();
    let mut damaged = fs::read(FIRST.file("export")).unwrap();
    damaged[1000] ^= 1;
    fs::write(nodes.path("damaged"), damaged).unwrap();

    for file in [nodes.path("damaged"), SECOND.file("backup"), FIRST.file("data")] {
        assert_fails(nodes.tenure(CURRENT, MIGRATE).arg(file), "tenure-export");
    }

    assert!(!nodes.path("node-1").exists());
}

#[test]
fn pins_and_drains_become_intents_with_their_actor_and_reason() {
    let mut nodes = Nodes::at_recorded_ports();
    succeed(nodes.tenure(CURRENT, MIGRATE).arg(FIRST.file("export")));
    nodes.run(1, CURRENT, "existing");
    nodes.wait_for_leader();

    let group = nodes.json("describe offsets");
    let intents = group["intents"].as_array().unwrap().iter();
    let keys = ["kind", "of", "actor", "reason"];
    let intents: Vec<_> = intents.map(|intent| keys.map(|key| intent[key].clone())).collect();

    assert_eq!(
        intents,
        [
            ["pin", "orders/0 to b", "operator", "locality"],
            ["drain", "member c", "operator", "maintenance"]
        ]
    );
}

#[test]
fn export_does_not_start_a_second_cluster() {
    let mut nodes = Nodes::at_recorded_ports();
    succeed(nodes.tenure(CURRENT, MIGRATE).arg(FIRST.file("export")));
    nodes.run(1, CURRENT, "existing");
    nodes.wait_for_leader();

    for (node, message) in [(1, "are running"), (2, "the export is for node 1")] {
        fs::write(nodes.path("second.toml"), format!("node = {node}\ndata_dir = 'second'"))
            .unwrap();
        let mut second = nodes.tenure(CURRENT, "cluster migrate --config second.toml");
        assert_fails(second.arg(FIRST.file("export")), message);
    }
}

#[test]
#[ignore = "full tier"]
fn exporter_reproduces_the_recorded_export() {
    let directory = tempfile::tempdir().unwrap();
    let export = directory.path().join("export");

    succeed(FIRST.program("tenure-export").args([&export, &FIRST.file("data")]));

    assert!(fs::read(export).unwrap() == fs::read(FIRST.file("export")).unwrap());
}

#[test]
#[ignore = "full tier"]
fn killed_cluster_migrates_from_a_majority_and_current_consumers_resume() {
    let settings = "[deadlines]\nsettle_ms = 100\n[raft]\nsnapshot_log_mib = 1";
    let mut nodes = Nodes::start(FIRST, 3, settings);
    assert_fails(&mut export(&nodes, &["node-1", "node-2"]), "the node is running");
    let mut workers = Workers::new(120_000, 30_000, 4000);
    workers.start(&nodes, "first", FIRST);

    // Node 1 falls behind; the others have a snapshot, and entries after it.
    nodes.kill(1);
    nodes.wait_for("a snapshot", || nodes.status(2).snapshot > 0);
    workers.wait_for_commits(&nodes, 5);
    nodes.kill(2);
    nodes.kill(3);
    workers.kill("first");
    let acknowledged = workers.commits(&nodes);

    // The node refuses the old names of its settings, which the manual says to replace.
    let refused = nodes.tenure(CURRENT, "serve --config node-2.toml").output().unwrap();
    assert!(String::from_utf8_lossy(&refused.stderr).contains("[cluster_settings]"), "{refused:?}");
    let rename = |text: &str| {
        text.replace("[deadlines]\nsettle_ms", "[cluster_settings]\nrebalance_delay_ms")
    };
    let file = nodes.path("node-2.toml");
    fs::write(&file, rename(&fs::read_to_string(&file).unwrap())).unwrap();
    nodes.settings = rename(settings);

    let original = read_tree(&nodes.path("node-2"));
    assert_fails(&mut nodes.tenure(CURRENT, "serve --config node-2.toml"), "cluster migrate");
    assert_fails(&mut export(&nodes, &["node-2", "node-2"]), "not a majority");
    assert_fails(export(&nodes, &["node-2"]).arg(FIRST.file("data")), "different clusters");
    assert!(succeed(&mut export(&nodes, &["node-2", "node-1"])).contains("from node 2"));
    assert!(read_tree(&nodes.path("node-2")) == original);

    for directory in ["node-1", "node-2", "node-3"].map(|name| nodes.path(name)) {
        fs::rename(&directory, directory.with_extension("old")).unwrap();
    }
    succeed(&mut nodes.tenure(CURRENT, "cluster migrate export --config node-2.toml"));
    nodes.run(2, CURRENT, "bootstrap");
    for (stored, commits) in nodes.offsets().iter().zip(acknowledged) {
        assert!(stored.next_offset.unwrap().get() >= *commits.last().unwrap());
        assert_eq!(stored.metadata.len(), 4000);
    }

    add_node(&mut nodes, 1);
    add_node(&mut nodes, 3);
    nodes.wait_for_health();
    for group in ["rows", "offsets", "locks"] {
        nodes.retry(CURRENT, &format!("evict {group} first -r migration"));
    }
    workers.start(&nodes, "current", CURRENT);
    workers.wait_for_commits(&nodes, 5);
    workers.audit(&nodes);
}

fn export(nodes: &Nodes, directories: &[&str]) -> Command {
    let mut command = FIRST.program("tenure-export");
    command.current_dir(nodes.path("")).arg("export").args(directories);
    command
}

fn add_node(nodes: &mut Nodes, node: u64) {
    let (client, raft) = nodes.addresses_of(node);
    let addresses = format!("--client-address {client} --raft-address {raft}");
    nodes.run(node, CURRENT, "join");
    nodes.retry(CURRENT, &format!("cluster add-learner {node} {addresses} -r migration"));
    nodes.retry(CURRENT, &format!("cluster promote {node} -r migration"));
}

#[track_caller]
fn assert_fails(command: &mut Command, message: &str) {
    let error = fail(command);
    assert!(error.contains(message), "{error}");
}
