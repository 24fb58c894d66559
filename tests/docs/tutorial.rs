//! Runs the Rust steps of docs/tutorial.md as one shell script, in an empty directory.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use tenure_harness::process::{Process, beside_this, tenure_bin};
use tenure_harness::servers::{Missing, require};

use super::markdown::{Block, Page};
use super::root;

/// Stops at the first failure and leaves no process behind, not even a suspended one.
const PROLOGUE: &str = r#"
set -eu
trap 'kill -KILL $(jobs -p) 2> /dev/null || true' EXIT
PATH=$TMPDIR/bin:$PATH
"#;

/// Each `cargo build` delivers the next of the programs that this crate compiled from the page.
const PREBUILT_CARGO: &str = r#"
programs=("$@")
cargo() {
    case $1 in
    new) mkdir -p "$2/src" "$2/target/debug" ;;
    build) ln -sf "${programs[0]}" target/debug/billing && programs=("${programs[@]:1}") ;;
    esac
}
"#;

/// Uses the repository's dependency versions, and shares compiled dependencies with the install suite.
const REAL_CARGO: &str = r#"
export CARGO_BUILD_BUILD_DIR=$1 CARGO_PROFILE_DEV_DEBUG=0 CARGO_INCREMENTAL=0
unset CARGO_TARGET_DIR
cargo() {
    command cargo "$@"
    [ "$1" != new ] || cp "$CLONE/Cargo.lock" "$2"
}
"#;

#[test]
fn tutorial_reaches_a_refused_write_with_prebuilt_programs() {
    let programs = [env!("CARGO_BIN_EXE_tutorial"), env!("CARGO_BIN_EXE_tutorial-slow")];
    follow(PREBUILT_CARGO, &programs.map(PathBuf::from), Duration::from_secs(180));
}

#[test]
#[ignore = "full tier"]
fn tutorial_reaches_a_refused_write_in_a_new_project() {
    follow(REAL_CARGO, &[beside_this("../install")], Duration::from_secs(3600));
}

#[test]
fn first_service_has_at_most_20_formatted_lines() {
    let directory = tempfile::tempdir().unwrap();
    let file = directory.path().join("main.rs");

    for name in ["docs/tutorial.md", "README.md"] {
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
    let diff = first_block("docs/tutorial.md", "diff");
    let lines = |sign| diff.lines().filter_map(move |line| line.strip_prefix(sign));

    let mut program = first_block("docs/tutorial.md", "rust");
    for (old, new) in lines('-').zip(lines('+')) {
        program = program.replace(old, new);
    }
    assert_eq!(program, first_block("README.md", "rust"));
}

/// Runs the tutorial after `cargo`, a script that receives `arguments`.
fn follow(cargo: &str, arguments: &[PathBuf], timeout: Duration) {
    let Some(()) = require(sqlite_shell()) else { return };
    let (work, temporary) = (tempfile::tempdir().unwrap(), tempfile::tempdir().unwrap());
    fs::create_dir(temporary.path().join("bin")).unwrap();
    symlink(tenure_bin().canonicalize().unwrap(), temporary.path().join("bin/tenure")).unwrap();

    let mut blocks = page("docs/tutorial.md").blocks;
    blocks.retain(|block| !matches!(block.heading.as_str(), "Python" | "Java"));
    let steps: String = blocks.iter().map(commands).collect();

    let mut bash = Command::new("bash");
    bash.args(["-c", &format!("{PROLOGUE}{cargo}{steps}"), "tutorial"]).args(arguments);
    bash.current_dir(&work).env("CLONE", root()).env("TMPDIR", temporary.path());

    let mut shell = Process::spawn("tutorial", &mut bash);
    let status = shell.wait(timeout);
    if status.is_none() {
        shell.terminate();
        shell.wait(Duration::from_secs(10));
    }
    let has_succeeded = status.is_some_and(|status| status.success());
    assert!(has_succeeded, "{status:?}\n{}\n{}", shell.tail(), logs(&work.path().join("billing")));

    let is_refusal =
        |line: &str| line.contains("late write refused") && line.contains("current is");
    shell.wait_for_line(|line| line.starts_with("billing "), timeout).unwrap();
    shell.wait_for_line(is_refusal, timeout).unwrap();
    shell.wait_for_line(|line| line == "0 lost, 0 duplicated", timeout).unwrap();
}

/// What a reader does with a block.
fn commands(block: &Block) -> String {
    match block.language.as_str() {
        "sh" => block.text.clone(),
        "rust" => format!("cat > src/main.rs << 'END'\n{}END\n", block.text),
        "console" => {
            let text = block.text.replace("\\\n", "");
            text.split_inclusive('\n').filter_map(|line| line.strip_prefix("$ ")).collect()
        }
        "diff" => String::new(),
        other => panic!("line {}: cannot run a block in {other:?}", block.line),
    }
}

fn logs(directory: &Path) -> String {
    let mut grep = Command::new("sh");
    grep.args(["-c", r#"grep -v ^checking "$0"/*.log"#]).arg(directory);
    String::from_utf8_lossy(&grep.output().unwrap().stdout).into_owned()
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
