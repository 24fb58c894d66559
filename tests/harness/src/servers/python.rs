//! Python, with the driver of PostgreSQL or with the package `tenure`.

mod package;

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

pub use self::package::Package;
use super::Missing;

const PART: &str = "psycopg";

/// The Python that has psycopg: the first in `PATH`, or the system's, which the package is for.
///
/// # Errors
///
/// [`Missing`] where neither has it, or in the fast tier.
pub fn with_psycopg() -> Result<PathBuf, Missing> {
    let has_it = |python: &&str| {
        let mut command = Command::new(python);
        command.args(["-c", "import psycopg"]).stderr(Stdio::null());
        command.status().is_ok_and(|status| status.success())
    };
    let found = ["python3", "/usr/bin/python3"].iter().find(|python| has_it(python));
    found.map(|python| Path::new(python).to_owned()).ok_or_else(|| {
        let next = "no Python has it; apt-get install python3-psycopg, or run tests/run as root";
        Missing::new(PART, next)
    })
}
