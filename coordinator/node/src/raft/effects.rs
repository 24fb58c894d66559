//! What reaches out of the log and the machine: flushes and blocking work. The simulation has one of its own.

use std::collections::VecDeque;
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raft_log::RaftLog;
use raft_log::api::raft_log_writer::RaftLogWriter as _;

use super::log::{Durable, Records};
use crate::blocking::{is_in_place, off_thread};

/// The disk of one log.
#[derive(Clone)]
pub(super) struct Disk {
    /// Nothing unless the thread that writes is waited for.
    waited: Option<Arc<Waited>>,
    /// The log keeps this file open and never replaces it, so it stands for the whole directory.
    lock_file: Arc<Path>,
    lock_inode: Option<u64>,
    /// When each unfinished flush was requested and whether it syncs, oldest first.
    pending: Arc<Mutex<VecDeque<(Instant, bool)>>>,
}

type Written = (Durable, io::Result<()>);

struct Waited {
    written: Mutex<Sender<Written>>,
    returned: Mutex<Receiver<Written>>,
}

impl Waited {
    fn new() -> Arc<Self> {
        let (written, returned) = channel();
        Arc::new(Self { written: Mutex::new(written), returned: Mutex::new(returned) })
    }
}

impl Disk {
    /// The disk under `folder`.
    pub(super) fn of(folder: &Path) -> Self {
        let lock_file = folder.join("LOCK");
        Self {
            waited: is_in_place().then(Waited::new),
            lock_inode: lock_file.metadata().ok().map(|file| file.ino()),
            lock_file: lock_file.into(),
            pending: Arc::default(),
        }
    }

    /// Fails when the log directory is no longer the one that was opened.
    pub(super) fn check_present(&self) -> io::Result<()> {
        match self.lock_file.metadata() {
            Ok(file) if Some(file.ino()) == self.lock_inode => Ok(()),
            Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
            Ok(_) | Err(_) => Err(gone(&self.lock_file)),
        }
    }

    /// How long the oldest unfinished flush has waited.
    pub(super) fn wait(&self) -> Duration {
        self.pending.lock().front().map_or(Duration::ZERO, |(since, _)| since.elapsed())
    }

    /// Writes what is pending. `durable` hears once it is on disk, or once it is written where no sync is asked for.
    pub(super) fn flush(
        &self,
        log: &mut RaftLog<Records>,
        sync: bool,
        durable: Durable,
    ) -> io::Result<()> {
        self.pending.lock().push_back((Instant::now(), sync));
        log.flush(sync, Some(durable))?;
        if let Some(waited) = &self.waited {
            let returned = waited.returned.lock();
            let (durable, result) = returned.recv().map_err(io::Error::other)?;
            durable.tell(result);
        }
        Ok(())
    }

    /// Told by the thread that has written.
    pub(super) fn written(&self, durable: Durable, result: io::Result<()>) {
        let is_synced = self.pending.lock().pop_front().is_some_and(|(_, sync)| sync);
        let result = if is_synced { result.and_then(|()| self.check_present()) } else { result };

        let Some(waited) = &self.waited else { return durable.tell(result) };
        let written = waited.written.lock();
        // Nobody waits once the log is closed.
        let _sent = written.send((durable, result));
    }
}

/// The error for a file that disappeared under the running node.
pub(super) fn gone(path: &Path) -> io::Error {
    let message = format!(
        "{} was deleted, moved or unmounted while the node was running: if the files still exist, put them back and start \
         the node again",
        path.display()
    );
    io::Error::new(io::ErrorKind::NotFound, message)
}

/// Runs what blocks away from the runtime's threads.
pub(super) async fn blocking<T: Send + 'static>(
    action: impl FnOnce() -> io::Result<T> + Send + 'static,
) -> io::Result<T> {
    off_thread(action).await?
}
