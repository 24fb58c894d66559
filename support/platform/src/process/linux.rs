//! Linux.

use std::path::PathBuf;
use std::{fs, io};

use rustix::process::{getpid, set_child_subreaper};

use super::Entry;

const SI_KERNEL: i32 = 0x80;

/// Makes this process the parent of descendants whose own parent exits.
///
/// # Errors
///
/// A sandbox forbids the call.
pub fn adopt_orphans() -> io::Result<()> {
    Ok(set_child_subreaper(Some(getpid()))?)
}

/// A path to this program that survives an upgrade of the installed file.
///
/// # Errors
///
/// Never on Linux.
pub fn own_executable() -> io::Result<PathBuf> {
    Ok("/proc/self/exe".into())
}

/// Whether a signal with this `si_code` came from the terminal rather than from `kill`.
#[must_use]
pub const fn may_be_from_terminal(code: i32) -> bool {
    code == SI_KERNEL
}

/// Whether this process ignores `SIGHUP`, as under `nohup`.
#[must_use]
pub fn ignores_hangup() -> bool {
    let status = fs::read_to_string("/proc/self/status").unwrap_or_default();
    let mask = status.lines().find_map(|line| line.strip_prefix("SigIgn:")).unwrap_or_default();

    u128::from_str_radix(mask.trim(), 16).is_ok_and(|mask| mask & 1 == 1)
}

pub(super) fn table() -> io::Result<Vec<Entry>> {
    Ok(fs::read_dir("/proc")?.flatten().filter_map(|process| entry(&process)).collect())
}

fn entry(process: &fs::DirEntry) -> Option<Entry> {
    // The command name is in parentheses and may contain any byte.
    let stat = fs::read(process.path().join("stat")).ok()?;
    Entry::parse(process.file_name().to_str()?, String::from_utf8_lossy(&stat).rsplit_once(')')?.1)
}
