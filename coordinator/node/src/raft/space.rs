//! Free space on the disk that a node's folder is on.
//!
//! A write that fails for lack of space would stop the node, as every failed write does. So the node stops writing before
//! that: changes are refused below the reserve, and what remains is for cluster time, expiries, releases and the next
//! snapshot, which frees the log. Below an eighth of the reserve nothing is written at all.

use std::fmt;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tokio::sync::watch;

use crate::blocking::off_thread;

/// How often the disk is looked at.
const PERIOD: Duration = Duration::from_millis(200);

/// The part of the reserve that nothing is written into.
const LAST_PART: u64 = 8;

/// How much room there is on a node's disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Room {
    /// Nothing is written.
    Full,
    /// Changes that take space are refused.
    Reserve,
    /// Everything is taken.
    #[default]
    Enough,
}

type Measure = dyn Fn() -> io::Result<u64> + Send + Sync;

/// The disk of one node. Clones share it.
#[derive(Clone)]
pub struct Space(Arc<Shared>);

struct Shared {
    /// Free bytes; nothing where there is no limit.
    measure: Option<Box<Measure>>,
    reserve_bytes: u64,
    room: watch::Sender<Room>,
}

impl Default for Space {
    /// A disk that is never full.
    fn default() -> Self {
        Self(Arc::new(Shared { measure: None, reserve_bytes: 0, room: watch::Sender::default() }))
    }
}

impl fmt::Debug for Space {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Space").field("room", &self.room()).finish_non_exhaustive()
    }
}

impl Space {
    /// The disk under `folder`, which exists or will.
    #[must_use]
    pub fn under(folder: &Path, reserve_bytes: u64) -> Self {
        let folder = folder.to_owned();
        Self::measured(reserve_bytes, move || {
            let found = folder.ancestors().find(|part| part.exists()).unwrap_or(Path::new("."));
            let disk = rustix::fs::statvfs(found)?;
            Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
        })
    }

    /// A disk whose free bytes `measure` tells.
    #[must_use]
    pub fn measured(
        reserve_bytes: u64,
        measure: impl Fn() -> io::Result<u64> + Send + Sync + 'static,
    ) -> Self {
        let measure: Option<Box<Measure>> = Some(Box::new(measure));
        let space =
            Self(Arc::new(Shared { measure, reserve_bytes, room: watch::Sender::default() }));
        space.look();
        space
    }

    /// How much room there was at the last look.
    #[must_use]
    pub fn room(&self) -> Room {
        *self.0.room.borrow()
    }

    /// Follows the room.
    #[must_use]
    pub fn changes(&self) -> watch::Receiver<Room> {
        self.0.room.subscribe()
    }

    /// Whether a file of that size leaves what must remain.
    pub(crate) fn fits(&self, size_bytes: u64) -> bool {
        let last = self.0.reserve_bytes / LAST_PART;
        self.free().is_none_or(|free| free >= size_bytes.saturating_add(last))
    }

    /// Free bytes, where there is a limit and the disk says.
    fn free(&self) -> Option<u64> {
        let measured = self.0.measure.as_ref()?();
        // What is wrong with the disk is said by the next write.
        measured.inspect_err(|error| tracing::debug!(%error, "free space is not known")).ok()
    }

    fn look(&self) {
        let Some(free) = self.free() else { return };
        let reserve = self.0.reserve_bytes;
        let room = if free >= reserve {
            Room::Enough
        } else if free >= reserve / LAST_PART {
            Room::Reserve
        } else {
            Room::Full
        };
        if room == self.room() {
            return;
        }
        self.0.room.send_replace(room);
        match room {
            Room::Enough => {
                tracing::info!(free_bytes = free, "the disk has space again, changes are taken")
            }
            Room::Reserve => tracing::error!(
                free_bytes = free,
                reserve_bytes = reserve,
                "DISK_FULL: changes that take space are refused until limits.disk_reserve_mib are free"
            ),
            Room::Full => tracing::error!(
                free_bytes = free,
                "DISK_FULL: this node writes nothing until there is space"
            ),
        }
    }

    /// Looks at the disk until the node ends.
    pub(crate) async fn keep_looking(self) {
        if self.0.measure.is_none() {
            return;
        }
        let mut ticks = tokio::time::interval(PERIOD);
        loop {
            ticks.tick().await;
            // A hung mount blocks the call.
            let space = self.clone();
            if off_thread(move || space.look()).await.is_err() {
                return;
            }
        }
    }
}
