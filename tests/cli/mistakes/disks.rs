//! Data directories that are copied, moved, rolled back or deleted.

use std::time::Duration;

use tenure_harness::process::Process;

use crate::mistakes::nodes::{
    ThreeNodes, acquire, ends, exits, free_address, serve, shell, suggested, until_serving,
};

#[test]
fn copy_of_a_running_node_neither_starts_nor_can_be_confirmed() {
    let nodes = ThreeNodes::start();
    let copy = nodes.extra(3, "existing");
    nodes.node(3).pause();
    shell(nodes.folder(), &format!("cp -a node-3 {:?}", copy.data_dir));
    nodes.node(3).resume();

    let message = exits(&mut serve(&copy.file), 9, "is a copy");
    exits(&mut nodes.command(suggested(&message)), 1, "node 3 is still running");
    exits(&mut serve(&copy.file), 9, "is a copy");
    nodes.assert_intact();
}

#[test]
fn copy_at_the_original_path_votes_only_after_confirmation() {
    let mut nodes = ThreeNodes::start();
    nodes.kill(3);
    // The unpacked files may receive the same inode numbers.
    shell(nodes.folder(), "tar cf node.tar node-3; rm -r node-3; tar xf node.tar");

    let message = exits(&mut serve(&nodes.file(3)), 9, "is a copy");
    exits(&mut nodes.command(suggested(&message)), 0, "never start the original");
    exits(&mut nodes.command(suggested(&message)), 0, "nothing changed");

    nodes.run(3);
    nodes.kill(2);
    nodes.assert_intact();
}

#[test]
fn restart_new_mount_point_and_data_of_an_earlier_release_need_no_confirmation() {
    let mut nodes = ThreeNodes::start();
    (1..=3).for_each(|node| nodes.kill(node));

    shell(nodes.folder(), "mv node-2 mounted; chmod -R g+w mounted; touch mounted/*");
    nodes.edit(2, "node-2", "mounted");
    shell(nodes.folder(), "mv node-3 old; cp -a old node-3; rm node-3/provenance.json");

    (1..=3).for_each(|node| nodes.run(node));
    nodes.until_healthy();
    nodes.assert_intact();
    assert!(nodes.folder_of(3).join("provenance.json").exists());
}

#[test]
fn follower_whose_disk_is_rolled_back_does_not_stop_the_leader() {
    let mut nodes = ThreeNodes::start();
    let node = nodes.follower();
    nodes.kill(node);
    shell(nodes.folder(), &format!("cp -a node-{node}/log earlier"));
    nodes.run(node);
    let term = nodes.status().unwrap().term;
    nodes.write();
    nodes.until_replicated();

    nodes.kill(node);
    shell(nodes.folder(), &format!("cp earlier/*.wal node-{node}/log"));
    nodes.run(node);
    nodes.write();

    nodes.until_replicated();
    nodes.assert_intact();

    // Only the leader that received the acknowledgement can know, and a busy machine causes elections.
    if nodes.status().unwrap().term == term {
        nodes.until_problem("log_reverted", node);
    }
}

#[test]
fn nodes_whose_directories_are_deleted_acknowledge_nothing() {
    let mut nodes = ThreeNodes::start();
    (1..=3).for_each(|node| nodes.wipe(node));

    acquire(nodes.client(), "late", "bob", Duration::from_secs(2)).unwrap_err();
    for node in 1..=3 {
        assert_eq!(nodes.wait_for_end(node).0, Some(1));
    }
}

#[test]
fn node_stops_when_any_of_its_files_goes_and_resumes_when_it_is_put_back() {
    let mut nodes = ThreeNodes::start();
    nodes.kill(3);

    for (files, home) in
        [("node-3/log/*.wal", "node-3/log"), ("node-3/identity.toml", "node-3"), ("node-3", ".")]
    {
        let mut node = Process::spawn("node", &mut serve(&nodes.file(3)));
        until_serving(&nodes.client_address(3));

        shell(nodes.folder(), &format!("mkdir -p away; mv {files} away"));
        ends(&mut node, 1, "put them back");
        shell(nodes.folder(), &format!("mv away/* {home}"));
    }

    nodes.run(3);
    nodes.until_healthy();
    nodes.assert_intact();
}

#[test]
fn unmounted_volume_is_suspected_before_the_data_is_given_up() {
    let mut nodes = ThreeNodes::start();
    nodes.kill(3);

    for (before, start) in [("bootstrap", "existing"), ("existing", "join"), ("join", "bootstrap")]
    {
        nodes.edit(3, before, start);
        let mut command = nodes.command(&format!("serve --config node-3.toml --data-dir {start}"));
        exits(&mut command, 1, "check data_dir and that its volume is mounted");
    }

    nodes.run(3);
    nodes.until_healthy();
    nodes.assert_intact();
}

#[test]
fn volume_of_another_node_or_one_in_use_is_refused() {
    let nodes = ThreeNodes::start();
    let client = free_address();
    let raft = free_address();
    let twin = format!("serve --config node-3.toml --listen {client} --raft-listen {raft}");

    exits(&mut nodes.command(&twin), 1, "another process");
    exits(nodes.command(&twin).args(["--data-dir", "node-2"]), 1, "belongs to node 2, not 3");
    nodes.assert_intact();
}
