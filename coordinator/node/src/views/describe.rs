//! What observers see of the state. Pure: from the state, and what the raft leader heard, to the answers.

use std::collections::BTreeMap;

use tenure_core::State;
use tenure_core::command::ReleaseReason;
use tenure_core::deadline::Deadline;
use tenure_core::event::{FreeCause, OperatorAction};
use tenure_core::fault::Fault;
use tenure_core::intent::{Intent, IntentId, Scope, Selector};
use tenure_core::reset::OffsetReset;
use tenure_core::state::{Group, Member, Ownership, PartitionState};
use tenure_model::{GroupId, InstanceId, MemberId, Partition, PartitionIndex};
use tenure_proto::convert::{
    group_settings_to_wire, offset_move_to_wire, offset_target_to_wire, partition_to_wire,
};
use tenure_proto::v1;

use super::diagnosis::{Diagnosis, Known, health, is_sink_unreachable};
use super::heard::{self, Heard, held_by};
use super::history::operated;
use super::lag::Lags;
use super::wire::{count, fault_to_wire, label, labels_to_wire};
use crate::leader::concern::Concern;
use crate::leader::handler_times::HandlerTime;
use crate::leader::member_status::{Held, Phase};
use crate::naming::{with_member_names, with_topic_names};

/// The overview of a group with more partitions diagnoses only a sample.
const DIAGNOSED_MAX: usize = 10_000;

/// Partitions in that sample: the first of the group, and those of each member that it reports as failing.
const SAMPLE_SIZE: usize = 100;

/// All groups.
pub(crate) fn list_groups(state: &State, heard: Heard<'_>) -> v1::ListGroupsResponse {
    let groups = state.groups.iter().map(|(id, group)| {
        let known = Known { state, id, group, heard };
        summary(known, &Lags::new(id, group, heard), known.verdict().as_ref())
    });
    v1::ListGroupsResponse { groups: groups.collect(), revision: state.applied.0 }
}

fn summary(known: Known<'_>, lags: &Lags<'_>, verdict: Option<&Diagnosis>) -> v1::GroupSummary {
    let Known { state, id, group, heard } = known;
    let owned: usize = group.members.values().map(|member| member.owned.len()).sum();
    let paused = group.paused_count();
    let unwanted = group.idle_resource_count() + group.deleted_count();
    let concerns = || heard.members(id).filter_map(|status| status.concern);
    let times = heard.members(id).filter_map(|status| Some(status.handlers.as_ref()?.total()));
    v1::GroupSummary {
        group: id.to_string(),
        group_epoch: group.epoch.0,
        members: count(group.members.len()),
        partitions: count(group.partitions.len()),
        unowned: count(group.partitions.len() - owned - paused - unwanted),
        revoking: count(group.revoking().count()),
        settings: Some(group_settings_to_wire(&group.settings)),
        not_advancing: heard.stalled(id, group),
        lag: lags.sum(group.partitions.keys()),
        halted: group
            .halt
            .as_ref()
            .map_or_else(String::new, |halt| with_topic_names(state, id, &halt.what)),
        removed_in_ms: group.deadlines.end(&Deadline::Retention).map(|end| end.since(state.time)),
        paused: count(paused),
        fence: group.intents.get(&IntentId::Fence).map(|fence| v1::FenceInfo {
            actor: fence.actor.clone(),
            reason: fence.reason.clone(),
            missing: count(group.partitions.values().filter(|state| !group.is_shut(state)).count()),
        }),
        diagnosis: verdict.map(|found| found.to_wire(group)),
        health: health(verdict).into(),
        no_progress_ms: known.longest_wait_ms(),
        dead_letters: known.dead_letters(),
        stored_letters: known.stored_letters(),
        unfenced_attempts: known.unfenced_attempt_count(),
        keeps_skipped_records: known.keeps_skipped_records(),
        forgotten_owner_may_write: group.has_forgotten_owner,
        deferrals: known.deferrals(),
        handled_last_minute: known.handled_last_minute(),
        outbox: known.outbox(),
        deferred: known.deferred(),
        unserved_rows: known.unserved_rows(),
        handler_us: times.sum::<HandlerTime>().record_us(),
        failing_members: count(heard.members(id).filter(|status| status.is_failing).count()),
        slow_members: count(concerns().filter(|concern| *concern == Concern::Slow).count()),
    }
}

