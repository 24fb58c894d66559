//! The drills of docs/operate/backup.md: what a cluster gives after a restore, and what becomes of services that ran meanwhile.

#![allow(
    clippy::unwrap_used,
    reason = "a test fails by panicking; clippy exempts only test functions"
)]

mod service;

use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tenure_coordinator::{NodeSettings, recovery};
use tenure_harness::cluster::{Cluster, LONG_LEASE, SHORT_LENGTHS};
use tenure_harness::figures::tell;
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::wait::{TIMEOUT, assert_elapsed};
use tenure_proto::v1;

use self::service::Service;

/// The TTL of the members that run during a restore, as in [`SHORT_LENGTHS`]. The restored cluster waits for it.
const TTL: Duration = Duration::from_millis(2_000);
const LONG_TTL: Duration = Duration::from_millis(LONG_LEASE.ttl_ms);
/// What a busy machine may add.
const SLACK: Duration = Duration::from_secs(5);

/// Exit code of a node that meets a later incarnation of its cluster.
const OUTDATED: Option<i32> = Some(7);

fn said(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// Runs `tenure cluster …`, which has to succeed.
fn run(cluster: &Cluster, arguments: &[&str]) -> String {
    let output = cluster.tenure(&[&["cluster"], arguments].concat());
    assert!(output.status.success(), "{arguments:?}: {}", said(&output));
    said(&output)
}

/// Runs `tenure cluster …`, which has to be refused for this reason.
fn refuse(cluster: &Cluster, arguments: &[&str], reason: &str) {
    let output = cluster.tenure(&[&["cluster"], arguments].concat());
    let text = said(&output);
    assert!(!output.status.success() && text.contains(reason), "{arguments:?}: {text}");
}

fn lock(cluster: &Cluster, name: &str, ttl: Duration, script: &str) -> Command {
    let ttl_ms = ttl.as_millis().to_string();
    let mut lock = Command::new(tenure_bin());
    lock.args([
        "lock",
        name,
        "--ttl-ms",
        &ttl_ms,
        "--coordinators",
        &cluster.addresses().join(","),
    ])
    .args(["--", "sh", "-c", script])
    .stdin(Stdio::null());
    lock
}

/// Owns a lock for a moment; gives its epoch.
fn epoch_of_lock(cluster: &Cluster) -> u64 {
    let output = lock(cluster, "nightly", LONG_TTL, "echo $TENURE_EPOCH").output().unwrap();
    let epoch = String::from_utf8_lossy(&output.stdout).trim().parse();
    epoch.unwrap_or_else(|_| panic!("{}", said(&output)))
}

/// Ends by itself once `tenure lock` is gone, however that ended.
const HELD: &str = "echo epoch $TENURE_EPOCH; while kill -0 $PPID; do sleep 0.05; done";

fn epoch_in(process: &Process) -> u64 {
    let line = process.wait_for_line(|line| line.starts_with("epoch "), TIMEOUT).unwrap();
    line.trim_start_matches("epoch ").parse().unwrap()
}

/// What runs on while the cluster is lost and comes back.
struct Bystanders {
    service: Service,
    holder: Process,
    waiter: Process,
    watcher: Process,
    lock_epoch: u64,
}

impl Bystanders {
    fn start(cluster: &Cluster, folder: &Path) -> Self {
        let service = Service::start(cluster, folder);
        let holder = Process::spawn("holder", &mut lock(cluster, "job", TTL, HELD));
        let lock_epoch = epoch_in(&holder);
        let waiter = Process::spawn("waiter", &mut lock(cluster, "job", TTL, HELD));
        let mut watch = Command::new(tenure_bin());
        watch.args(["watch", "--output", "json", "--timeout-ms", "120000", "--coordinators"]);
        watch.arg(cluster.addresses().join(","));
        let watcher = Process::spawn("watcher", &mut watch);
        watcher.wait_for_line(|line| line.contains("progress"), TIMEOUT).unwrap();
        Self { service, holder, waiter, watcher, lock_epoch }
    }

    /// Starts the restored node. Everything goes on by itself, and nothing goes on twice.
    fn check(&mut self, cluster: &mut Cluster) {
        self.service.note_loss();
        cluster.run(1);
        assert_eq!(cluster.raft_leader().0, 1);
        let led = Instant::now();
        let epoch = epoch_in(&self.waiter);
        assert!(epoch > self.lock_epoch, "{epoch} after {}", self.lock_epoch);
        self.holder
            .wait_for_line(|line| line.contains("the command was stopped"), TIMEOUT)
            .unwrap();
        self.service.wait_until_all_run_again();
        let waited = led.elapsed();
        tell(format_args!("work goes on {waited:?} after the first raft leader"));
        assert_elapsed("the recovery", waited, 2 * TTL + SLACK);
        self.service.assert_no_epoch_twice_and_no_row_lost();
        self.service.assert_former_owner_is_refused();
        self.watcher.wait_for_line(|line| line.contains("COMPACTED"), TIMEOUT).unwrap();
    }
}

#[test]
fn cluster_that_lost_all_nodes_begins_again_with_a_backup() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("backup");
    let file = file.to_str().unwrap();
    let mut cluster = Cluster::start_with(1, SHORT_LENGTHS);
    let config = cluster.file(1).to_str().unwrap().to_owned();
    let mut bystanders = Bystanders::start(&cluster, folder.path());
    run(&cluster, &["backup", file]);
    assert!(run(&cluster, &["verify", file]).contains("is valid"));
    refuse(&cluster, &["backup", &config], "exists and is not a backup");
    refuse(&cluster, &["restore", file, "--config", &config], "has data of a node");
    // What the backup does not know.
    bystanders.service.move_partitions();
    let forgotten = epoch_of_lock(&cluster);
    cluster.kill(1);
    cluster.wipe(1);
    run(&cluster, &["restore", file, "--config", &config]);
    bystanders.check(&mut cluster);
    assert!(epoch_of_lock(&cluster) > forgotten);
    let mut damaged = std::fs::read(file).unwrap();
    damaged[100] ^= 1;
    std::fs::write(file, damaged).unwrap();
    refuse(&cluster, &["verify", file], "does not match its checksum");
}

