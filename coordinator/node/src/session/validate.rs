//! Converts the messages of a member to commands. An error names the malformed field.

use std::collections::{BTreeMap, BTreeSet};
use std::str::FromStr;
use std::sync::Arc;

use sha2::{Digest as _, Sha256};
use tenure_core::command::{
    AcknowledgeAcquired, AcknowledgePrepared, Failure, JoinGroup, LeaveGroup, MemberRef, PatternId,
    PatternReport, Release, ReleasePartitions, ReleaseReason, ReportTopics, TopicReport,
};
use tenure_core::event_types::{SELECTIONS_MAX, SelectionId};
use tenure_core::fault::{Divergence, Fault, LogPosition, Observation};
use tenure_core::home_offset::HomeOffset;
use tenure_model::limits::{
    DRAIN_MS_MAX, ERROR_TEXT_BYTES_MAX, LABELS_MAX, MEMBERS_MAX, NAME_BYTES_MAX, PATTERNS_MAX,
    RACK_SETS_MAX, REASON_BYTES_MAX, REPLICA_RACKS_MAX, REQUEST_PARTITIONS_MAX,
    RETURNING_WITHIN_MS_MAX, SECRET_BYTES, SELECTION_BYTES_MAX, SILENCE_MS_MIN,
    SUBSCRIPTION_TOPICS_MAX, TOPIC_PARTITIONS_MAX, TOPICS_MAX, WEIGHT_MAX,
};
use tenure_model::{
    Epoch, Index, LabelName, LeaseSettings, MemberEpoch, NameError, Partition, ReplicaRacks,
    SecretHash, TopicId, TopicName,
};
use tenure_proto::convert::{
    Malformed, at_most, epoch, group_settings, name, next_offset, partition,
};
use tenure_proto::v1;

use super::handlers::objection;
use super::window::window;
use crate::leader::member_status::{Held, Hindrance, Phase};
use crate::leader::sessions::{Checkpoint, Report};

/// Reads a join; lengths that are 0 are the coordinator's.
pub fn join(wire: &v1::Join, defaults: LeaseSettings) -> Result<JoinGroup, Malformed> {
    if wire.topics.is_empty() && !wire.awaits_topics {
        return Err(Malformed::new("join.topics", "is empty: name at least one topic"));
    }
    at_most("join.topics", wire.topics.len(), SUBSCRIPTION_TOPICS_MAX)?;
    let mut topics = BTreeSet::new();
    for topic in &wire.topics {
        if !topics.insert(name::<TopicName>("join.topics", topic)?) {
            return Err(Malformed::new("join.topics", format!("names {topic} twice")));
        }
    }
    let (ttl_ms, heartbeat_interval_ms) = lease_lengths(wire, defaults)?;
    if wire.weight > WEIGHT_MAX {
        let problem = format!("is {}: use 1 to {WEIGHT_MAX}, or leave it out", wire.weight);
        return Err(Malformed::new("join.weight", problem));
    }
    Ok(JoinGroup {
        group: name("join.group", &wire.group)?,
        member: name("join.member", &wire.member)?,
        instance: optional("join.instance_id", &wire.instance_id)?,
        topics: topics.into_iter().collect(),
        settings: group_settings("join.settings", wire.settings.as_ref())?,
        ttl_ms,
        heartbeat_interval_ms,
        client: text("join.client", &wire.client, REASON_BYTES_MAX)?,
        partitions_max: (wire.partitions_max != 0).then_some(wire.partitions_max),
        report: reports("join.report", &wire.report)?,
        rejoin: (wire.member_epoch != 0).then_some(MemberEpoch(wire.member_epoch)),
        prepares: wire.prepares || wire.hands_over,
        runs_at_once: false,
        silence_max_ms: silence_max_ms(wire)?,
        follows: optional("join.follows", &wire.follows)?,
        continues: wire.continues,
        selection: (wire.selection.as_deref())
            .map(|given| text("join.selection", given, SELECTION_BYTES_MAX))
            .transpose()?,
        drain_ms: (wire.drain_ms != 0).then_some(wire.drain_ms.min(DRAIN_MS_MAX)),
        declared_types: (wire.declared_types.as_deref())
            .map(|given| text("join.declared_types", given, SELECTION_BYTES_MAX))
            .transpose()?,
        weight: wire.weight.max(1),
        secret: secret("join.secret", &wire.secret)?,
        labels: labels("join.labels", &wire.labels)?,
    })
}

