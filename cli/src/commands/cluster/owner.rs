//! Gives what an offline command has created to the owner of the data directory. Root may run the command for a node that
//! runs as another user.

use std::os::unix::fs::{MetadataExt as _, lchown};
use std::path::Path;
use std::{fs, io};

use crate::error::Failure;

pub(super) fn hand_over(data_dir: &Path) -> Result<(), Failure> {
    let user = rustix::process::geteuid().as_raw();
    let handed_over = fs::metadata(data_dir).and_then(|directory| match directory.uid() {
        owner if owner == user => Ok(()),
        owner => change_owner(data_dir, user, (owner, directory.gid())),
    });

    handed_over.map_err(|error| {
        let directory = data_dir.display();
        Failure::unknown(format!(
            "the command succeeded, but its files in {directory} belong to the wrong user: {error}"
        ))
        .next("give them to the user of the node with `chown -R` before starting it")
    })
}

/// Leaves symbolic and hard links alone: they may lead out of the directory.
fn change_owner(directory: &Path, from: u32, to: (u32, u32)) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let (path, found) = (entry.path(), entry.metadata()?);
        if found.is_dir() {
            change_owner(&path, from, to)?;
        }
        if found.uid() == from && (found.is_dir() || (found.is_file() && found.nlink() == 1)) {
            lchown(&path, Some(to.0), Some(to.1))?;
        }
    }
    Ok(())
}
