//! Kills, shutdowns and a proxy that restarts.

use tenure_harness::wait::assert_elapsed;

use super::*;
use crate::embedded::{Embed, bill, bills_pipeline, start};

fn killed_member_is_replaced_during_its_lease(driver: Driver) {
    let Some(group) = WorkerGroup::new(driver, 2) else { return };
    let [mut killed, _survivor] = [(); 2].map(|()| group.start(&[LONG_LEASE]));
    group.settle(2);
    group.flows();

    killed.process.kill();

    group.flows();
}

#[test]
fn killed_rust_member_is_replaced_during_its_lease() {
    killed_member_is_replaced_during_its_lease(RUST);
}

#[test]
fn killed_python_member_is_replaced_during_its_lease() {
    killed_member_is_replaced_during_its_lease(PYTHON);
}

#[test]
fn only_member_is_replaced_by_its_restart() {
    let Some(group) = WorkerGroup::new(RUST, 1) else { return };
    let mut killed = group.start(&[LONG_LEASE]);
    group.flows();

    killed.process.kill();
    let _restarted = group.start(&[]);

    group.flows();
}

#[test]
#[ignore = "full tier"]
fn restarting_proxy_moves_nothing() {
    let Some(group) = WorkerGroup::new(RUST, 3) else { return };
    let proxy = group.proxy();
    let address = proxy.address().to_string();
    let _workers = [(); 3].map(|()| group.start(&[LONG_LEASE, ("TENURE_COORDINATORS", &address)]));
    group.settle(3);
    let grants = || {
        let partitions = group.cluster.describe(&group.name).unwrap().partitions;
        Vec::from_iter(partitions.into_iter().map(|info| (info.member, info.epoch)))
    };
    let before = grants();

    cut_off(&proxy);
    proxy.cut();
    // Four grace periods.
    std::thread::sleep(Duration::from_secs(1));
    proxy.release();

    group.flows();
    assert_eq!(grants(), before);
}

/// Depends on the machine: the record must be processed within the 5 s that a member waits.
#[test]
#[ignore = "full tier"]
fn stopping_member_processes_records_until_it_gives_up_on_its_successor() {
    let Some(group) = WorkerGroup::new(RUST, 1) else { return };
    let old = group.start(&[LONG_LEASE]);
    group.flows();
    let successor = group.start(&[LONG_LEASE]);
    successor.process.pause();

    old.process.terminate();
    let members = || group.cluster.describe(&group.name).unwrap().members;
    eventually(members, |members| members.iter().any(|member| member.draining));
    group.flows();

    old.stop();
    successor.process.resume();
    group.flows();
}

#[test]
#[ignore = "full tier"]
fn whole_group_stops_without_waiting_for_successors() {
    let Some(group) = WorkerGroup::new(RUST, 12) else { return };
    let workers = [(); 3].map(|()| group.start(&[]));
    group.settle(3);

    let started = std::time::Instant::now();
    workers.iter().for_each(|worker| worker.process.terminate());
    workers.into_iter().for_each(Worker::stop);

    assert_elapsed("the shutdown", started.elapsed(), Duration::from_secs(3));
}

#[test]
fn service_without_a_coordinator_names_the_development_server() {
    let Some(pipeline) = bills_pipeline(1) else { return };
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let overrides = [("TENURE_COORDINATORS", address.as_str()), ("TENURE_STARTUP_TIMEOUT", "1s")];

    let error = start(pipeline.service(&overrides).on(&*pipeline.name, bill)).error();

    assert!(error.contains("tenure serve --dev"), "{error}");
}
