//! The Python package, importable without building a wheel.

use std::fs::{self, File};
use std::hash::{DefaultHasher, Hash, Hasher};
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::OnceLock;

use crate::process::beside_this;
use crate::servers::{Missing, repository};

const PART: &str = "Python";

/// Installed in the versions of `tests/python/requirements.txt`.
const LIBRARIES: [&str; 10] = [
    "asyncpg",
    "Django",
    "Flask-SQLAlchemy",
    "greenlet",
    "psycopg",
    "psycopg-binary",
    "psycopg-pool",
    "psycopg2-binary",
    "pydantic",
    "SQLAlchemy",
];

/// The package `tenure` and the database drivers that it supports, cached in the target directory.
#[derive(Debug)]
pub struct Package {
    environment: PathBuf,
    /// Has `tenure`, a directory of links to the source files and the extension module.
    import_path: PathBuf,
}

impl Package {
    /// The package of the working tree, with the extension module that cargo has built.
    ///
    /// # Errors
    ///
    /// [`Missing`] without Python 3.11 and `venv`, or in the fast tier.
    pub fn shared() -> Result<&'static Self, Missing> {
        static SHARED: OnceLock<Package> = OnceLock::new();
        let check = "import ensurepip, sys; assert sys.version_info >= (3, 11)";
        let has_python = || {
            Command::new("python3")
                .args(["-c", check])
                .output()
                .is_ok_and(|output| output.status.success())
        };
        if SHARED.get().is_none() && !has_python() {
            return Err(Missing::new(PART, "install Python 3.11 or later, with venv"));
        }

        Ok(SHARED.get_or_init(|| Self::of(&repository(), &Self::module())))
    }

    /// The extension module that cargo has built.
    #[must_use]
    pub fn module() -> PathBuf {
        beside_this(&format!("deps/libtenure_python{}", std::env::consts::DLL_SUFFIX))
    }

    /// The package in the repository `source`, with the extension module `module`.
    #[must_use]
    pub fn of(source: &Path, module: &Path) -> Self {
        assert!(module.is_file(), "no {}: run `cargo build --workspace`", module.display());
        let requirements = repository().join("tests/python/requirements.txt");
        let versions = fs::read(&requirements).expect("the requirements are readable");
        let environment = beside_this(&format!("python/{:x}", hash((versions, LIBRARIES))));
        let import_path = environment.join(format!("package-{:x}", hash((source, module))));

        fs::create_dir_all(&environment).expect("the target directory is writable");
        let lock = File::create(environment.join("lock")).expect("the directory is writable");
        lock.lock().expect("the file can be locked");

        install(&environment, &requirements);
        link(&import_path.join("tenure"), &source.join("consumer-sdk/python/tenure"), module);
        Self { environment, import_path }
    }

    /// The interpreter, with unbuffered output.
    #[must_use]
    pub fn python(&self) -> Command {
        let mut python = Command::new(self.environment.join("bin/python"));
        python.arg("-u").env("PYTHONPATH", &self.import_path);
        python.env("PYTHONPYCACHEPREFIX", self.bytecode());
        python.env_remove("PYTHONDONTWRITEBYTECODE");
        python
    }

    /// The virtual environment with the drivers. Its name is a hash of the requirements.
    #[must_use]
    pub fn environment(&self) -> &Path {
        &self.environment
    }

    /// The bytecode cache of all tests, for `PYTHONPYCACHEPREFIX`.
    #[must_use]
    pub fn bytecode(&self) -> PathBuf {
        self.environment.join("bytecode")
    }
}

fn install(environment: &Path, requirements: &Path) {
    let marker = environment.join("installed");
    if marker.exists() {
        return;
    }

    succeed(Command::new("python3").args(["-m", "venv"]).arg(environment));
    let options = ["install", "--quiet", "--disable-pip-version-check", "--no-compile", "-c"];
    succeed(
        Command::new(environment.join("bin/pip")).args(options).arg(requirements).args(LIBRARIES),
    );
    fs::write(marker, "").expect("the directory is writable");
}

fn link(package: &Path, sources: &Path, module: &Path) {
    let mut links = vec![(package.join("_native.abi3.so"), module.to_owned())];
    for entry in fs::read_dir(sources).expect("the package's sources exist").flatten() {
        links.push((package.join(entry.file_name()), entry.path()));
    }

    fs::create_dir_all(package).expect("the directory is writable");
    for (link, original) in links {
        if !link.is_symlink() {
            symlink(original, link).expect("the directory is writable");
        }
    }
}

fn hash(value: impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}

fn succeed(command: &mut Command) {
    let output = command.output().expect("the program starts");
    assert!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
}
