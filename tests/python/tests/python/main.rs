//! Installs the wheel in a fresh virtual environment, and runs each file of `suite/` with servers of its own.
//!
//! `PYTEST_ADDOPTS='-k NAME'` selects tests within a file.

#![allow(clippy::unwrap_used, reason = "helpers of tests are outside test functions")]

mod servers;

use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tempfile::TempDir;
use tenure_harness::process::{beside_this, tenure_bin};
use tenure_harness::servers::{Missing, require};
use tenure_harness::tier::Tier;

use crate::servers::Servers;

#[test]
fn docs_examples_run_as_printed() {
    pytest(packaged(), "test_docs.py");
}

#[test]
fn json_is_decoded_exactly() {
    pytest(packaged(), "test_decoders.py");
}

#[test]
fn faults_lose_and_duplicate_nothing_in_a_group_with_rust() {
    pytest(packaged(), "test_faults.py");
}

#[test]
fn handlers_stay_inside_the_fenced_transaction() {
    pytest(packaged(), "test_handlers.py");
}

#[test]
fn lock_has_one_holder_and_reports_its_loss() {
    pytest(packaged(), "test_lock.py");
}

#[test]
fn processes_survive_stalls_forks_and_signals() {
    pytest(packaged(), "test_processes.py");
}

#[test]
fn package_is_linted_typed_and_self_contained() {
    pytest(packaged(), "test_package.py");
}

#[test]
#[ignore = "full tier"]
fn pip_installs_from_a_git_url() {
    let url = format!("git+file://{}#subdirectory=consumer-sdk/python", root().display());
    pytest(require(has_python()).map(|()| install(&url)), "test_docs.py");
}

fn pytest(environment: Option<Arc<TempDir>>, file: &str) {
    let Some(environment) = environment else { return };
    let Some(servers) = require(Servers::start()) else { return };
    let work = tempfile::tempdir().unwrap();

    let mut pytest = Command::new(environment.path().join("bin/pytest"));
    pytest.args(["-p", "no:cacheprovider", "--tb=short", "--basetemp=tmp"]).current_dir(&work);
    pytest.arg(root().join("tests/python/suite").join(file));
    pytest
        .env("PYTHONPYCACHEPREFIX", environment.path().join("bytecode"))
        .env_remove("PYTHONDONTWRITEBYTECODE");
    pytest.env("TENURE_BIN", tenure_bin()).env("TEST_RUST_MEMBER", beside_this("ledger-service"));
    succeed(pytest.env("TEST_SERVERS", servers.port().to_string()));
}

/// An environment with a wheel of the module that cargo has built.
fn packaged() -> Option<Arc<TempDir>> {
    static SHARED: Mutex<Weak<TempDir>> = Mutex::new(Weak::new());
    require(has_python())?;

    let module = beside_this(&format!("deps/libtenure_python{}", std::env::consts::DLL_SUFFIX));
    let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
    let environment = shared.upgrade().unwrap_or_else(|| install(module.to_str().unwrap()));
    *shared = Arc::downgrade(&environment);
    Some(environment)
}

fn install(source: &str) -> Arc<TempDir> {
    let environment = tempfile::tempdir().unwrap();
    succeed(
        Command::new("bash")
            .arg(root().join("tests/python/install"))
            .arg(environment.path())
            .arg(source),
    );
    Arc::new(environment)
}

fn has_python() -> Result<(), Missing> {
    if Tier::current() == Tier::Fast {
        return Err(Missing::new("Python", "the fast tier installs nothing"));
    }

    let check = "import ensurepip, sys; assert sys.version_info >= (3, 11)";
    match Command::new("python3").args(["-c", check]).output() {
        Ok(output) if output.status.success() => Ok(()),
        Ok(_) | Err(_) => Err(Missing::new("Python", "install Python 3.11 or later, with venv")),
    }
}

fn succeed(command: &mut Command) {
    let output = command.output().unwrap();
    let text = [output.stdout, output.stderr].concat();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&text));
}

fn root() -> PathBuf {
    Path::new("../..").canonicalize().unwrap()
}
