//! The epoch alone refuses a stale owner. Once its successor has written, the fence's sequence would refuse it too.

use tenure_harness::pipeline::Script;
use tenure_harness::pipeline::Stage::Before;
use tenure_harness::pipeline::driver::{Driver, STEPS};
use tenure_harness::proxy::{Direction, Proxy};
use tenure_harness::wait::eventually;

pub(super) fn registered_epoch_refuses_a_stale_owner_before_its_successor_writes(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    let node = Proxy::start(pipeline.cluster.addresses()[0].parse().unwrap());
    let address = node.address().to_string();
    let variables = [STEPS, ("TENURE_LEASE_TTL", "5m"), ("TENURE_COORDINATORS", &address)];

    let stale = driver.start(&pipeline, &variables);
    stale.close_gate("step");
    pipeline.submit(0, &Script::at(Before).gate("step"));
    stale.reaches("step");
    let successor = driver.start(&pipeline, &[STEPS]);
    successor.close_gate("step");

    let member = pipeline.cluster.describe(&pipeline.name).unwrap().partitions.remove(0).member;
    node.hold(Direction::ToServer);
    node.hold(Direction::ToClient);
    pipeline.operate(&format!("evict @ {member}"));
    successor.reaches("step");

    stale.open_gate("step");
    let is_refused = || stale.process.tail().contains("late write refused");
    let outcome = || (is_refused(), pipeline.db.sql("SELECT count(*) FROM handled"));
    let (_, rows) = eventually(outcome, |(is_refused, rows)| *is_refused || rows != "0");
    assert_eq!(rows, "0", "the database accepted a stale epoch");

    successor.open_gate("step");
    pipeline.audit();
}
