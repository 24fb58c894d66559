//! The releases, their programs, and what they left in `tests/compat/releases`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{env, fs};

use tenure_harness::process::tenure_bin;
use tenure_harness::servers::{Missing, require};
use tenure_sdk::sink::BoxError;

use crate::{service, shop};

/// The release whose data needs `tenure cluster migrate`.
pub(crate) const FIRST: Release = Release("28246fe");
/// The release at feature level 1, which has no cluster ID.
pub(crate) const SECOND: Release = Release("c5269d3");
/// The release at feature level 2, and the first with `Service` and the Python package.
pub(crate) const THIRD: Release = Release("c8639e2");
/// The release at feature level 3, and the first with deferred records and the outbox.
pub(crate) const FOURTH: Release = Release("4209748");
/// The release at feature level 4, and the first with Java, Spring, the chart, named outboxes and `tenure_retried`.
pub(crate) const FIFTH: Release = Release("0b50924");
/// The release at feature level 5, and the first with fence SQL 4, `tenure.listener-groups` and the local mode.
pub(crate) const SIXTH: Release = Release("0ab0012");
/// The release at feature level 6, and the first with fence SQL 5, adapters, `tenure_schema` and copies of skipped records.
pub(crate) const SEVENTH: Release = Release("82da9ea");
/// The release at feature level 7, and the first with fence SQL 6 and dead letters in a topic.
pub(crate) const EIGHTH: Release = Release("e78e783");
/// The release at feature level 8, and the first with fence SQL 7, parallel keys and closed letters in a topic.
pub(crate) const NINTH: Release = Release("93e1df0");
/// `tests/compat/build-release list` reads the same list from the lines above.
pub(crate) const RELEASES: [Release; 9] =
    [FIRST, SECOND, THIRD, FOURTH, FIFTH, SIXTH, SEVENTH, EIGHTH, NINTH];
/// The release whose programs keep working, and run beside current ones.
pub(crate) const LAST: Release = RELEASES[RELEASES.len() - 1];
/// The feature level of [`LAST`].
pub(crate) const LAST_LEVEL: u32 = 8;
/// The releases whose data directories open without a migration, and which have backups.
pub(crate) const WITH_CBOR: &[Release] = RELEASES.split_at(1).1;
/// The releases that have `Service`, with its table of dead letters.
pub(crate) const WITH_SERVICE: &[Release] = RELEASES.split_at(2).1;
/// The releases that have deferred records, the outbox and `tenure letters`.
pub(crate) const WITH_OUTBOX: &[Release] = RELEASES.split_at(3).1;
/// The releases that have named outboxes and `tenure_retried`.
pub(crate) const WITH_NAMED_OUTBOX: &[Release] = RELEASES.split_at(4).1;
/// The releases that have the local mode.
pub(crate) const WITH_LOCAL_MODE: &[Release] = RELEASES.split_at(5).1;
/// The releases that keep skipped records.
pub(crate) const WITH_KEPT_SKIPS: &[Release] = RELEASES.split_at(6).1;
/// The releases that record `schema` scripts in `tenure_schema`.
pub(crate) const WITH_SCHEMA_DIGESTS: &[Release] = RELEASES.split_at(6).1;
/// The releases that keep dead letters in a topic.
pub(crate) const WITH_LETTER_TOPIC: &[Release] = RELEASES.split_at(7).1;
/// The releases whose tables a service uses without an upgrade.
pub(crate) const WITH_USABLE_TABLES: &[Release] = RELEASES.split_at(7).1;
/// The releases that store markers, finished ranges, and a position in the topic of dead letters.
pub(crate) const WITH_PARALLEL_KEYS: &[Release] = RELEASES.split_at(8).1;
/// The working tree.
pub(crate) const CURRENT: Release = Release("current");

