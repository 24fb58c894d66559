//! Processes that are gone, silent, too many, or wrong.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use tenure_harness::cluster::Cluster;
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::proxy::Proxy;
use tenure_harness::wait::{TIMEOUT, happens};
use tenure_model::{LoadSettings, TopicName};
use tenure_sdk::testing::MemorySink;
use tenure_sdk::{Consumer, Limits};

use crate::operate::scene::{Scene, lease, orders, read_on};

/// A member that is a process of its own: it owns `name` once it has said so.
fn lock(scene: &Scene, name: &str, ttl_ms: u32) -> Process {
    let mut lock = Command::new(tenure_bin());
    lock.args(["lock", name, "--group", scene.fault, "--ttl-ms", &ttl_ms.to_string()]);
    lock.args(["--coordinators", &scene.node.addresses().join(",")]);
    // It ends with the program that has started it, also when that is killed.
    lock.args(["--", "sh", "-c", "echo owned; while kill -0 $PPID 2>&-; do sleep 0.2; done"]);
    Process::spawn(name, &mut lock)
}

fn until_owned(lock: &Process) {
    lock.wait_for_line(|line| line == "owned", TIMEOUT).unwrap();
}

#[test]
fn member_frozen() {
    let scene = Scene::new("member-frozen", 1);
    let lock = lock(&scene, "nightly", 20_000);
    until_owned(&lock);
    lock.pause();
    scene.says(&[]);
}

/// With the usual rules, which other tests would meet too on the shared node.
#[test]
fn members_vanished() {
    let settings = "[cluster_settings]\nsilence_slack_ms = 200\nvanished_pause_ms = 60000";
    let node = Arc::new(Cluster::start_with(1, settings));
    let scene = Scene::on(node, "members-vanished", 1);
    let names = ["a", "b", "c", "d", "e", "f"];
    let locks = names.map(|name| lock(&scene, name, 6_000));
    locks.iter().for_each(until_owned);
    drop(locks);
    scene.says(&[]);
}

#[test]
fn owners_lost() {
    let scene = Scene::new("owners-lost", 1);
    let mut owner = lock(&scene, "nightly", 5_000);
    for _ in 0..3 {
        until_owned(&owner);
        let next = lock(&scene, "nightly", 5_000);
        // It waits for the name, as the members of a group do.
        let waits = || scene.described()["members"].as_array().is_some_and(|all| all.len() == 2);
        assert!(happens(waits));
        drop(std::mem::replace(&mut owner, next));
    }
    scene.says(&["nightly/0"]);
}

/// Both owners are cut off, which ends them for the cluster as a crash does.
#[test]
fn partition_quarantined() {
    let settings = "[cluster_settings]\nquarantine_owners = 2\nsilence_slack_ms = 200";
    let node = Arc::new(Cluster::start_with(1, settings));
    let scene = Scene::on(node, "partition-quarantined", 2);
    for owner in ["ann", "bob"] {
        let way = Proxy::start(scene.node.client_address(1).parse().unwrap());
        let (group, source) = (scene.fault.parse().unwrap(), Arc::new(scene.source.reader()));
        let nodes = vec![way.address().to_string()];
        let consumer = Consumer::builder(group, vec![orders()], source, nodes);
        scene.run(consumer.member(owner.parse().unwrap()).lease(lease(4_000)), read_on);
        if owner == "ann" {
            scene.until_runs(owner, 2);
            // Else both would have had both.
            scene.operate("pause", &["orders/1"]);
        }
        scene.until_runs(owner, 1);
    }
    scene.member("cid");
    scene.says(&["orders/0"]);
    scene.operate("resume", &["orders/0"]);
    scene.until_runs("cid", 1);
}

#[test]
fn service_down() {
    let scene = Scene::new("service-down", 2);
    let ann = scene.member("ann");
    scene.until_runs("ann", 2);
    ann.stop(TIMEOUT);
    scene.says(&["orders/0"]);
}

#[test]
fn topic_left() {
    let scene = Scene::new("topic-left", 2);
    let ann = scene.member("ann");
    scene.until_runs("ann", 2);
    ann.stop(TIMEOUT);
    let invoices = TopicName::new("invoices").unwrap();
    scene.source.create_topic(&invoices, 1);
    let (group, source) = (scene.fault.parse().unwrap(), Arc::new(scene.source.reader()));
    let nodes = scene.node.addresses().to_vec();
    scene.run(Consumer::builder(group, vec![invoices], source, nodes), read_on);
    scene.says(&["orders/0"]);
}

#[test]
fn topic_missing() {
    let scene = Scene::new("topic-missing", 1);
    let (group, source) = (scene.fault.parse().unwrap(), Arc::new(scene.source.reader()));
    let (nodes, topic) = (scene.node.addresses().to_vec(), TopicName::new("oders").unwrap());
    scene.run(Consumer::builder(group, vec![topic], source, nodes), read_on);
    scene.says(&[]);
}

#[test]
fn too_many_members() {
    let scene = Scene::new("too-many-members", 1);
    scene.member("ann");
    scene.until_runs("ann", 1);
    scene.member("bob");
    scene.says(&["bob"]);
}

#[test]
fn member_away() {
    let scene = Scene::new("member-away", 2);
    let instance = "till-1".parse().unwrap();
    let static_member =
        scene.consumer("ann").instance_id(instance).returning_within(Duration::from_secs(600));
    let ann = scene.run(static_member, read_on);
    scene.until_runs("ann", 2);
    ann.stop(TIMEOUT);
    scene.says(&["orders/0"]);
}

/// Ten moves a minute are one in six seconds: six of the busy partitions of ann should move.
#[test]
fn moves_used_up() {
    let settings = "[cluster_settings]\nload_window_ms = 10000\nrebalance_delay_ms = 100";
    let scene = Scene::on(Arc::new(Cluster::start_with(1, settings)), "moves-used-up", 24);
    let load = LoadSettings { moves_per_minute: 10, rest_ms: 1, ..LoadSettings::records() };
    for member in ["ann", "bob"] {
        scene.run(scene.consumer(member).load(load), |owned| async {
            let (mut input, mut offsets) = owned.split();
            while let Some(batch) =
                input.next_batch(&Limits { records: 50, ..Limits::DEFAULT }).await
            {
                offsets.done_before(batch.next());
                tokio::time::sleep(Duration::from_millis(250)).await;
            }
            Ok(())
        });
    }
    scene.until_runs("ann", 12);
    scene.until_runs("bob", 12);
    let partitions = scene.described()["partitions"].as_array().cloned().unwrap();
    for partition in partitions.iter().filter(|info| info["member"] == "ann") {
        let index = partition["index"].as_u64().unwrap().try_into().unwrap();
        // For more than a minute.
        for _ in 0..15_000 {
            scene.source.append(&orders(), index, "x");
        }
    }
    scene.says(&[]);
}

#[test]
fn settings_in_conflict() {
    let scene = Scene::new("settings-in-conflict", 1);
    scene.member("ann");
    scene.until_runs("ann", 1);
    let other = scene.consumer("bob").home(MemorySink::new("rows"));
    scene.run(other, |_owned| async { Ok(()) });
    scene.says(&[]);
}

/// Not a fault: the control of all others.
#[test]
fn nothing() {
    let scene = Scene::new("nothing", 1);
    scene.source.append(&orders(), 0, "x").unwrap();
    scene.member("ann");
    scene.says(&[]);
}
