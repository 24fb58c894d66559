//! The positions and lags of a group at one moment.

use std::collections::BTreeMap;

use tenure_core::state::{Group, PartitionState};
use tenure_model::{Epoch, GroupId, MemberId, Partition};
use tenure_proto::v1;

use super::heard::{Heard, committed, committed_progress, is_reading};
use super::lag::{Lags, has_records};
use crate::leader::member_status::{Held, Hindrance, MemberStatus};
use crate::leader::waits::{Evidence, NO_PROGRESS_MS_MIN, STILL_REPORTED_MS, Sample};

pub(crate) struct GroupProgress {
    pub(crate) lag: Option<v1::Lag>,
    /// The members that have sent a heartbeat.
    pub(crate) members: Vec<MemberProgress>,
    pub(crate) partitions: Vec<Sample>,
}

pub(crate) struct MemberProgress {
    pub(crate) member: MemberId,
    pub(crate) heartbeat_interval_ms: u64,
    /// Ordered by epoch.
    pub(crate) grants: Vec<GrantProgress>,
}

#[derive(Clone, Copy)]
pub(crate) struct GrantProgress {
    pub(crate) partition: Partition,
    pub(crate) epoch: Epoch,
    /// See [`Held::progress`].
    pub(crate) position: u64,
    /// 0 while [`Held::only_waits`], because that is no backlog.
    pub(crate) lag: Option<u64>,
}

pub(crate) fn of_group(id: &GroupId, group: &Group, heard: Heard<'_>) -> GroupProgress {
    let lags = Lags::new(id, group, heard);
    let progress = |held: &Held| GrantProgress {
        partition: held.partition,
        epoch: held.epoch,
        position: held.progress(),
        lag: lags.of(held.partition).map(|lag| if held.only_waits() { 0 } else { lag.records }),
    };

    let (mut members, mut reported) = (Vec::new(), BTreeMap::new());
    for (name, member) in &group.members {
        let Some(report) = heard.report(id, name) else { continue };
        if member.silent_until.is_none() {
            reported.extend(report.held.iter().map(|held| ((held.partition, held.epoch), held)));
        }

        let mut grants: Vec<_> = being_read(group, report).map(progress).collect();
        grants.sort_unstable_by_key(|grant| grant.epoch);

        let heartbeat_interval_ms = member.heartbeat_interval_ms;
        members.push(MemberProgress { member: name.clone(), heartbeat_interval_ms, grants });
    }

    let mut partitions = Vec::new();
    for (&partition, found) in &group.partitions {
        let grant = found.ownership.owner().and(found.epoch).map(|epoch| (partition, epoch));
        let held = grant.and_then(|grant| reported.get(&grant)).copied();
        let evidence = evidence(group, partition, found, held, lags.of(partition));
        partitions.push(Sample { partition, committed: committed_progress(found, held), evidence });
    }
    GroupProgress { lag: lags.sum(group.partitions.keys()), members, partitions }
}

/// What is known at this moment about the progress of a partition.
pub(super) fn evidence(
    group: &Group,
    partition: Partition,
    found: &PartitionState,
    held: Option<&Held>,
    lag: Option<v1::Lag>,
) -> Evidence {
    let pause = group.paused_by(partition).and_then(|pause| group.intents.get(&pause));
    let is_stopped = group.is_fenced() || pause.is_some_and(|pause| !pause.is_automatic());
    if is_stopped || !has_records(group, partition) {
        return Evidence::NothingWaits;
    }

    let for_ms = held.map_or(0, |held| held.still_ms);
    // Without a committed offset, the lag omits the records that a stuck handler holds.
    let is_exact = held.is_none() || for_ms < STILL_REPORTED_MS || committed(found, held).is_some();
    if is_exact && lag.is_some_and(|lag| lag.records == 0) {
        return Evidence::NothingWaits;
    }

    // Its turn is minutes away behind many calls of 10 s, each of which ends with a commit.
    let is_queued = held.is_some_and(|held| held.waits_for_turn() && held.fault.is_none());
    if is_queued && found.failed_acquires.is_none() && for_ms < NO_PROGRESS_MS_MIN {
        return Evidence::NothingWaits;
    }

    let is_unhindered = |held: &Held| {
        held.fault.is_none()
            && !matches!(held.hindrance.as_deref(), Some(Hindrance::Unavailable { .. }))
    };
    if found.runs() && for_ms < STILL_REPORTED_MS && held.is_some_and(is_unhindered) {
        Evidence::Active
    } else {
        Evidence::Missing { for_ms }
    }
}

/// The grants in a heartbeat that are current and have a position.
pub(super) fn being_read<'a>(
    group: &'a Group,
    report: &'a MemberStatus,
) -> impl Iterator<Item = &'a Held> {
    report.held.iter().filter(move |held| {
        let found = group.partitions.get(&held.partition);
        is_reading(held.phase)
            && found.is_some_and(|found| {
                found.epoch == Some(held.epoch) && found.ownership.owner().is_some()
            })
    })
}
