//! Connections that break while their processes live, and processes that are suspended.

use tenure_harness::busy::BusyLoops;

use super::*;

#[test]
#[ignore = "full tier"]
fn suspended_member_with_a_lease_setting_keeps_its_partitions() {
    let Some(group) = WorkerGroup::new(RUST, 2) else { return };
    let [suspended, _other] = [group.start(&[LONG_LEASE]), group.start(&[])];
    group.settle(2);
    let before = group.db.sql(EPOCHS);

    suspended.process.pause();
    std::thread::sleep(Duration::from_secs(5));
    suspended.process.resume();

    group.flows();
    assert_eq!(group.db.sql(EPOCHS), before);
}

#[test]
#[ignore = "full tier"]
fn suspended_node_moves_nothing() {
    let Some(group) = WorkerGroup::with_own_node(RUST, 3) else { return };
    let _workers = [(); 3].map(|()| group.start(&[]));
    group.settle(3);
    let before = group.db.sql(EPOCHS);

    group.cluster.node(1).pause();
    std::thread::sleep(Duration::from_secs(4));
    group.cluster.node(1).resume();
    std::thread::sleep(Duration::from_secs(2));

    group.flows();
    assert_eq!(group.db.sql(EPOCHS), before);
}

#[test]
#[ignore = "full tier"]
fn frozen_raft_leader_and_busy_processors_move_nothing() {
    let Some(mut group) = WorkerGroup::new(PYTHON, 3) else { return };
    group.replace_cluster(Cluster::start(3));
    let _workers = [RUST, PYTHON, PYTHON].map(|driver| driver.start(&group, &[]));
    group.settle(3);
    let before = group.db.sql(EPOCHS);

    let _busy = BusyLoops::start();
    for _ in 0..3 {
        let (leader, term) = group.cluster.raft_leader();
        group.cluster.node(leader).pause();
        std::thread::sleep(Duration::from_secs(8));
        group.flows();

        group.cluster.node(leader).resume();
        eventually(|| group.cluster.raft_leader(), |(_, later)| *later > term);
        std::thread::sleep(Duration::from_secs(4));
    }

    group.flows();
    assert_eq!(group.db.sql(EPOCHS), before);
}

#[test]
#[ignore = "full tier"]
fn interrupted_member_is_no_crash_loop() {
    let Some(group) = WorkerGroup::new(RUST, 6) else { return };
    let _direct = group.start(&[]);
    let (_interrupted, proxy) = group.start_behind_proxy(&[]);
    let members = || group.cluster.describe(&group.name).unwrap().members;

    for _ in 0..6 {
        group.settle(2);
        cut_off(&proxy);
        proxy.cut();
        eventually(members, |members| members.len() == 1);
        proxy.release();
    }

    group.settle(2);
    let why = group.why_shows("has lost its connection to the coordinator");
    assert!(!why.contains("exited"), "{why}");
    group.flows();
}
