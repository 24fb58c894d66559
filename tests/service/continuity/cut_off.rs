//! A member that reaches its database, but not the node.

use tenure_harness::pipeline::Stage::Before;
use tenure_harness::process::tenure_bin;

use super::Language::Rust;
use super::*;

const WARNING: &str = "former owner may still be writing";

/// Starts the only member, and cuts it off until the node has ended its membership.
fn stale_owner(site: &Site, variables: Variables<'_>) -> (Worker, Proxy) {
    let (worker, proxy) = site.start_behind_proxy(&[variables, &[SHORT_LEASE]].concat());
    site.settle(1);
    site.flows();

    cut_off(&proxy);
    let members = || site.cluster.describe(&site.name).unwrap().members;
    eventually(members, Vec::is_empty);
    site.flows();
    (worker, proxy)
}

/// Waits until the fences have stopped `stale`, and requires that no record is processed afterwards.
#[track_caller]
fn is_stopped(site: &Site, stale: &Worker) {
    let partitions = || site.cluster.describe(&site.name).unwrap().partitions;
    eventually(partitions, |all| all.iter().all(|info| !info.former_owner_may_write));

    let rows = site.db.sql("SELECT count(*) FROM handled");
    site.submit_all();
    site.flush();
    loses_all(stale);
    assert_eq!(site.db.sql("SELECT count(*) FROM handled"), rows);
}

#[test]
fn busy_owner_of_64_partitions_is_replaced_by_a_member_that_does_not_continue() {
    let Some(site) = Site::new(Rust, 64) else { return };
    let (stale, _proxy) = stale_owner(&site, &[]);

    std::thread::scope(|scope| {
        let successor = scope.spawn(|| site.start(&[("TENURE_CONTINUE_FOR", "0")]));
        let owned = || {
            site.submit_all();
            std::thread::sleep(Duration::from_millis(100));
            metric(&stale, "partitions_owned")
        };
        eventually(owned, |count| *count == 0.0);

        let _successor = successor.join().unwrap();
        site.flows();
    });
}

#[test]
fn idle_owner_learns_of_its_successor() {
    let Some(site) = Site::new(Rust, 1) else { return };
    let (stale, _proxy) = stale_owner(&site, &[]);

    let _successor = site.start(&[]);

    loses_all(&stale);
    site.flows();
}

#[test]
fn replaced_owner_starts_no_before_step() {
    let Some(site) = Site::new(Rust, 1) else { return };
    let steps = [("STEPS", "1"), ("TENURE_CONTINUE_FOR", "1h")];
    let (stale, _proxy) = stale_owner(&site, &steps);
    outlives_its_lease(&stale);
    stale.close_gate("step");

    let _successor = site.start(&steps);
    site.settle(1);
    site.submit(0, &Script::at(Before).gate("step"));
    site.audit();

    eventually(
        || (stale.has_reached("step"), metric(&stale, "partitions_owned")),
        |(has_started, owned)| *has_started || *owned == 0.0,
    );
    assert!(!stale.has_reached("step"));
}

#[test]
fn pause_stops_the_owner_and_why_warns_until_it_has() {
    let Some(site) = Site::new(Rust, 2) else { return };
    let (stale, _proxy) = stale_owner(&site, &[]);

    site.operate("pause @");
    assert!(site.why_shows(WARNING).contains("--sink"));
    site.flows();

    let _other = site.start(&[]);
    is_stopped(&site, &stale);
    assert!(!site.why_shows("paused").contains(WARNING));

    site.operate("resume @");
    site.flows();
}

#[test]
fn pause_of_one_partition_stops_its_co_partitioned_unit() {
    let Some(mut site) = Site::new(Rust, 1) else { return };
    site.pipeline.add_topic(1);
    let topics = site.topics.join(",");
    let together = [("TENURE_CO_PARTITIONED", topics.as_str())];
    let (stale, _proxy) = stale_owner(&site, &together);

    site.operate("pause @ @/0");
    let _other = site.start(&together);

    is_stopped(&site, &stale);
}

#[test]
fn fence_stops_the_owner_without_any_other_member() {
    let Some(site) = Site::new(Rust, 1) else { return };
    let (stale, _proxy) = stale_owner(&site, &[]);

    let sink = format!("postgres={}", site.db.url);
    let fenced = site.cluster.tenure(&["fence", &site.name, "--sink", &sink, "--reason", "test"]);
    assert!(fenced.status.success(), "{fenced:?}");

    is_stopped(&site, &stale);
}

#[test]
fn evicted_owner_is_stopped_and_a_reset_applies_once() {
    let Some(site) = Site::new(Rust, 1) else { return };
    let (stale, proxy) = site.start_behind_proxy(&[LONG_LEASE]);
    site.flows();
    site.settle(1);
    let member = site.cluster.describe(&site.name).unwrap().members.remove(0).member;

    cut_off(&proxy);
    site.operate(&format!("evict @ {member}"));
    site.operate("offsets reset @ --to earliest");
    let _successor = site.start(&[]);

    site.db.reaches("SELECT count(*) FROM handled", "2");
    site.submit_all();
    site.flush();
    loses_all(&stale);
    site.db.reaches("SELECT record_offset FROM handled ORDER BY id", "0 0 1");
}

