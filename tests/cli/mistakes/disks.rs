//! Data directories that are copied, moved, rolled back or deleted.

use std::time::Duration;

use tenure_harness::process::Process;

use crate::mistakes::site::{
    Site, acquire, ends, exits, free_address, serve, shell, suggested, until_serving,
};

#[test]
fn copy_of_a_running_node_neither_starts_nor_can_be_confirmed() {
    let site = Site::start();
    let copy = site.extra(3, "existing");
    site.node(3).pause();
    shell(site.folder(), &format!("cp -a node-3 {:?}", copy.data_dir));
    site.node(3).resume();

    let message = exits(&mut serve(&copy.file), 9, "is a copy");
    exits(&mut site.command(suggested(&message)), 1, "node 3 is still running");
    exits(&mut serve(&copy.file), 9, "is a copy");
    site.assert_intact();
}

#[test]
fn copy_at_the_original_path_votes_only_after_confirmation() {
    let mut site = Site::start();
    site.kill(3);
    // The unpacked files may receive the same inode numbers.
    shell(site.folder(), "tar cf node.tar node-3; rm -r node-3; tar xf node.tar");

    let message = exits(&mut serve(&site.file(3)), 9, "is a copy");
    exits(&mut site.command(suggested(&message)), 0, "never start the original");
    exits(&mut site.command(suggested(&message)), 0, "nothing changed");

    site.run(3);
    site.kill(2);
    site.assert_intact();
}

#[test]
fn restart_new_mount_point_and_data_of_an_earlier_release_need_no_confirmation() {
    let mut site = Site::start();
    (1..=3).for_each(|node| site.kill(node));

    shell(site.folder(), "mv node-2 mounted; chmod -R g+w mounted; touch mounted/*");
    site.edit(2, "node-2", "mounted");
    shell(site.folder(), "mv node-3 old; cp -a old node-3; rm node-3/provenance.json");

    (1..=3).for_each(|node| site.run(node));
    site.until_healthy();
    site.assert_intact();
    assert!(site.folder_of(3).join("provenance.json").exists());
}

#[test]
fn follower_whose_disk_is_rolled_back_does_not_stop_the_leader() {
    let mut site = Site::start();
    let node = site.follower();
    site.kill(node);
    shell(site.folder(), &format!("cp -a node-{node}/log earlier"));
    site.run(node);
    let term = site.status().unwrap().term;
    site.write();
    site.until_replicated();

    site.kill(node);
    shell(site.folder(), &format!("cp earlier/*.wal node-{node}/log"));
    site.run(node);
    site.write();

    site.until_replicated();
    site.assert_intact();

    // Only the leader that received the acknowledgement can know, and a busy machine causes elections.
    if site.status().unwrap().term == term {
        site.until_problem("log_reverted", node);
    }
}

#[test]
fn nodes_whose_directories_are_deleted_acknowledge_nothing() {
    let mut site = Site::start();
    (1..=3).for_each(|node| site.wipe(node));

    acquire(site.client(), "late", "bob", Duration::from_secs(2)).unwrap_err();
    for node in 1..=3 {
        assert_eq!(site.wait_for_end(node).0, Some(1));
    }
}

#[test]
fn node_stops_when_any_of_its_files_goes_and_resumes_when_it_is_put_back() {
    let mut site = Site::start();
    site.kill(3);

    for (files, home) in
        [("node-3/log/*.wal", "node-3/log"), ("node-3/identity.toml", "node-3"), ("node-3", ".")]
    {
        let mut node = Process::spawn("node", &mut serve(&site.file(3)));
        until_serving(&site.client_address(3));

        shell(site.folder(), &format!("mkdir -p away; mv {files} away"));
        ends(&mut node, 1, "put them back");
        shell(site.folder(), &format!("mv away/* {home}"));
    }

    site.run(3);
    site.until_healthy();
    site.assert_intact();
}

#[test]
fn unmounted_volume_is_suspected_before_the_data_is_given_up() {
    let mut site = Site::start();
    site.kill(3);

    for (before, start) in [("bootstrap", "existing"), ("existing", "join"), ("join", "bootstrap")]
    {
        site.edit(3, before, start);
        let mut command = site.command(&format!("serve --config node-3.toml --data-dir {start}"));
        exits(&mut command, 1, "check data_dir and that its volume is mounted");
    }

    site.run(3);
    site.until_healthy();
    site.assert_intact();
}

#[test]
fn volume_of_another_node_or_one_in_use_is_refused() {
    let site = Site::start();
    let (client, raft) = (free_address(), free_address());
    let twin = format!("serve --config node-3.toml --listen {client} --raft-listen {raft}");

    exits(&mut site.command(&twin), 1, "another process");
    exits(site.command(&twin).args(["--data-dir", "node-2"]), 1, "belongs to node 2, not 3");
    site.assert_intact();
}
