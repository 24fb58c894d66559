use std::sync::Arc;

use bytes::Bytes;
use tenure_core::command::{
    AcknowledgeAcquired, AcknowledgePrepared, AdvanceReset, ChangeIntent, CommitOffsets, Context,
    EvictMember, Failure, GrantRef, InstallTarget, JoinGroup, LeaveGroup, MemberRef, MovePartition,
    OffsetCommit, OperatorContext, RebalanceGroup, Release, ReleasePartitions, ReleaseReason,
    ReportTopics, ResetOffsets, RewindOffset, SilentMember, TopicReport,
};
use tenure_core::intent::{IntentId, Scope, Selector};
use tenure_core::{Command, State};
use tenure_model::{
    ClusterSettings, ClusterTime, CommitSequence, Epoch, FeatureLevel, GroupEpoch, GroupSettings,
    Home, Index, MemberEpoch, NextOffset, OffsetMove, OffsetTarget, Partition, PartitionIndex,
    SinkSetting, StateDigest, Takeover, Timestamp, TopicId,
};

use super::*;

fn partition() -> Partition {
    Partition { topic_id: TopicId::from_bits(7), index: PartitionIndex::new(3).unwrap() }
}

fn report() -> TopicReport {
    TopicReport {
        topic: "orders".parse().unwrap(),
        topic_id: TopicId::from_bits(7),
        partition_count: 12,
        racks: tenure_model::ReplicaRacks::default(),
    }
}

fn operator() -> OperatorContext {
    OperatorContext { request: "r-1".parse().unwrap(), reason: "try".into(), actor: "ann".into() }
}

fn release() -> Release {
    Release {
        partition: partition(),
        epoch: Epoch::FIRST,
        next_offset: Some(NextOffset::new(42).unwrap()),
        reason: ReleaseReason::HandlerFailed,
        failure: Failure {
            error: "broke".into(),
            sink: Some("rows".into()),
            seen_epoch: Some(Epoch::new(9).unwrap()),
            fault: None,
        },
        position: None,
        home_offset: None,
        objection: None,
        finished: None,
    }
}

