//! What members are told of their grants and preparations.

use tenure_core::State;
use tenure_core::command::MemberRef;
use tenure_core::deadline::{Deadline, Deadlines};
use tenure_core::queries::{Assignment, Preparing};
use tenure_model::{ClusterTime, MemberId, NextOffset, Partition};
use tenure_proto::convert::partition_to_wire;
use tenure_proto::v1;

/// What `named` owns now, if that membership goes on.
pub(super) fn assignment_of(state: &State, named: &MemberRef) -> Option<Assignment> {
    let (_, record) = state.member(&named.group, &named.member).ok()?;
    let is_same = record.epoch == named.member_epoch;
    is_same.then(|| state.assignment(&named.group, &named.member).ok()).flatten()
}

/// Writes an assignment, with what remains of its deadlines as of `from`. `position` is asked how far the present owner of
/// a partition is that this member prepares for.
pub(super) fn to_wire(
    assignment: &Assignment,
    deadlines: &Deadlines,
    from: ClusterTime,
    position: impl Fn(&MemberId, Partition) -> Option<u64>,
) -> v1::Assignment {
    let remaining_ms = |deadline| deadlines.end(&deadline).map_or(0, |end| end.since(from));
    let partitions = assignment.partitions.iter().map(|assigned| v1::Assigned {
        partition: Some(partition_to_wire(assigned.partition)),
        topic: assigned.topic.to_string(),
        epoch: assigned.epoch.get(),
        revoking: assigned.revoking,
        drain_remaining_ms: if assigned.revoking {
            remaining_ms(Deadline::Drain(assigned.partition))
        } else {
            0
        },
        home_initialised: assigned.home_initialised,
        handoff: assigned.handoff.0,
        // Set at the stream, see `grpc::signing`.
        token: String::new(),
    });
    let preparing = assignment.preparing.iter().map(|preparing| {
        let Preparing { partition, topic, owner, home_initialised, committed } = preparing;
        let position = owner.as_ref().and_then(|owner| position(owner, *partition));
        v1::Preparing {
            partition: Some(partition_to_wire(*partition)),
            topic: topic.to_string(),
            home_initialised: *home_initialised,
            next_offset: position.max(committed.map(NextOffset::get)),
            // Without a deadline the move does not wait for it any more.
            remaining_ms: remaining_ms(Deadline::Prepare(*partition)),
        }
    });
    v1::Assignment {
        version: assignment.version.0,
        partitions: partitions.collect(),
        preparing: preparing.collect(),
    }
}
