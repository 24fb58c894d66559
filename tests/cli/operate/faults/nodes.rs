//! Coordinators that are down, full, restored, or do not believe the caller.

use std::process::{Command, Output};
use std::sync::Arc;

use tempfile::TempDir;
use tenure_harness::cluster::Cluster;
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::wait::TIMEOUT;

use crate::operate::group::OperatedGroup;
use crate::operate::page::says;

/// A group with one member on a node of its own, which is then changed.
fn on_own_node(fault: &'static str, change: impl FnOnce(&mut Cluster)) -> OperatedGroup {
    let operated = OperatedGroup::on(Arc::new(Cluster::start_patient(1)), fault, 1);
    operated.member("ann");
    operated.until_runs("ann", 1);
    let OperatedGroup { fault, node, source, runtime } = operated;
    let mut node = Arc::into_inner(node).unwrap();
    change(&mut node);
    OperatedGroup { fault, node: Arc::new(node), source, runtime }
}

#[test]
fn coordinator_down() {
    let why = || {
        Command::new(tenure_bin())
            .args(["why", "billing", "--coordinators", "127.0.0.1:1"])
            .output()
            .unwrap()
    };
    says("coordinator-down", why);
}

#[test]
fn majority_lost() {
    let mut cluster = Cluster::start(2);
    cluster.kill(2);
    says("majority-lost", || cluster.tenure(&["why", "billing", "--timeout-ms", "5000"]));
}

#[test]
fn group_unknown() {
    OperatedGroup::new("group-unknown", 1).says(&[]);
}

#[test]
fn disk_full() {
    let operated = on_own_node("disk-full", |node| {
        let disk = rustix::fs::statvfs(node.folder()).unwrap();
        let free_mib = disk.f_bavail * disk.f_frsize / 1024 / 1024;
        node.set_settings(&format!("[limits]\ndisk_reserve_mib = {}", free_mib * 2));
        node.kill(1);
        node.run(1);
    });
    operated.says(&[]);
}

#[test]
fn cluster_restored() {
    let folder = TempDir::new().unwrap();
    let file = folder.path().join("backup");
    let file = file.to_str().unwrap();
    let operated = on_own_node("cluster-restored", |node| {
        let run = |node: &Cluster, arguments: &[&str]| {
            let output = node.tenure(&[&["cluster"], arguments].concat());
            assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
        };
        run(node, &["backup", file]);
        node.kill(1);
        node.wipe(1);
        run(node, &["restore", file, "--config", node.file(1).to_str().unwrap()]);
        node.run(1);
    });
    operated.says(&["orders/0"]);
}

/// Of the operator himself; a member is refused in the same way, and its log says so.
#[test]
fn certificate_expired() {
    let folder = TempDir::new().unwrap();
    let file = |name: &str| folder.path().join(name).to_str().unwrap().to_owned();
    let certs = |arguments: &[&str]| {
        let mut command = Command::new(tenure_bin());
        command.arg("certs").args(arguments).arg("--dir").arg(folder.path());
        assert!(command.output().unwrap().status.success(), "{arguments:?}");
    };
    certs(&["authority"]);
    certs(&["node", "1", "--host", "127.0.0.1"]);
    certs(&["client", "ann", "--days", "0"]);
    std::fs::write(
        file("access.toml"),
        "[[client]]\nname = \"ann\"\nrole = \"admin\"\ngroups = [\"*\"]\n",
    )
    .unwrap();
    let settings = format!(
        "data_dir = {:?}\nclient_listen = \"127.0.0.1:0\"\nraft_listen = \"127.0.0.1:0\"\nstart = \"bootstrap\"\n\
         authority_file = {:?}\ncertificate_file = {:?}\nkey_file = {:?}\naccess_file = {:?}\n",
        file("data"),
        file("authority.pem"),
        file("node-1.pem"),
        file("node-1.key"),
        file("access.toml")
    );
    std::fs::write(file("node.toml"), settings).unwrap();
    let node = Process::spawn(
        "node",
        Command::new(tenure_bin()).args(["serve", "--config", &file("node.toml")]),
    );
    let line = node.wait_for_line(|line| line.contains("serving clients at "), TIMEOUT).unwrap();
    let address = line.rsplit(' ').next().unwrap();
    let why = || -> Output {
        let mut why = Command::new(tenure_bin());
        why.args(["why", "billing", "--coordinators", address]);
        why.args(["--authority", &file("authority.pem"), "--certificate", &file("ann.pem")]);
        why.args(["--key", &file("ann.key")]).output().unwrap()
    };
    says("certificate-expired", why);
}
