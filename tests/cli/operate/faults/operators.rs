//! What operators wanted, and have forgotten.

use tenure_harness::wait::{TIMEOUT, happens};

use crate::operate::group::{OperatedGroup, read_on};

#[test]
fn pause_forgotten() {
    let operated = OperatedGroup::new("pause-forgotten", 1);
    operated.member("ann");
    operated.until_runs("ann", 1);
    operated.operate("pause", &["orders"]);
    operated.says(&["orders/0"]);
}

#[test]
fn drain_forgotten() {
    let operated = OperatedGroup::new("drain-forgotten", 1);
    operated.member("ann");
    operated.until_runs("ann", 1);
    operated.operate("drain", &["ann"]);
    operated.says(&["orders/0"]);
}

/// It goes unnoticed until the members are restarted.
#[test]
fn cordon_forgotten() {
    let operated = OperatedGroup::new("cordon-forgotten", 2);
    let labelled = |name| operated.consumer(name).label("rack".parse().unwrap(), "r1");
    let ann = operated.run(labelled("ann"), read_on);
    operated.until_runs("ann", 2);
    operated.operate("cordon", &["--label", "rack=r1"]);
    ann.stop(TIMEOUT);
    operated.run(labelled("bob"), read_on);
    operated.says(&["orders/0"]);
}

#[test]
fn freeze_forgotten() {
    let operated = OperatedGroup::new("freeze-forgotten", 2);
    operated.member("ann");
    operated.until_runs("ann", 2);
    operated.operate("freeze", &[]);
    operated.member("bob");
    operated.says(&["bob"]);
}

#[test]
fn group_over_its_cap() {
    let operated = OperatedGroup::new("group-over-its-cap", 3);
    operated.member("ann");
    operated.until_runs("ann", 3);
    operated.operate("cap", &["ann", "--most", "1"]);
    operated.says(&[]);
}

#[test]
fn members_full() {
    let operated = OperatedGroup::new("members-full", 2);
    operated.run(operated.consumer("ann").partitions_max(1), read_on);
    operated.says(&[]);
}

#[test]
fn reset_waits() {
    let operated = OperatedGroup::new("reset-waits", 2);
    let ann = operated.member("ann");
    operated.until_runs("ann", 2);
    ann.stop(TIMEOUT);
    let is_empty = || operated.described()["members"].as_array().is_some_and(Vec::is_empty);
    assert!(happens(is_empty));
    let reset = ["offsets", "reset", operated.fault, "--to", "earliest", "--reason", "mended"];
    operated.tenure(&reset);
    operated.says(&["orders/0"]);
}