/// One of each, with every field set.
pub(super) fn commands() -> Vec<Command> {
    let group = || "g".parse().unwrap();
    let member = || "m".parse().unwrap();
    let member_ref =
        || MemberRef { group: group(), member: member(), member_epoch: MemberEpoch(5) };
    let grant = || GrantRef { group: group(), partition: partition(), epoch: Epoch::FIRST };
    let changes = || vec![(partition(), Some(member()))];
    let prepared =
        || AcknowledgePrepared { group: group(), member: member(), partition: partition() };
    let mut commands = vec![
        Command::JoinGroup(JoinGroup {
            group: group(),
            member: member(),
            instance: Some("i".parse().unwrap()),
            topics: vec!["orders".parse().unwrap()],
            settings: GroupSettings {
                home: Home::Sink,
                takeover: Takeover::Fence,
                load: tenure_model::LoadSettings::records(),
                co_partitioned: Vec::new(),
                sinks: vec![SinkSetting { name: "pg".into(), enforces_epoch: true }],
            },
            ttl_ms: 10_000,
            heartbeat_interval_ms: 3_000,
            client: "host/1".into(),
            partitions_max: Some(4),
            report: vec![report()],
            rejoin: Some(MemberEpoch(5)),
            prepares: false,
            runs_at_once: false,
            silence_max_ms: None,
            follows: None,
            selection: None,
            drain_ms: None,
            declared_types: None,
            continues: false,
            weight: 1,
            secret: tenure_model::SecretHash([7; 32]),
            labels: labels(),
        }),
        Command::LeaveGroup(LeaveGroup {
            group: group(),
            member: member(),
            partitions: vec![release()],
            reason: "stop".into(),
            returning_within_ms: None,
        }),
        Command::ReportTopics(ReportTopics {
            group: group(),
            member: member(),
            topics: vec![report()],
            patterns: Vec::new(),
            deleted: std::collections::BTreeSet::new(),
        }),
        Command::ExpireMembers { members: vec![member_ref()] },
        Command::MarkMembersSilent {
            members: vec![SilentMember { member: member_ref(), until: ClusterTime(4_000) }],
        },
        Command::MarkMembersHeard { members: vec![member_ref()] },
        Command::InstallTarget(InstallTarget {
            group: group(),
            group_epoch: GroupEpoch(3),
            builds_on: GroupEpoch(2),
            changes: changes(),
            continues: true,
            partial: true,
        }),
        Command::ReleasePartitions(ReleasePartitions {
            group: group(),
            member: member(),
            partitions: vec![release()],
        }),
        Command::AcknowledgeAcquired(AcknowledgeAcquired {
            group: group(),
            member: member(),
            partition: partition(),
            epoch: Epoch::FIRST,
            home_initialised: true,
            resume: Some(NextOffset::new(42).unwrap()),
        }),
        Command::CommitOffsets(CommitOffsets {
            group: group(),
            member: member(),
            commits: vec![OffsetCommit {
                partition: partition(),
                epoch: Epoch::FIRST,
                sequence: CommitSequence(9),
                next_offset: NextOffset::new(42).unwrap(),
                metadata: vec![1, 2],
                leader_epoch: None,
            }],
        }),
        Command::EndDue,
        Command::MovePartition(MovePartition {
            operator: operator(),
            group: group(),
            partition: partition(),
            to: member(),
            lasts_ms: None,
        }),
        Command::RebalanceGroup(RebalanceGroup {
            operator: operator(),
            group: group(),
            group_epoch: GroupEpoch(3),
            changes: changes(),
            lift_pins: true,
        }),
        Command::RaiseEpochFloor { operator: operator(), floor: Epoch::new(99).unwrap() },
        Command::LeaveGroup(LeaveGroup {
            group: group(),
            member: member(),
            partitions: vec![release()],
            reason: "restart".into(),
            returning_within_ms: Some(60_000),
        }),
        Command::ReserveMembers { members: vec![member_ref()], returning_within_ms: 10_000 },
        Command::RevokeUnreported { grants: vec![grant()] },
        Command::RaiseFeatureLevel { level: FeatureLevel(2) },
        Command::MarkDigest,
        Command::CompareDigest { index: Index(7), digest: StateDigest(0x0102_0304_0506_0708) },
        Command::JoinGroup(JoinGroup {
            group: group(),
            member: member(),
            instance: None,
            topics: vec!["orders".parse().unwrap()],
            settings: GroupSettings::default(),
            ttl_ms: 10_000,
            heartbeat_interval_ms: 3_000,
            client: String::new(),
            partitions_max: None,
            report: vec![],
            rejoin: None,
            prepares: true,
            runs_at_once: false,
            silence_max_ms: None,
            follows: None,
            selection: None,
            drain_ms: None,
            declared_types: None,
            continues: false,
            weight: 3,
            secret: tenure_model::SecretHash([7; 32]),
            labels: labels(),
        }),
        Command::AcknowledgePrepared(prepared()),
        Command::FoundCluster {
            settings: ClusterSettings { ttl_ms: 9_000, ..ClusterSettings::default() },
            first_epoch: Epoch::new(7_000).unwrap(),
        },
        Command::ChangeSettings { operator: operator(), changes: vec![("ttl_ms".into(), 9_000)] },
        Command::ResumeGroup { operator: operator(), group: group() },
        Command::DeleteGroup { operator: operator(), group: group() },
        Command::DeleteTopic {
            operator: operator(),
            group: group(),
            topic: "orders".parse().unwrap(),
        },
        Command::EvictMember(EvictMember {
            operator: operator(),
            group: group(),
            member: Some(member()),
        }),
        Command::EvictMember(EvictMember { operator: operator(), group: group(), member: None }),
        Command::RewindOffset(RewindOffset {
            group: group(),
            member: member(),
            commit: OffsetCommit {
                partition: partition(),
                epoch: Epoch::FIRST,
                sequence: CommitSequence(9),
                next_offset: NextOffset::new(42).unwrap(),
                metadata: vec![],
                leader_epoch: None,
            },
            request: "r-1".parse().unwrap(),
        }),
        reset(None),
        reset(Some(OffsetTarget::Earliest)),
        reset(Some(OffsetTarget::Latest)),
        reset(Some(OffsetTarget::Since(Timestamp(5)))),
        reset(Some(OffsetTarget::At(NextOffset::new(42).unwrap()))),
        reset(Some(OffsetTarget::Past(NextOffset::new(42).unwrap()))),
        reset(Some(OffsetTarget::BackTo(NextOffset::new(42).unwrap()))),
        advance(Some(OffsetMove { from: None, to: NextOffset::new(7).unwrap() })),
        advance(None),
    ];
    commands.extend(intents().into_iter().map(Command::ChangeIntent));
    commands
}

