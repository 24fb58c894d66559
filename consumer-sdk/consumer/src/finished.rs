//! The records beyond a partition's offset that are finished, because their keys have overtaken an unfinished one.
//!
//! Public for `Service` and its homes only.

use std::collections::BTreeMap;
use std::ops::Range;

use prost::Message;
use tenure_model::NextOffset;
use tenure_model::limits::METADATA_BYTES_MAX;

/// The start of an offset's metadata that lists finished ranges.
const METADATA_PREFIX: &[u8] = b"tenure-keys/1";

/// Ranges of offsets that neither overlap nor touch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Finished {
    /// The start of each range, by its end.
    ranges: BTreeMap<u64, u64>,
    /// The leader epoch of the newest of these records. A record with a later one has replaced them after a truncation.
    pub leader_epoch: Option<i32>,
}

/// What a home has stored beyond the offset.
#[derive(Clone, Debug, Default)]
pub struct StoredMarkers {
    /// Its rows, which may touch.
    pub rows: Vec<Range<u64>>,
    pub leader_epoch: Option<i32>,
    /// The sequence of the fence.
    pub sequence: u64,
}

/// What the transaction of one call stores and checks, beside the calls of other keys.
#[derive(Clone, Copy, Debug)]
pub struct Marker {
    /// The offset of its record.
    pub offset: NextOffset,
    /// Whether the record comes from a table. It then gets no row, because the call deletes it there.
    pub is_stored: bool,
    pub leader_epoch: Option<i32>,
    /// The sequence of the last checkpoint that is known to have committed.
    pub sequence: u64,
    /// The last finished record of its key, unless that checkpoint covers it.
    pub previous: Option<u64>,
}

/// Moves the offset, and replaces the markers of calls with ranges.
#[derive(Clone, Debug)]
pub struct Checkpoint {
    pub next: NextOffset,
    /// Everything that is finished beyond it.
    pub finished: Finished,
    /// The rows that are known to be stored, and that `finished` lacks.
    pub removed: Vec<Range<u64>>,
    /// The ranges of `finished` that are not stored yet.
    pub added: Vec<Range<u64>>,
}

#[derive(Message)]
struct Metadata {
    /// For each range, its distance from the end of the previous one, and its length.
    #[prost(uint64, repeated, tag = "1")]
    distances: Vec<u64>,
    #[prost(int32, optional, tag = "2")]
    leader_epoch: Option<i32>,
}

impl Finished {
    /// Adds a range, and merges it with those that it overlaps or touches.
    pub fn insert(&mut self, mut range: Range<u64>) {
        while let Some((&end, &start)) = self.ranges.range(range.start..).next()
            && start <= range.end
        {
            self.ranges.remove(&end);
            range = range.start.min(start)..range.end.max(end);
        }
        self.ranges.insert(range.end, range.start);
    }

    /// Forgets the ranges that the offset has passed.
    pub fn pass(&mut self, offset: u64) {
        while let Some(first) = self.ranges.first_entry().filter(|first| *first.key() <= offset) {
            first.remove();
        }
    }

    #[must_use]
    pub fn contains(&self, offset: u64) -> bool {
        self.ranges.range(offset + 1..).next().is_some_and(|(_, start)| *start <= offset)
    }

    /// The end of the last range.
    #[must_use]
    pub fn end(&self) -> Option<u64> {
        self.ranges.last_key_value().map(|(end, _)| *end)
    }

    /// The ranges, in order.
    pub fn ranges(&self) -> impl Iterator<Item = Range<u64>> {
        self.ranges.iter().map(|(end, start)| *start..*end)
    }

    /// The metadata that goes with an offset at the coordinator. If not all ranges fit, a successor repeats the last ones.
    #[must_use]
    pub fn to_metadata(&self) -> Vec<u8> {
        let mut metadata = Metadata { distances: Vec::new(), leader_epoch: self.leader_epoch };
        let mut previous_end = 0;
        for range in self.ranges() {
            metadata.distances.extend([range.start - previous_end, range.end - range.start]);
            previous_end = range.end;
        }

        while METADATA_PREFIX.len() + metadata.encoded_len() > METADATA_BYTES_MAX {
            metadata.distances.truncate(metadata.distances.len() - 2);
        }
        [METADATA_PREFIX, &metadata.encode_to_vec()].concat()
    }
}

impl StoredMarkers {
    /// Reads the metadata of an offset. That of any other program lists nothing.
    #[must_use]
    pub fn from_metadata(bytes: &[u8]) -> Self {
        let listed =
            bytes.strip_prefix(METADATA_PREFIX).and_then(|rest| Metadata::decode(rest).ok());
        let Metadata { distances, leader_epoch } = listed.unwrap_or_default();

        let mut end = 0_u64;
        let range = |pair: &[u64]| {
            let start = end.checked_add(pair[0])?;
            end = NextOffset::new(start.checked_add(pair[1])?).ok()?.get();
            Some(start..end)
        };
        Self {
            rows: distances.chunks_exact(2).map_while(range).collect(),
            leader_epoch,
            sequence: 0,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use proptest::collection::vec;
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn ranges_hold_the_inserted_offsets_and_survive_the_metadata(ranges in vec((0_u64..90, 1_u64..6), 0..30)) {
            let mut finished = Finished { leader_epoch: Some(7), ..Finished::default() };
            let mut offsets = BTreeSet::new();
            for (start, length) in ranges {
                finished.insert(start..start + length);
                offsets.extend(start..start + length);
            }

            let rows = Vec::from_iter(finished.ranges());
            prop_assert!(rows.windows(2).all(|pair| pair[0].end < pair[1].start));
            prop_assert_eq!(BTreeSet::from_iter((0..100).filter(|at| finished.contains(*at))), offsets);

            let read = StoredMarkers::from_metadata(&finished.to_metadata());
            prop_assert_eq!((read.rows, read.leader_epoch), (rows, Some(7)));
        }
    }

    #[test]
    fn metadata_keeps_the_first_ranges_that_fit() {
        let mut finished = Finished::default();
        (0..1000).for_each(|at| finished.insert(at << 30..(at << 30) + (1 << 29)));

        let metadata = finished.to_metadata();
        let rows = StoredMarkers::from_metadata(&metadata).rows;

        assert!((METADATA_BYTES_MAX - 10..=METADATA_BYTES_MAX).contains(&metadata.len()));
        assert_eq!(rows, Vec::from_iter(finished.ranges().take(rows.len())));
    }

    #[test]
    fn metadata_of_this_release_stays_readable_and_that_of_other_programs_lists_nothing() {
        let read = StoredMarkers::from_metadata(b"tenure-keys/1\x0a\x04\x05\x02\x01\x03\x10\x09");
        assert_eq!((read.rows, read.leader_epoch), (vec![5..7, 8..11], Some(9)));

        assert!(StoredMarkers::from_metadata(b"\x0a\x02\x05\x02").rows.is_empty());
    }
}
