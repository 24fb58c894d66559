//! The local mode, in which the successor is a second local process.

use tenure_harness::pipeline::Script;
use tenure_harness::pipeline::Stage::{Before, Handler};
use tenure_harness::pipeline::driver::{Driver, STEPS};

use super::faults::lost_commit_response_neither_repeats_nor_loses_a_record;
use super::scenario::database_proxy;
use crate::local::{DISPLACED, LOCAL};

pub(super) fn local_service_survives_a_lost_response_a_kill_and_a_stale_owner(driver: Driver) {
    let Some(mut pipeline) = driver.pipeline(1) else { return };
    pipeline.auditor = None;
    let (proxy, url) = database_proxy(&pipeline);
    let mut killed = driver.start(&pipeline, &[LOCAL, ("DATABASE_URL", &url)]);
    killed.prints("not for production");
    if let Some(proxy) = &proxy {
        lost_commit_response_neither_repeats_nor_loses_a_record(&pipeline, proxy);
    }

    killed.close_gate("inserted");
    pipeline.submit(0, &Script::at(Handler).gate("inserted"));
    killed.reaches("inserted");
    killed.process.kill();
    let stale = driver.start(&pipeline, &[LOCAL, STEPS]);
    pipeline.audit();

    // The successor has only registered when the stale owner resumes.
    let row_count = || pipeline.db.sql("SELECT count(*) FROM handled");
    let rows_before = row_count();
    stale.close_gate("decoded");
    pipeline.submit(0, &Script::at(Before).gate("decoded"));
    stale.reaches("decoded");
    stale.process.pause();
    let successor = pipeline.start_gated_worker(driver.program(), &[LOCAL, STEPS], &["decoded"]);
    stale.open_gate("decoded");
    stale.process.resume();

    stale.prints(DISPLACED);
    assert_eq!(row_count(), rows_before, "the database accepted a stale epoch");
    successor.open_gate("decoded");
    pipeline.audit();
    assert_eq!(pipeline.db.sql("SELECT DISTINCT epoch FROM tenure_fence"), "3");
}