/// One group with its members and partitions.
pub(crate) fn describe_group(
    state: &State,
    id: &GroupId,
    group: &Group,
    heard: Heard<'_>,
) -> v1::DescribeGroupResponse {
    let (known, lags) = (Known { state, id, group, heard }, Lags::new(id, group, heard));
    let diagnoses = diagnose(known, group.partitions.iter());
    let partitions = group.partitions.iter().map(|(partition, found)| v1::PartitionInfo {
        lag: lags.of(*partition),
        ..describe_partition(known, *partition, found, diagnoses.get(partition))
    });
    v1::DescribeGroupResponse {
        partitions: partitions.collect(),
        ..overview(known, &lags, &diagnoses)
    }
}

/// A group without its partitions.
pub(super) fn sampled_overview(known: Known<'_>) -> v1::DescribeGroupResponse {
    let Known { id, group, heard, .. } = known;
    let lags = Lags::new(id, group, heard);
    if group.partitions.len() <= DIAGNOSED_MAX {
        return overview(known, &lags, &diagnose(known, group.partitions.iter()));
    }

    let mut sample = Vec::from_iter(group.partitions.iter().take(SAMPLE_SIZE));
    for report in group.members.keys().filter_map(|member| heard.report(id, member)) {
        let failing = report
            .held
            .iter()
            .filter(|held| !held.error.is_empty() || held.is_stalled(heard.stalled_after_ms));
        for Held { partition, .. } in failing.take(SAMPLE_SIZE) {
            sample.extend(group.partitions.get(partition).map(|found| (partition, found)));
        }
    }
    overview(known, &lags, &diagnose(known, sample.into_iter()))
}

fn diagnose<'a>(
    known: Known<'_>,
    partitions: impl Iterator<Item = (&'a Partition, &'a PartitionState)>,
) -> BTreeMap<Partition, Diagnosis> {
    partitions
        .filter_map(|(partition, found)| Some((*partition, known.of_partition(*partition, found)?)))
        .collect()
}

/// One partition, without its lag.
pub(super) fn describe_partition(
    known: Known<'_>,
    partition: Partition,
    found: &PartitionState,
    diagnosis: Option<&Diagnosis>,
) -> v1::PartitionInfo {
    let Known { state, id, group, heard } = known;
    let mut info = partition_info(id, group, partition, found, heard);
    info.offset_reset = found.offset_reset.as_deref().map(|reset| reset_info(state, id, reset));
    info.diagnosis = diagnosis.map(|one| one.to_wire(group));
    info.health = health(diagnosis).into();
    if diagnosis.is_some() {
        let held = known.held(partition, found);
        info.no_progress_ms = known.no_progress_ms(partition, found, held.as_ref());
    }

    if group.awaits_former_leases() && found.ownership.owner().is_none() {
        info.cause = format!("leases from before the restore may last; {}", info.cause);
    }
    if let Some(seen) = state.epoch_not_given(found) {
        info.cause = format!(
            "epoch above the counter: a sink has seen {seen}, this cluster has given none above e{}: `tenure \
                     raise-epoch-floor {} --reason TEXT`; {}",
            state.epoch_counter,
            seen.get(),
            info.cause
        );
    }

    // The end comes from a heartbeat, which can be older than the last offset commit.
    if found.runs() && diagnosis.is_none() {
        info.end_offset = info.end_offset.map(|end| end.max(info.committed.unwrap_or(0)));
    }
    info
}

