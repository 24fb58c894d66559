//! Commands report what is true after them.

use std::process::Command;

use serde_json::{Value, json};
use tenure_harness::cluster::Cluster;
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::wait::happens;

use crate::operate::group::{OperatedGroup, read_on};

#[test]
fn drain_counts_its_members_and_waits_until_they_own_nothing() {
    let operated = OperatedGroup::new("drain-wait", 2);
    let (release, released) = tokio::sync::watch::channel(false);
    operated.run(operated.consumer("ann-1").label("zone".parse().unwrap(), "a"), move |owned| {
        let mut released = released.clone();
        async move {
            released.wait_for(|released| *released).await?;
            read_on(owned).await
        }
    });
    operated.until_runs("ann-1", 2);

    operated.expect(
        "tenure drain $G --label zone=b --wait -r test",
        1,
        &["0 members matched", "nothing changed"],
    );
    operated.expect("tenure drain $G --label zone=b -r test", 0, &["0 members matched"]);
    operated.expect("tenure drain $G --label zone=b --wait -r test", 1, &["0 members matched"]);
    operated.expect("tenure drain $G ann -r test", 1, &["did you mean ann-1?"]);
    operated.expect(
        "tenure drain $G --label zone=a --wait 300ms -r test",
        3,
        &["2 partitions still on label zone=a"],
    );

    release.send_replace(true);
    operated.expect(
        "tenure drain $G --label zone=a --wait -r test",
        0,
        &["1 member matched: ann-1", "2 partitions without an owner"],
    );
    assert_eq!(operated.described()["members"][0]["owned"], 0);
    operated.expect(
        "tenure undrain $G --label zone=a -r test",
        0,
        &["still active: drain of label zone=b"],
    );
}

#[test]
fn watch_and_history_name_the_subject_and_target_of_each_operation() {
    let operated = OperatedGroup::new("subjects", 2);
    operated.append(5);
    operated.run(operated.consumer("ann").label("version".parse().unwrap(), "1 at 2"), read_on);
    operated.until_runs("ann", 2);
    assert!(happens(|| operated.described()["partitions"][0]["committed"] == 5));
    let start = operated.described()["revision"].to_string();

    operated.expect(
        "tenure replay $G --label 'version=1 at 2' --dry-run -r test",
        0,
        &["still running", "--label 'version=1 at 2' --wait"],
    );
    operated.expect(
        "tenure pin $G orders/1 --for PT30M -r test",
        0,
        &["orders/1 is pinned to ann until 20"],
    );
    operated.json_of("tenure cap $G --label 'version=1 at 2' --most 7 -r test");
    operated.json_of("tenure offsets reset $G orders/0 --to @1709294400 -r test");
    operated.json_of("tenure offsets undo $G -r test");

    let mut watch = Command::new(tenure_bin());
    watch.args([
        "watch",
        operated.fault,
        "--from",
        &start,
        "-o",
        "json",
        "-c",
        &operated.node.client_address(1),
    ]);
    let watch = Process::spawn("watch", &mut watch);
    let expected = [
        json!(["move", "orders/1", "ann", true]),
        json!(["cap", "label version=1 at 2", "7", false]),
        json!(["reset-offsets", "orders/0", "2024-03-01T12:00:00.000Z", false]),
        json!(["reset-offsets", "the last reset", "the previous offsets", false]),
    ];
    happens(|| operations(&watch, operated.fault).len() >= expected.len());
    assert_eq!(operations(&watch, operated.fault), expected);

    let history = operated.json_of("tenure history $G --limit 2");
    assert_eq!(history["omitted"], 2, "{history:#}");
    assert_eq!(history["grants"][0]["partition"], "orders/0");
    assert_eq!(history["grants"][0]["end"]["operated"]["subject"], "the last reset");
    operated.expect(
        &format!("tenure history $G orders --at-revision {start}"),
        0,
        &["orders/0   ann", "orders/1   ann"],
    );
    operated.expect("tenure history $G refunds", 1, &["refunds"]);
}

fn operations(watch: &Process, group: &str) -> Vec<Value> {
    watch
        .lines()
        .iter()
        .filter_map(|line| serde_json::from_str::<Value>(line).ok())
        .filter(|change| change["change"] == "operated" && change["group"] == group)
        .map(|one| {
            json!([one["action"], one["subject"], one["target"], one["expires_at"].is_string()])
        })
        .collect()
}

#[test]
fn why_without_a_group_names_a_down_node_and_a_stopped_group() {
    let mut cluster = Cluster::start(3);
    let follower = cluster.raft_leader().0 % 3 + 1;
    cluster.wait_until_level();
    cluster.kill(follower);
    let operated = OperatedGroup::on(cluster.into(), "whole-cluster", 2);
    operated.run(operated.consumer("ann").partitions_max(1), read_on);
    operated.until_runs("ann", 1);

    assert!(happens(|| operated.json_of("tenure why")["nodes_down"] == json!([follower])));
    operated.expect(
        "tenure why",
        0,
        &[&format!("node {follower} does not respond"), "whole-cluster: orders/", "has no owner"],
    );
}