/// One of each kind and of each way to name what it is about.
fn intents() -> Vec<ChangeIntent> {
    let member = || Selector::Member("m".parse().unwrap());
    let label = || Selector::Label { name: "rack".parse().unwrap(), value: "r1".into() };
    let ids = [
        IntentId::Fence,
        IntentId::Pin(partition()),
        IntentId::Freeze(Scope::Group),
        IntentId::Freeze(Scope::Partition(partition())),
        IntentId::Pause(Scope::Topic("orders".parse().unwrap())),
        IntentId::Drain(member()),
        IntentId::Drain(Selector::Instance("i-1".parse().unwrap())),
        IntentId::Cordon(label()),
        IntentId::Cap(member()),
    ];
    let change = |id| ChangeIntent {
        operator: operator(),
        group: "g".parse().unwrap(),
        lift: matches!(id, IntentId::Pin(_)),
        most: matches!(id, IntentId::Cap(_)).then_some(3),
        lasts_ms: matches!(id, IntentId::Drain(_)).then_some(60_000),
        id,
    };
    ids.into_iter().map(change).collect()
}

fn reset(to: Option<OffsetTarget>) -> Command {
    let (group, partitions) = ("g".parse().unwrap(), vec![(partition(), to)]);
    Command::ResetOffsets(ResetOffsets { shift: None, operator: operator(), group, partitions })
}

fn advance(found: Option<OffsetMove>) -> Command {
    Command::AdvanceReset(AdvanceReset {
        group: "g".parse().unwrap(),
        member: "m".parse().unwrap(),
        partition: partition(),
        epoch: Epoch::FIRST,
        request: "r-1".parse().unwrap(),
        found,
        is_kept: false,
    })
}

fn labels() -> std::collections::BTreeMap<tenure_model::LabelName, String> {
    [("rack".parse().unwrap(), "r1".to_owned())].into()
}

pub(super) fn hex(bytes: &[u8]) -> String {
    bytes.iter().map(|byte| format!("{byte:02x}")).collect()
}

#[test]
fn every_command_reads_back_as_written() {
    let mut commands = commands();
    let Command::JoinGroup(mut join) = commands[0].clone() else { panic!("nobody joins first") };
    join.settings.co_partitioned = vec!["orders".parse().unwrap(), "payments".parse().unwrap()];
    commands.push(Command::JoinGroup(join));
    let bytes = encode_batch(ClusterTime(7), Timestamp(123), &commands);
    assert_eq!(
        decode_batch(&bytes),
        Ok(Batch { time: ClusterTime(7), proposed_at: Timestamp(123), commands })
    );
}

#[test]
fn bytes_of_every_command_are_frozen() {
    let lines: Vec<String> = commands()
        .iter()
        .map(|c| hex(&encode_batch(ClusterTime(7), Timestamp(123), std::slice::from_ref(c))))
        .collect();
    check_frozen("frozen_commands.txt", &lines.join("\n"));
}

