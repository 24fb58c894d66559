//! Converts single records of an old snapshot, field by field.

use std::error::Error;
use std::str::FromStr;

use tenure_core::command::{Failure, ReleaseReason};
use tenure_core::event::{FreeCause, OperatorAction};
use tenure_core::history::{Change, ChangeKind, Moment, PastGrant, PastGrants};
use tenure_core::old_rules::NO_SECRET;
use tenure_core::records::{LabelSet, LabelSetId, LabelSets, Labels, Records};
use tenure_core::reply::PlannedMove;
use tenure_core::shared_map::SharedSet;
use tenure_core::state::{
    Absence, Committed, FailedAcquires, Group, Member, Operation, Ownership, PartitionState,
    Preparation, Topic,
};
use tenure_model::{
    CommitSequence, Epoch, GroupEpoch, GroupSettings, Home, Index, MemberEpoch, NextOffset,
    Partition, PartitionIndex, ReplicaRacks, SinkSetting, Takeover, Timestamp, TopicId,
};
use tenure_proto::stored as old;

pub(super) type Converted<T> = Result<T, Box<dyn Error + Send + Sync>>;

// Labels were not stored: those of past grants count as forgotten, and members have none.
const FORGOTTEN_LABELS: LabelSetId = LabelSetId(0);
const NO_LABELS: LabelSetId = LabelSetId(1);

pub(super) fn group(old: old::Group) -> Converted<Group> {
    let settings = old.settings.ok_or("a group has no settings")?;
    let sinks = settings.sinks.into_iter();
    let sinks =
        sinks.map(|old::Sink { name, enforces_epoch }| SinkSetting { name, enforces_epoch });

    Ok(Group {
        settings: GroupSettings {
            home: variant(settings.home, &[Home::Coordinator, Home::Sink, Home::KafkaTransaction])?,
            takeover: variant(settings.takeover, &[Takeover::Lease, Takeover::Fence])?,
            sinks: sinks.collect(),
            ..GroupSettings::default()
        },
        epoch: GroupEpoch(old.epoch),
        target_epoch: GroupEpoch(old.target_epoch),
        tombstones: names(&old.tombstones)?,
        label_sets: LabelSets {
            known: [(Labels::new(), LabelSet { id: NO_LABELS, joined: Index(0) })].into(),
            next: LabelSetId(NO_LABELS.0 + 1),
            has_forgotten: true,
        },
        ..Group::default()
    })
}

pub(super) fn member(old: old::Member) -> Converted<Member> {
    Ok(Member {
        epoch: MemberEpoch(old.epoch),
        instance: optional(old.instance())?,
        topics: names(&old.topics)?,
        ttl_ms: old.ttl_ms,
        heartbeat_interval_ms: old.heartbeat_interval_ms,
        client: old.client,
        partitions_max: old.partitions_max,
        prepares: old.prepares,
        runs_at_once: false,
        silence_max_ms: None,
        standing: None,
        drain_ms: None,
        selection_id: None,
        inherited_epoch: None,
        continues: false,
        weight: old.weight.max(1),
        secret: NO_SECRET,
        labels: Labels::new(),
        label_set: NO_LABELS,
        draining: old.draining,
        joined_at: Timestamp(old.joined_at_unix_ms),
        assignment_version: Index(old.assignment_version),
        owned: SharedSet::default(),
        // Every lease restarts at its full duration.
        silent_until: None,
        absence: old.away_since.and(Some(Absence { returning_within_ms: old.returning_within_ms })),
        disputed_topics: std::collections::BTreeMap::new(),
    })
}

pub(super) fn topic(old: &old::Topic) -> Converted<Topic> {
    Ok(Topic {
        name: old.name.parse()?,
        partition_count: old.partition_count,
        initial_partition_count: old.initial_partition_count,
        frozen_by: old.frozen_by.as_deref().map(topic_id).transpose()?,
        racks: ReplicaRacks::default(),
        broker_id: None,
        deleted_at: None,
    })
}

pub(super) fn partition_state(old: old::PartitionState) -> Converted<PartitionState> {
    let ownership = match old.ownership {
        0 => Ownership::Free,
        1 | 2 => Ownership::Held { member: old.owner.parse()?, acquired: old.ownership == 2 },
        3 => Ownership::Revoking { member: old.owner.parse()? },
        other => return Err(format!("unknown ownership {other}").into()),
    };
    let past = PastGrants {
        finished: Default::default(),
        grants: old.past.iter().map(past_grant).collect::<Converted<_>>()?,
        forgotten: moment(old.forgotten_at, old.forgotten_unix_ms),
    };
    let ready = old.preparation_ready;

    Ok(PartitionState {
        ownership,
        epoch: (old.epoch != 0).then(|| Epoch::new(old.epoch)).transpose()?,
        committed: old.committed.map(committed).transpose()?,
        home_initialised: old.home_initialised,
        changed_at: Index(old.changed_at),
        changed_time: Timestamp(old.changed_unix_ms),
        freed_by: (old.freed_by != 0).then(|| cause(old.freed_by)).transpose()?,
        granted: moment(old.granted_at, old.granted_unix_ms),
        past: (past != PastGrants::default()).then(|| Box::new(past)),
        failed_acquires: old.trouble.as_ref().map(failed_acquires).transpose()?.map(Box::new),
        preparation: optional(&old.preparing)?
            .map(|member| Box::new(Preparation { member, ready })),
        ..PartitionState::default()
    })
}