/// Everything but the partitions.
fn overview(
    known: Known<'_>,
    lags: &Lags<'_>,
    diagnoses: &BTreeMap<Partition, Diagnosis>,
) -> v1::DescribeGroupResponse {
    let Known { state, id, group, heard } = known;
    let members: Vec<(v1::MemberInfo, Option<Diagnosis>)> = group
        .members
        .iter()
        .map(|(name, member)| {
            let of_owned = member.owned.iter().filter_map(|owned| diagnoses.get(owned)).min();
            let diagnosis =
                known.of_member(name, member).into_iter().chain(of_owned.cloned()).min();
            let lag = lags.sum(&member.owned);
            (v1::MemberInfo { lag, ..member_info(id, group, name, member, heard) }, diagnosis)
        })
        .collect();
    let gravest = diagnoses.values().min().cloned().into_iter().chain(known.verdict()).min();
    let topics = group.topics.iter().map(|(topic_id, topic)| {
        let first = PartitionIndex::new(0).map(|index| Partition { topic_id: *topic_id, index });
        let partitions = group.partitions.iter_from(first).map(|(partition, _)| partition);
        v1::TopicInfo {
            topic: topic.name.to_string(),
            topic_id: topic_id.to_string(),
            partition_count: topic.partition_count,
            deleted: topic.deleted_at.is_some(),
            lag: lags.sum(partitions.take_while(|partition| partition.topic_id == *topic_id)),
        }
    });
    let intents = group.intents.iter();
    let intents = intents.map(|(intent_id, intent)| v1::Intent {
        yields_to: group
            .yields_to(intent_id)
            .map_or_else(String::new, |to| with_topic_names(state, id, &to.to_string())),
        ..intent_info(state, group, intent_id, intent)
    });
    v1::DescribeGroupResponse {
        summary: Some(summary(known, lags, gravest.as_ref())),
        members: members
            .into_iter()
            .map(|(info, diagnosis)| v1::MemberInfo {
                diagnosis: diagnosis.map(|found| found.to_wire(group)),
                ..info
            })
            .collect(),
        partitions: Vec::new(),
        topics: topics.collect(),
        revision: state.applied.0,
        target_epoch: group.target_epoch.0,
        diagnosis: gravest.map(|found| found.to_wire(group)),
        intents: intents.collect(),
    }
}

fn intent_info(state: &State, group: &Group, id: &IntentId, intent: &Intent) -> v1::Intent {
    let mut info = v1::Intent {
        kind: id.kind().to_owned(),
        actor: if intent.is_automatic() { "tenure".to_owned() } else { intent.actor.clone() },
        reason: intent.reason.clone(),
        ends_in_ms: intent.until.map(|until| until.since(state.time)),
        most: intent.most.unwrap_or(0),
        never_matched: matches!(id, IntentId::Drain(of) if group.unmatched_drains.contains(of)),
        ..v1::Intent::default()
    };
    let mut name_partition = |partition: Partition| {
        let topic = group.topics.get(&partition.topic_id);
        info.topic = topic.map_or_else(String::new, |topic| topic.name.to_string());
        info.partition = Some(partition_to_wire(partition));
    };
    match id {
        IntentId::Pin(partition)
        | IntentId::Freeze(Scope::Partition(partition))
        | IntentId::Pause(Scope::Partition(partition)) => name_partition(*partition),
        IntentId::Freeze(Scope::Topic(topic)) | IntentId::Pause(Scope::Topic(topic)) => {
            info.topic = topic.to_string();
        }
        IntentId::Fence | IntentId::Freeze(Scope::Group) | IntentId::Pause(Scope::Group) => {}
        IntentId::Drain(members) | IntentId::Cordon(members) | IntentId::Cap(members) => {
            match members {
                Selector::Member(member) => info.member = member.to_string(),
                Selector::Instance(instance) => info.instance_id = instance.to_string(),
                Selector::Label { name, value } => info.label = Some(label((name, value))),
            }
        }
    }
    if let Some(to) = &intent.to {
        info.member = to.to_string();
    }
    info
}

