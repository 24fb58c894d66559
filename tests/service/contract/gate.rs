//! A release that rejects, hangs or crashes, beside one that works.

use std::thread::sleep;
use std::time::{Duration, Instant};

use tenure_harness::pipeline::Stage::{self, Before, Handler};
use tenure_harness::pipeline::driver::{Driver, PARALLEL};
use tenure_harness::pipeline::{Pipeline, Script, TIMEOUT, Worker, eventually};

use super::opinions::{PATIENT, fails_on, has_metric};
use crate::members::settle;

const PARTITIONS: std::ops::Range<i32> = 0..4;

/// Starts a member, gives its partitions a past, and starts a second one.
fn start_rollout(driver: Driver, variables: &[(&str, &str)]) -> Option<(Pipeline, [Worker; 2])> {
    let pipeline = driver.pipeline(4)?;
    let start = |labels| {
        driver.start(&pipeline, &[variables, &[PATIENT, ("TENURE_LABELS", labels)]].concat())
    };

    let old = start("version=1");
    settle(&pipeline.cluster, &pipeline.name, 1);
    PARTITIONS.cycle().take(40).for_each(|index| pipeline.submit(index, &Script::default()));
    pipeline.audit();

    let new = start("version=2");
    settle(&pipeline.cluster, &pipeline.name, 2);
    Some((pipeline, [old, new]))
}

pub(super) fn rejecting_release_halts_until_it_is_accepted(driver: Driver) {
    let Some((pipeline, [old, new])) = start_rollout(driver, &[]) else { return };
    let members = pipeline.cluster.group(&pipeline.name).members;
    let name = &members.iter().max_by_key(|member| member.member_epoch).unwrap().member;

    let started = Instant::now();
    while !new.get("/ready?work").contains("it rejected or deferred") {
        assert!(started.elapsed() < 2 * TIMEOUT, "{}", pipeline.why("@"));
        for index in PARTITIONS {
            pipeline.submit(index, &fails_on(name, index).rejecting_errors());
            pipeline.submit(index, &Script::default());
        }
        sleep(Duration::from_secs(1));
    }

    let command = format!("tenure rebalance {} --accept-release", pipeline.name);
    let verdict = pipeline.tenure("rollout @ --label version=2");
    assert_eq!(verdict.status.code(), Some(4), "{verdict:?}");
    for text in [
        new.get("/ready?work"),
        new.prints("the rollout halts"),
        pipeline.why_shows("is drained: it rejected or deferred"),
        String::from_utf8(verdict.stdout).unwrap(),
    ] {
        assert!(text.contains(&command), "{text}");
    }
    eventually(|| new.get("/metrics"), |text| has_metric(text, "tenure_consumer_halts_rollout"));
    assert!(new.get("/ready").contains("200 OK") && old.get("/ready?work").contains("200 OK"));

    pipeline.operate("rebalance @ --accept-release");
    eventually(|| new.get("/ready?work"), |response| response.contains("200 OK"));
    settle(&pipeline.cluster, &pipeline.name, 2);
    PARTITIONS.cycle().take(200).for_each(|index| pipeline.submit(index, &Script::default()));

    let accepted = pipeline.tenure("rollout @ --label version=2");
    assert!(accepted.status.success(), "{accepted:?}");
    assert!(!String::from_utf8_lossy(&accepted.stdout).contains("is good"), "{accepted:?}");
}

pub(super) fn hanging_release_halts_and_loses_its_partitions(driver: Driver) {
    std::thread::scope(|scope| {
        // The only call of a process keeps its own partition until its deadline.
        scope.spawn(|| hang(driver, Handler, &[("TENURE_CALL_DEADLINE", "45s")]));
        scope.spawn(|| hang(driver, Handler, &[PARALLEL]));
        hang(driver, Before, &[("STEPS", "4")]);
    });
}

fn hang(driver: Driver, stage: Stage, variables: &[(&str, &str)]) {
    let Some((pipeline, [old, new])) = start_rollout(driver, variables) else { return };
    new.close_gate("provider");
    PARTITIONS.for_each(|index| pipeline.submit(index, &Script::at(stage).gate("provider")));

    eventually(|| new.get("/ready?work"), |response| response.contains("the rollout halts"));
    pipeline.why_shows("is drained: its calls hung");
    settle(&pipeline.cluster, &pipeline.name, 1);
    pipeline.audit();

    new.open_gate("provider");
    assert!(old.get("/ready?work").contains("200 OK"));
    new.stop();
    pipeline.audit();
}

pub(super) fn crashing_release_halts_during_its_probation(driver: Driver) {
    let Some((pipeline, [old, mut new])) = start_rollout(driver, &[]) else { return };
    for _ in 0..2 {
        settle(&pipeline.cluster, &pipeline.name, 2);
        new.process.kill();
        settle(&pipeline.cluster, &pipeline.name, 1);
        new = driver.start(&pipeline, &[PATIENT]);
    }

    eventually(|| new.get("/ready?work"), |response| response.contains("predecessors crashed"));
    assert!(old.get("/ready?work").contains("200 OK"));
    assert_eq!(pipeline.tenure("rollout @ --wait 1s").status.code(), Some(3));

    pipeline.operate("rebalance @");
    eventually(|| new.get("/ready?work"), |response| response.contains("200 OK"));
}
