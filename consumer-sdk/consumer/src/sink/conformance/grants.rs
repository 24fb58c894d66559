//! Grants that no coordinator gave.

use tenure_model::{
    Epoch, GroupId, Index, MemberId, Partition, PartitionIndex, TopicId, TopicName,
};

use crate::grant::{Grant, GrantToken, Resource};
use crate::lease::Lease;

/// Creates a grant for a sink's tests, without a coordinator: partition `index` of the topic `conformance`, with a
/// lease that never expires.
///
/// # Panics
///
/// If `member` is not a valid name.
#[must_use]
pub fn grant(member: &str, index: u32, epoch: Epoch) -> Grant {
    of_partition("conformance", "conformance", member, index, epoch)
}

/// The same for any group and topic.
pub(crate) fn of_partition(
    group: &str,
    topic: &str,
    member: &str,
    index: u32,
    epoch: Epoch,
) -> Grant {
    let topic = TopicName::new(topic).expect("tests name topics");
    let group = GroupId::new(group).expect("tests name groups");
    let partition = Partition {
        topic_id: TopicId::of_name(&topic),
        index: PartitionIndex::new(index).expect("tests use low indexes"),
    };
    Grant {
        resource: Resource::of_partition(&group, partition),
        member: MemberId::new(member).expect("tests name members"),
        group,
        topic,
        partition,
        epoch,
        handoff: Index(epoch.get()),
        home_initialised: false,
        token: GrantToken::default(),
        lease: Lease::endless(),
    }
}
