//! The files under `deploy` fit the program: their settings start nodes, and the flags that they give exist.

mod kubernetes;

use std::collections::BTreeSet;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::{Command, Stdio};

use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::servers::{Missing, free_port, require};
use tenure_harness::wait::until;

use super::{Dev, said};

fn read(file: &str) -> String {
    std::fs::read_to_string(Path::new("../../deploy").join(file)).unwrap()
}

/// Status and body of the answer of a node to a probe.
pub(super) fn probe(address: &str, path: &str) -> Option<String> {
    probe_as(address, address, path)
}

/// As [`probe`], through a name that resolves to `address`.
pub(super) fn probe_as(host: &str, address: &str, path: &str) -> Option<String> {
    let mut stream = TcpStream::connect(address).ok()?;
    let request = format!("GET {path} HTTP/1.1\r\nhost: {host}\r\nconnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).ok()?;
    let mut answer = String::new();
    stream.read_to_string(&mut answer).ok()?;
    let (head, body) = answer.split_once("\r\n\r\n")?;
    Some(format!("{} {body}", head.split(' ').nth(1)?))
}

/// Starts three nodes with one settings file, in which their hosts are called `hosts`.
fn check_nodes(settings: &str, hosts: [&str; 3]) {
    let folder = tempfile::tempdir().unwrap();
    let ports = [free_port().to_string(), free_port().to_string()];
    let mut settings = settings
        .replace(":7400", &format!(":{}", ports[0]))
        .replace(":7401", &format!(":{}", ports[1]));
    for (node, host) in (1..).zip(hosts) {
        assert!(settings.contains(&format!("\"{host}:")), "{host}: {settings}");
        settings = settings.replace(&format!("\"{host}:"), &format!("\"127.0.0.{node}:"));
    }
    let file = folder.path().join("tenure.toml");
    std::fs::write(&file, settings).unwrap();
    let start = |node: u8| {
        let host = format!("127.0.0.{node}");
        let [listen, raft_listen] = [&ports[0], &ports[1]].map(|port| format!("{host}:{port}"));
        let mut serve = Command::new(tenure_bin());
        serve.arg("serve").arg("--config").arg(&file).args(["--node", &node.to_string()]);
        serve.args(["--listen", &listen, "--raft-listen", &raft_listen]);
        serve.arg("--data-dir").arg(folder.path().join(&host));
        (Process::spawn(&host, &mut serve), listen)
    };
    // One alone lives, and is not ready: an orchestrator neither ends it nor sends anybody there.
    let first = start(1);
    until("probe of life", || probe(&first.1, "/live").is_some_and(|said| said.starts_with("200")));
    let ready = probe(&first.1, "/ready").unwrap();
    assert!(ready.starts_with("503") && ready.contains("node 1 waits for"), "{ready}");
    let nodes = [first, start(2), start(3)];
    for (_node, address) in &nodes {
        until("readiness", || probe(address, "/ready").is_some_and(|said| said == "200 ready\n"));
    }
}

#[test]
fn settings_of_the_composition_start_a_cluster() {
    check_nodes(&read("compose/tenure.toml"), ["tenure-1", "tenure-2", "tenure-3"]);
}

#[test]
fn flags_and_files_that_are_named_exist() {
    let help = Command::new(tenure_bin()).args(["serve", "--help"]).output().unwrap();
    let help = said(&help);
    let known: BTreeSet<&str> =
        help.split([' ', '\n', ',']).filter(|word| word.starts_with("--")).collect();
    let mut starts = 0;
    for file in ["compose/compose.yaml", "kubernetes/tenure.yaml", "systemd/tenure.service"] {
        let text = read(file);
        let lines = text.lines().map(str::trim).filter(|line| !line.starts_with('#'));
        for line in lines.filter(|line| line.contains("serve") && line.contains("--config")) {
            starts += 1;
            let flags = line.split([' ', '"', ',']).filter(|word| word.starts_with("--"));
            for flag in flags {
                assert!(known.contains(flag), "{file} gives {flag}: {help}");
            }
        }
    }
    assert_eq!(starts, 5, "three nodes of the composition, a manifest, a unit");
    let composition = read("compose/compose.yaml");
    let mounts = composition.split(['"', ' ']).filter_map(|word| word.split_once(":/"));
    let mounts: Vec<&str> =
        mounts.map(|(from, _)| from).filter(|from| from.starts_with('.')).collect();
    assert!(mounts.len() > 5, "{mounts:?}");
    for from in mounts {
        assert!(Path::new("../../deploy/compose").join(from).is_file(), "{from}");
    }
}

#[test]
fn backup_of_each_night_can_be_read_and_old_ones_go() {
    let dev = Dev::start();
    let folder = tempfile::tempdir().unwrap();
    let old = folder.path().join("tenure-2026-01-01T031700");
    let touched = Command::new("touch").args(["-d", "20 days ago"]).arg(&old).status().unwrap();
    assert!(touched.success());
    // Both are installed side by side, outside the PATH of cron.
    let installed = tempfile::tempdir().unwrap();
    let script = installed.path().join("nightly-backup");
    symlink(std::fs::canonicalize("../../deploy/nightly-backup").unwrap(), &script).unwrap();
    symlink(tenure_bin(), installed.path().join("tenure")).unwrap();
    let run = |coordinators: &str| {
        let mut backup = Command::new(&script);
        backup
            .arg(folder.path())
            .env("PATH", "/usr/bin:/bin")
            .env("TENURE_COORDINATORS", coordinators);
        backup.output().unwrap()
    };
    let failed = run("127.0.0.1:1");
    assert_eq!(failed.status.code(), Some(1), "{}", said(&failed));
    assert!(old.is_file(), "a backup that failed leaves the older ones alone");

    let made = run(&dev.address);
    assert!(made.status.success(), "{}", said(&made));
    let files = std::fs::read_dir(&folder).unwrap().map(|file| file.unwrap().path());
    let files: Vec<String> = files.map(|file| file.display().to_string()).collect();
    let [new] = files.as_slice() else { panic!("one backup stays: {files:?}") };
    dev.json(&["cluster", "verify", new]);
}

/// Runs Prometheus' own check; gives whether it found nothing wrong, and what it said.
pub(super) fn promtool(arguments: &[&str], input: &str) -> Result<(bool, String), Missing> {
    let mut command = Command::new("promtool");
    command.args(arguments).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut check = command.spawn().map_err(|error| {
        Missing::new("promtool", format!("{error}; on Debian: apt-get install prometheus"))
    })?;
    check.stdin.take().unwrap().write_all(input.as_bytes()).unwrap();
    let output = check.wait_with_output().unwrap();
    Ok((output.status.success(), said(&output)))
}

#[test]
fn prometheus_finds_nothing_wrong_with_metrics_and_alerts() {
    let rules = ["check", "rules", "../../docs/monitoring/alerts.yml"];
    let Some((is_right, found)) = require(promtool(&rules, "")) else { return };
    assert!(is_right, "{found}");
    let dev = Dev::start();
    let metrics = probe(&dev.address, "/metrics").unwrap();
    let metrics = metrics.strip_prefix("200 ").unwrap();
    assert!(metrics.contains("\ntenure_raft_leader 1\n"), "{metrics}");
    let check = |text: &str| promtool(&["check", "metrics"], text).unwrap();
    assert_eq!(check(metrics), (true, String::new()));
    assert!(!check(&format!("{metrics}tenure_sessions{{ 1\n")).0, "it reads all of it");
}
