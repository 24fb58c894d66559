//! Installs the wheel in a fresh virtual environment, and runs each file of `suite/` with servers of its own.
//!
//! `PYTEST_ADDOPTS='-k NAME'` selects tests within a file. `TEST_PYTHON_ENVIRONMENT=DIRECTORY` uses an existing virtual
//! environment instead.

#![allow(clippy::unwrap_used, reason = "helpers of tests are outside test functions")]

mod servers;

use std::env;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use tempfile::TempDir;
use tenure_harness::process::{beside_this, tenure_bin};
use tenure_harness::servers::{Missing, require};

use crate::servers::Servers;

const PYTHON: &str = "python3";

/// The oldest and the newest supported Python, each with such versions of the libraries.
const VERSIONS: [(&str, &str); 2] = [("3.11", "oldest"), ("3.15", "newest")];

/// A virtual environment.
type Environment = dyn AsRef<Path> + Send + Sync;

#[test]
fn docs_examples_run_as_printed() {
    pytest(packaged(), "test_docs.py");
}

#[test]
fn json_is_decoded_exactly() {
    pytest(packaged(), "test_decoders.py");
}

#[test]
fn patterns_registries_and_change_events_reach_handlers() {
    pytest(packaged(), "test_inputs.py");
}

#[test]
fn attempts_share_nothing() {
    pytest(packaged(), "test_attempts.py");
}

#[test]
fn handlers_publish_defer_skip_and_call_back() {
    pytest(packaged(), "test_effects.py");
}

#[test]
fn handlers_publish_the_same_value_or_fail() {
    pytest(packaged(), "test_encoding.py");
}

#[test]
fn queued_writes_keep_their_order_and_their_errors() {
    pytest(packaged(), "test_queue.py");
}

#[test]
fn drivers_keep_the_behavior_of_their_libraries() {
    pytest(packaged(), "test_drivers.py");
}

#[test]
fn django_handlers_are_fenced() {
    pytest(packaged(), "test_django.py");
}

#[test]
fn service_fits_into_an_application() {
    pytest(packaged(), "test_application.py");
}

#[test]
fn fastapi_and_django_examples_survive_faults() {
    pytest(packaged(), "test_examples.py");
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
fn plain_loop_and_default_service_write_the_same_tables() {
    pytest(packaged(), "test_plain_loop.py");
}

#[test]
fn ported_consumers_keep_their_sessions_and_their_tests() {
    pytest(packaged(), "test_ports.py");
}

#[test]
fn package_is_linted_typed_and_self_contained() {
    pytest(packaged(), "test_package.py");
}

#[test]
#[ignore = "full tier"]
fn pip_installs_from_a_git_url() {
    let url = format!("git+file://{}#subdirectory=consumer-sdk/python", root().display());
    pytest(require(has_python()).map(|()| install(&url, Path::new(PYTHON))), "test_docs.py");
}

#[test]
#[ignore = "full tier"]
fn oldest_and_newest_python_and_libraries_work() {
    for (version, libraries) in VERSIONS {
        let Some(interpreter) = require(conda_python(version)) else { return };
        let environment = install(&module(), &interpreter.path().join("bin/python"));
        let mut change = Command::new((*environment).as_ref().join("bin/python"));
        succeed(change.arg(root().join("tests/python/install_libraries.py")).arg(libraries));

        let files = ["application", "attempts", "decoders", "django", "drivers", "encoding"];
        for file in files.into_iter().chain(["handlers", "ports", "processes", "queue"]) {
            pytest(Some(Arc::clone(&environment)), &format!("test_{file}.py"));
        }
    }
}

fn pytest(environment: Option<Arc<Environment>>, file: &str) {
    let Some(environment) = environment else { return };
    let environment: &Path = (*environment).as_ref();
    let Some(servers) = require(Servers::start()) else { return };
    let work = tempfile::tempdir().unwrap();

    let mut pytest = Command::new(environment.join("bin/pytest"));
    pytest.args(["-p", "no:cacheprovider", "--tb=short", "--basetemp=tmp"]).current_dir(&work);
    pytest.arg(root().join("tests/python/suite").join(file));
    pytest
        .env("PYTHONPYCACHEPREFIX", environment.join("bytecode"))
        .env_remove("PYTHONDONTWRITEBYTECODE");
    pytest.env("TENURE_BIN", tenure_bin()).env("TEST_RUST_MEMBER", beside_this("ledger-service"));
    succeed(pytest.env("TEST_SERVERS", servers.port().to_string()));
}

/// An environment with a wheel of the module that cargo has built.
fn packaged() -> Option<Arc<Environment>> {
    static SHARED: Mutex<Option<Weak<Environment>>> = Mutex::new(None);
    require(has_python())?;
    if let Some(existing) = env::var_os("TEST_PYTHON_ENVIRONMENT") {
        return Some(Arc::new(existing));
    }

    let mut shared = SHARED.lock().unwrap_or_else(PoisonError::into_inner);
    let environment = shared
        .as_ref()
        .and_then(Weak::upgrade)
        .unwrap_or_else(|| install(&module(), Path::new(PYTHON)));
    *shared = Some(Arc::downgrade(&environment));
    Some(environment)
}

fn module() -> String {
    beside_this(&format!("deps/libtenure_python{}", env::consts::DLL_SUFFIX)).display().to_string()
}

fn install(source: &str, python: &Path) -> Arc<Environment> {
    let environment = tempfile::tempdir().unwrap();
    succeed(
        Command::new("bash")
            .arg(root().join("tests/python/install"))
            .arg(environment.path())
            .arg(source)
            .env("PYTHON", python),
    );
    Arc::new(environment)
}

fn conda_python(version: &str) -> Result<TempDir, Missing> {
    if Command::new("micromamba").arg("--version").output().is_err() {
        return Err(Missing::new("micromamba", "install it to test other versions of Python"));
    }

    let prefix = tempfile::tempdir().unwrap();
    // micromamba creates the directory itself.
    std::fs::remove_dir(&prefix).unwrap();
    let mut create = Command::new("micromamba");
    create.args(["create", "--yes", "--quiet", "--override-channels", "--channel", "conda-forge"]);
    succeed(create.arg("--prefix").arg(prefix.path()).arg(format!("python={version}")));
    Ok(prefix)
}

fn has_python() -> Result<(), Missing> {
    let check = "import ensurepip, sys; assert sys.version_info >= (3, 11)";
    match Command::new(PYTHON).args(["-c", check]).output() {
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
    Path::new("..").canonicalize().unwrap()
}