#[test]
fn one_disk_of_three_goes_on_alone_and_the_others_are_refused_when_they_come_back() {
    let folder = TempDir::new().unwrap();
    let mut cluster = Cluster::start_with(3, SHORT_LENGTHS);
    let config = cluster.file(1).to_str().unwrap().to_owned();
    let recover = ["recover", "--config", &config];
    let mut bystanders = Bystanders::start(&cluster, folder.path());
    cluster.kill(1);
    refuse(&cluster, &recover, "a majority of its voters");
    cluster.kill(2);
    cluster.kill(3);
    assert!(run(&cluster, &recover).contains("MAY BE MISSING"));
    bystanders.check(&mut cluster);

    let steady = Process::spawn("steady", &mut lock(&cluster, "steady", LONG_TTL, HELD));
    let epoch = epoch_in(&steady);
    // They are a majority of the cluster that they know.
    cluster.run(2);
    cluster.run(3);
    for node in [2, 3] {
        let (code, output) = cluster.wait_for_end(node);
        assert_eq!(code, OUTDATED, "{output}");
        assert!(output.contains("data predates the restore"), "{output}");
    }
    bystanders.service.work();
    let resources = cluster.group("locks").partitions;
    let is_kept =
        |info: &v1::PartitionInfo| info.epoch == epoch && info.state() == v1::OwnershipState::Held;
    assert!(resources.iter().any(is_kept), "{resources:?}");

    // With an empty folder a node is welcome.
    cluster.wipe(2);
    cluster.join(2, 2);
    let (raft, client) = (cluster.raft_address(2), cluster.client_address(2));
    cluster.change(&["add-learner", "2", "--raft-address", &raft, "--client-address", &client]);
    cluster.change(&["promote", "2"]);
}

/// The control: a copy of the old state gives an epoch a second time.
#[test]
fn without_an_incarnation_an_epoch_is_given_twice() {
    let folder = TempDir::new().unwrap();
    let file: PathBuf = folder.path().join("backup");
    let mut cluster = Cluster::start_with(1, SHORT_LENGTHS);
    epoch_of_lock(&cluster);
    run(&cluster, &["backup", file.to_str().unwrap()]);
    let given = epoch_of_lock(&cluster);
    cluster.kill(1);
    cluster.wipe(1);
    let settings = std::fs::read_to_string(cluster.file(1)).unwrap();
    let settings = NodeSettings::from_toml(&settings).unwrap();
    recovery::restore_without_incarnation(&file, &settings).unwrap();
    cluster.run(1);
    assert_eq!(epoch_of_lock(&cluster), given, "the damage is seen");
}
