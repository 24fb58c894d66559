//! The positions and lags of a group at one moment.

use tenure_core::state::Group;
use tenure_model::{Epoch, GroupId, MemberId, Partition};
use tenure_proto::v1;

use super::heard::{Heard, is_reading};
use super::lag::Lags;
use crate::leader::member_status::{Held, MemberStatus};

pub(crate) struct GroupProgress {
    pub(crate) lag: Option<v1::Lag>,
    /// The members that have sent a heartbeat.
    pub(crate) members: Vec<MemberProgress>,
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
    pub(crate) lag: Option<u64>,
}

pub(crate) fn of_group(id: &GroupId, group: &Group, heard: Heard<'_>) -> GroupProgress {
    let lags = Lags::new(id, group, heard);
    let progress = |held: &Held| GrantProgress {
        partition: held.partition,
        epoch: held.epoch,
        position: held.progress(),
        lag: lags.of(held.partition).map(|lag| lag.records),
    };

    let mut members = Vec::new();
    for (name, member) in &group.members {
        let Some(report) = heard.report(id, name) else { continue };
        let mut grants: Vec<_> = being_read(group, report).map(progress).collect();
        grants.sort_unstable_by_key(|grant| grant.epoch);

        let heartbeat_interval_ms = member.heartbeat_interval_ms;
        members.push(MemberProgress { member: name.clone(), heartbeat_interval_ms, grants });
    }
    GroupProgress { lag: lags.sum(group.partitions.keys()), members }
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
