//! Has a release fill a data directory, and records what that release reports about it.

use std::fs;
use std::sync::Mutex;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::nodes::Nodes;
use crate::release::{FIRST, RELEASES, Release, read_tree, succeed, write_tree};
use crate::workers::{PARTITION_COUNT, Workers};

/// Long enough that the recorded members outlive every test.
const TTL_MS: u64 = 3_600_000;
const RECORD_COUNT: u64 = 12;

#[derive(Serialize, Deserialize)]
pub(super) struct Recording {
    pub(super) offsets: Vec<String>,
    pub(super) metrics: Vec<String>,
    /// Commands whose output shows the stored data.
    pub(super) contents: Vec<Outcome>,
    /// Commands of which only the exit code and the JSON keys are compared.
    pub(super) commands: Vec<Outcome>,
}

#[derive(Serialize, Deserialize)]
pub(super) struct Outcome {
    pub(super) command: String,
    pub(super) exit: i32,
    pub(super) json: Value,
}

impl Recording {
    pub(super) fn of(release: Release) -> Self {
        static RECORDING: Mutex<()> = Mutex::new(());
        let _exclusive = RECORDING.lock();
        serde_json::from_str(&release.recorded("outputs.json", || record(release))).unwrap()
    }
}

impl Outcome {
    pub(super) fn of(nodes: &Nodes, release: Release, command: &str) -> Self {
        let output = nodes.tenure(release, command).output().unwrap();
        let json = serde_json::from_slice(&output.stdout).unwrap_or_default();
        Self { command: command.to_owned(), exit: output.status.code().unwrap(), json }
    }
}

fn record(release: Release) -> String {
    let mut nodes = Nodes::at_recorded_ports();
    nodes.run(1, release, "bootstrap");
    nodes.wait_for_leader();
    populate(&nodes, release);

    if release != FIRST {
        succeed(nodes.tenure(release, "cluster backup").arg(release.file("backup")));
    }
    nodes.stop(1);
    write_tree(&release.file("data"), read_tree(&nodes.path("node-1")));
    if release == FIRST {
        succeed(FIRST.program("tenure-export").args([FIRST.file("export"), FIRST.file("data")]));
    }

    nodes.run(1, release, "existing");
    nodes.wait_for_leader();
    let recording = Recording {
        offsets: super::offsets(&nodes),
        contents: run_section(&nodes, release, "contents"),
        commands: run_section(&nodes, release, "commands"),
        metrics: if release == FIRST { Vec::new() } else { super::metrics(&nodes) },
    };
    serde_json::to_string_pretty(&recording).unwrap()
}

/// Leaves members, grants, history, offsets, a lock, and the intents of the section `setup`.
fn populate(nodes: &Nodes, release: Release) {
    let mut workers = Workers::new(TTL_MS, RECORD_COUNT, 4);
    for name in ["gone", "a", "b", "c"] {
        workers.start(nodes, name, release);
    }
    workers.stop(nodes, "gone");
    nodes.wait_for("all records", || {
        workers.commits(nodes).iter().all(|commits| commits.last() == Some(&RECORD_COUNT))
    });

    for outcome in run_section(nodes, release, "setup") {
        assert_eq!(outcome.exit, 0, "{}", outcome.command);
    }
    for group in ["rows", "offsets"] {
        nodes.wait_for("the end of all handoffs", || is_settled(nodes, group));
    }
}

fn is_settled(nodes: &Nodes, group: &str) -> bool {
    let partitions = nodes.partitions(group);
    let settled = partitions.iter().filter(|partition| {
        partition.acquired && partition.member == partition.target_member && partition.member != "c"
    });
    settled.count() == PARTITION_COUNT
}

/// Runs the commands of one section of `tests/compat/commands.txt`.
fn run_section(nodes: &Nodes, release: Release, section: &str) -> Vec<Outcome> {
    let text = fs::read_to_string("commands.txt").unwrap();
    let lines = text.lines().skip_while(|line| *line != format!("[{section}]")).skip(1);
    let lines = lines.take_while(|line| !line.is_empty());
    let age = RELEASES.iter().position(|known| *known == release).unwrap();
    let known = lines.filter(|line| !line.starts_with(&"+".repeat(age + 1)));
    known.map(|line| Outcome::of(nodes, release, line.trim_start_matches('+'))).collect()
}
