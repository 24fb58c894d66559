//! The program and its node report the release and the commit.

use std::process::Command;

use tenure_harness::wait::until;

use super::{Dev, said};

/// The commit that the build was given, or else that of the checkout. `None` outside a Git repository.
fn commit() -> Option<String> {
    let head = || {
        let output = Command::new("git").args(["rev-parse", "HEAD"]).output().ok()?;
        output.status.success().then(|| String::from_utf8(output.stdout).unwrap())
    };
    std::env::var("TENURE_COMMIT").ok().or_else(head)
}

#[test]
fn program_and_node_report_the_release_and_the_commit() {
    let suffix = commit().map(|commit| format!("+{}", &commit[..7])).unwrap_or_default();
    let version = format!("{}{suffix}", env!("CARGO_PKG_VERSION"));

    let dev = Dev::start();
    assert_eq!(said(&dev.run(&["--version"])).trim(), format!("tenure {version}"));
    until("the node's version", || dev.json(&["cluster"])["nodes"][0]["version"] == version);
}
