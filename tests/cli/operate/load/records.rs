//! How often each record has to be there, and how often it is.

use std::collections::BTreeMap;

/// Partition and offset of a record.
pub(super) type Record = (u32, u64);

/// An offset that a command has moved.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Moved {
    pub(super) index: u32,
    pub(super) from: u64,
    pub(super) to: u64,
}

/// What is wrong with `found`, where each of `partitions` partitions has `count` records: nothing, or each record with how
/// often it has to be there, and how often it is.
pub(super) fn wrong(
    (partitions, count): (u32, u64),
    moved: &[Moved],
    found: &[Record],
) -> BTreeMap<Record, (i64, i64)> {
    let records = (0..partitions).flat_map(|index| (0..count).map(move |at| (index, at)));
    let mut times: BTreeMap<Record, (i64, i64)> = records.map(|record| (record, (1, 0))).collect();
    for Moved { index, from, to } in moved.iter().copied() {
        // What is gone back over comes again; what is passed over does not come.
        let change = if to < from { 1 } else { -1 };
        for at in from.min(to)..from.max(to) {
            times.entry((index, at)).or_default().0 += change;
        }
    }
    for record in found {
        times.entry(*record).or_default().1 += 1;
    }
    times.retain(|_, (wanted, found)| wanted != found);
    times
}

#[test]
fn a_lost_record_a_doubled_one_and_one_that_was_to_be_left_out_are_found() {
    let all = (1, 4);
    let (back, past) = (Moved { index: 0, from: 2, to: 1 }, Moved { index: 0, from: 3, to: 4 });
    let good = [(0, 0), (0, 1), (0, 1), (0, 2)];
    assert_eq!(wrong(all, &[back, past], &good), BTreeMap::new());
    assert_eq!(wrong(all, &[back, past], &good[1..]), [((0, 0), (1, 0))].into());
    assert_eq!(wrong(all, &[past], &good), [((0, 1), (1, 2))].into());
    assert_eq!(wrong(all, &[back], &good), [((0, 3), (1, 0))].into());
    assert_eq!(wrong(all, &[back, back, past], &good), [((0, 1), (3, 2))].into());
}
