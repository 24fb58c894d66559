//! Names in stored forms, which are written once.

use tenure_core::Command;
use tenure_core::command::InstallTarget;
use tenure_model::{
    ClusterTime, GroupEpoch, MemberId, Partition, PartitionIndex, Timestamp, TopicId,
    with_name_table,
};

use super::{ENTRY, FORMAT, Reader, decode_batch, encode_batch, write};

/// Gives partitions to members with the longest names, in turns.
fn target(partitions: u32, members: u32) -> Command {
    let name = |index| MemberId::new(&format!("{:-<249}", index % members)).unwrap();
    let changes = (0..partitions).filter_map(PartitionIndex::new).map(|index| {
        let partition = Partition { topic_id: TopicId::from_bits(u128::MAX), index };
        (partition, Some(name(index.get())))
    });
    Command::InstallTarget(InstallTarget {
        group: "g".parse().unwrap(),
        group_epoch: GroupEpoch(2),
        builds_on: GroupEpoch(1),
        changes: changes.collect(),
        continues: true,
        partial: false,
    })
}

#[test]
fn name_is_written_once_in_an_entry_and_read_at_each_of_its_places() {
    let command = target(7_000, 100);
    let bytes = encode_batch(ClusterTime(0), Timestamp(0), std::slice::from_ref(&command));
    assert!(bytes.len() < 7_000 * 40 + 100 * 260, "{} bytes", bytes.len());
    assert_eq!(decode_batch(&bytes).unwrap().commands, [command]);
    // As many as the raft leader puts into one part of a target, each to another member.
    let bytes = encode_batch(ClusterTime(0), Timestamp(0), &[target(7_000, 7_000)]);
    assert!(bytes.len() <= 2 * 1024 * 1024, "{} bytes", bytes.len());
}

#[test]
fn reference_to_a_name_that_did_not_come_before_is_refused() {
    let name = MemberId::new("ann").unwrap();
    let mut bytes = with_name_table(|| {
        let mut bytes = Vec::new();
        write(&mut bytes, &FORMAT);
        write(&mut bytes, &(&name, &name));
        bytes
    });
    let read = |bytes: &[u8]| {
        with_name_table(|| Reader::new(ENTRY, bytes)?.next::<(MemberId, MemberId)>())
    };
    assert_eq!(read(&bytes), Ok((name.clone(), name)));
    assert_eq!(bytes.pop(), Some(0));
    bytes.push(1);
    let refused = read(&bytes).unwrap_err().to_string();
    assert!(refused.contains("1 was not named before"), "{refused}");
}
