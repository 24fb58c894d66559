//! Operating system calls that differ between Linux and macOS. Internal to Tenure.

#[cfg(target_os = "linux")]
mod linux;
#[cfg(target_os = "macos")]
mod macos;
pub mod process;
pub mod processor;
#[cfg(not(any(target_os = "linux", target_os = "macos")))]
compile_error!("Tenure supports Linux and macOS; on Windows, use WSL 2");

use std::io;
use std::path::Path;

#[cfg(target_os = "linux")]
use linux as system;
#[cfg(target_os = "macos")]
use macos as system;

/// Nanoseconds on a monotonic clock that keeps counting while the machine sleeps.
///
/// Leases use this clock: `std::time::Instant` stops during sleep, so an expired lease would appear valid.
#[must_use]
pub fn boot_time_ns() -> u64 {
    let time = rustix::time::clock_gettime(system::BOOT_CLOCK);
    let seconds = u64::try_from(time.tv_sec).unwrap_or(0);
    let nanos = u64::try_from(time.tv_nsec).unwrap_or(0);

    seconds.saturating_mul(1_000_000_000).saturating_add(nanos)
}

/// The host name of this machine. Empty if none is set.
#[must_use]
pub fn host_name() -> String {
    rustix::system::uname().nodename().to_string_lossy().into_owned()
}

/// Whether a signal such as `SIGSTOP` has suspended the process.
///
/// # Errors
///
/// The process does not exist or cannot be inspected.
pub fn is_suspended(pid: u32) -> io::Result<bool> {
    Ok(system::process_state(pid)?.trim_start().starts_with('T'))
}

/// Where a file system stores its data.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum FileSystem {
    /// On this machine.
    Local,
    /// On another machine. Holds the file system type.
    Network(String),
    /// Behind a driver, such as FUSE, that may use the network. Holds the file system type.
    Unknown(String),
}

/// Classifies the file system that holds `path`.
///
/// # Errors
///
/// The path does not exist or is not accessible.
pub fn file_system(path: &Path) -> io::Result<FileSystem> {
    Ok(system::classify(&rustix::fs::statfs(path)?))
}
