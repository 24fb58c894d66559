//! The audit log of a node with access control.

use std::process::Command;

use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::wait::TIMEOUT;

use super::secured_node::{certs, client};

const SETTINGS: &str = r#"
cluster = "test"
node = 1
start = "bootstrap"
data_dir = "data"
client_listen = "127.0.0.1:0"
raft_listen = "127.0.0.1:0"
authority_file = "authority.pem"
certificate_file = "node-1.pem"
key_file = "node-1.key"
access_file = "access.toml"
"#;

#[test]
fn audit_line_has_the_action_subject_and_target() {
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path();
    certs(path, &["authority", "--cluster", "test"]);
    certs(path, &["node", "1", "--host", "127.0.0.1"]);
    certs(path, &["client", "ann"]);
    std::fs::write(path.join("access.toml"), client("ann", "admin", "*")).unwrap();
    std::fs::write(path.join("node.toml"), SETTINGS).unwrap();

    let node = Process::spawn(
        "node",
        Command::new(tenure_bin()).args(["serve", "--config", "node.toml"]).current_dir(path),
    );
    let serving =
        node.wait_for_line(|line| line.starts_with("serving clients at"), TIMEOUT).unwrap();
    let address = serving.rsplit(' ').next().unwrap();

    for (command, logged) in [
        ("lock job -- true", "group=\"locks\""),
        (
            "cap locks --label rack=r1 --most 2 -r test",
            r#"action="cap" subject="label rack=r1" target="2" dry_run=false"#,
        ),
        (
            "pause locks --dry-run -r test",
            r#"action="pause" subject="all partitions" target="" dry_run=true"#,
        ),
        ("cluster settings ttl_ms=12s -r test", r#"subject="ttl_ms=12000""#),
    ] {
        let line = format!(
            "-c {address} --authority authority.pem --certificate ann.pem --key ann.key {command}"
        );
        let output =
            Command::new(tenure_bin()).args(line.split(' ')).current_dir(path).output().unwrap();
        assert!(output.status.success(), "{command}: {output:?}");
        node.wait_for_line(|line| line.contains("tenure::audit") && line.contains(logged), TIMEOUT)
            .unwrap();
    }
}