/// Compares a stored form with the file that holds it. `TENURE_WRITE_TRANSCRIPTS=1` creates a missing file.
fn check_frozen(file: &str, found: &str) {
    let path = std::path::Path::new("src/codec").join(file);
    if std::env::var_os("TENURE_WRITE_TRANSCRIPTS").is_some() && !path.exists() {
        std::fs::write(&path, format!("{found}\n")).unwrap();
    }
    let frozen = std::fs::read_to_string(path).unwrap();
    assert_eq!(
        found,
        frozen.trim(),
        "a stored form changed: old entries could not be read any more"
    );
}

/// Format 1, then an array of time, time and commands: one, without fields, of the number 200.
pub(crate) const UNKNOWN_COMMAND: &[u8] = &[1, 0x83, 0, 0, 0x81, 0x18, 200];

#[test]
fn unknown_command_and_newer_format_are_refused() {
    let unknown = decode_batch(&Bytes::from_static(UNKNOWN_COMMAND)).unwrap_err();
    assert!(matches!(unknown, StoredError::Unknown { .. }), "{unknown}");
    let newer = Bytes::from_static(&[2]);
    assert_eq!(decode_batch(&newer), Err(StoredError::Format { what: "raft entry", found: 2 }));
    assert!(matches!(decode_batch(&Bytes::from_static(&[0xff])), Err(StoredError::Damaged { .. })));
}

