//! Remembers which leader epoch holds for the next offset of a fence, so that an own transaction need not store it again.
//!
//! Any other write and any registration bind the stored epoch to one offset. The former changes the fence's sequence, and
//! the latter calls [`StoredLeaders::forget`].

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use tenure_model::Epoch;
use tenure_sdk::grant::{Grant, Resource};

use super::Move;

/// The epoch and the sequence of a fence, and its leader epoch.
type Entry = (Epoch, u64, Option<i32>);

/// Has at most one entry for each partition of the service's topics.
#[derive(Debug, Default)]
pub(crate) struct StoredLeaders(Mutex<BTreeMap<Resource, Entry>>);

impl StoredLeaders {
    pub(crate) fn note_commit(&self, write: Move<'_>) {
        let following = Move { sequence: write.sequence + 1, ..write };
        self.entries().insert(write.grant.resource.clone(), entry(following));
    }

    pub(crate) fn forget(&self, grant: &Grant) {
        self.entries().remove(&grant.resource);
    }

    /// Whether the stored epoch holds for `write`. If that fails, the next write stores it again.
    pub(super) fn take(&self, write: Move<'_>) -> bool {
        self.entries().remove(&write.grant.resource) == Some(entry(write))
    }

    fn entries(&self) -> MutexGuard<'_, BTreeMap<Resource, Entry>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn entry(Move { grant, sequence, next }: Move<'_>) -> Entry {
    (grant.epoch, sequence, grant.leader_epoch(next))
}
