//! Stops a node whose files were deleted, moved or hidden by a mount.
//!
//! Writes to an unlinked file succeed, so no error reveals the loss. Every synced write checks the log directory (see
//! `effects`); this task covers an idle node and the loss of single files.

use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use openraft::async_runtime::watch::WatchReceiver as _;

use super::effects::{blocking, gone};
use super::failure::Failure;
use super::log::Wal;
use super::machine::Machine;
use super::service::Library;
use super::snapshot::SnapshotStore;
use super::{SNAPSHOT_FOLDER, identity};

const PERIOD: Duration = Duration::from_millis(500);

/// Everything that a node needs in order to restart.
#[derive(Clone)]
pub(crate) struct Files {
    pub(crate) directory: PathBuf,
    pub(crate) wal: Wal,
    pub(crate) snapshots: SnapshotStore,
}

pub(crate) async fn stop_when_gone<M: Machine>(
    library: Library<M>,
    files: Files,
    failure: Failure,
) {
    loop {
        tokio::time::sleep(PERIOD).await;
        // Entries are purged only once a snapshot is on disk.
        let needs_snapshot = {
            let metrics = library.metrics();
            let now = metrics.borrow_watched();
            now.purged.is_some() && now.last_applied >= now.purged
        };

        let files = files.clone();
        let present = blocking(move || files.check(needs_snapshot)).await;
        if failure.check("check the data directory", present).is_err() {
            break;
        }
    }

    if let Err(error) = library.shutdown().await {
        tracing::debug!(%error, "raft had stopped already");
    }
}

impl Files {
    fn check(&self, needs_snapshot: bool) -> io::Result<()> {
        self.wal.disk().check_present()?;

        let identity = self.directory.join(identity::FILE);
        if is_missing(&identity) {
            return Err(gone(&identity));
        }

        for file in self.wal.files() {
            // The log drops a file from its list before it deletes the file.
            if is_missing(&file) && self.wal.files().contains(&file) {
                return Err(gone(&file));
            }
        }

        if needs_snapshot && self.snapshots.is_known_empty() {
            return Err(gone(&self.directory.join(SNAPSHOT_FOLDER).join("*.snapshot")));
        }
        Ok(())
    }
}

fn is_missing(path: &Path) -> bool {
    matches!(path.try_exists(), Ok(false))
}
