//! Detects a data directory of release 28246fe before it is opened, which would write to it.
//!
//! The files have the current layout. Only the bodies of entries and snapshots differ: protobuf instead of CBOR.

use std::fs::{self, File};
use std::io::{self, Read as _};
use std::path::Path;

/// How much of each file is inspected.
const HEAD_BYTES: u64 = 64 * 1024;

/// Refuses an old directory. Other faults are left to the code that opens it.
pub(crate) fn refuse(directory: &Path) -> io::Result<()> {
    let snapshot = heads(&directory.join("snapshots")).find_map(|head| is_old_snapshot(&head));
    let is_old =
        snapshot.or_else(|| heads(&directory.join("log")).find_map(|head| is_old_log(&head)));
    if is_old != Some(true) {
        return Ok(());
    }

    Err(io::Error::other(
        "it has the format of release 0.1.0 (28246fe), and was not changed: stop all nodes and convert the \
         cluster with `tenure cluster migrate` (`tenure cluster migrate --help` lists the steps)",
    ))
}

fn heads(directory: &Path) -> impl Iterator<Item = Vec<u8>> {
    fs::read_dir(directory).into_iter().flatten().filter_map(|entry| {
        let mut head = Vec::new();
        File::open(entry.ok()?.path()).ok()?.take(HEAD_BYTES).read_to_end(&mut head).ok()?;
        Some(head)
    })
}

fn is_old_snapshot(file: &[u8]) -> Option<bool> {
    let description_bytes = u32::from_le_bytes(*file.get(12..)?.first_chunk()?);
    let body = file.get(24..)?.get(description_bytes as usize..)?;
    // The length of a record, its field `header` with a length, and `format = 1`.
    Some(matches!(body, [_, 0x0a, _, 0x08, 0x01, ..]))
}

/// Judges by the first entry with commands.
fn is_old_log(file: &[u8]) -> Option<bool> {
    let commands = (0..file.len()).find_map(|start| commands_at(&file[start..]))?;
    Some(commands.starts_with(&[0x08, 0x01]))
}

/// The commands of the entry that `bytes` start with: a length, its checksum, and a postcard record.
fn commands_at(bytes: &[u8]) -> Option<&[u8]> {
    let (length, rest) = bytes.split_first_chunk::<4>()?;
    let record = rest.strip_prefix(&crc32fast::hash(length).to_be_bytes())?;
    let ((format, _term, _index, kind, _length), commands) =
        postcard::take_from_bytes::<(u8, u64, u64, u32, u64)>(record).ok()?;
    (format == 1 && kind == 1).then_some(commands)
}
