//! Parts of tests that need a process of their own: to count threads, read the log or host a mock broker.

use std::process::Command;
use std::time::Duration;
use std::{env, fs};

use crate::process::Process;

/// Names what a process of this kind is there for.
const ASKED: &str = "TENURE_TEST_APART";

/// Runs `body`, which is all of the test `entry`, in a process without other tests.
pub fn run(entry: &str, body: impl FnOnce()) {
    /// The waits of `body` end much sooner.
    const TEST_MAX: Duration = Duration::from_secs(3_600);

    if is_for(entry) {
        return body();
    }

    let mut test = start(entry, entry, &[]);
    test.wait(TEST_MAX);
    // A name that matches no test exits with 0 too.
    let output = test.lines().join("\n");
    assert!(output.contains("test result: ok. 1 passed"), "{output}");
}

/// Starts this program once more, for its test `entry` alone, which finds `told` in its environment.
#[must_use]
pub fn start(name: &str, entry: &str, told: &[(&str, &str)]) -> Process {
    let program = env::current_exe().expect("a test knows its program");
    let mut command = Command::new(program);
    command
        .args(["--exact", entry, "--include-ignored", "--nocapture", "--test-threads=1"])
        .env(ASKED, entry);
    command.envs(told.iter().copied());
    Process::spawn(name, &mut command)
}

/// Whether this process was started for `entry`; otherwise that test has nothing to do.
#[must_use]
pub fn is_for(entry: &str) -> bool {
    env::var(ASKED).is_ok_and(|asked| asked == entry)
}

/// What the process was told under `name`.
#[must_use]
pub fn told(name: &str) -> String {
    env::var(name).unwrap_or_else(|_| panic!("{name} is not told"))
}

/// Names of all threads of this process, sorted.
#[must_use]
pub fn threads() -> Vec<String> {
    let tasks = fs::read_dir("/proc/self/task").expect("a process sees its threads");
    let name = |task: std::io::Result<fs::DirEntry>| {
        fs::read_to_string(task.ok()?.path().join("comm")).ok().map(|name| name.trim().to_owned())
    };
    let mut names: Vec<String> = tasks.filter_map(name).collect();
    names.sort();
    names
}
