//! A member that fails every record.

use std::process::Command;
use std::thread::sleep;
use std::time::{Duration, Instant};

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::pipeline::driver::Driver;
use tenure_harness::pipeline::{Pipeline, Script, TIMEOUT, eventually};
use tenure_harness::process::{Process, tenure_bin};

use crate::members::settle;

const PARTITION_COUNT: u16 = 6;

/// A lease that survives a busy machine, with a heartbeat every few seconds.
pub(super) const PATIENT: (&str, &str) = ("TENURE_LEASE_TTL", "15s");
const OPT_OUT: (&str, &str) = ("TENURE_SECOND_OPINION", "off");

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
    settle(&pipeline.cluster, &pipeline.name, healthy_count);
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
    let watchers = [&["--findings"][..], &[]].map(|flags| watch(&pipeline, flags));

    let submit_round = || {
        for index in 0..PARTITION_COUNT.into() {
            pipeline.submit(index, &fails_on(&member, index));
        }
    };

    // Trials can take all its partitions for a moment, but a verdict needs a further failure.
    let verdict = "is drained: it failed records";
    let started = Instant::now();
    while find().owned > 0 || !pipeline.cluster.diagnoses(&pipeline.name).contains(verdict) {
        assert!(started.elapsed() < 2 * TIMEOUT, "{}", pipeline.why("@"));
        submit_round();
        sleep(Duration::from_secs(1));
    }
    let elapsed = started.elapsed();

    let why = pipeline.why_shows(verdict);
    assert!(why.contains(", version 2)") && !why.contains("offsets skip"), "{why}");
    let by_client_name = pipeline.why("@ version=2");
    assert!(by_client_name.contains(verdict), "{by_client_name}");

    eventually(|| bad.get("/ready?work"), |response| response.contains("not ready"));
    eventually(|| bad.get("/metrics"), |text| has_metric(text, "tenure_consumer_failing"));

    // The mean time covers only the last 30 s.
    let scrape_under_load = || {
        submit_round();
        healthy[0].get("/metrics")
    };
    for name in ["tenure_consumer_handler_records_total", "tenure_consumer_handler_seconds"] {
        eventually(scrape_under_load, |text| has_metric(text, name));
    }

    for response in [bad.get("/ready"), healthy[0].get("/ready?work")] {
        assert!(response.contains("200 OK"), "{response}");
    }

    pipeline.audit();
    let history = history(&pipeline);
    assert!(history.contains(&format!("keeps failing on {member}, and is tried on")), "{history}");
    check_watchers(&watchers);
    Some(elapsed)
}

pub(super) fn member_that_opts_out_is_never_tried(driver: Driver) {
    let Some(pipeline) = driver.pipeline(2) else { return };
    let _workers = [(); 2].map(|()| driver.start(&pipeline, &[PATIENT, OPT_OUT]));
    settle(&pipeline.cluster, &pipeline.name, 2);

    pipeline.submit(0, &Script::at(Handler).fail("broken"));

    pipeline.why_shows("its owner gets no second opinion (TENURE_SECOND_OPINION=off");
    let history = history(&pipeline);
    assert!(history.contains("epoch") && !history.contains("is tried on"), "{history}");
}

/// Returns once the watch is open.
fn watch(pipeline: &Pipeline, flags: &[&str]) -> Process {
    let mut command = Command::new(tenure_bin());
    command.args(["watch", &pipeline.name, "--output", "json"]).args(flags);
    command.args(["--coordinators", &pipeline.cluster.addresses().join(",")]);

    let watcher = Process::spawn("watch", &mut command);
    watcher.wait_for_line(|line| line.contains("progress"), TIMEOUT).unwrap();
    watcher
}

/// The second watcher sends the request of a released client, which knows no findings.
fn check_watchers([informed, released]: &[Process; 2]) {
    informed.wait_for_line(|line| line.contains("is tried on"), TIMEOUT).unwrap();

    // The trial precedes the move that it causes.
    released.wait_for_line(|line| line.contains("granted"), TIMEOUT).unwrap();
    let lines = released.lines();
    assert!(lines.iter().all(|line| !line.contains("finding")), "{lines:#?}");
}

/// Divides by zero while `member` holds the fence of the partition.
pub(super) fn fails_on(member: &str, index: i32) -> Script {
    Script::at(Handler).sql(&format!(
        "SELECT 1 / (1 - count(*)) FROM tenure_fence WHERE holder = '{member}' AND split_part(resource, '/', 3) = '{index}'"
    ))
}

pub(super) fn has_metric(text: &str, name: &str) -> bool {
    text.lines().any(|line| line.starts_with(name) && !line.ends_with(" 0"))
}

fn history(pipeline: &Pipeline) -> String {
    let output = pipeline.cluster.tenure(&["history", &pipeline.name, "--output", "json"]);
    String::from_utf8(output.stdout).unwrap()
}
