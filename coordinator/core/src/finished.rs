//! Records that are finished beyond a partition's offset, because its keys run in parallel. From feature level 8.
//!
//! The home knows which they are. The state keeps a summary for each past grant, for lag, previews, replays and diagnoses.
//!
//! | event                                          | stored summary                                        |
//! |------------------------------------------------|-------------------------------------------------------|
//! | an owner releases the partition                | that of the release, unless it adds nothing           |
//! | it is lost                                     | that of its last heartbeat, unless it adds nothing    |
//! | the offset moves forward                       | the same                                              |
//! | it moves back, or is reset after a truncation  | the part before the new offset                        |

use serde::{Deserialize, Serialize};
use tenure_model::{Epoch, NextOffset};

use crate::command::GrantRef;
use crate::event::Event;
use crate::history::Grant;
use crate::reset::ResetStage;
use crate::state::{PartitionState, State};

/// The start of an offset's metadata that lists finished records.
const METADATA_PREFIX: &[u8] = b"tenure-keys/1";

/// What an owner knew to be finished beyond its offset, including the work of earlier owners.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finished {
    /// The oldest unfinished record.
    pub offset: NextOffset,
    /// How many later offsets are finished.
    pub count: u64,
    /// The offset after the newest of those.
    pub end: NextOffset,
    /// The record at `offset` has failed or paused, so its owner has outlived it.
    pub is_retried: bool,
}

impl Finished {
    /// Where the offset would be if the records had finished in order.
    #[must_use]
    pub const fn progress(self) -> u64 {
        self.offset.get().saturating_add(self.count)
    }

    /// How many of the records remain once the offset is `offset`. An upper bound if it has moved forward.
    pub(crate) fn count_from(self, offset: u64) -> u64 {
        if offset < self.offset.get() {
            return 0;
        }
        self.count.min(self.end.get().saturating_sub(offset))
    }
}

pub(crate) fn lists_finished_records(metadata: &[u8]) -> bool {
    metadata.starts_with(METADATA_PREFIX)
}

impl State {
    /// The event that stores the last heartbeat of a lost owner.
    pub(crate) fn observe_finished(&self, grant: &GrantRef, finished: Finished) -> Option<Event> {
        let GrantRef { group, partition, epoch } = grant.clone();
        let found = self.groups.get(&group).filter(|group| group.halt.is_none())?;
        let state = found.partitions.get(&partition)?;
        let past = state.past.as_ref()?.grants.iter().find(|past| past.epoch == epoch)?;

        // The heartbeat is logged up to a second after the loss. A reset may have cleared these records by then.
        let is_cleared = state.offset_reset.as_ref().is_some_and(|reset| {
            let is_back =
                matches!(reset.stage, ResetStage::Done(found) if Some(found.to) < found.from);
            is_back && reset.asked.revision > past.granted.revision
        });

        // A member that leaves has sent a later summary with its release.
        let is_wanted = !is_cleared
            && !state.has_finished_under(epoch)
            && state.is_extended_by(epoch, finished);
        is_wanted.then_some(Event::FinishedRecordsStored { group, partition, epoch, finished })
    }
}

impl PartitionState {
    /// How many records past owners have finished from `offset` on, which is the committed one.
    #[must_use]
    pub fn finished_count(&self, offset: u64) -> u64 {
        self.summaries().next_back().map_or(0, |(_, finished)| finished.count_from(offset))
    }

    /// Whether the past grant of `epoch` has made progress that its offset does not show.
    #[must_use]
    pub fn has_finished_under(&self, epoch: Epoch) -> bool {
        self.past.as_ref().is_some_and(|past| past.finished.contains_key(&epoch))
    }

    /// Whether a past owner has outlived an attempt at `record`.
    #[must_use]
    pub fn has_retried(&self, record: NextOffset) -> bool {
        self.summaries().any(|(_, finished)| finished.is_retried && finished.offset == record)
    }

    /// Whether the grant of `epoch` reports more than is stored of it and of earlier ones.
    pub(crate) fn is_extended_by(&self, epoch: Epoch, finished: Finished) -> bool {
        let known = self.summary_until(epoch).map_or(0, |(_, known)| known.progress());
        let has_moved = finished.count > 0 && finished.progress() > known;
        has_moved || (finished.is_retried && !self.has_retried(finished.offset))
    }

    /// What `grant` may have finished beyond its offset. `reported` is the last heartbeat of the present owner.
    pub(crate) fn finished_by(
        &self,
        grant: &Grant,
        reported: Option<Finished>,
    ) -> Option<Finished> {
        let known = self.summary_until(grant.epoch);
        let Some((_, cause)) = grant.end else {
            let before = known.map_or(0, |(_, known)| known.progress());
            return reported.filter(|finished| finished.progress() > before);
        };

        // An owner that took over at a stuck key and was lost may have finished records after its last heartbeat.
        let (epoch, finished) = known?;
        let is_in_doubt = !cause.is_orderly() && grant.records.first? < finished.end;
        (epoch == grant.epoch || is_in_doubt).then_some(finished)
    }

    pub(crate) fn store_finished(&mut self, epoch: Epoch, finished: Finished) {
        let Some(past) = &mut self.past else { return };
        let oldest = past.grants.front().map(|grant| grant.epoch);
        past.finished.retain(|known, _| Some(*known) >= oldest);
        past.finished.insert(epoch, finished);
    }

    /// The records from `offset` on will be handled again.
    pub(crate) fn clear_finished_from(&mut self, offset: NextOffset) {
        let Some(past) = &mut self.past else { return };
        past.finished.retain(|_, finished| finished.offset < offset);
        for finished in past.finished.values_mut() {
            finished.end = finished.end.min(offset);
            finished.count = finished.count.min(offset.get() - finished.offset.get() - 1);
        }
    }

    /// The newest summary of the grants up to `epoch`.
    fn summary_until(&self, epoch: Epoch) -> Option<(Epoch, Finished)> {
        self.summaries().rfind(|(known, _)| *known <= epoch)
    }

    fn summaries(&self) -> impl DoubleEndedIterator<Item = (Epoch, Finished)> {
        let all = self.past.iter().flat_map(|past| &past.finished);
        all.map(|(epoch, finished)| (*epoch, *finished))
    }
}
