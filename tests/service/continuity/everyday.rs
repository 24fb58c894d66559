//! Kills, deployments and a proxy that restarts.

use tenure_harness::wait::assert_elapsed;

use super::Language::{Python, Rust};
use super::*;

fn killed_member_is_replaced_during_its_lease(language: Language) {
    let Some(site) = Site::new(language, 2) else { return };
    let [mut killed, _survivor] = [(); 2].map(|()| site.start(&[LONG_LEASE]));
    site.settle(2);
    site.flows();

    killed.process.kill();

    site.flows();
}

#[test]
fn killed_rust_member_is_replaced_during_its_lease() {
    killed_member_is_replaced_during_its_lease(Rust);
}

#[test]
fn killed_python_member_is_replaced_during_its_lease() {
    killed_member_is_replaced_during_its_lease(Python);
}

#[test]
fn only_member_is_replaced_by_its_restart() {
    let Some(site) = Site::new(Rust, 1) else { return };
    let mut killed = site.start(&[LONG_LEASE]);
    site.flows();

    killed.process.kill();
    let _restarted = site.start(&[]);

    site.flows();
}

#[test]
fn restarting_proxy_moves_nothing() {
    let Some(site) = Site::new(Rust, 3) else { return };
    let proxy = site.proxy();
    let address = proxy.address().to_string();
    let _workers = [(); 3].map(|()| site.start(&[LONG_LEASE, ("TENURE_COORDINATORS", &address)]));
    site.settle(3);
    let grants = || {
        let partitions = site.cluster.describe(&site.name).unwrap().partitions;
        Vec::from_iter(partitions.into_iter().map(|info| (info.member, info.epoch)))
    };
    let before = grants();

    cut_off(&proxy);
    proxy.cut();
    // Four grace periods.
    std::thread::sleep(Duration::from_secs(1));
    proxy.release();

    site.flows();
    assert_eq!(grants(), before);
}

fn deployment_is_warm(language: Language) {
    let Some(site) = Site::new(language, 2) else { return };
    let mut current = site.start(&[]);
    site.flows();

    let deploy = || {
        let new = site.start(&[]);
        new.prints("preparing to take over");
        site.settle(2);
        site.flows();

        std::mem::replace(&mut current, new).stop();
        current.prints("preparing to take over");
        site.flows();
        metric(&current, "continued_early_total")
    };
    // A successor does not wait for a prefetch that a busy broker answers late.
    eventually(deploy, |count| *count > 0.0);
    current.stop();
}

#[test]
fn rust_successor_prefetches_at_a_join_and_at_a_shutdown() {
    deployment_is_warm(Rust);
}

#[test]
fn python_successor_prefetches_at_a_join_and_at_a_shutdown() {
    deployment_is_warm(Python);
}

/// Depends on the machine: the record must be processed within the 5 s that a member waits.
#[test]
#[ignore = "full tier"]
fn stopping_member_processes_records_until_it_gives_up_on_its_successor() {
    let Some(site) = Site::new(Rust, 1) else { return };
    let old = site.start(&[LONG_LEASE]);
    site.flows();
    let successor = site.start(&[LONG_LEASE]);
    successor.process.pause();

    old.process.terminate();
    let members = || site.cluster.describe(&site.name).unwrap().members;
    eventually(members, |members| members.iter().any(|member| member.draining));
    site.flows();

    old.stop();
    successor.process.resume();
    site.flows();
}

#[test]
#[ignore = "full tier"]
fn whole_group_stops_without_waiting_for_successors() {
    let Some(site) = Site::new(Rust, 12) else { return };
    let workers = [(); 3].map(|()| site.start(&[]));
    site.settle(3);

    let started = std::time::Instant::now();
    workers.iter().for_each(|worker| worker.process.terminate());
    workers.into_iter().for_each(Worker::stop);

    assert_elapsed("the shutdown", started.elapsed(), Duration::from_secs(3));
}

#[test]
fn service_without_a_coordinator_names_the_development_server() {
    let Some(world) = crate::world::World::new(1) else { return };
    let silent = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
    let address = silent.local_addr().unwrap().to_string();
    let overrides = [("TENURE_COORDINATORS", address.as_str()), ("TENURE_STARTUP_TIMEOUT", "1s")];

    let error =
        crate::world::start(world.service(&overrides).on(&*world.name, crate::world::bill)).error();

    assert!(error.contains("tenure serve --dev"), "{error}");
}
