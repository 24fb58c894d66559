//! What the home has stored beyond the offset, and what the next checkpoint changes. Performs no I/O.

use std::collections::{BTreeSet, HashMap};
use std::ops::Range;

use tenure_sdk::finished::{Checkpoint, Finished, StoredMarkers};
use tenure_sdk::model::NextOffset;

use super::window::Key;

pub(super) struct Markers {
    /// The start and the end of each row that the last checkpoint has left.
    rows: BTreeSet<(u64, u64)>,
    /// The records whose calls have committed since it began. The next one replaces the marker of each, even by an equal
    /// range: only that finds a marker which a failover has lost, and without a database no call stores one.
    called: Vec<u64>,
    /// That of the last checkpoint whose commit is known.
    pub(super) sequence: u64,
    /// The last marker of each key: since the last checkpoint began, and before that until it has committed.
    recent: [HashMap<Key, u64>; 2],
    /// The end of what earlier owners have finished, and its leader epoch.
    inherited: Option<(u64, i32)>,
    leader_epoch: Option<i32>,
    /// The end of the log, if that was found below the end of what earlier owners have finished.
    cut_at: Option<NextOffset>,
}

impl Markers {
    pub(super) fn new(stored: StoredMarkers) -> Self {
        let end = stored.rows.iter().map(|row| row.end).max();
        Self {
            rows: stored.rows.iter().map(|row| (row.start, row.end)).collect(),
            called: Vec::new(),
            sequence: stored.sequence,
            recent: Default::default(),
            inherited: end.zip(stored.leader_epoch),
            leader_epoch: end.and(stored.leader_epoch),
            cut_at: None,
        }
    }

    /// The offsets that the rows cover.
    pub(super) fn finished(&self) -> Finished {
        let mut finished = Finished::default();
        self.rows.iter().for_each(|(start, end)| finished.insert(*start..*end));
        finished
    }

    pub(super) fn is_empty(&self) -> bool {
        self.rows.is_empty()
    }

    /// Compares the rows with the current end of the log.
    pub(super) fn note_log_end(&mut self, end: Option<NextOffset>) {
        self.cut_at = end.filter(|end| self.finished().end() > Some(end.get()));
    }

    /// Whether the log has lost the finished records from `offset` on.
    pub(super) fn is_cut(&self, offset: NextOffset) -> bool {
        self.cut_at.is_some_and(|at| offset >= at)
    }

    /// Whether a record was written after a truncation, at an offset below one that an earlier owner has finished.
    ///
    /// Only a new leader truncates a log, and its records have a later epoch than any that existed before.
    pub(super) fn is_replaced(
        &self,
        offset: NextOffset,
        leader_epoch: impl FnOnce() -> Option<i32>,
    ) -> bool {
        self.is_cut(offset)
            || self
                .inherited
                .is_some_and(|(end, newest)| offset.get() < end && leader_epoch() > Some(newest))
    }

    /// The marker that must exist before the next call of `key`, unless [`Markers::sequence`] implies it.
    pub(super) fn previous(&self, key: Option<Key>) -> Option<u64> {
        self.recent.iter().find_map(|recent| recent.get(&key?)).copied()
    }

    /// A call has committed with its marker.
    pub(super) fn note_call(&mut self, offset: NextOffset, key: Option<Key>) {
        self.called.push(offset.get());
        self.recent[0].extend(key.map(|key| (key, offset.get())));
    }

    /// Whether a checkpoint of `finished` would change anything.
    pub(super) fn differ_from(&self, finished: &Finished) -> bool {
        !self.called.is_empty()
            || !self
                .rows
                .iter()
                .copied()
                .eq(finished.ranges().map(|range| (range.start, range.end)))
    }

    /// Begins the checkpoint that stores `next` and `finished`, whose newest record that has been read has `leader_epoch`.
    pub(super) fn begin_checkpoint(
        &mut self,
        next: NextOffset,
        mut finished: Finished,
        leader_epoch: Option<i32>,
    ) -> Checkpoint {
        self.recent[1] = std::mem::take(&mut self.recent[0]);
        self.leader_epoch = self.leader_epoch.max(leader_epoch);
        finished.leader_epoch = self.leader_epoch;

        let wanted = BTreeSet::from_iter(finished.ranges().map(|range| (range.start, range.end)));
        let range = |(start, end): &(u64, u64)| -> Range<u64> { *start..*end };
        let called = std::mem::take(&mut self.called).into_iter().map(|offset| offset..offset + 1);
        Checkpoint {
            next,
            finished,
            removed: self.rows.difference(&wanted).map(range).chain(called).collect(),
            added: wanted.difference(&self.rows).map(range).collect(),
        }
    }

    /// That checkpoint has committed, and has left the fence at `sequence`.
    pub(super) fn end_checkpoint(&mut self, checkpoint: &Checkpoint, sequence: u64) {
        for range in &checkpoint.removed {
            self.rows.remove(&(range.start, range.end));
        }
        self.rows.extend(checkpoint.added.iter().map(|range| (range.start, range.end)));

        self.sequence = sequence;
        self.recent[1].clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn offset(number: u64) -> NextOffset {
        NextOffset::new(number).unwrap()
    }

    #[test]
    fn checkpoint_names_only_the_markers_that_preceded_it() {
        let mut markers = Markers::new(StoredMarkers::default());
        [3, 4, 7].into_iter().for_each(|at| markers.note_call(offset(at), Some(at)));

        let mut finished = Finished::default();
        [3..5, 7..8].into_iter().for_each(|range| finished.insert(range));

        let checkpoint = markers.begin_checkpoint(offset(2), finished, Some(1));
        markers.note_call(offset(5), Some(5));
        assert_eq!(checkpoint.removed, [3..4, 4..5, 7..8]);
        assert_eq!(checkpoint.added, [3..5, 7..8]);
        assert_eq!([4, 5].map(|key| markers.previous(Some(key))), [Some(4), Some(5)]);

        markers.end_checkpoint(&checkpoint, 9);
        assert_eq!(Vec::from_iter(markers.rows.clone()), [(3, 5), (7, 8)]);
        assert_eq!([4, 5].map(|key| markers.previous(Some(key))), [None, Some(5)]);
    }

    #[test]
    fn call_between_two_unfinished_records_needs_a_checkpoint() {
        let mut markers = Markers::new(StoredMarkers::default());
        let mut finished = Finished::default();
        finished.insert(1..2);
        markers.note_call(offset(1), None);
        assert!(markers.differ_from(&finished));

        let checkpoint = markers.begin_checkpoint(offset(0), finished.clone(), None);
        markers.end_checkpoint(&checkpoint, 1);
        assert!(!markers.differ_from(&finished));
    }

    #[test]
    fn only_a_later_leader_below_the_last_marker_has_replaced_a_record() {
        let markers = Markers::new(StoredMarkers {
            rows: vec![3..5, 7..9],
            leader_epoch: Some(2),
            sequence: 0,
        });

        for (at, leader_epoch, expected) in
            [(6, Some(3), true), (8, Some(2), false), (9, Some(3), false), (8, None, false)]
        {
            assert_eq!(markers.is_replaced(offset(at), || leader_epoch), expected, "{at}");
        }
    }
}
