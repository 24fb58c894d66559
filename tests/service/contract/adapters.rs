//! The libraries that connect through `tenure::adapter`.

use std::time::Duration;

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::pipeline::driver::{Driver, PARALLEL};
use tenure_harness::pipeline::{Database, LONG_LEASE, Script};

use super::{programs, records, scenario};

pub(super) fn adapter_passes_the_conformance_checks(driver: Driver) {
    let Some(db) = Database::new(driver.dialect) else { return };

    // Users run them again on the same database.
    for _ in 0..2 {
        let output = driver.program().arg("check").env("DATABASE_URL", &db.url).output().unwrap();
        assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    }
}

pub(super) fn each_record_has_one_effect_behind_a_pooler(driver: Driver) {
    let partition_count = records::partition_count(driver);
    let Some((_pooler, pipeline)) = programs::behind_a_pooler(driver, partition_count) else {
        return;
    };

    scenario::pass_through_faults(driver, &pipeline);
}

/// Five is the default share of a pool of ten.
pub(super) fn service_keeps_to_its_share_of_the_pool(driver: Driver) {
    let Some(pipeline) = driver.pipeline(8) else { return };
    let worker = driver.start(&pipeline, &[LONG_LEASE, PARALLEL, ("TENURE_CONNECTIONS_MAX", "5")]);
    let blocked = Script::at(Handler).sleep(Duration::from_secs(240));

    pipeline.submit_together(&Vec::from_iter((0..8).map(|partition| (partition, blocked.clone()))));

    // Calls beyond the limit get time to start.
    worker.prints("sleepers=5");
    std::thread::sleep(Duration::from_millis(500));
    assert!(!worker.process.lines().iter().any(|line| line == "sleepers=6"));
}
