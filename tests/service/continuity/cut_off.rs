//! A member that reaches its database, but not the node.

use tenure_harness::process::tenure_bin;

use super::*;

const WARNING: &str = "former owner may still be writing";

/// Starts the only member, cuts it off and evicts it. It continues to process records.
fn stale_owner(group: &WorkerGroup, variables: Variables<'_>) -> (Worker, Proxy) {
    let (worker, proxy) = group.start_behind_proxy(&[variables, &[LONG_LEASE]].concat());
    group.settle(1);
    group.flows();

    cut_off(&proxy);
    group.evict(&group.owner(0));
    eventually(|| group.members(), Vec::is_empty);
    group.flows();
    (worker, proxy)
}

/// Waits until the fences have stopped `stale`, and requires that no record is processed afterwards.
#[track_caller]
fn is_stopped(group: &WorkerGroup, stale: &Worker) {
    let partitions = || group.cluster.describe(&group.name).unwrap().partitions;
    eventually(partitions, |all| all.iter().all(|info| !info.former_owner_may_write));

    let rows = group.db.sql("SELECT count(*) FROM handled");
    group.submit_all();
    group.flush();
    loses_all(stale);
    assert_eq!(group.db.sql("SELECT count(*) FROM handled"), rows);
}

#[test]
fn busy_owner_of_64_partitions_is_replaced_by_a_member_that_does_not_continue() {
    let Some(group) = WorkerGroup::new(RUST, 64) else { return };
    let (stale, _proxy) = stale_owner(&group, &[]);

    std::thread::scope(|scope| {
        let successor = scope.spawn(|| group.start(&[("TENURE_CONTINUE_FOR", "0")]));
        let owned = || {
            group.submit_all();
            std::thread::sleep(Duration::from_millis(100));
            metric(&stale, "partitions_owned")
        };
        eventually(owned, |count| *count == 0.0);

        let _successor = successor.join().unwrap();
        group.flows();
    });
}

#[test]
fn pause_stops_the_owner_and_why_warns_until_it_has() {
    let Some(group) = WorkerGroup::new(RUST, 2) else { return };
    let (stale, _proxy) = stale_owner(&group, &[]);

    group.operate("pause @");
    assert!(group.why_shows(WARNING).contains("--sink"));
    group.flows();

    let _other = group.start(&[]);
    is_stopped(&group, &stale);
    assert!(!group.why_shows("paused").contains(WARNING));

    group.operate("resume @");
    group.flows();
}

#[test]
fn pause_of_one_partition_stops_its_co_partitioned_unit() {
    let Some(mut group) = WorkerGroup::new(RUST, 1) else { return };
    group.pipeline.add_topic(1);
    let topics = group.topics.join(",");
    let together = [("TENURE_CO_PARTITIONED", topics.as_str())];
    let (stale, _proxy) = stale_owner(&group, &together);

    group.operate("pause @ @/0");
    let _other = group.start(&together);

    is_stopped(&group, &stale);
}

#[test]
fn fence_stops_the_owner_without_any_other_member() {
    let Some(group) = WorkerGroup::new(RUST, 1) else { return };
    let (stale, _proxy) = stale_owner(&group, &[]);

    let sink = format!("postgres={}", group.db.url);
    let fenced = group.cluster.tenure(&["fence", &group.name, "--sink", &sink, "--reason", "test"]);
    assert!(fenced.status.success(), "{fenced:?}");

    is_stopped(&group, &stale);
}

#[test]
fn evicted_owner_is_stopped_and_a_reset_applies_once() {
    let Some(group) = WorkerGroup::new(RUST, 1) else { return };
    let (stale, proxy) = group.start_behind_proxy(&[LONG_LEASE]);
    group.flows();
    group.settle(1);
    let member = group.owner(0);

    cut_off(&proxy);
    group.evict(&member);
    group.operate("offsets reset @ --to earliest");
    let _successor = group.start(&[]);

    group.db.reaches("SELECT count(*) FROM handled", "2");
    group.submit_all();
    group.flush();
    loses_all(&stale);
    group.db.reaches("SELECT record_offset FROM handled ORDER BY id", "0 0 1");
}