#[test]
fn restored_pause_stops_an_owner_that_the_backup_does_not_know() {
    let Some(mut site) = Site::with_own_node(Rust, 1) else { return };
    let first = site.start(&[SHORT_LEASE]);
    site.flows();
    first.stop();
    let backup = site.cluster.folder().join("backup");
    site.operate("pause @");
    assert!(site.tenure(&format!("cluster backup {}", backup.display())).status.success());
    site.operate("resume @");

    let (stale, proxy) = site.start_behind_proxy(&[SHORT_LEASE]);
    site.flows();
    cut_off(&proxy);
    site.node().kill(1);
    site.node().wipe(1);

    let mut restore = Command::new(tenure_bin());
    restore.args(["cluster", "restore"]).arg(backup).arg("--config").arg(site.cluster.file(1));
    let restored = restore.output().unwrap();
    assert!(restored.status.success(), "{restored:?}");
    site.node().run(1);
    site.why_shows(WARNING);
    site.flows();

    let _other = site.start(&[]);
    is_stopped(&site, &stale);
}

#[test]
fn delete_warns_of_the_owner() {
    let Some(site) = Site::new(Rust, 1) else { return };
    let _stale = stale_owner(&site, &[]);

    let deleted = site.tenure("delete group @ --reason test");

    assert!(deleted.status.success(), "{deleted:?}");
    assert!(String::from_utf8_lossy(&deleted.stderr).contains(WARNING), "{deleted:?}");
}

#[test]
fn replaced_owner_is_not_ready_until_it_rejoins() {
    let Some(site) = Site::new(Rust, 2) else { return };
    let (stale, proxy) = stale_owner(&site, &[]);
    outlives_its_lease(&stale);
    assert!(is_ready(&stale));

    let _successor = site.start(&[]);
    eventually(|| is_ready(&stale), |is_ready| !is_ready);

    proxy.release();
    eventually(|| is_ready(&stale), |is_ready| *is_ready);
    site.flows();
}

/// Fences a group that the node does not know, and requires that the fence holds until it is lifted.
fn fence_holds_for_a_forgotten_group(site: &Site, stale: &Worker) {
    let refused = site.tenure("fence @ --reason test");
    assert!(String::from_utf8_lossy(&refused.stderr).contains("--sink"), "{refused:?}");

    let sink = format!("postgres={}", site.db.url);
    let fence =
        |group: &str| site.cluster.tenure(&["fence", group, "--sink", &sink, "--reason", "test"]);
    assert_eq!(fence("misspelled").status.code(), Some(1));
    assert!(site.cluster.describe("misspelled").is_err());

    for _ in 0..2 {
        let fenced = fence(&site.name);
        assert!(fenced.status.success(), "{fenced:?}");
    }
    is_stopped(site, stale);
    site.why_shows("is fenced by");

    let rows = site.db.sql("SELECT count(*) FROM handled");
    let _successor = site.start(&[]);
    let partitions = || site.cluster.describe(&site.name).unwrap().partitions;
    eventually(partitions, |all| !all.is_empty() && all.iter().all(|info| info.fenced));
    assert_eq!(site.db.sql("SELECT count(*) FROM handled"), rows);

    site.operate("unfence @");
    site.flows();
}

#[test]
fn fence_stops_the_owner_of_a_deleted_group() {
    let Some(site) = Site::new(Rust, 2) else { return };
    let (stale, _proxy) = stale_owner(&site, &[]);

    site.operate("delete group @");
    site.flows();

    fence_holds_for_a_forgotten_group(&site, &stale);
}

#[test]
fn fence_stops_an_owner_that_an_empty_cluster_does_not_know() {
    let Some(mut site) = Site::with_own_node(Rust, 2) else { return };
    let (stale, _proxy) = stale_owner(&site, &[]);

    site.pipeline.cluster = Arc::new(Cluster::start(1));
    wait_for_level_4(&site.cluster);
    site.flows();

    fence_holds_for_a_forgotten_group(&site, &stale);
}

#[test]
fn fence_is_incomplete_without_the_sink_after_a_topic_was_deleted() {
    let Some(site) = Site::new(Rust, 1) else { return };
    let (stale, _proxy) = stale_owner(&site, &[]);
    let other_topic = site.kafka.new_topic("other", 1);
    let _other = site.start(&[("TOPICS", &other_topic)]);
    site.why_shows(WARNING);
    site.operate("delete topic @ @");

    let incomplete = site.tenure("fence @ --wait --reason test");
    assert_eq!(incomplete.status.code(), Some(3), "{incomplete:?}");
    site.why_shows("a former owner of a deleted topic");
    site.flows();

    let sink = format!("postgres={}", site.db.url);
    for _ in 0..2 {
        let fenced =
            site.cluster.tenure(&["fence", &site.name, "--sink", &sink, "--reason", "test"]);
        assert!(fenced.status.success(), "{fenced:?}");
    }
    is_stopped(&site, &stale);
    site.operate("fence @");
}