/// Commands after which every kind of record occurs in the state.
pub(super) fn busy_commands() -> Vec<Command> {
    let group = || "g".parse().unwrap();
    let name = |name: &str| name.parse().unwrap();
    let at = |index| Partition {
        topic_id: TopicId::from_bits(7),
        index: PartitionIndex::new(index).unwrap(),
    };
    let join = |member: &str| {
        Command::JoinGroup(JoinGroup {
            group: group(),
            member: name(member),
            instance: None,
            topics: vec!["orders".parse().unwrap()],
            settings: GroupSettings::default(),
            ttl_ms: 10_000,
            heartbeat_interval_ms: 3_000,
            client: "host/1".into(),
            partitions_max: None,
            report: vec![report()],
            rejoin: None,
            prepares: false,
            runs_at_once: false,
            silence_max_ms: None,
            follows: None,
            selection: None,
            drain_ms: None,
            declared_types: None,
            continues: false,
            weight: 1,
            secret: tenure_model::SecretHash([7; 32]),
            labels: labels(),
        })
    };
    let target = |group_epoch, owner: fn(u32) -> &'static str| {
        Command::InstallTarget(InstallTarget {
            group: group(),
            group_epoch: GroupEpoch(group_epoch),
            builds_on: GroupEpoch(if group_epoch == 2 { 0 } else { 2 }),
            changes: (0..4).map(|index| (at(index), owner(index).parse().ok())).collect(),
            continues: false,
            partial: true,
        })
    };
    let let_go = |index, epoch| {
        let partition = at(index);
        let release = Release { partition, epoch: Epoch::new(epoch).unwrap(), ..release() };
        Command::ReleasePartitions(ReleasePartitions {
            group: group(),
            member: name("a"),
            partitions: vec![Release { reason: ReleaseReason::Revoked, ..release }],
        })
    };
    let drain = |request: &str, members, lift| {
        Command::ChangeIntent(ChangeIntent {
            operator: OperatorContext { request: request.parse().unwrap(), ..operator() },
            group: group(),
            id: IntentId::Drain(members),
            lift,
            most: None,
            lasts_ms: None,
        })
    };
    let b = || Selector::Member(name("b"));
    let c = || MemberRef { group: group(), member: name("c"), member_epoch: MemberEpoch(14) };
    let lock: tenure_model::TopicName = "nightly".parse().unwrap();
    let wants_lock = Command::JoinGroup(JoinGroup {
        group: "locks".parse().unwrap(),
        member: name("holder"),
        instance: None,
        topics: vec![lock.clone()],
        settings: GroupSettings::default(),
        ttl_ms: 10_000,
        heartbeat_interval_ms: 3_000,
        client: String::new(),
        partitions_max: None,
        report: vec![TopicReport {
            topic_id: TopicId::of_name(&lock),
            topic: lock,
            partition_count: 1,
            racks: tenure_model::ReplicaRacks::default(),
        }],
        rejoin: None,
        prepares: false,
        runs_at_once: false,
        silence_max_ms: None,
        follows: None,
        selection: None,
        drain_ms: None,
        declared_types: None,
        continues: false,
        weight: 1,
        secret: tenure_model::SecretHash([7; 32]),
        labels: labels(),
    });
    vec![
        join("a"),
        join("b"),
        target(2, |index| if index < 2 { "a" } else { "b" }),
        Command::AcknowledgeAcquired(AcknowledgeAcquired {
            group: group(),
            member: name("a"),
            partition: at(0),
            epoch: Epoch::FIRST,
            home_initialised: true,
            resume: Some(NextOffset::ZERO),
        }),
        Command::CommitOffsets(CommitOffsets {
            group: group(),
            member: name("a"),
            commits: vec![OffsetCommit {
                partition: at(0),
                epoch: Epoch::FIRST,
                sequence: CommitSequence(1),
                next_offset: NextOffset::new(5).unwrap(),
                metadata: b"note".to_vec(),
                leader_epoch: None,
            }],
        }),
        Command::MovePartition(MovePartition {
            operator: operator(),
            group: group(),
            partition: at(0),
            to: name("b"),
            lasts_ms: Some(1_000_000),
        }),
        let_go(0, 1),
        let_go(1, 2),
        Command::MarkMembersSilent {
            members: vec![SilentMember {
                member: MemberRef {
                    group: group(),
                    member: name("b"),
                    member_epoch: MemberEpoch(2),
                },
                until: ClusterTime(60_000),
            }],
        },
        drain("r-2", b(), false),
        drain("r-3", b(), true),
        drain("r-5", Selector::Instance("i-1".parse().unwrap()), false),
        Command::LeaveGroup(LeaveGroup {
            group: group(),
            member: name("a"),
            partitions: vec![],
            reason: "stop".into(),
            returning_within_ms: None,
        }),
        join("c"),
        Command::MarkMembersSilent {
            members: vec![SilentMember { member: c(), until: ClusterTime(1) }],
        },
        Command::ExpireMembers { members: vec![c()] },
        wants_lock,
        Command::LeaveGroup(LeaveGroup {
            group: "locks".parse().unwrap(),
            member: name("holder"),
            partitions: vec![],
            reason: String::new(),
            returning_within_ms: None,
        }),
        Command::DeleteGroup {
            operator: OperatorContext { request: "r-4".parse().unwrap(), ..operator() },
            group: "locks".parse().unwrap(),
        },
        Command::ResetOffsets(ResetOffsets {
            shift: None,
            operator: OperatorContext { request: "r-6".parse().unwrap(), ..operator() },
            group: group(),
            partitions: [0, 1, 3].map(|one| (at(one), Some(OffsetTarget::Earliest))).into(),
        }),
    ]
}

fn apply(state: &mut State, command: &Command) {
    let index = state.applied.0 + 1;
    let (time, proposed_at) = (ClusterTime(index * 10), Timestamp(1_000 + index));
    let context = Context { index: Index(index), time, proposed_at };
    let applied = state.apply(context, command);
    assert!(applied.result.is_ok(), "{command:?}: {applied:?}");
}

