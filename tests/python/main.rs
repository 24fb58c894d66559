//! Runs each file of `suite/` with pytest, against the installed wheel.
//!
//! `PYTEST_ADDOPTS='-k NAME'` selects tests within a file. `TEST_PYTHON_ENVIRONMENT=DIRECTORY` uses an existing virtual
//! environment instead.

#![allow(clippy::unwrap_used, reason = "helpers of tests are outside test functions")]

mod environment;
mod servers;

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use tenure_harness::process::{beside_this, tenure_bin};
use tenure_harness::servers::python::Package;
use tenure_harness::servers::{Missing, repository, require};
use tenure_harness::tier::Tier;

use crate::environment::Environment;
use crate::servers::{DatabaseServer, Servers};

/// The oldest and the newest supported Python, each with such versions of the libraries.
const VERSIONS: [(&str, &str); 2] = [("3.11", "oldest"), ("3.15", "newest")];

/// The files that restart their database server, or copy it for a standby.
const WITH_OWN_SERVER: [&str; 3] = ["application", "examples", "faults"];

/// Declares the test `NAME` for each file `test_NAME.py`.
macro_rules! files {
    ($($name:ident,)*) => {
        const FILES: &[&str] = &[$(stringify!($name)),*];

        $(
            #[test]
            fn $name() {
                let Some(environment) = require(Environment::shared()) else { return };
                pytest(environment, stringify!($name));
            }
        )*
    };
}

files! {
    application,
    attempts,
    deadline,
    decoders,
    django,
    docs,
    drivers,
    effects,
    encoding,
    examples,
    faults,
    forks,
    frameworks,
    guard,
    handlers,
    inputs,
    local,
    lock,
    package,
    parallel_keys,
    plain_loop,
    pools,
    ports,
    processes,
    protobuf,
    queue,
    runs,
}

#[test]
fn every_file_has_a_test() {
    let name = |file: fs::DirEntry| {
        let file = file.file_name().into_string().ok()?;
        Some(file.strip_prefix("test_")?.strip_suffix(".py")?.to_owned())
    };
    let found = BTreeSet::from_iter(fs::read_dir(suite()).unwrap().flatten().filter_map(name));

    let listed = BTreeSet::from_iter(FILES.iter().map(|name| (*name).to_owned()));
    assert_eq!(found, listed, "add the file to `files!`");
}

#[test]
#[ignore = "full tier"]
fn pip_installs_from_a_git_url() {
    let Some(_) = require(Package::shared()) else { return };
    let url = format!("git+file://{}#subdirectory=consumer-sdk/python", repository().display());
    let directory = tempfile::tempdir().unwrap();

    pytest(&Environment::fresh(directory.path(), Path::new("python3"), url.as_ref()), "docs");
}

#[test]
#[ignore = "full tier"]
fn oldest_and_newest_python_and_libraries_work() {
    for (version, libraries) in VERSIONS {
        let directory = tempfile::tempdir().unwrap();
        let prefix = directory.path().join("conda");
        let Some(python) = require(conda_python(&prefix, version)) else { return };

        let module = Package::module();
        let environment =
            Environment::fresh(&directory.path().join("venv"), &python, module.as_ref());
        let script = repository().join("tests/python/install_libraries.py");
        succeed(environment.python().arg(script).arg(libraries));

        let files = ["application", "attempts", "decoders", "django", "drivers", "encoding"];
        for name in files.into_iter().chain([
            "forks",
            "frameworks",
            "guard",
            "handlers",
            "parallel_keys",
            "pools",
            "ports",
            "processes",
            "queue",
        ]) {
            pytest(&environment, name);
        }
    }
}

fn pytest(environment: &Environment, name: &str) {
    let database = if WITH_OWN_SERVER.contains(&name) {
        DatabaseServer::start()
    } else {
        DatabaseServer::shared()
    };
    let Some(servers) = require(database.and_then(Servers::start)) else { return };
    let work = tempfile::tempdir().unwrap();

    let mut pytest = environment.python();
    pytest.args(["-P", "-m", "pytest", "-p", "no:cacheprovider", "--tb=short", "--basetemp=tmp"]);
    if Tier::current() != Tier::Full {
        pytest.args(["-m", "not full"]);
    }
    pytest.arg(suite().join(format!("test_{name}.py"))).current_dir(&work);
    pytest.env("TENURE_BIN", tenure_bin()).env("TEST_RUST_MEMBER", beside_this("ledger-service"));
    succeed(pytest.env("TEST_SERVERS", servers.port().to_string()));
}

/// Installs an interpreter in `prefix`, and returns its path.
fn conda_python(prefix: &Path, version: &str) -> Result<PathBuf, Missing> {
    if Command::new("micromamba").arg("--version").output().is_err() {
        return Err(Missing::new("micromamba", "install it to test other versions of Python"));
    }

    let mut create = Command::new("micromamba");
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]);
    succeed(create.arg("--prefix").arg(prefix).arg(format!("python={version}")));
    Ok(prefix.join("bin/python"))
}

#[allow(clippy::print_stdout, reason = "the test runner captures it")]
fn succeed(command: &mut Command) {
    let output = command.output().unwrap();
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    println!("{text}");

    // The summary of `tests/run` shows only the panic, so it names pytest's failures.
    let is_failure = |line: &&str| line.starts_with("FAILED ") || line.starts_with("ERROR ");
    let failures = Vec::from_iter(text.lines().filter(is_failure)).join("\n");
    assert!(output.status.success(), "{command:?} ended with {}\n{failures}", output.status);
}

fn suite() -> PathBuf {
    repository().join("tests/python/suite")
}
