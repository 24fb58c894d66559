//! A member that fails every record.

use std::thread::sleep;
use std::time::{Duration, Instant};

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::pipeline::driver::Driver;
use tenure_harness::pipeline::{Pipeline, Script, TIMEOUT, eventually};

use crate::members::settle;

const PARTITION_COUNT: u16 = 6;

/// A lease that survives a busy machine, with a heartbeat every few seconds.
const PATIENT: (&str, &str) = ("TENURE_LEASE_TTL", "15s");

pub(super) fn failing_member_is_drained_and_each_record_has_one_effect(driver: Driver) {
    drain(driver, 1, &[PATIENT]);
}

#[allow(clippy::print_stdout, reason = "--show-output prints the duration")]
pub(super) fn failing_member_of_three_is_drained_within_45_s(driver: Driver) {
    let Some(elapsed) = drain(driver, 2, &[]) else { return };
    println!("drained after {elapsed:.1?}");
    assert!(elapsed <= Duration::from_secs(45), "{elapsed:?}");
}

/// Returns the time from the first record until the bad member owns nothing.
fn drain(driver: Driver, healthy_count: usize, lease: &[(&str, &str)]) -> Option<Duration> {
    let pipeline = driver.pipeline(PARTITION_COUNT)?;
    let start = |labels| {
        driver.start(
            &pipeline,
            &[lease, &[("TENURE_LABELS", labels), ("TENURE_CLIENT_NAME", labels)]].concat(),
        )
    };
    let healthy = Vec::from_iter((0..healthy_count).map(|_| start("version=1")));
    let bad = start("version=2");
    settle(&pipeline.cluster, &pipeline.name, healthy_count + 1);

    let find = || {
        pipeline
            .cluster
            .group(&pipeline.name)
            .members
            .into_iter()
            .find(|member| member.client == "version=2")
            .unwrap()
    };
    let member = find().member;
    let started = Instant::now();
    while find().owned > 0 {
        assert!(started.elapsed() < 2 * TIMEOUT, "{}", pipeline.why("@"));
        (0..PARTITION_COUNT.into())
            .for_each(|index| pipeline.submit(index, &fails_on(&member, index)));
        sleep(Duration::from_secs(1));
    }
    let elapsed = started.elapsed();

    let why = pipeline.why_shows("is drained: it failed records");
    assert!(why.contains("has version=2, and") && !why.contains("offsets skip"), "{why}");
    let by_client_name = pipeline.why("@ version=2");
    assert!(by_client_name.contains("is drained: it failed records"), "{by_client_name}");

    eventually(|| bad.get("/ready?work"), |response| response.contains("not ready"));
    eventually(|| bad.get("/metrics"), |text| has_metric(text, "tenure_consumer_failing"));
    eventually(
        || healthy[0].get("/metrics"),
        |text| has_metric(text, "tenure_consumer_handler_records_total"),
    );
    for response in [bad.get("/ready"), healthy[0].get("/ready?work")] {
        assert!(response.contains("200 OK"), "{response}");
    }

    pipeline.audit();
    let history = history(&pipeline);
    assert!(history.contains(&format!("keeps failing on {member}, and is tried on")), "{history}");
    Some(elapsed)
}

/// Divides by zero while `member` holds the fence of the partition.
fn fails_on(member: &str, index: i32) -> Script {
    Script::at(Handler).sql(&format!(
        "SELECT 1 / (1 - count(*)) FROM tenure_fence WHERE holder = '{member}' AND split_part(resource, '/', 3) = '{index}'"
    ))
}

fn has_metric(text: &str, name: &str) -> bool {
    text.lines().any(|line| line.starts_with(name) && !line.ends_with(" 0"))
}

fn history(pipeline: &Pipeline) -> String {
    let output = pipeline.cluster.tenure(&["history", &pipeline.name, "--output", "json"]);
    String::from_utf8(output.stdout).unwrap()
}