fn member_info(
    id: &GroupId,
    group: &Group,
    name: &MemberId,
    member: &Member,
    heard: Heard<'_>,
) -> v1::MemberInfo {
    let status = heard.status(id, name);
    let rollout = status.and_then(|status| status.rollout.clone());
    v1::MemberInfo {
        member: name.to_string(),
        member_epoch: member.epoch.0,
        instance_id: member.instance.as_ref().map_or_else(String::new, ToString::to_string),
        topics: member.topics.iter().map(ToString::to_string).collect(),
        client: member.client.clone(),
        ttl_ms: member.ttl_ms,
        heartbeat_interval_ms: member.heartbeat_interval_ms,
        draining: member.draining,
        owned: count(member.owned.len()),
        joined_at_unix_ms: member.joined_at.0,
        lag: None,
        lease_remaining_ms: status.map(|status| status.lease_remaining_ms),
        returning_within_ms: member.absence.map(|absence| absence.returning_within_ms),
        awaited_by: status.map(|status| status.awaited_by.clone()),
        labels: Some(labels_to_wire(&member.labels)),
        diagnosis: None,
        records_per_second: status.and_then(|status| status.records_per_second),
        dead_letters: status.and_then(|status| status.work.as_ref()?.dead_letters.clone()),
        handler_us: status.and_then(|status| status.handlers.as_ref()?.total().record_us()),
        rollout: rollout
            .map(|one| v1::MemberRollout { halt: with_member_names(group, &one.halt), ..one }),
    }
}

fn partition_info(
    id: &GroupId,
    group: &Group,
    partition: Partition,
    found: &PartitionState,
    heard: Heard<'_>,
) -> v1::PartitionInfo {
    let (state, acquired) = match &found.ownership {
        Ownership::Free => (v1::OwnershipState::Free, false),
        Ownership::Held { acquired, .. } => (v1::OwnershipState::Held, *acquired),
        Ownership::Revoking { .. } => (v1::OwnershipState::Revoking, false),
    };
    let owner = found.ownership.owner();
    let report = owner.and_then(|owner| heard.report(id, owner));
    let held = report.and_then(|report| held_by(report, partition, found));
    let topic = group.topics.get(&partition.topic_id);
    let target = group.target.get(&partition);
    let text = |member: Option<&MemberId>| member.map_or_else(String::new, ToString::to_string);
    let (error, fault) = error(found, held.as_ref(), heard);
    let committed = heard::committed(found, held.as_ref());
    let unreachable = match is_sink_unreachable(group, partition, found) {
        true => "sink unreachable; ",
        false => "",
    };
    v1::PartitionInfo {
        partition: Some(partition_to_wire(partition)),
        topic: topic.map_or_else(String::new, |topic| topic.name.to_string()),
        state: state.into(),
        member: text(owner),
        epoch: found.epoch.map_or(0, tenure_model::Epoch::get),
        committed,
        finished_count: heard::finished_count(found, held.as_ref()),
        former_owner_may_write: found.former_owner.is_some(),
        committed_may_be_behind: committed.is_some()
            && found.committed.is_none()
            && !found.has_exact_home_offset(),
        target_member: text(target),
        acquired,
        since_unix_ms: found.changed_time.0,
        cause: unreachable.to_owned()
            + &match (topic.and_then(|topic| topic.frozen_by), kept_for(group, target)) {
                (Some(_), _) if group.is_deleted(partition) => {
                    format!("{}; the topic was deleted", cause(found, held.as_ref()))
                }
                (Some(later), _) => {
                    let before = cause(found, held.as_ref());
                    format!("{before}; the topic was recreated as {later}")
                }
                (None, Some(instance)) if owner.is_none() => {
                    format!("{}; kept for instance {instance}", cause(found, None))
                }
                (None, Some(_) | None) => match found.preparation.as_ref().filter(|one| !one.ready)
                {
                    Some(preparation) => {
                        let before = cause(found, held.as_ref());
                        format!("{before}; {} prepares for it", preparation.member)
                    }
                    None => cause(found, held.as_ref()),
                },
            },
        position: held
            .as_ref()
            .filter(|held| held.phase.should_advance() || held.phase == Phase::Draining)
            .map(|held| held.position),
        error: (owner.is_none() || report.is_some()).then_some(error),
        still_ms: held
            .as_ref()
            .filter(|held| held.phase.should_advance())
            .map(|held| held.still_ms),
        not_advancing: (owner.is_none() || report.is_some() || heard.is_new(found)).then(|| {
            acquired && held.as_ref().is_some_and(|held| held.is_stalled(heard.stalled_after_ms))
        }),
        end_offset: held
            .as_ref()
            .and_then(|held| held.end_offset)
            .or_else(|| Some(heard.statuses?.ends.get(id)?.get(&partition)?.end_offset)),
        lag: None,
        diagnosis: None,
        pinned: group.pin(partition).is_some(),
        paused: group.is_fenced() || group.paused_by(partition).is_some(),
        frozen: group.frozen_by(partition).is_some(),
        offset_reset: None,
        fenced: group.is_shut(found),
        replaced: topic.is_some_and(|topic| topic.frozen_by.is_some()),
        fault: fault.map(fault_to_wire),
        ..v1::PartitionInfo::default()
    }
}

