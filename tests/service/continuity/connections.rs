//! Connections that break while their processes live, and processes that are suspended.

use std::time::Instant;

use tenure_harness::busy::BusyLoops;

use super::Language::{Python, Rust};
use super::*;

/// The default lease of 10 s cannot expire in this time.
const BELOW_LEASE: Duration = Duration::from_secs(6);

fn suspended_member_is_replaced_before_its_lease_expires(language: Language) {
    let Some(site) = Site::new(language, 2) else { return };
    let [suspended, _other] = [(); 2].map(|()| site.start(&[]));
    site.settle(2);

    // On a busy machine the other member may be late too, and then the lease keeps its length.
    let time_to_expiry = || {
        let started = Instant::now();
        suspended.process.pause();
        eventually(
            || site.cluster.describe(&site.name).unwrap().members,
            |members| members.len() == 1,
        );
        let elapsed = started.elapsed();
        site.flows();

        suspended.process.resume();
        site.settle(2);
        elapsed
    };
    eventually(time_to_expiry, |elapsed| *elapsed < BELOW_LEASE);
    site.flows();
}

#[test]
fn suspended_rust_member_is_replaced_before_its_lease_expires() {
    suspended_member_is_replaced_before_its_lease_expires(Rust);
}

#[test]
fn suspended_python_member_is_replaced_before_its_lease_expires() {
    suspended_member_is_replaced_before_its_lease_expires(Python);
}

#[test]
fn suspended_member_with_a_lease_setting_keeps_its_partitions() {
    let Some(site) = Site::new(Rust, 2) else { return };
    let [suspended, _other] = [site.start(&[LONG_LEASE]), site.start(&[])];
    site.settle(2);
    let before = site.db.sql(EPOCHS);

    suspended.process.pause();
    std::thread::sleep(Duration::from_secs(5));
    suspended.process.resume();

    site.flows();
    assert_eq!(site.db.sql(EPOCHS), before);
}

#[test]
fn suspended_node_moves_nothing() {
    let Some(site) = Site::with_own_node(Rust, 3) else { return };
    let _workers = [(); 3].map(|()| site.start(&[]));
    site.settle(3);
    let before = site.db.sql(EPOCHS);

    site.cluster.node(1).pause();
    std::thread::sleep(Duration::from_secs(4));
    site.cluster.node(1).resume();
    std::thread::sleep(Duration::from_secs(2));

    site.flows();
    assert_eq!(site.db.sql(EPOCHS), before);
}

#[test]
#[ignore = "full tier"]
fn frozen_raft_leader_and_busy_processors_move_nothing() {
    let Some(mut site) = Site::new(Python, 3) else { return };
    site.pipeline.cluster = Arc::new(Cluster::start(3));
    wait_for_level_4(&site.cluster);
    let _workers =
        [Rust, Python, Python].map(|language| site.start_worker(language.program(), &[]));
    site.settle(3);
    let before = site.db.sql(EPOCHS);

    let _busy = BusyLoops::start();
    for _ in 0..3 {
        let (leader, term) = site.cluster.raft_leader();
        site.cluster.node(leader).pause();
        std::thread::sleep(Duration::from_secs(8));
        site.flows();

        site.cluster.node(leader).resume();
        eventually(|| site.cluster.raft_leader(), |(_, later)| *later > term);
        std::thread::sleep(Duration::from_secs(4));
    }

    site.flows();
    assert_eq!(site.db.sql(EPOCHS), before);
}

#[test]
fn interrupted_member_is_no_crash_loop() {
    let Some(site) = Site::new(Rust, 6) else { return };
    let _direct = site.start(&[]);
    let (_interrupted, proxy) = site.start_behind_proxy(&[]);
    let members = || site.cluster.describe(&site.name).unwrap().members;

    for _ in 0..6 {
        site.settle(2);
        cut_off(&proxy);
        proxy.cut();
        eventually(members, |members| members.len() == 1);
        proxy.release();
    }

    site.settle(2);
    let why = site.why_shows("has lost its connection to the coordinator");
    assert!(!why.contains("exited"), "{why}");
    site.flows();
}
