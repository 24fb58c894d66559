//! macOS.

use std::io;
use std::path::PathBuf;
use std::process::{Command, Stdio};

use rustix::process::Pid;

use super::Entry;

/// Does nothing: on macOS, `launchd` adopts every orphan.
///
/// # Errors
///
/// Never on macOS.
pub const fn adopt_orphans() -> io::Result<()> {
    Ok(())
}

/// The path to this program.
///
/// # Errors
///
/// The system does not know it.
pub fn own_executable() -> io::Result<PathBuf> {
    std::env::current_exe()
}

/// Always true: macOS has no `si_code` for signals from the terminal.
#[must_use]
pub const fn may_be_from_terminal(_code: i32) -> bool {
    true
}

/// Whether this process ignores `SIGHUP`, as under `nohup`. A child inherits that, and then survives the signal.
#[must_use]
pub fn ignores_hangup() -> bool {
    Command::new("/bin/sh")
        .args(["-c", "kill -HUP $$"])
        .status()
        .is_ok_and(|status| status.success())
}

pub(super) fn table() -> io::Result<Vec<Entry>> {
    let columns = ["-ax", "-o", "pid=", "-o", "state=", "-o", "ppid="];
    let ps = Command::new("/bin/ps").args(columns).stdout(Stdio::piped()).spawn()?;
    let own = Pid::from_child(&ps);
    let output = ps.wait_with_output()?;

    let text = String::from_utf8_lossy(&output.stdout);
    let rows = text.lines().filter_map(|line| line.trim_start().split_once(' '));
    let entries = rows.filter_map(|(pid, fields)| Entry::parse(pid, fields));
    Ok(entries.filter(|entry| entry.pid != own).collect())
}