fn reset_info(state: &State, id: &GroupId, reset: &OffsetReset) -> v1::OffsetReset {
    let v1::Operated { actor, reason, .. } = operated(
        state,
        Some(id),
        reset.asked.revision,
        &reset.request,
        OperatorAction::ResetOffsets,
    );
    v1::OffsetReset {
        request_id: reset.request.to_string(),
        to: Some(offset_target_to_wire(reset.to)),
        asked_revision: reset.asked.revision.0,
        asked_unix_ms: reset.asked.time.0,
        found: reset.stage.found().map(offset_move_to_wire),
        done: !reset.is_pending(),
        actor,
        reason,
        shift: reset.shift,
        kept: reset.is_kept,
        cleared_count: reset.cleared_count.unwrap_or(0),
    }
}

/// The static member whose return the partition waits for.
fn kept_for<'a>(group: &'a Group, target: Option<&MemberId>) -> Option<&'a InstanceId> {
    let member = group.members.get(target?)?;
    member.absence.and(member.instance.as_ref())
}

/// The current error of a partition, and its class.
fn error(found: &PartitionState, held: Option<&Held>, heard: Heard<'_>) -> (String, Option<Fault>) {
    if let Some(divergence) = &found.divergence {
        return ("the log was truncated".to_owned(), Some(Fault::LogDiverged(**divergence)));
    }
    if let Some(held) = held.filter(|held| !held.error.is_empty()) {
        return (held.error.clone(), heard::fault(found, held));
    }
    heard
        .failure(found, held)
        .map(|failure| (failure.error.clone(), failure.fault))
        .unwrap_or_default()
}

/// Why the partition is where it is, for people.
fn cause(found: &PartitionState, held: Option<&Held>) -> String {
    let freed = found.freed_by.map(freed_by);
    match &found.ownership {
        Ownership::Free => match (&found.failed_acquires, freed) {
            (Some(failed), Some(freed)) if failed.backing_off => {
                format!("{freed}; backs off after failure {}", failed.count)
            }
            (_, Some(freed)) => freed.to_owned(),
            (_, None) => "never owned".to_owned(),
        },
        Ownership::Held { acquired: false, .. } => match held {
            Some(held) => format!("acquiring: {} for {} ms", held.phase.as_str(), held.phase_ms),
            None => "acquiring".to_owned(),
        },
        Ownership::Held { acquired: true, .. } => match freed {
            Some(freed) => format!("granted after: {freed}"),
            None => "first grant".to_owned(),
        },
        Ownership::Revoking { .. } => match held {
            Some(held) => format!("revoked; {} for {} ms", held.phase.as_str(), held.phase_ms),
            None => "revoked".to_owned(),
        },
    }
}

const fn freed_by(cause: FreeCause) -> &'static str {
    match cause {
        FreeCause::Released(ReleaseReason::Revoked) => "released when asked",
        FreeCause::Released(ReleaseReason::Shutdown) => "owner shut down",
        FreeCause::Released(ReleaseReason::LeaseLost) => "owner stopped: its lease ran out",
        FreeCause::Released(ReleaseReason::Fenced) => "owner was fenced",
        FreeCause::Released(ReleaseReason::AcquireFailed) => "owner could not acquire it",
        FreeCause::Released(ReleaseReason::HandlerFailed) => "owner's handler failed",
        FreeCause::Released(ReleaseReason::Registered) => "registered for a fence",
        FreeCause::Expired => "owner's lease expired",
        FreeCause::Left => "owner left",
        FreeCause::DrainDeadline => "drain deadline passed",
        FreeCause::AcquireDeadline => "acquire deadline passed",
        FreeCause::Evicted => "owner was evicted",
    }
}