#[test]
fn restored_pause_stops_an_owner_that_the_backup_does_not_know() {
    let Some(mut group) = WorkerGroup::with_own_node(RUST, 1) else { return };
    let first = group.start(&[SHORT_LEASE]);
    group.flows();
    first.stop();
    let backup = group.cluster.folder().join("backup");
    group.operate("pause @");
    assert!(group.tenure(&format!("cluster backup {}", backup.display())).status.success());
    group.operate("resume @");

    let (stale, proxy) = group.start_behind_proxy(&[LONG_LEASE]);
    group.flows();
    cut_off(&proxy);
    group.node().kill(1);
    group.node().wipe(1);

    let mut restore = Command::new(tenure_bin());
    restore.args(["cluster", "restore"]).arg(backup).arg("--config").arg(group.cluster.file(1));
    let restored = restore.output().unwrap();
    assert!(restored.status.success(), "{restored:?}");
    group.node().run(1);
    group.why_shows(WARNING);
    group.flows();

    let _other = group.start(&[]);
    is_stopped(&group, &stale);
}

#[test]
fn delete_warns_of_the_owner() {
    let Some(group) = WorkerGroup::new(RUST, 1) else { return };
    let _stale = stale_owner(&group, &[]);

    let deleted = group.tenure("delete group @ --reason test");

    assert!(deleted.status.success(), "{deleted:?}");
    assert!(String::from_utf8_lossy(&deleted.stderr).contains(WARNING), "{deleted:?}");
}

/// Fences a group that the node does not know, and requires that the fence holds until it is lifted.
fn fence_holds_for_a_forgotten_group(group: &WorkerGroup, stale: &Worker) {
    let refused = group.tenure("fence @ --reason test");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("--sink"), "{refused:?}");

    let sink = format!("postgres={}", group.db.url);
    let fence =
        |name: &str| group.cluster.tenure(&["fence", name, "--sink", &sink, "--reason", "test"]);
    assert_eq!(fence("misspelled").status.code(), Some(1));
    assert!(group.cluster.describe("misspelled").is_err());

    for _ in 0..2 {
        let fenced = fence(&group.name);
        assert!(fenced.status.success(), "{fenced:?}");
    }
    is_stopped(group, stale);
    group.why_shows("is fenced by");

    let rows = group.db.sql("SELECT count(*) FROM handled");
    let _successor = group.start(&[]);
    let partitions = || group.cluster.describe(&group.name).unwrap().partitions;
    eventually(partitions, |all| !all.is_empty() && all.iter().all(|info| info.fenced));
    assert_eq!(group.db.sql("SELECT count(*) FROM handled"), rows);

    group.operate("unfence @");
    group.flows();
}

#[test]
fn fence_stops_the_owner_of_a_deleted_group() {
    let Some(group) = WorkerGroup::new(RUST, 2) else { return };
    let (stale, _proxy) = stale_owner(&group, &[]);

    group.operate("delete group @");
    group.flows();

    fence_holds_for_a_forgotten_group(&group, &stale);
}

#[test]
fn fence_stops_an_owner_that_an_empty_cluster_does_not_know() {
    let Some(mut group) = WorkerGroup::with_own_node(RUST, 2) else { return };
    let (stale, _proxy) = stale_owner(&group, &[]);

    group.replace_cluster(Cluster::start(1));
    group.flows();

    fence_holds_for_a_forgotten_group(&group, &stale);
}

#[test]
fn fence_is_incomplete_without_the_sink_after_a_topic_was_deleted() {
    let Some(group) = WorkerGroup::new(RUST, 1) else { return };
    let (stale, _proxy) = stale_owner(&group, &[]);
    let other_topic = group.kafka.new_topic("other", 1);
    let _other = group.start(&[("TOPICS", &other_topic)]);
    group.why_shows(WARNING);
    group.operate("delete topic @ @");

    let incomplete = group.tenure("fence @ --wait --reason test");
    assert_eq!(incomplete.status.code(), Some(3), "{incomplete:?}");
    group.why_shows("a former owner of a deleted topic");
    group.flows();

    let sink = format!("postgres={}", group.db.url);
    for _ in 0..2 {
        let fenced =
            group.cluster.tenure(&["fence", &group.name, "--sink", &sink, "--reason", "test"]);
        assert!(fenced.status.success(), "{fenced:?}");
    }
    is_stopped(&group, &stale);
    group.operate("fence @");
}
