//! Linux.

use std::{fs, io};

use rustix::fs::StatFs;
use rustix::time::ClockId;

use crate::FileSystem;

pub(crate) const BOOT_CLOCK: ClockId = ClockId::Boottime;

/// Magic numbers of NFS, SMB, CIFS and SMB2.
const NETWORK: [i128; 4] = [0x6969, 0x517b, 0xff53_4d42, 0xfe53_4d42];

/// Magic numbers of FUSE and 9P.
const POSSIBLY_NETWORK: [i128; 2] = [0x6573_5546, 0x0102_1997];

/// Text that starts with the state letter of the process.
pub(crate) fn process_state(pid: u32) -> io::Result<String> {
    let stat = fs::read_to_string(format!("/proc/{pid}/stat"))?;

    // The state follows the command name, which is in parentheses and may contain any character.
    Ok(stat.rsplit(')').next().unwrap_or_default().to_owned())
}

pub(crate) fn classify(stat: &StatFs) -> FileSystem {
    // The field is a signed 32-bit integer on some architectures.
    let magic = i128::from(stat.f_type) & 0xffff_ffff;

    if NETWORK.contains(&magic) {
        FileSystem::Network(format!("{magic:#x}"))
    } else if POSSIBLY_NETWORK.contains(&magic) {
        FileSystem::Unknown(format!("{magic:#x}"))
    } else {
        FileSystem::Local
    }
}