/// Reads the labels of one member.
pub(crate) fn labels(
    field: &'static str,
    wire: &[v1::Label],
) -> Result<BTreeMap<LabelName, String>, Malformed> {
    at_most(field, wire.len(), LABELS_MAX)?;
    let mut labels = BTreeMap::new();
    for label in wire {
        let (name, value) = read_label(field, label)?;
        if let Some(_twice) = labels.insert(name, value) {
            return Err(Malformed::new(field, format!("names {} twice", label.name)));
        }
    }
    Ok(labels)
}

pub(crate) fn read_label(
    field: &'static str,
    wire: &v1::Label,
) -> Result<(LabelName, String), Malformed> {
    Ok((name(field, &wire.name)?, text(field, &wire.value, NAME_BYTES_MAX)?))
}

/// Reads a name that may be left out.
pub(crate) fn optional<T>(field: &'static str, text: &str) -> Result<Option<T>, Malformed>
where
    T: FromStr<Err = NameError>,
{
    if text.is_empty() { Ok(None) } else { name(field, text).map(Some) }
}

fn silence_max_ms(wire: &v1::Join) -> Result<Option<u64>, Malformed> {
    match wire.silence_max_ms {
        0 => Ok(None),
        SILENCE_MS_MIN.. => Ok(Some(wire.silence_max_ms)),
        short => {
            let problem = format!("is {short}: use at least {SILENCE_MS_MIN}, or leave it out");
            Err(Malformed::new("join.silence_max_ms", problem))
        }
    }
}

fn lease_lengths(wire: &v1::Join, defaults: LeaseSettings) -> Result<(u64, u64), Malformed> {
    let ttl_ms = if wire.ttl_ms == 0 { defaults.ttl_ms } else { wire.ttl_ms };
    let heartbeat_interval_ms = match wire.heartbeat_interval_ms {
        0 if wire.ttl_ms == 0 => defaults.heartbeat_interval_ms,
        0 => LeaseSettings::for_ttl(ttl_ms).heartbeat_interval_ms.max(1),
        given => given,
    };
    let clock_drift_max_ms = defaults.clock_drift_max_ms;
    LeaseSettings { ttl_ms, heartbeat_interval_ms, clock_drift_max_ms }
        .validate()
        .map_err(|error| Malformed::new("join.ttl_ms", error))?;
    Ok((ttl_ms, heartbeat_interval_ms))
}

fn reports(field: &'static str, wire: &[v1::TopicReport]) -> Result<Vec<TopicReport>, Malformed> {
    at_most(field, wire.len(), TOPICS_MAX)?;
    let mut ids = BTreeSet::new();
    wire.iter()
        .map(|report| {
            let topic_id =
                TopicId::parse(&report.topic_id).map_err(|error| Malformed::new(field, error))?;
            if !ids.insert(topic_id) {
                return Err(Malformed::new(field, format!("names topic id {topic_id} twice")));
            }
            let topic = name(field, &report.topic)?;
            let count = report.partition_count;
            if !(1..=TOPIC_PARTITIONS_MAX).contains(&count) {
                let problem = format!(
                    "partition_count of {topic} is {count}: use 1 to {TOPIC_PARTITIONS_MAX}"
                );
                return Err(Malformed::new(field, problem));
            }
            let racks = racks(report).ok_or_else(|| {
                let problem = format!(
                    "racks of {topic} do not fit: give at most one position for each partition, and at most \
                     {RACK_SETS_MAX} sets of {REPLICA_RACKS_MAX} racks"
                );
                Malformed::new(field, problem)
            })?;
            Ok(TopicReport { topic, topic_id, partition_count: count, racks })
        })
        .collect()
}

fn racks(report: &v1::TopicReport) -> Option<ReplicaRacks> {
    let sets = report.rack_sets.iter().map(|set| set.racks.iter().cloned().collect()).collect();
    let positions = report.rack_set_of.clone();
    (positions.len() <= report.partition_count as usize)
        .then(|| ReplicaRacks::from_parts(sets, positions))?
}

/// Reads what a member of a session says of topics.
pub fn report_topics(
    member: &MemberRef,
    wire: &v1::ReportTopics,
) -> Result<ReportTopics, Malformed> {
    Ok(ReportTopics {
        group: member.group.clone(),
        member: member.member.clone(),
        topics: reports("report_topics.topics", &wire.topics)?,
        patterns: patterns(&wire.patterns)?,
        deleted: topic_names("report_topics.deleted", &wire.deleted)?,
    })
}

fn patterns(wire: &[v1::PatternReport]) -> Result<Vec<PatternReport>, Malformed> {
    const FIELD: &str = "report_topics.patterns";
    at_most(FIELD, wire.len(), PATTERNS_MAX)?;

    let read = |pattern: &v1::PatternReport| {
        Ok(PatternReport {
            id: (!pattern.name.is_empty()).then(|| pattern_id(&pattern.name)),
            topics: topic_names(FIELD, &pattern.topics)?,
            appeared: topic_names(FIELD, &pattern.appeared)?,
        })
    };
    wire.iter().map(read).collect()
}

/// Groups store the result, so it must never change.
fn pattern_id(name: &str) -> PatternId {
    let hash = Sha256::digest(name);
    PatternId(hash.iter().take(8).fold(0, |id, byte| id << 8 | u64::from(*byte)))
}

fn topic_names(field: &'static str, wire: &[String]) -> Result<BTreeSet<TopicName>, Malformed> {
    at_most(field, wire.len(), TOPICS_MAX)?;
    wire.iter().map(|topic| name(field, topic)).collect()
}

/// Reads what a heartbeat says is held.
pub fn report(beat: v1::Heartbeat) -> Result<Report, Malformed> {
    const FIELD: &str = "heartbeat.as_listed";
    let Some(v1::HeldAsListed { version, positions, lags, uncommitted }) = beat.as_listed else {
        return held(&beat.held).map(Report::List);
    };
    if !beat.held.is_empty() {
        return Err(Malformed::new(FIELD, "conflicts with heartbeat.held: set only one"));
    }
    at_most("heartbeat.as_listed.positions", positions.len(), REQUEST_PARTITIONS_MAX)?;
    for position in &positions {
        next_offset("heartbeat.as_listed.positions", *position)?;
    }
    if !lags.is_empty() && lags.len() != positions.len() {
        let problem = format!("has {} lags for {} positions", lags.len(), positions.len());
        return Err(Malformed::new(FIELD, problem));
    }
    if !uncommitted.is_empty() && uncommitted.len() != positions.len() {
        let (count, expected) = (uncommitted.len(), positions.len());
        let problem = format!("has {count} uncommitted counts for {expected} positions");
        return Err(Malformed::new(FIELD, problem));
    }
    Ok(Report::AsListed { version: Index(version), positions, lags, uncommitted })
}

fn held(wire: &[v1::HeldPartition]) -> Result<Vec<Held>, Malformed> {
    const FIELD: &str = "heartbeat.held";
    at_most(FIELD, wire.len(), REQUEST_PARTITIONS_MAX)?;
    let mut seen = Seen::new(FIELD);
    wire.iter()
        .map(|held| {
            let phase = match v1::Phase::try_from(held.phase) {
                Ok(v1::Phase::Registering) => Phase::Registering,
                Ok(v1::Phase::Verifying) => Phase::Verifying,
                Ok(v1::Phase::Resuming) => Phase::Resuming,
                Ok(v1::Phase::Running) => Phase::Running,
                Ok(v1::Phase::Draining) => Phase::Draining,
                Ok(v1::Phase::Parked) => Phase::Parked,
                Ok(v1::Phase::Frozen) => Phase::Frozen,
                Ok(v1::Phase::Unspecified) | Err(_) => {
                    let problem = format!("phase {} is not known", held.phase);
                    return Err(Malformed::new(FIELD, problem));
                }
            };

            // The limit of letters in a row stopped a record before its type was declared. Only a commit would clear that.
            let is_attempted = held.awaited_type.is_none();
            let error = if is_attempted { held.error.as_str() } else { "" };
            Ok(Held {
                partition: seen.once(partition(FIELD, held.partition.as_ref())?)?,
                epoch: epoch(FIELD, held.epoch)?,
                phase,
                position: next_offset(FIELD, held.position)?.get(),
                phase_ms: held.phase_ms,
                error: text(FIELD, error, ERROR_TEXT_BYTES_MAX)?,
                still_ms: held.still_ms,
                failed_runs: held.failed_runs,
                fault: fault(FIELD, held.fault)?.filter(|_| is_attempted),
                hindrance: hindrance(FIELD, held)?.map(Box::new),
                window: held
                    .window
                    .as_ref()
                    .map(|wire| window(FIELD, wire))
                    .transpose()?
                    .map(Box::new),
                committed: held.committed.map(|next| next_offset(FIELD, next)).transpose()?,
                end_offset: match held.end_offset {
                    Some(end) => Some(next_offset(FIELD, end)?.get()),
                    None => None,
                },
            })
        })
        .collect()
}

fn hindrance(
    field: &'static str,
    held: &v1::HeldPartition,
) -> Result<Option<Hindrance>, Malformed> {
    if let Some(awaited) = &held.awaited_type {
        at_most(field, awaited.selections.len(), SELECTIONS_MAX + MEMBERS_MAX)?;
        return Ok(Some(Hindrance::AwaitsType {
            record: next_offset(field, awaited.offset)?,
            selections: awaited.selections.iter().copied().map(SelectionId).collect(),
            conditions: text(field, &awaited.conditions, ERROR_TEXT_BYTES_MAX)?,
        }));
    }
    if !held.unavailable.is_empty() {
        let reason = text(field, &held.unavailable, ERROR_TEXT_BYTES_MAX)?;
        return Ok(Some(Hindrance::Unavailable { reason }));
    }
    if held.waits_for_turn {
        return Ok(Some(Hindrance::WaitsForTurn));
    }
    let from = held.open_transaction.map(|from| next_offset(field, from)).transpose()?;
    Ok(from.map(|from| Hindrance::OpenTransaction { from }))
}

/// Bounds the size of a work report.
pub fn work(wire: v1::WorkReport) -> Result<Arc<v1::WorkReport>, Malformed> {
    at_most("heartbeat.work", prost::Message::encoded_len(&wire), 2 * ERROR_TEXT_BYTES_MAX)?;
    Ok(Arc::new(wire))
}

/// Reads the word that a member is prepared.
pub fn prepared(member: &MemberRef, wire: &v1::Prepared) -> Result<AcknowledgePrepared, Malformed> {
    text("prepared.error", &wire.error, ERROR_TEXT_BYTES_MAX)?;
    Ok(AcknowledgePrepared {
        group: member.group.clone(),
        member: member.member.clone(),
        partition: partition("prepared.partition", wire.partition.as_ref())?,
    })
}

/// Reads the word that a grant was acquired.
pub fn acquired(member: &MemberRef, wire: &v1::Acquired) -> Result<AcknowledgeAcquired, Malformed> {
    let resume = next_offset("acquired.resume", wire.resume)?;
    Ok(AcknowledgeAcquired {
        group: member.group.clone(),
        member: member.member.clone(),
        partition: partition("acquired.partition", wire.partition.as_ref())?,
        epoch: epoch("acquired.epoch", wire.epoch)?,
        home_initialised: wire.home_initialised,
        resume: wire.home_initialised.then_some(resume),
    })
}

/// Reads a release.
pub fn release(member: &MemberRef, wire: &v1::Release) -> Result<ReleasePartitions, Malformed> {
    Ok(ReleasePartitions {
        group: member.group.clone(),
        member: member.member.clone(),
        partitions: releases("release.partitions", &wire.partitions)?,
    })
}

/// Reads a leave.
pub fn leave(member: &MemberRef, wire: &v1::Leave) -> Result<LeaveGroup, Malformed> {
    Ok(LeaveGroup {
        group: member.group.clone(),
        member: member.member.clone(),
        partitions: releases("leave.partitions", &wire.partitions)?,
        reason: text("leave.reason", &wire.reason, REASON_BYTES_MAX)?,
        returning_within_ms: match wire.returning_within_ms {
            0 => None,
            length if length <= RETURNING_WITHIN_MS_MAX => Some(length),
            length => {
                let problem = format!("is {length}: give at most {RETURNING_WITHIN_MS_MAX}");
                return Err(Malformed::new("leave.returning_within_ms", problem));
            }
        },
    })
}

fn releases(field: &'static str, wire: &[v1::Released]) -> Result<Vec<Release>, Malformed> {
    at_most(field, wire.len(), REQUEST_PARTITIONS_MAX)?;
    let mut seen = Seen::new(field);
    wire.iter()
        .map(|released| {
            let offset = released.next_offset.map(|offset| next_offset(field, offset));
            let epoch = epoch(field, released.epoch)?;
            let window = released.window.as_ref().map(|wire| window(field, wire)).transpose()?;
            Ok(Release {
                partition: seen.once_at(partition(field, released.partition.as_ref())?, epoch)?,
                epoch,
                next_offset: offset.transpose()?,
                reason: release_reason(field, released.reason)?,
                position: released.position.map(|wire| position(field, wire)).transpose()?,
                home_offset: home_offset(field, released)?,
                finished: window.map(|window| window.finished),
                objection: released
                    .objection
                    .as_ref()
                    .map(|wire| objection(field, wire))
                    .transpose()?,
                failure: Failure {
                    fault: fault(field, released.fault)?,
                    error: text(field, &released.error, ERROR_TEXT_BYTES_MAX)?,
                    sink: match released.sink.as_str() {
                        "" => None,
                        sink => Some(text(field, sink, NAME_BYTES_MAX)?),
                    },
                    seen_epoch: match released.seen_epoch {
                        0 => None,
                        seen => Some(tenure_proto::convert::epoch(field, seen)?),
                    },
                },
            })
        })
        .collect()
}

/// Reads the class of a failure. A kind from a later release counts as unknown.
fn fault(field: &'static str, wire: Option<v1::Fault>) -> Result<Option<Fault>, Malformed> {
    let Some(wire) = wire else { return Ok(None) };
    let offset = wire.offset.map(|offset| next_offset(field, offset)).transpose()?;
    Ok(match wire.kind() {
        v1::FaultKind::Unspecified => None,
        v1::FaultKind::Sink => Some(offset.map_or(Fault::Sink, |record| Fault::SinkAt { record })),
        v1::FaultKind::Source => Some(Fault::Source),
        v1::FaultKind::Handler => Some(Fault::Handler { record: offset }),
        v1::FaultKind::LogDiverged => Some(Fault::LogDiverged(Divergence { offset })),
    })
}

fn home_offset(field: &'static str, wire: &v1::Released) -> Result<Option<HomeOffset>, Malformed> {
    let Some(committed) = wire.committed else { return Ok(None) };
    let next_offset = next_offset(field, committed)?;
    Ok(Some(HomeOffset { next_offset, is_final: wire.committed_is_final }))
}

fn position(field: &'static str, wire: v1::LogPosition) -> Result<LogPosition, Malformed> {
    Ok(LogPosition {
        next_offset: next_offset(field, wire.next_offset)?,
        leader_epoch: wire.leader_epoch,
    })
}

/// Reads the committed offsets in a heartbeat.
pub(super) fn checkpoints(wire: &[v1::Checkpoint]) -> Result<Vec<Checkpoint>, Malformed> {
    at_most("heartbeat.checkpoints", wire.len(), REQUEST_PARTITIONS_MAX)?;
    wire.iter().map(checkpoint).collect()
}

fn checkpoint(wire: &v1::Checkpoint) -> Result<Checkpoint, Malformed> {
    const FIELD: &str = "heartbeat.checkpoints";
    let next_offset = next_offset(FIELD, wire.next_offset)?;
    let committed = Observation::Committed { next_offset, leader_epoch: wire.leader_epoch };
    Ok((partition(FIELD, wire.partition.as_ref())?, epoch(FIELD, wire.epoch)?, committed))
}

fn release_reason(field: &'static str, wire: i32) -> Result<ReleaseReason, Malformed> {
    match v1::ReleaseReason::try_from(wire) {
        Ok(v1::ReleaseReason::Revoked) => Ok(ReleaseReason::Revoked),
        Ok(v1::ReleaseReason::Shutdown) => Ok(ReleaseReason::Shutdown),
        Ok(v1::ReleaseReason::LeaseLost) => Ok(ReleaseReason::LeaseLost),
        Ok(v1::ReleaseReason::Fenced) => Ok(ReleaseReason::Fenced),
        Ok(v1::ReleaseReason::AcquireFailed) => Ok(ReleaseReason::AcquireFailed),
        Ok(v1::ReleaseReason::HandlerFailed) => Ok(ReleaseReason::HandlerFailed),
        Ok(v1::ReleaseReason::Registered) => Ok(ReleaseReason::Registered),
        Ok(v1::ReleaseReason::Unspecified) | Err(_) => {
            Err(Malformed::new(field, format!("reason {wire} is not known")))
        }
    }
}

/// Reads a secret.
pub(crate) fn secret(field: &'static str, secret: &[u8]) -> Result<SecretHash, Malformed> {
    if secret.is_empty() {
        let problem = "is missing: upgrade the client to 0.1.8 or later, or send the same 16 to 64 random bytes \
                       with the join and every later call";
        return Err(Malformed::new(field, problem));
    }
    if !SECRET_BYTES.contains(&secret.len()) {
        let (least, most) = (SECRET_BYTES.start(), SECRET_BYTES.end());
        let problem = format!(
            "has {} bytes: pick {least} to {most} random bytes with the join, and send them with every call in its name",
            secret.len()
        );
        return Err(Malformed::new(field, problem));
    }
    Ok(SecretHash(Sha256::digest(secret).into()))
}

/// Checks the length of free text.
pub fn text(field: &'static str, text: &str, max: usize) -> Result<String, Malformed> {
    if text.len() > max {
        let problem = format!("has {} bytes, at most {max} are allowed: shorten it", text.len());
        return Err(Malformed::new(field, problem));
    }
    Ok(text.to_owned())
}

/// Refuses a partition, or one grant of it, that one request names twice.
pub(crate) struct Seen {
    field: &'static str,
    /// Those that came in order, as they do from the SDK: they need no set.
    ascending: Vec<(Partition, Option<Epoch>)>,
    /// The others, each below the last of `ascending` when it came.
    others: BTreeSet<(Partition, Option<Epoch>)>,
}

impl Seen {
    pub(crate) const fn new(field: &'static str) -> Self {
        Self { field, ascending: Vec::new(), others: BTreeSet::new() }
    }

    pub(crate) fn once(&mut self, partition: Partition) -> Result<Partition, Malformed> {
        self.insert(partition, None)
    }

    /// Two grants of one partition may stand in one request: a release of the earlier one can still be unanswered.
    fn once_at(&mut self, partition: Partition, epoch: Epoch) -> Result<Partition, Malformed> {
        self.insert(partition, Some(epoch))
    }

    fn insert(
        &mut self,
        partition: Partition,
        epoch: Option<Epoch>,
    ) -> Result<Partition, Malformed> {
        let key = (partition, epoch);
        let is_new = if self.ascending.last().is_none_or(|last| *last < key) {
            self.ascending.push(key);
            true
        } else {
            self.ascending.binary_search(&key).is_err() && self.others.insert(key)
        };
        if is_new {
            Ok(partition)
        } else {
            Err(Malformed::new(self.field, format!("names partition {partition} twice")))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn leave_may_name_two_grants_of_one_partition_and_neither_twice() {
        let released = |epoch| v1::Released {
            partition: Some(v1::Partition {
                topic_id: TopicId::from_bits(7).to_string(),
                index: 2,
            }),
            epoch,
            next_offset: None,
            reason: v1::ReleaseReason::Shutdown.into(),
            error: String::new(),
            sink: String::new(),
            seen_epoch: 0,
            fault: None,
            position: None,
            ..v1::Released::default()
        };
        assert!(releases("leave.partitions", &[released(1), released(2)]).is_ok());
        let twice = releases("leave.partitions", &[released(1), released(1)]).unwrap_err();
        assert!(twice.to_string().contains("twice"), "{twice}");
    }
}
