//! macOS.

use std::io;
use std::process::Command;

use rustix::fs::StatFs;
use rustix::time::ClockId;

use crate::FileSystem;

/// Unlike on Linux, `CLOCK_MONOTONIC` counts through sleep; see `clock_gettime(3)`.
pub(crate) const BOOT_CLOCK: ClockId = ClockId::Monotonic;

/// Text that starts with the state letter of the process.
pub(crate) fn process_state(pid: u32) -> io::Result<String> {
    let output = Command::new("/bin/ps").args(["-o", "state=", "-p", &pid.to_string()]).output()?;
    if !output.status.success() {
        return Err(io::Error::new(io::ErrorKind::NotFound, format!("no process {pid}")));
    }

    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

pub(crate) fn classify(stat: &StatFs) -> FileSystem {
    let bytes = stat.f_fstypename.iter().take_while(|byte| **byte != 0);
    let name: String = bytes.map(|byte| char::from(byte.cast_unsigned())).collect();

    match name.as_str() {
        "apfs" | "hfs" | "exfat" | "msdos" => FileSystem::Local,
        "nfs" | "smbfs" | "afpfs" | "webdav" => FileSystem::Network(name),
        _ => FileSystem::Unknown(name),
    }
}
