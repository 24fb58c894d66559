//! Commands that cause the events of faults and of offsets in a sink.

use tenure_core::command::{ResetOffsets, RetryPartitions};
use tenure_core::fault::{Divergence, Fault, LogPosition, Observation};
use tenure_core::home_offset::HomeOffset;
use tenure_core::lineage::ClusterId;
use tenure_model::{ClusterSettings, GroupId, OffsetTarget, SinkSetting};

use super::*;
use crate::codec::{decode_snapshot, encode_snapshot};

pub(super) fn commands() -> Vec<Command> {
    let mut commands = vec![
        Command::FoundCluster { settings: ClusterSettings::default(), first_epoch: Epoch::FIRST },
        Command::IdentifyCluster { id: ClusterId::new(7) },
    ];
    // Members `a` and `b` join, and `a` runs partition 0 at epoch 1.
    commands.extend(busy_commands().into_iter().take(4));
    commands.extend(failures());

    let derived = TopicId::of_name(&"old".parse().unwrap());
    let [first, second, other] = [7, 8, 9].map(TopicId::from_bits);
    commands.extend([
        report("a", "old", derived),
        report("a", "old", other),
        report("a", "orders", second),
        report("b", "orders", second),
        report("a", "orders", first),
        report("b", "orders", first),
    ]);
    commands.extend(sink_offsets());
    commands
}

/// In a group whose home is a sink, an owner fails on one record, and the offset is shifted.
fn sink_offsets() -> Vec<Command> {
    let Command::JoinGroup(mut join) = busy_commands().remove(0) else { panic!("not a join") };
    join.group = "in-sink".parse().unwrap();
    join.continues = true;
    join.settings.home = tenure_model::Home::Sink;
    join.settings.sinks = vec![SinkSetting { name: "rows".into(), enforces_epoch: true }];

    let (group, member) = (join.group.clone(), join.member.clone());
    let partition =
        Partition { topic_id: TopicId::from_bits(7), index: PartitionIndex::new(0).unwrap() };
    let install = InstallTarget {
        group: group.clone(),
        group_epoch: GroupEpoch(1),
        builds_on: GroupEpoch(0),
        changes: vec![(partition, Some(member.clone()))],
        continues: false,
        partial: true,
    };

    let record = NextOffset::new(3).unwrap();
    let release = Release {
        objection: None,
        finished: None,
        partition,
        epoch: Epoch::new(6).unwrap(),
        next_offset: None,
        reason: ReleaseReason::HandlerFailed,
        failure: Failure { fault: Some(Fault::SinkAt { record }), ..Failure::of("timeout") },
        position: None,
        home_offset: Some(HomeOffset { next_offset: record, is_final: true }),
    };
    let reset = ResetOffsets {
        operator: OperatorContext {
            request: "shift".parse().unwrap(),
            reason: "again".into(),
            actor: "ops".into(),
        },
        group: group.clone(),
        partitions: vec![(partition, Some(OffsetTarget::BackTo(NextOffset::ZERO)))],
        shift: Some(-3),
    };

    let stop = Command::AnnounceStop { group: group.clone(), member: member.clone() };
    vec![
        Command::JoinGroup(join),
        Command::InstallTarget(install),
        Command::ReleasePartitions(ReleasePartitions { group, member, partitions: vec![release] }),
        Command::ResetOffsets(reset),
        stop,
    ]
}

/// A handler fails and is retried, commits, and then finds its log truncated.
fn failures() -> Vec<Command> {
    let partition =
        Partition { topic_id: TopicId::from_bits(7), index: PartitionIndex::new(0).unwrap() };
    let (member, epoch) = (MemberId::new("a").unwrap(), Epoch::new(5).unwrap());
    let [failed, next_offset] = [3, 9].map(|offset| NextOffset::new(offset).unwrap());

    let release = Release {
        partition,
        epoch: Epoch::FIRST,
        next_offset: Some(failed),
        reason: ReleaseReason::HandlerFailed,
        failure: Failure {
            fault: Some(Fault::Handler { record: Some(failed) }),
            ..Failure::of("bad row")
        },
        position: Some(LogPosition { next_offset: failed, leader_epoch: 1 }),
        home_offset: None,
        objection: None,
        finished: None,
    };
    let operator = OperatorContext {
        request: "r".parse().unwrap(),
        reason: "fixed".into(),
        actor: "ops".into(),
    };
    let observe = |observation| Command::RecordObservations {
        observations: vec![(GrantRef { group: group(), partition, epoch }, observation)],
    };

    vec![
        Command::ReleasePartitions(ReleasePartitions {
            group: group(),
            member: member.clone(),
            partitions: vec![release],
        }),
        Command::RetryPartitions(RetryPartitions {
            operator,
            group: group(),
            scope: Scope::Group,
            grants: [(partition, Epoch::FIRST)].into(),
        }),
        Command::AcknowledgeAcquired(AcknowledgeAcquired {
            group: group(),
            member,
            partition,
            epoch,
            home_initialised: true,
            resume: Some(failed),
        }),
        observe(Observation::Committed { next_offset, leader_epoch: Some(2) }),
        observe(Observation::Diverged(Divergence { offset: Some(failed) })),
    ]
}

fn group() -> GroupId {
    "g".parse().unwrap()
}

fn report(member: &str, topic: &str, topic_id: TopicId) -> Command {
    let racks = tenure_model::ReplicaRacks::default();
    let topics =
        vec![TopicReport { topic: topic.parse().unwrap(), topic_id, partition_count: 2, racks }];
    Command::ReportTopics(ReportTopics {
        group: group(),
        member: member.parse().unwrap(),
        topics,
        patterns: Vec::new(),
        deleted: BTreeSet::new(),
    })
}

#[test]
fn commands_and_states_of_the_newest_level_read_back_unchanged() {
    let mut play = Play::new(NEWEST);
    for command in commands() {
        play.step(&command);
        assert_eq!(decode_snapshot(&encode_snapshot(&play.state)).unwrap(), play.state);
    }
    assert_eq!(entries(&play.text).collect::<Vec<_>>(), commands());
}