type Main = fn(&[String]) -> Result<String, BoxError>;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Release(pub(crate) &'static str);

impl Release {
    pub(crate) fn file(self, name: &str) -> PathBuf {
        std::path::absolute("releases").unwrap().join(self.0).join(name)
    }

    /// Reads a recorded file. With `TENURE_RECORD`, `record` produces the file if it is missing.
    pub(crate) fn recorded(self, name: &str, record: impl FnOnce() -> String) -> String {
        read_or_record(&self.file(name), record)
    }

    pub(crate) fn tenure(self) -> Command {
        if self == CURRENT { Command::new(tenure_bin()) } else { self.program("tenure") }
    }

    /// Runs the test service to its end and returns its output.
    pub(crate) fn service(self, arguments: &[&str]) -> String {
        self.run("service", service::run, arguments)
    }

    /// Runs the program that uses the crate `tenure` to its end and returns its output.
    pub(crate) fn shop(self, arguments: &[&str]) -> String {
        self.run("shop", shop::run, arguments)
    }

    /// The service that defers and publishes.
    pub(crate) fn forwarder(self) -> Command {
        if self == CURRENT {
            return Command::new(env!("CARGO_BIN_EXE_forwarder"));
        }
        self.program("forwarder")
    }

    /// `None` if the clone's history lacks this release and the test is skipped.
    pub(crate) fn require_source(self) -> Option<()> {
        let output = Command::new("./build-release").args([self.0, "source"]).output().unwrap();
        let missing = Missing::new("a release", String::from_utf8_lossy(&output.stderr).trim());
        require(output.status.success().then_some(()).ok_or(missing))
    }

    pub(crate) fn program(self, name: &str) -> Command {
        Command::new(self.build(name))
    }

    /// Builds an artifact of this release from git history, unless it is cached.
    pub(crate) fn build(self, name: &str) -> PathBuf {
        succeed(Command::new("./build-release").args([self.0, name])).trim().into()
    }

    /// The working tree's version of a program is `main`, which runs in this process.
    fn run(self, name: &str, main: Main, arguments: &[&str]) -> String {
        if self != CURRENT {
            return succeed(self.program(name).args(arguments));
        }
        let arguments: Vec<String> = arguments.iter().map(ToString::to_string).collect();
        main(&arguments).unwrap_or_else(|error| panic!("{arguments:?}: {error:#}"))
    }
}

pub(crate) fn read_or_record(file: &Path, record: impl FnOnce() -> String) -> String {
    if !file.exists() && env::var_os("TENURE_RECORD").is_some() {
        fs::create_dir_all(file.parent().unwrap()).unwrap();
        fs::write(file, format!("{}\n", record().trim_end())).unwrap();
    }
    fs::read_to_string(file).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// Runs a command that must succeed, and returns its standard output.
pub(crate) fn succeed(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let stdout = String::from_utf8(output.stdout).unwrap();
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?}: {stdout}{stderr}");
    stdout
}

/// Runs a command that must exit with 1, and returns its standard error.
pub(crate) fn fail(command: &mut Command) -> String {
    let output = command.output().unwrap();
    let stderr = String::from_utf8(output.stderr).unwrap();
    assert_eq!(output.status.code(), Some(1), "{command:?}: {stderr}");
    stderr
}

/// The contents of all files under a directory, by relative path.
pub(crate) fn read_tree(directory: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let mut files = BTreeMap::new();
    for entry in fs::read_dir(directory).unwrap().map(Result::unwrap) {
        let name = PathBuf::from(entry.file_name());
        if entry.path().is_dir() {
            let nested = read_tree(&entry.path()).into_iter();
            files.extend(nested.map(|(path, bytes)| (name.join(path), bytes)));
        } else {
            files.insert(name, fs::read(entry.path()).unwrap());
        }
    }
    files
}

pub(crate) fn write_tree(directory: &Path, files: BTreeMap<PathBuf, impl AsRef<[u8]>>) {
    for (path, bytes) in files {
        let path = directory.join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, bytes).unwrap();
    }
}

#[test]
fn scripts_know_every_release_and_each_has_recordings() {
    let listed = succeed(Command::new("./build-release").arg("list"));
    assert_eq!(Vec::from_iter(listed.lines()), RELEASES.map(|release| release.0));

    let entries = fs::read_dir("releases").unwrap().map(|entry| entry.unwrap().path());
    assert_eq!(entries.filter(|path| path.is_dir()).count(), RELEASES.len());
}
