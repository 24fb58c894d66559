//! Faults of processes and connections.

use std::time::Duration;

use tenure_harness::pipeline::Stage::{Before, Handler};
use tenure_harness::pipeline::driver::{Driver, STEPS};
use tenure_harness::pipeline::{Dialect, Pipeline, Script, TIMEOUT, Worker, eventually};
use tenure_harness::proxy::{Direction, Proxy};

const SHORT_LEASE: (&str, &str) = ("TENURE_LEASE_TTL", "4s");
const LONG_LEASE: (&str, &str) = ("TENURE_LEASE_TTL", "5m");
const PATIENT: (&str, &str) = ("TENURE_IDLE_IN_TRANSACTION_TIMEOUT", "60s");

pub(super) fn killed_worker_leaves_no_trace(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    let mut killed = driver.start(&pipeline, &[SHORT_LEASE, PATIENT]);
    killed.close_gate("inserted");
    for script in [Script::default(), Script::at(Handler).gate("inserted"), Script::default()] {
        pipeline.submit(0, &script);
    }

    killed.reaches("inserted");
    killed.process.kill();

    let _successor = driver.start(&pipeline, &[]);
    pipeline.audit();
}

/// The first worker is cut off from the node and evicted during its lease, so only the database can refuse its write.
pub(super) fn write_of_a_stale_owner_is_refused(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    let node = Proxy::start(pipeline.cluster.addresses()[0].parse().unwrap());
    let address = node.address().to_string();
    let stale = driver.start(&pipeline, &[STEPS, LONG_LEASE, ("TENURE_COORDINATORS", &address)]);
    stale.close_gate("step");
    pipeline.submit(0, &Script::at(Before).gate("step"));
    stale.reaches("step");

    node.hold(Direction::ToServer);
    node.hold(Direction::ToClient);
    let member = pipeline.cluster.describe(&pipeline.name).unwrap().partitions.remove(0).member;
    pipeline.operate(&format!("evict @ {member}"));
    let _successor = driver.start(&pipeline, &[STEPS]);
    pipeline.audit();

    stale.open_gate("step");
    stale.prints("late write refused");
    pipeline.audit();
}

pub(super) fn lost_commit_response_neither_repeats_nor_loses_a_record(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    let (proxy, mut url) = pipeline.db.proxy();
    if driver.dialect == Dialect::Mysql {
        // MySQL offers TLS by default, which would hide the commit from the proxy.
        url.push_str("?ssl-mode=DISABLED");
    }
    let worker = driver.start(&pipeline, &[("DATABASE_URL", &url), PATIENT]);

    let mut attempts = 0..;
    let attempt = || lose_response(&pipeline, &worker, &proxy, attempts.next().unwrap());
    eventually(attempt, |was_committed| *was_committed);

    pipeline.submit(0, &Script::default());
    pipeline.audit();
}

/// Returns whether the lost response was that of the commit: a retry's `READ COMMITTED` also matches the pattern.
fn lose_response(pipeline: &Pipeline, worker: &Worker, proxy: &Proxy, offset: u32) -> bool {
    let gate = format!("inserted-{offset}");
    worker.close_gate(&gate);
    pipeline.submit(0, &Script::at(Handler).gate(&gate));
    worker.reaches(&gate);

    proxy.hold_answers_after(b"COMMIT");
    worker.open_gate(&gate);
    assert!(proxy.answer_kept(TIMEOUT));
    let rows =
        pipeline.db.sql(&format!("SELECT count(*) FROM handled WHERE record_offset = {offset}"));

    proxy.cut();
    proxy.release();
    rows == "1"
}

/// The first call may be in a shared transaction, and the second is in its own.
pub(super) fn handler_that_outlives_its_transaction_is_abandoned(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    pipeline.submit(0, &Script::at(Handler).sleep(Duration::from_secs(3600)).times(2));
    pipeline.submit(0, &Script::default());

    let _worker = driver.start(&pipeline, &[]);

    pipeline.audit();
}
