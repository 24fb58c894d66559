//! Virtual environments with the wheel, the test tools and all libraries.

use std::ffi::OsStr;
use std::fs::{self, File};
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;
use std::time::SystemTime;

use tenure_harness::servers::python::Package;
use tenure_harness::servers::{Missing, repository};

use crate::succeed;

pub(crate) struct Environment {
    directory: PathBuf,
    bytecode: PathBuf,
}

impl Environment {
    /// Has a wheel of the module that cargo has built.
    ///
    /// It extends the environment of [`Package::shared`] and is cached inside it, so it changes with the requirements.
    pub(crate) fn shared() -> Result<&'static Self, Missing> {
        static SHARED: OnceLock<Environment> = OnceLock::new();
        let package = Package::shared()?;

        Ok(SHARED.get_or_init(|| {
            let existing = std::env::var_os("TEST_PYTHON_ENVIRONMENT");
            let directory = existing.map_or_else(|| extend(package), PathBuf::from);
            Self { directory, bytecode: package.bytecode() }
        }))
    }

    /// Installs `source`, which is a URL or an extension module, for another interpreter or in another way.
    pub(crate) fn fresh(directory: &Path, python: &Path, source: &OsStr) -> Self {
        succeed(Command::new(python).args(["-m", "venv"]).arg(directory));
        let environment =
            Self { directory: directory.to_owned(), bytecode: directory.join("bytecode") };

        environment.install_requirements();
        environment.install_package(source);
        environment
    }

    pub(crate) fn python(&self) -> Command {
        self.command(self.directory.join("bin/python"))
    }

    fn command(&self, program: impl AsRef<OsStr>) -> Command {
        let mut command = Command::new(program);
        command.env("PYTHONPYCACHEPREFIX", &self.bytecode).env_remove("PYTHONDONTWRITEBYTECODE");
        command.env("MYPY_CACHE_DIR", self.directory.join("mypy-cache"));
        command
    }

    fn install_requirements(&self) {
        let mut pip = self.python();
        pip.args([
            "-m",
            "pip",
            "install",
            "--quiet",
            "--disable-pip-version-check",
            "--no-compile",
        ]);
        succeed(pip.arg("--requirement").arg(repository().join("tests/python/requirements.txt")));
    }

    fn install_package(&self, source: &OsStr) {
        let mut install = self.command("bash");
        succeed(
            install.arg(repository().join("tests/python/install")).arg(&self.directory).arg(source),
        );
    }
}

/// Creates or updates an environment that also sees the libraries of `package`, and returns its directory.
fn extend(package: &Package) -> PathBuf {
    let directory = package.environment().join("wheel");
    let environment = Environment { directory: directory.clone(), bytecode: package.bytecode() };

    fs::create_dir_all(&directory).unwrap();
    let lock = File::create(directory.join("lock")).unwrap();
    lock.lock().unwrap();

    // Holds the version of the installed package. It exists once the libraries are installed.
    let marker = directory.join("installed");
    if !marker.exists() {
        succeed(Command::new("python3").args(["-m", "venv", "--without-pip"]).arg(&directory));
        let base = site_packages(package.environment());
        fs::write(site_packages(&directory).join("base.pth"), base.to_str().unwrap()).unwrap();
        environment.install_requirements();
        fs::write(&marker, "").unwrap();
    }

    let version = format!("{:?}", modification_times());
    if fs::read_to_string(&marker).unwrap() != version {
        environment.install_package(Package::module().as_ref());
        fs::write(&marker, version).unwrap();
    }
    directory
}

fn site_packages(environment: &Path) -> PathBuf {
    let mut versions = fs::read_dir(environment.join("lib")).unwrap();
    versions.next().unwrap().unwrap().path().join("site-packages")
}

/// Those of all files from which the wheel is built.
fn modification_times() -> Vec<(PathBuf, SystemTime)> {
    let mut pending = vec![Package::module(), repository().join("consumer-sdk/python")];
    pending.push(repository().join("tests/python/install"));

    let mut times = Vec::new();
    while let Some(path) = pending.pop() {
        match fs::read_dir(&path) {
            Ok(entries) => pending.extend(entries.map(|entry| entry.unwrap().path())),
            Err(_) => times.push((path.clone(), path.metadata().unwrap().modified().unwrap())),
        }
    }
    times.sort();
    times
}
