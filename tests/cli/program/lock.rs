//! `tenure lock`: one command at a time, with an epoch, stopped before the lock may be another's.

use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::wait::{TIMEOUT, assert_elapsed, eventually};

use super::{Dev, said};

fn lock(dev: &Dev, options: &[&str], command: &[&str]) -> Command {
    lock_with_ttl(dev, "10m", options, command)
}

fn lock_with_ttl(dev: &Dev, ttl: &str, options: &[&str], command: &[&str]) -> Command {
    let mut lock = Command::new(tenure_bin());
    lock.args(["lock", "nightly", "--ttl-ms", ttl, "--coordinators", &dev.address])
        .args(options)
        .arg("--")
        .args(command)
        .stdin(Stdio::null());
    lock
}

#[test]
fn command_runs_with_an_epoch_that_rises_and_gives_its_exit_code() {
    let dev = Dev::start();
    let mut epochs = Vec::new();
    for _ in 0..2 {
        let output = lock(&dev, &[], &["sh", "-c", "echo $TENURE_LOCK $TENURE_EPOCH; exit 7"])
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(7), "{}", said(&output));
        let text = String::from_utf8(output.stdout).unwrap();
        let epoch = text.trim().strip_prefix("nightly ").unwrap().parse::<u64>().unwrap();
        epochs.push(epoch);
    }
    assert!(epochs[0] < epochs[1], "{epochs:?}");
    let missing = lock(&dev, &[], &["/no/such/command"]).output().unwrap();
    assert_eq!(missing.status.code(), Some(127), "{}", said(&missing));
}

#[test]
fn second_command_waits_for_the_first_and_gives_up_in_time() {
    let dev = Dev::start();
    let folder = TempDir::new().unwrap();
    let end = folder.path().join("end");
    let script = format!("echo begun; while [ ! -e {} ]; do sleep 0.05; done", end.display());
    let first = Process::spawn("first", &mut lock(&dev, &[], &["sh", "-c", &script]));
    first.wait_for_line(|line| line == "begun", TIMEOUT).unwrap();
    let late = lock(&dev, &["--wait-ms", "800"], &["echo", "second"]).output().unwrap();
    assert_eq!(late.status.code(), Some(75), "{}", said(&late));
    assert!(late.stdout.is_empty(), "it must not have begun: {}", said(&late));
    let second = Process::spawn("second", &mut lock(&dev, &[], &["echo", "second"]));
    eventually(|| dev.group("locks").members, |members| members.len() >= 2);
    std::thread::sleep(Duration::from_millis(600));
    assert!(!second.lines().iter().any(|line| line == "second"));
    std::fs::write(&end, "").unwrap();
    second.wait_for_line(|line| line == "second", TIMEOUT).unwrap();
}

#[test]
fn lock_without_a_coordinator_is_not_said_to_be_anothers() {
    // Nobody listens there.
    let mut lock = Command::new(tenure_bin());
    lock.args(["lock", "nightly", "--wait-ms", "200", "--coordinators", "127.0.0.1:1"]);
    let output = lock.args(["--", "echo", "begun"]).stdin(Stdio::null()).output().unwrap();
    let text = said(&output);
    assert_eq!(output.status.code(), Some(76), "{text}");
    assert!(text.contains("Connection refused") && !text.contains("owned by"), "{text}");
    assert!(output.stdout.is_empty(), "it must not have begun: {text}");
}

#[test]
fn signal_to_the_lock_reaches_the_command() {
    let dev = Dev::start();
    let script = "trap 'echo told; exit 3' TERM; echo begun; while :; do sleep 0.05; done";
    let mut run = Process::spawn("polite", &mut lock(&dev, &[], &["sh", "-c", script]));
    run.wait_for_line(|line| line == "begun", TIMEOUT).unwrap();
    run.terminate();
    run.wait_for_line(|line| line == "told", TIMEOUT).unwrap();
    assert_eq!(run.wait(TIMEOUT).and_then(|status| status.code()), Some(3));
}

mod alone {
    use super::*;

    #[test]
    fn command_is_stopped_before_the_lock_of_a_coordinator_that_is_gone_may_be_anothers() {
        let dev = Dev::start();
        // It does not mind SIGTERM, and so does the child that it leaves behind.
        let script = "trap '' TERM; (while :; do sleep 0.05; done) & echo begun; while :; do sleep 0.05; done";
        let mut run = Process::spawn(
            "stubborn",
            &mut lock_with_ttl(&dev, "1500", &[], &["sh", "-c", script]),
        );
        run.wait_for_line(|line| line == "begun", TIMEOUT).unwrap();
        let paused = Instant::now();
        dev.node.pause();
        run.wait_for_line(|line| line.contains("the command was stopped"), TIMEOUT).unwrap();
        // The lease: the ttl, counted from the last heartbeat that was answered, less the drift.
        assert_elapsed("stopping the command", paused.elapsed(), Duration::from_millis(1500));
        dev.node.resume();
        assert_eq!(run.wait(TIMEOUT).and_then(|status| status.code()), Some(79), "{}", run.tail());
    }
}
