//! Faults of processes and connections.

use std::time::Duration;

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::pipeline::driver::Driver;
use tenure_harness::pipeline::{Pipeline, Script, Worker};
use tenure_harness::proxy::Proxy;

/// The worker reaches its database through `proxy`.
pub(super) fn lost_commit_response_neither_repeats_nor_loses_a_record(
    pipeline: &Pipeline,
    proxy: &Proxy,
) {
    lose_commit_response(pipeline, proxy, &Script::default());
}

/// A worker that took the commit for a failure would restart at the stored offset. Its rows would be exact, but the
/// callback would never run.
pub(super) fn lost_commit_response_is_not_taken_for_a_failure(
    pipeline: &Pipeline,
    proxy: &Proxy,
    worker: &Worker,
) {
    lose_commit_response(pipeline, proxy, &Script::default().callback("first callback"));
    pipeline.submit(0, &Script::default().callback("last callback"));
    pipeline.audit();
    worker.prints("last callback");

    let log = worker.process.lines();
    assert_eq!(log.iter().filter(|line| *line == "first callback").count(), 1, "{log:#?}");
}

fn lose_commit_response(pipeline: &Pipeline, proxy: &Proxy, script: &Script) {
    let row_count = || pipeline.db.sql("SELECT count(*) FROM handled");
    let rows_before = row_count();

    proxy.lose_response(|| pipeline.submit(0, script), || row_count() != rows_before);

    pipeline.submit(0, &Script::default());
    pipeline.audit();
}

/// Kills the only worker after a handler's write, and ends its lease.
pub(super) fn kill_in_a_handler(pipeline: &Pipeline, mut worker: Worker) {
    let member = pipeline.owner(0);
    worker.close_gate("inserted");
    let scripts = [Script::default(), Script::at(Handler).gate("inserted"), Script::default()];
    pipeline.submit_together(&scripts.map(|script| (0, script)));

    worker.reaches("inserted");
    worker.process.kill();
    pipeline.evict(&member);
}

/// A successor has started after [`kill_in_a_handler`].
pub(super) fn killed_worker_leaves_no_trace(pipeline: &Pipeline) {
    pipeline.audit();
}

/// The first call is in a shared transaction, and the second is in its own.
pub(super) fn handler_that_outlives_its_transaction_is_abandoned(driver: Driver) {
    let Some(pipeline) = driver.pipeline(1) else { return };
    pipeline.submit(0, &Script::at(Handler).sleep(Duration::from_secs(3600)).times(2));
    pipeline.submit(0, &Script::default());

    let _worker = driver.start(&pipeline, &[("TENURE_CALL_DEADLINE", "5s")]);

    pipeline.audit();
}
