//! Processes that are gone, silent, too many, or wrong.

use std::process::Command;
use std::sync::Arc;
use std::time::Duration;

use tenure_harness::cluster::Cluster;
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::proxy::{Direction, Proxy};
use tenure_harness::wait::TIMEOUT;
use tenure_model::{LeaseSettings, LoadSettings, TopicName};
use tenure_sdk::testing::MemorySink;
use tenure_sdk::{Consumer, Limits};

use crate::operate::group::{LEASE, OperatedGroup, orders, read_on};

/// A member that is a process of its own: it owns `name` once it has said so.
fn lock(operated: &OperatedGroup, name: &str, ttl_ms: u32) -> Process {
    let mut lock = Command::new(tenure_bin());
    lock.args(["lock", name, "--group", operated.fault, "--ttl-ms", &ttl_ms.to_string()]);
    lock.args(["--coordinators", &operated.node.addresses().join(",")]);
    // It ends with the program that has started it, also when that is killed.
    lock.args(["--", "sh", "-c", "echo owned; while kill -0 $PPID 2>&-; do sleep 0.2; done"]);
    Process::spawn(name, &mut lock)
}

fn until_owned(lock: &Process) {
    lock.wait_for_line(|line| line == "owned", TIMEOUT).unwrap();
}

fn join_through_proxy(operated: &OperatedGroup, name: &str, lease: LeaseSettings) -> Proxy {
    let proxy = Proxy::start(operated.node.client_address(1).parse().unwrap());
    let group = operated.fault.parse().unwrap();
    let source = Arc::new(operated.source.reader());
    let consumer =
        Consumer::builder(group, vec![orders()], source, vec![proxy.address().to_string()]);
    operated.run(consumer.member(name.parse().unwrap()).lease(lease), read_on);
    proxy
}

#[test]
fn member_frozen() {
    let operated = OperatedGroup::new("member-frozen", 1);
    let connection = join_through_proxy(&operated, "ann", LEASE);
    operated.until_runs("ann", 1);

    connection.hold(Direction::ToServer);
    operated.says(&[]);
}

/// With the usual rules, which other tests would meet too on the shared node.
#[test]
#[ignore = "full tier"]
fn members_vanished() {
    let settings = "[cluster_settings]\nsilence_slack_ms = 200\nvanished_pause_ms = 60000";
    let node = Arc::new(Cluster::start_with(1, settings));
    let operated = OperatedGroup::on(node, "members-vanished", 1);
    let names = ["a", "b", "c", "d", "e", "f"];
    let locks = names.map(|name| lock(&operated, name, 6_000));
    locks.iter().for_each(until_owned);
    drop(locks);
    operated.says(&[]);
}

#[test]
#[ignore = "full tier"]
fn owners_lost() {
    let operated = OperatedGroup::new("owners-lost", 1);
    let mut owner = lock(&operated, "nightly", 5_000);
    for _ in 0..3 {
        until_owned(&owner);
        let next = lock(&operated, "nightly", 5_000);
        // It waits for the name, as the members of a group do.
        operated.until(|group| group.members.len() == 2);
        drop(std::mem::replace(&mut owner, next));
    }
    operated.says(&["nightly/0"]);
}

/// Both owners are cut off, which ends them for the cluster as a crash does.
#[test]
#[ignore = "full tier"]
fn partition_quarantined() {
    let settings = "[cluster_settings]\nquarantine_owners = 2\nsilence_slack_ms = 200";
    let node = Arc::new(Cluster::start_with(1, settings));
    let operated = OperatedGroup::on(node, "partition-quarantined", 2);
    for owner in ["ann", "bob"] {
        let lease = LeaseSettings { heartbeat_interval_ms: 400, ..LeaseSettings::for_ttl(4_000) };
        let _connection = join_through_proxy(&operated, owner, lease);
        if owner == "ann" {
            operated.until_runs(owner, 2);
            // Else both would have had both.
            operated.operate("pause", &["orders/1"]);
        }
        operated.until_runs(owner, 1);
    }
    operated.member("cid");
    operated.says(&["orders/0"]);
    operated.operate("resume", &["orders/0"]);
    operated.until_runs("cid", 1);
}

