//! Facts about this node that are neither replicated nor part of Raft.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{SystemTime, UNIX_EPOCH};

use parking_lot::Mutex;

static LOG_LINES_DROPPED: AtomicU64 = AtomicU64::new(0);

/// Publishes how many log lines the process has dropped. The program that owns the log calls it.
pub fn set_log_lines_dropped(count: u64) {
    LOG_LINES_DROPPED.store(count, Ordering::Relaxed);
}

pub(crate) fn log_lines_dropped() -> u64 {
    LOG_LINES_DROPPED.load(Ordering::Relaxed)
}

/// When this node last sent a complete backup. The modification time of an empty file keeps it across restarts.
#[derive(Clone)]
pub(crate) struct LastBackup {
    file: PathBuf,
    time: Arc<Mutex<Option<SystemTime>>>,
}

impl LastBackup {
    pub(crate) fn open(data_dir: &Path) -> Self {
        let file = data_dir.join("last-backup");
        let time = file.metadata().and_then(|found| found.modified()).ok();
        Self { file, time: Arc::new(Mutex::new(time)) }
    }

    pub(crate) fn unix_ms(&self) -> Option<u64> {
        let since = (*self.time.lock())?.duration_since(UNIX_EPOCH).ok()?;
        u64::try_from(since.as_millis()).ok()
    }

    /// Does not wait for the disk: a backup must succeed on a node whose disk is failing.
    pub(crate) fn record(&self) {
        let now = SystemTime::now();
        *self.time.lock() = Some(now);

        let file = self.file.clone();
        tokio::task::spawn_blocking(move || {
            if let Err(error) = File::create(file).and_then(|file| file.set_modified(now)) {
                tracing::warn!(%error, "cannot record the time of the backup");
            }
        });
    }
}
