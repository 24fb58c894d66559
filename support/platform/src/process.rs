//! Keeping track of everything that a child process starts.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;

use std::io;

#[cfg(target_os = "linux")]
use linux as system;
#[cfg(target_os = "macos")]
use macos as system;
use rustix::process::{Pid, getpid};
pub use system::{adopt_orphans, ignores_hangup, may_be_from_terminal, own_executable};

/// One row of the process table.
struct Entry {
    pid: Pid,
    parent: Pid,
    is_zombie: bool,
}

impl Entry {
    /// Reads the fields `STATE PPID`.
    fn parse(pid: &str, fields: &str) -> Option<Self> {
        let mut fields = fields.split_whitespace();
        Some(Self {
            pid: Pid::from_raw(pid.parse().ok()?)?,
            is_zombie: fields.next()?.starts_with('Z'),
            parent: Pid::from_raw(fields.next()?.parse().ok()?)?,
        })
    }
}

/// The living descendants of this process, parents first, without `spared` and their descendants.
///
/// # Errors
///
/// The process table cannot be read.
pub fn descendants(spared: &[Pid]) -> io::Result<Vec<Pid>> {
    let mut table = system::table()?;
    table.retain(|entry| !spared.contains(&entry.pid));

    let mut found = Vec::new();
    let mut parents = vec![getpid()];
    while let Some(parent) = parents.pop() {
        for child in table.extract_if(.., |entry| entry.parent == parent) {
            parents.push(child.pid);
            found.extend((!child.is_zombie).then_some(child.pid));
        }
    }
    Ok(found)
}