fn committed(old: old::Committed) -> Converted<Committed> {
    Ok(Committed {
        next_offset: NextOffset::new(old.next_offset)?,
        epoch: Epoch::new(old.epoch)?,
        sequence: CommitSequence(old.sequence),
        metadata: old.metadata,
        rewinds: optional(&old.rewind)?.into_iter().collect(),
    })
}

fn past_grant(old: &old::PastGrant) -> Converted<PastGrant> {
    Ok(PastGrant {
        epoch: Epoch::new(old.epoch)?,
        member: old.member.parse()?,
        granted: moment(old.granted_at, old.granted_unix_ms),
        ended: moment(old.ended_at, old.ended_unix_ms),
        cause: cause(old.cause)?,
        records: Records::default(),
        label_set: FORGOTTEN_LABELS,
        precedes_gap: false,
    })
}

fn failed_acquires(old: &old::Trouble) -> Converted<FailedAcquires> {
    Ok(FailedAcquires {
        count: old.failures,
        members: names(&old.members)?,
        last: Failure::of(&old.error),
        backing_off: old.held_back,
    })
}

pub(super) fn operation(old: old::Operation) -> Converted<Operation> {
    Ok(Operation {
        request: old.request.parse()?,
        index: Index(old.index),
        time: Timestamp(old.time_unix_ms),
        action: action(old.action)?,
        group: optional(old.group())?,
        subject: String::new(),
        group_epoch: GroupEpoch(old.group_epoch),
        moves: old.moves.iter().map(planned_move).collect::<Converted<_>>()?,
        actor: old.actor,
        reason: old.reason,
    })
}

fn planned_move(old: &old::PlannedMove) -> Converted<PlannedMove> {
    let partition = partition(old.partition.as_ref())?;
    Ok(PlannedMove { partition, from: optional(old.from())?, to: optional(old.to())? })
}

pub(super) fn change(old: &old::Change) -> Converted<Change> {
    // Each kind has only some of these.
    let (partition, member) = (partition(old.partition.as_ref()), old.member.parse());
    let epoch = Epoch::new(old.epoch);
    let kind = match old.kind {
        1 => ChangeKind::Granted { partition: partition?, member: member?, epoch: epoch? },
        2 => ChangeKind::Acquired { partition: partition?, member: member?, epoch: epoch? },
        3 => ChangeKind::Revoked { partition: partition?, member: member?, epoch: epoch? },
        4 => {
            let cause = cause(old.cause)?;
            ChangeKind::Released { partition: partition?, member: member?, epoch: epoch?, cause }
        }
        5 => ChangeKind::MemberJoined { member: member? },
        6 => ChangeKind::MemberLeft { member: member? },
        7 => ChangeKind::MemberExpired { member: member? },
        8 | 9 => ChangeKind::MemberDrained { member: member?, draining: old.kind == 8 },
        10 => ChangeKind::Operated { request: old.request.parse()?, action: action(old.action)? },
        other => return Err(format!("unknown change {other}").into()),
    };

    let at = moment(old.index, old.time_unix_ms);
    Ok(Change { at, position: old.position, group: optional(old.group())?, topic: None, kind })
}

fn cause(number: u32) -> Converted<FreeCause> {
    use FreeCause::{AcquireDeadline, DrainDeadline, Expired, Left};
    use ReleaseReason::{AcquireFailed, Fenced, HandlerFailed, LeaseLost, Revoked, Shutdown};

    let reasons = [Revoked, Shutdown, LeaseLost, Fenced, AcquireFailed, HandlerFailed];
    match number.checked_sub(10) {
        Some(reason) => variant(reason, &reasons).map(FreeCause::Released),
        None => variant(number, &[Expired, Left, DrainDeadline, AcquireDeadline]),
    }
}

fn action(number: u32) -> Converted<OperatorAction> {
    use OperatorAction::{Drain, Move, RaiseEpochFloor, Rebalance, Undrain};

    variant(number, &[Move, Rebalance, Drain, Undrain, RaiseEpochFloor])
}

/// Variants are numbered from 1.
fn variant<T: Copy>(number: u32, variants: &[T]) -> Converted<T> {
    let found = number.checked_sub(1).and_then(|index| variants.get(index as usize));
    Ok(*found.ok_or_else(|| format!("unknown {} {number}", std::any::type_name::<T>()))?)
}

pub(super) fn partition(old: Option<&old::Partition>) -> Converted<Partition> {
    let old = old.ok_or("a record has no partition")?;
    let index = PartitionIndex::new(old.index).ok_or("a partition index is out of range")?;
    Ok(Partition { topic_id: topic_id(&old.topic_id)?, index })
}

pub(super) fn topic_id(bytes: &[u8]) -> Converted<TopicId> {
    Ok(TopicId::from_bits(u128::from_be_bytes(bytes.try_into()?)))
}

/// An empty name stands for none.
pub(super) fn optional<T: FromStr>(name: &str) -> Result<Option<T>, T::Err> {
    (!name.is_empty()).then(|| name.parse()).transpose()
}

fn names<T: FromStr, C: FromIterator<T> + IntoIterator<Item = T>>(
    names: &[String],
) -> Result<C, T::Err> {
    names.iter().map(|name| name.parse()).collect()
}

const fn moment(index: u64, unix_ms: u64) -> Moment {
    Moment { revision: Index(index), time: Timestamp(unix_ms) }
}
