//! What operators wanted, and have forgotten.

use tenure_harness::wait::{TIMEOUT, happens};

use crate::operate::scene::{Scene, read_on};

#[test]
fn pause_forgotten() {
    let scene = Scene::new("pause-forgotten", 1);
    scene.member("ann");
    scene.until_runs("ann", 1);
    scene.operate("pause", &["orders"]);
    scene.says(&["orders/0"]);
}

#[test]
fn drain_forgotten() {
    let scene = Scene::new("drain-forgotten", 1);
    scene.member("ann");
    scene.until_runs("ann", 1);
    scene.operate("drain", &["ann"]);
    scene.says(&["orders/0"]);
}

/// It goes unnoticed until the members are restarted.
#[test]
fn cordon_forgotten() {
    let scene = Scene::new("cordon-forgotten", 2);
    let labelled = |name| scene.consumer(name).label("rack".parse().unwrap(), "r1");
    let ann = scene.run(labelled("ann"), read_on);
    scene.until_runs("ann", 2);
    scene.operate("cordon", &["--label", "rack=r1"]);
    ann.stop(TIMEOUT);
    scene.run(labelled("bob"), read_on);
    scene.says(&["orders/0"]);
}

#[test]
fn freeze_forgotten() {
    let scene = Scene::new("freeze-forgotten", 2);
    scene.member("ann");
    scene.until_runs("ann", 2);
    scene.operate("freeze", &[]);
    scene.member("bob");
    scene.says(&["bob"]);
}

#[test]
fn group_over_its_cap() {
    let scene = Scene::new("group-over-its-cap", 3);
    scene.member("ann");
    scene.until_runs("ann", 3);
    scene.operate("cap", &["ann", "--most", "1"]);
    scene.says(&[]);
}

#[test]
fn members_full() {
    let scene = Scene::new("members-full", 2);
    scene.run(scene.consumer("ann").partitions_max(1), read_on);
    scene.says(&[]);
}

#[test]
fn reset_waits() {
    let scene = Scene::new("reset-waits", 2);
    let ann = scene.member("ann");
    scene.until_runs("ann", 2);
    ann.stop(TIMEOUT);
    let is_empty = || scene.described()["members"].as_array().is_some_and(Vec::is_empty);
    assert!(happens(is_empty));
    let reset = ["offsets", "reset", scene.fault, "--to", "earliest", "--reason", "mended"];
    scene.tenure(&reset);
    scene.says(&["orders/0"]);
}
