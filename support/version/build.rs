//! Finds the commit from which the crate is built.

use std::path::Path;
use std::process::Command;
use std::{env, fs};

/// This crate's directory in Tenure's repository.
const DIRECTORY: &str = "support/version/";
const COMMIT_LENGTH: usize = 7;

fn main() {
    println!("cargo::rerun-if-env-changed=TENURE_COMMIT");

    let given = env::var("TENURE_COMMIT").ok().filter(|commit| !commit.is_empty());
    let suffix = given.or_else(packaged_commit).or_else(checked_out_commit).map(|commit| {
        let short = commit.get(..COMMIT_LENGTH);
        let short = short.filter(|short| short.bytes().all(|byte| byte.is_ascii_hexdigit()));
        format!("+{}", short.expect("TENURE_COMMIT must be the output of `git rev-parse HEAD`"))
    });

    let release = env!("CARGO_PKG_VERSION");
    println!("cargo::rustc-env=TENURE_VERSION={release}{}", suffix.unwrap_or_default());
}

/// The commit that `cargo package` recorded.
fn packaged_commit() -> Option<String> {
    let recorded = fs::read_to_string(".cargo_vcs_info.json").ok()?;
    let (_, rest) = recorded.split_once("\"sha1\"")?;
    rest.split('"').nth(1).map(str::to_owned)
}

fn checked_out_commit() -> Option<String> {
    // A copy inside another repository must not report that repository's commit.
    git(&["rev-parse", "--show-prefix"]).filter(|prefix| prefix == DIRECTORY)?;

    // A checkout changes the first file, and a commit appends to the second.
    for name in ["HEAD", "logs/HEAD"] {
        let path = git(&["rev-parse", "--git-path", name])?;
        if Path::new(&path).exists() {
            println!("cargo::rerun-if-changed={path}");
        }
    }

    git(&["rev-parse", "HEAD"])
}

fn git(arguments: &[&str]) -> Option<String> {
    let output = Command::new("git").args(arguments).output().ok()?;
    output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
}
