//! The playground, as somebody meets it who has nothing but the program.

use std::path::Path;
use std::process::Command;
use std::sync::{Mutex, PoisonError};

use rdkafka::ClientConfig;
use rdkafka::consumer::{BaseConsumer, Consumer};
use rustix::process::Signal;
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::wait::{TIMEOUT, until};

use super::said;

/// Both want the usual port, and take another one if it is in use; none should take it from the other meanwhile.
pub(super) static PORT: Mutex<()> = Mutex::new(());

/// The playground, with its data in `temporary`.
fn playground_in(temporary: &Path) -> Command {
    let mut command = Command::new(tenure_bin());
    command.arg("playground").env("TMPDIR", temporary);
    command
}

/// Processes that have this folder in their command line.
fn processes_of(folder: &Path) -> usize {
    let folder = folder.to_str().unwrap();
    let processes = std::fs::read_dir("/proc").unwrap();
    let lines = processes.filter_map(|one| std::fs::read(one.ok()?.path().join("cmdline")).ok());
    lines.filter(|line| String::from_utf8_lossy(line).contains(folder)).count()
}

#[test]
fn playground_names_commands_that_work_and_leaves_nothing_behind() {
    let _port = PORT.lock().unwrap_or_else(PoisonError::into_inner);
    let (folder, temporary) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    let mut command = playground_in(temporary.path());
    command.current_dir(folder.path());
    let mut playground = Process::spawn("playground", &mut command);
    playground.wait_for_line(|line| line.starts_with("Events are printed below"), TIMEOUT).unwrap();

    let lines = playground.lines();
    let suggested: Vec<&str> = lines
        .iter()
        .filter_map(|line| line.strip_prefix("  "))
        .filter(|line| !line.starts_with(' '))
        .collect();
    assert_eq!(suggested.len(), 7, "{lines:?}");
    let run = |line: &str| {
        let output = Command::new("sh").args(["-ec", line]).current_dir(folder.path()).output();
        let output = output.unwrap();
        assert!(output.status.success(), "{line}: {}", said(&output));
        said(&output)
    };
    for line in &suggested {
        let text = run(line);
        if line.starts_with("kill -TSTP") {
            let is_refusal = |line: &str| line.contains("SQLite refused a write of w1");
            playground.wait_for_line(is_refusal, TIMEOUT).unwrap();
        }
        if line.contains(" why ") && !text.contains("is drained: it gets no partitions") {
            until("cause", || run(line).contains("is drained: it gets no partitions"));
        }
    }
    for event in [
        "w2 nothing",
        "keeps storing orders without a coordinator",
        "version 2 of archivers is drained",
    ] {
        until(event, || playground.lines().iter().any(|line| line.contains(event)));
    }

    assert!(processes_of(temporary.path()) >= 6);
    playground.signal(Signal::INT);
    let status = playground.wait(TIMEOUT).unwrap();
    assert!(status.success(), "{status}: {}", playground.tail());
    assert_eq!(processes_of(temporary.path()), 0);
    for folder in [&folder, &temporary] {
        assert_eq!(std::fs::read_dir(folder).unwrap().count(), 0);
    }
}

#[test]
fn playground_creates_each_named_topic_once() {
    let _port = PORT.lock().unwrap_or_else(PoisonError::into_inner);
    let temporary = tempfile::tempdir().unwrap();
    let mut command = playground_in(temporary.path());
    command.args(["payments", "orders", "receipts", "payments"].map(|it| format!("--topic={it}")));
    let playground = Process::spawn("playground", &mut command);
    playground.wait_for_line(|line| line.starts_with("Events are printed below"), TIMEOUT).unwrap();

    let lines = playground.lines();
    let (_, bootstrap) = lines.iter().find_map(|line| line.split_once("KAFKA_BOOTSTRAP=")).unwrap();
    let client: BaseConsumer =
        ClientConfig::new().set("bootstrap.servers", bootstrap).create().unwrap();
    let metadata = client.fetch_metadata(None, TIMEOUT).unwrap();

    let mut topics = Vec::from_iter(metadata.topics().iter().map(|topic| topic.name()));
    topics.sort_unstable();
    assert_eq!(topics, ["orders", "payments", "receipts"]);
}

#[test]
fn processes_of_a_playground_end_with_it_however_it_ends() {
    let _port = PORT.lock().unwrap_or_else(PoisonError::into_inner);
    let temporary = tempfile::tempdir().unwrap();
    let mut command = playground_in(temporary.path());
    let mut playground = Process::spawn("playground", &mut command);
    playground.wait_for_line(|line| line.contains("is raft leader"), TIMEOUT).unwrap();
    assert!(processes_of(temporary.path()) >= 6);
    playground.kill();
    until("end of all processes", || processes_of(temporary.path()) == 0);
}