/// A state in which every kind of record occurs.
fn busy_state() -> State {
    let mut state = State::default();
    for command in busy_commands() {
        apply(&mut state, &command);
    }
    let group = &state.groups[&"g".parse().unwrap()];
    assert_eq!((group.members.len(), group.tombstones.len(), state.operations.len()), (1, 2, 6));
    assert_eq!(group.intents.len(), 2);
    let kinds = state.changes.newest.iter().map(|change| std::mem::discriminant(&change.kind));
    let kinds: std::collections::HashSet<_> = kinds.collect();
    assert_eq!(kinds.len(), 10, "every kind of change");
    assert!(group.partitions.values().any(|partition| partition.past.is_some()));
    state
}

#[test]
fn state_written_and_read_after_any_command_goes_on_like_a_straight_replay() {
    let straight = busy_state();
    let commands = busy_commands();
    for cut in 0..=commands.len() {
        let mut state = State::default();
        for (at, command) in commands.iter().enumerate() {
            if at == cut {
                state = decode_snapshot(&encode_snapshot(&state)).unwrap();
            }
            apply(&mut state, command);
        }
        assert_eq!(state, straight, "cut after {cut} commands");
        assert_eq!(encode_snapshot(&state), encode_snapshot(&straight));
    }
}

#[test]
fn snapshot_reads_back_as_the_same_state() {
    let state = busy_state();
    let bytes = encode_snapshot(&state);
    let read = decode_snapshot(&bytes).unwrap();
    assert_eq!(read, state);
    assert_eq!(encode_snapshot(&read), bytes);
}

#[test]
fn snapshot_cut_anywhere_is_refused() {
    let bytes = encode_snapshot(&busy_state());
    for length in 0..bytes.len() {
        assert!(decode_snapshot(&bytes[..length]).is_err(), "cut at {length}");
    }
    let mut longer = bytes.clone();
    longer.push(0);
    assert!(decode_snapshot(&longer).is_err());
}

pub(super) fn bytes_of(hex: &str) -> Vec<u8> {
    let hex = hex.trim();
    (0..hex.len()).step_by(2).map(|at| u8::from_str_radix(&hex[at..at + 2], 16).unwrap()).collect()
}

/// It must be read for ever, and still be written like this.
#[test]
fn bytes_of_a_snapshot_are_frozen() {
    let state = busy_state();
    assert_eq!(state.invariants(), Ok(()));
    check_frozen("frozen_snapshot.txt", &hex(&encode_snapshot(&state)));
}

#[test]
fn equal_states_have_equal_digests_and_one_changed_field_another() {
    let state = busy_state();
    assert_eq!(digest_of(&decode_snapshot(&encode_snapshot(&state)).unwrap()), digest_of(&state));
    let changes: [fn(&mut State); 8] = [
        |state| state.time = ClusterTime(1),
        |state| state.settings.backoff_ms += 1,
        |state| state.epoch_counter ^= 1,
        |state| state.now = Timestamp(state.now.0 ^ 1),
        |state| state.level = FeatureLevel(2),
        |state| state.changes.compacted = Index(1),
        |state| Arc::make_mut(&mut state.operations[0]).time = Timestamp(0),
        |state| {
            let group = Arc::make_mut(state.groups.values_mut().next().unwrap());
            let at = group.partitions.values_mut().find(|at| at.committed.is_some()).unwrap();
            at.committed.as_mut().unwrap().metadata[0] ^= 1;
        },
    ];
    let mut digests = std::collections::BTreeSet::from([digest_of(&state)]);
    for change in changes {
        let mut changed = state.clone();
        change(&mut changed);
        assert!(digests.insert(digest_of(&changed)));
    }
}

#[test]
fn snapshot_of_a_higher_feature_level_is_refused_and_says_what_to_run() {
    let above = FeatureLevel(NEWEST.0 + 1);
    let state = State { level: above, ..State::default() };
    let refused = decode_snapshot(&encode_snapshot(&state)).unwrap_err();
    assert_eq!(refused, StoredError::Level { what: "snapshot", found: above });
    assert!(refused.to_string().contains("on this node"), "{refused}");
}
