//! A service runs one call at a time, as a poll loop does.

use std::time::Duration;

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::pipeline::driver::{Driver, PARALLEL};
use tenure_harness::pipeline::{LONG_LEASE, Script};

pub(super) fn calls_overlap_only_on_request(driver: Driver) {
    let Some(default) = most_calls_at_once(driver, &[LONG_LEASE]) else { return };

    assert_eq!(default, 1);
    assert!(most_calls_at_once(driver, &[LONG_LEASE, PARALLEL]) > Some(1));
}

/// Handles a backlog in two topics of three partitions.
fn most_calls_at_once(driver: Driver, variables: &[(&str, &str)]) -> Option<u32> {
    let mut pipeline = driver.pipeline(3)?;
    pipeline.add_topic(3);
    let slow = Script::at(Handler).sleep(Duration::from_millis(100));
    for (number, topic) in (0..30).zip(pipeline.topics.iter().cycle()) {
        pipeline.submit_to(topic, number % 3, &slow);
    }

    let worker = driver.start(&pipeline, variables);
    pipeline.audit();

    let lines = worker.process.lines();
    lines.iter().filter_map(|line| line.strip_prefix("sleepers=")?.parse().ok()).max()
}
