//! Follows docs/tutorials/rust.md in an empty directory.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use tenure_harness::process::{Process, beside_this, tenure_bin};
use tenure_harness::servers::{Missing, require};

use super::markdown::Page;
use super::root;

const TUTORIAL: &str = "docs/tutorials/rust.md";

/// `cargo build` delivers the program that this crate compiled from the page.
const PREBUILT_CARGO: &str = r#"
program=$1
cargo() {
    [ "$1" != build ] || { mkdir -p target/debug && ln -s "$program" target/debug/billing; }
}
"#;

/// Uses the repository's dependency versions, and shares compiled dependencies with the install suite.
const REAL_CARGO: &str = r#"
export CARGO_BUILD_BUILD_DIR=$1 CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0
unset CARGO_TARGET_DIR
cargo() {
    pkg-config --exists openssl || unset OPENSSL_NO_VENDOR
    command cargo "$@"
    [ "$1" != init ] || cp "$CLONE/Cargo.lock" .
}
"#;

#[test]
fn tutorial_reaches_a_refused_write_with_prebuilt_programs() {
    follow(PREBUILT_CARGO, Path::new(env!("CARGO_BIN_EXE_tutorial")), Duration::from_secs(180));
}

#[test]
#[ignore = "full tier"]
fn tutorial_reaches_a_refused_write_in_a_new_project() {
    follow(REAL_CARGO, &beside_this("../install"), Duration::from_secs(3600));
}

#[test]
fn first_service_has_at_most_20_formatted_lines() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("main.rs");

    for name in [TUTORIAL, "README.md"] {
        let program = first_block(name, "rust");
        fs::write(&file, &program).unwrap();
        let status = Command::new("rustfmt").arg("--edition=2024").arg(&file).status().unwrap();

        assert!(status.success());
        assert_eq!(fs::read_to_string(&file).unwrap(), program, "{name} is not formatted");
        assert!(program.lines().count() <= 20, "{name}:\n{program}");
    }
}

#[test]
fn change_for_postgres_yields_the_service_of_the_readme() {
    let diff = first_block(TUTORIAL, "diff");
    let lines = |sign| diff.lines().filter_map(move |line| line.strip_prefix(sign));

    let mut program = first_block(TUTORIAL, "rust");
    for (old, new) in lines('-').zip(lines('+')) {
        program = program.replace(old, new);
    }
    assert_eq!(program, first_block("README.md", "rust"));
}

/// Follows the tutorial after `cargo`, a script that receives `argument`.
fn follow(cargo: &str, argument: &Path, timeout: Duration) {
    let Some(()) = require(sqlite_shell()) else { return };
    let work = tempfile::tempdir().unwrap();
    let script = format!("{cargo}source \"$CLONE/tests/docs/reader.sh\"; follow {TUTORIAL}");

    let mut bash = Command::new("bash");
    bash.args(["-c", &script, "tutorial"]).arg(argument).current_dir(&work);
    bash.env("CLONE", root()).env("TENURE_BIN", tenure_bin().canonicalize().unwrap());

    let mut shell = Process::spawn("tutorial", &mut bash);
    let status = shell.wait(timeout);
    if status.is_none() {
        shell.terminate();
        shell.wait(Duration::from_secs(10));
    }

    let output = shell.lines().join("\n");
    assert!(status.is_some_and(|status| status.success()), "{status:?}\n{output}");
}

fn sqlite_shell() -> Result<(), Missing> {
    Command::new("sqlite3").arg("-version").output().map(drop).map_err(|error| {
        Missing::new("sqlite3", format!("{error}; on Debian: apt-get install sqlite3"))
    })
}

fn first_block(name: &str, language: &str) -> String {
    page(name).blocks_in(language).next().unwrap().text.clone()
}

fn page(name: &str) -> Page {
    Page::read(root().join(name))
}