#[test]
fn service_down() {
    let operated = OperatedGroup::new("service-down", 2);
    let ann = operated.member("ann");
    operated.until_runs("ann", 2);
    ann.stop(TIMEOUT);
    operated.says(&["orders/0"]);
}

#[test]
fn topic_left() {
    let operated = OperatedGroup::new("topic-left", 2);
    let ann = operated.member("ann");
    operated.until_runs("ann", 2);
    ann.stop(TIMEOUT);
    let invoices = TopicName::new("invoices").unwrap();
    operated.source.create_topic(&invoices, 1);
    let group = operated.fault.parse().unwrap();
    let source = Arc::new(operated.source.reader());
    let nodes = operated.node.addresses().to_vec();
    operated.run(Consumer::builder(group, vec![invoices], source, nodes).lease(LEASE), read_on);
    operated.says(&["orders/0"]);
}

#[test]
fn topic_missing() {
    let operated = OperatedGroup::new("topic-missing", 1);
    let group = operated.fault.parse().unwrap();
    let source = Arc::new(operated.source.reader());
    let (nodes, topic) = (operated.node.addresses().to_vec(), TopicName::new("oders").unwrap());
    operated.run(Consumer::builder(group, vec![topic], source, nodes).lease(LEASE), read_on);
    operated.says(&[]);
}

#[test]
fn too_many_members() {
    let operated = OperatedGroup::new("too-many-members", 1);
    operated.member("ann");
    operated.until_runs("ann", 1);
    operated.member("bob");
    operated.says(&["bob"]);
}

#[test]
fn member_away() {
    let operated = OperatedGroup::new("member-away", 2);
    let instance = "till-1".parse().unwrap();
    let static_member =
        operated.consumer("ann").instance_id(instance).returning_within(Duration::from_secs(600));
    let ann = operated.run(static_member, read_on);
    operated.until_runs("ann", 2);
    ann.stop(TIMEOUT);
    operated.says(&["orders/0"]);
}

/// Ten moves a minute are one in six seconds: six of the busy partitions of ann should move.
#[test]
#[ignore = "full tier"]
fn moves_used_up() {
    let settings = "[cluster_settings]\nload_window_ms = 10000\nrebalance_delay_ms = 100";
    let operated =
        OperatedGroup::on(Arc::new(Cluster::start_with(1, settings)), "moves-used-up", 24);
    let load = LoadSettings { moves_per_minute: 10, rest_ms: 1, ..LoadSettings::records() };
    for member in ["ann", "bob"] {
        operated.run(operated.consumer(member).load(load), |owned| async {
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
    operated.until_runs("ann", 12);
    operated.until_runs("bob", 12);
    let partitions = operated.described()["partitions"].as_array().cloned().unwrap();
    for partition in partitions.iter().filter(|info| info["member"] == "ann") {
        let index = partition["index"].as_u64().unwrap().try_into().unwrap();
        // For more than a minute.
        for _ in 0..15_000 {
            operated.source.append(&orders(), index, "x");
        }
    }
    operated.says(&[]);
}

#[test]
fn settings_in_conflict() {
    let operated = OperatedGroup::new("settings-in-conflict", 1);
    operated.member("ann");
    operated.until_runs("ann", 1);
    let other = operated.consumer("bob").home(MemorySink::new("rows"));
    operated.run(other, |_owned| async { Ok(()) });
    operated.says(&[]);
}

/// Not a fault: the control of all others.
#[test]
fn nothing() {
    let operated = OperatedGroup::new("nothing", 1);
    operated.source.append(&orders(), 0, "x").unwrap();
    operated.member("ann");
    operated.says(&[]);
}
