//! Leases that expire in real time. `tests/run` runs these tests with nothing beside them.

use std::time::Instant;

use tenure_harness::pipeline::Stage::Before;

use super::*;

/// The default lease of 10 s cannot expire in this time.
const BELOW_LEASE: Duration = Duration::from_secs(6);

fn suspended_member_is_replaced_before_its_lease_expires(driver: Driver) {
    let Some(group) = WorkerGroup::new(driver, 2) else { return };
    let [suspended, _other] = [(); 2].map(|()| group.start(&[]));
    group.settle(2);

    suspended.process.pause();
    let paused_at = Instant::now();
    eventually(|| group.members(), |members| members.len() == 1);
    let elapsed = paused_at.elapsed();
    assert!(elapsed < BELOW_LEASE, "the replacement took {elapsed:?}");
    group.flows();

    suspended.process.resume();
    group.settle(2);
    group.flows();
}

#[test]
fn suspended_rust_member_is_replaced_before_its_lease_expires() {
    suspended_member_is_replaced_before_its_lease_expires(RUST);
}

#[test]
fn suspended_python_member_is_replaced_before_its_lease_expires() {
    suspended_member_is_replaced_before_its_lease_expires(PYTHON);
}

#[test]
fn services_outlast_handler_errors_and_a_database_outage_after_their_leases_have_ended() {
    for driver in [RUST, PYTHON] {
        outage::outage_changes_no_epoch(driver, SHORT_LEASE);
    }
}

/// The two groups wait for one expiry.
#[test]
fn owner_continues_after_its_lease_until_it_is_replaced() {
    let steps = [("STEPS", "1"), ("TENURE_CONTINUE_FOR", "1h")];
    let Some(idle) = WorkerGroup::new(RUST, 2) else { return };
    let Some(stepping) = WorkerGroup::new(RUST, 1) else { return };
    let (idle_owner, proxy) = start_and_cut_off(&idle, &[]);
    let (stepping_owner, _proxy) = start_and_cut_off(&stepping, &steps);

    for (group, owner) in [(&idle, &idle_owner), (&stepping, &stepping_owner)] {
        outlives_its_lease(owner);
        eventually(|| group.members(), Vec::is_empty);
        group.flows();
        assert!(is_ready(owner));
    }

    idle_owner_learns_of_its_successor(&idle, &idle_owner, &proxy);
    replaced_owner_starts_no_before_step(&stepping, &stepping_owner, &steps);
}

fn start_and_cut_off(group: &WorkerGroup, variables: Variables<'_>) -> (Worker, Proxy) {
    let (worker, proxy) = group.start_behind_proxy(&[variables, &[SHORT_LEASE]].concat());
    group.settle(1);

    cut_off(&proxy);
    (worker, proxy)
}

/// It is then not ready until it has joined again.
fn idle_owner_learns_of_its_successor(group: &WorkerGroup, stale: &Worker, node: &Proxy) {
    let _successor = group.start(&[]);
    loses_all(stale);
    eventually(|| is_ready(stale), |is_ready| !is_ready);
    group.flows();

    node.release();
    eventually(|| is_ready(stale), |is_ready| *is_ready);
    group.flows();
}

fn replaced_owner_starts_no_before_step(group: &WorkerGroup, stale: &Worker, steps: Variables<'_>) {
    stale.close_gate("step");

    let _successor = group.start(steps);
    group.settle(1);
    group.submit(0, &Script::at(Before).gate("step"));
    group.audit();

    eventually(
        || (stale.has_reached("step"), metric(stale, "partitions_owned")),
        |(has_started, owned)| *has_started || *owned == 0.0,
    );
    assert!(!stale.has_reached("step"));
}
