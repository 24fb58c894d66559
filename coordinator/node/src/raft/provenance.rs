//! Detects a data directory that was copied.
//!
//! A copy shares the original's vote, so the two could each complete a majority. One file records its own inode and birth
//! time, which no file-level copy reproduces. Device, host and path are not compared: they change when a volume is attached
//! to another machine.

use std::fs::{self, File, Metadata};
use std::io::{self, Write as _};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::time::UNIX_EPOCH;

use serde::{Deserialize, Serialize};

use super::snapshot::sync_folder;

const FILE: &str = "provenance.json";

/// Whether the files of a data directory are the ones that the node wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Provenance {
    Original,
    Copied,
    /// The directory is new, or an earlier release wrote it.
    Unrecorded,
}

#[derive(Debug, Serialize, Deserialize)]
struct Stamp {
    inode: u64,
    /// Absent where the file system or the kernel does not report it.
    born_unix_ns: Option<u128>,
}

impl Stamp {
    fn of(file: &Metadata) -> Self {
        let born = file.created().ok().and_then(|time| time.duration_since(UNIX_EPOCH).ok());
        Self { inode: file.ino(), born_unix_ns: born.map(|since| since.as_nanos()) }
    }

    fn matches(&self, other: &Self) -> bool {
        let births = self.born_unix_ns.zip(other.born_unix_ns);
        self.inode == other.inode && births.is_none_or(|(ours, theirs)| ours == theirs)
    }
}

/// Compares the record with the file that holds it. A damaged record counts as a copy.
pub(crate) fn check(directory: &Path) -> io::Result<Provenance> {
    let file = match File::open(directory.join(FILE)) {
        Ok(file) => file,
        Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Provenance::Unrecorded),
        Err(error) => return Err(error),
    };

    let actual = Stamp::of(&file.metadata()?);
    match serde_json::from_reader::<_, Stamp>(io::BufReader::new(file)) {
        Ok(recorded) if recorded.matches(&actual) => Ok(Provenance::Original),
        Ok(_) | Err(_) => Ok(Provenance::Copied),
    }
}

/// Makes this directory the original.
pub(crate) fn record(directory: &Path) -> io::Result<()> {
    let temporary = directory.join(FILE).with_extension("tmp");
    let mut file = File::create(&temporary)?;
    let stamp = Stamp::of(&file.metadata()?);
    file.write_all(&serde_json::to_vec(&stamp)?)?;
    file.sync_all()?;

    fs::rename(&temporary, directory.join(FILE))?;
    sync_folder(directory)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn birth_time_counts_only_when_both_sides_have_one() {
        let recorded: Stamp = serde_json::from_str(r#"{"inode":7,"born_unix_ns":100}"#).unwrap();
        let matches = |inode, born_unix_ns| recorded.matches(&Stamp { inode, born_unix_ns });

        assert!(matches(7, Some(100)) && matches(7, None));
        assert!(!matches(7, Some(101)), "a fresh volume reuses inode numbers");
        assert!(!matches(8, Some(100)) && !matches(8, None));
    }
}
