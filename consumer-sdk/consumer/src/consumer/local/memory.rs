//! The fences and offsets of a local member without a database. They end with its process.

use tenure_model::{FenceRow, NextOffset};

use super::grants::Fences;
use crate::grant::Grant;

#[derive(Default)]
pub(super) struct MemoryFences {
    pub(super) rows: Fences,
}

impl MemoryFences {
    /// Raises the epoch, and keeps the offset.
    pub(super) fn register(&mut self, grant: &Grant) {
        let next_offset = self.next_offset(grant);
        let row = FenceRow { next_offset, ..FenceRow::new(grant.epoch, grant.member.to_string()) };
        self.rows.insert(grant.resource.to_string(), row);
    }

    pub(super) fn next_offset(&self, grant: &Grant) -> Option<NextOffset> {
        self.rows.get(grant.resource.as_str())?.next_offset
    }

    /// Returns false if `grant` does not have the registered epoch.
    pub(super) fn commit(&mut self, grant: &Grant, next: NextOffset) -> bool {
        let row = self.rows.get_mut(grant.resource.as_str());
        let Some(row) = row.filter(|row| row.epoch == grant.epoch) else { return false };

        row.next_offset = Some(next);
        true
    }
}
