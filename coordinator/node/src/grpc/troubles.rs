//! What this node has met by itself, for the diagnosis: joins that it refused, and a disk that is nearly full.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use tenure_model::{ErrorCode, GroupId, MemberId, Tick};
use tenure_proto::{error_of_status, v1};
use tonic::Status;

use super::Services;
use crate::clock::millis;
use crate::leader::member_status::{RefusedJoin, Statuses};
use crate::raft::Room;

/// How long a refused join is told of. A process that is started again and again is refused more often.
const TOLD: Duration = Duration::from_secs(120);

/// Whoever is refused by these joins again at once, as somebody else.
const OF_MEMBERSHIP: [ErrorCode; 4] = [
    ErrorCode::MemberGone,
    ErrorCode::MemberTaken,
    ErrorCode::StaleMember,
    ErrorCode::UnknownMember,
];

/// Groups that refused joins are kept of.
const GROUPS_MAX: usize = 1_000;

/// The last join that was refused for good, by group.
#[derive(Debug, Default)]
pub(super) struct RefusedJoins(Mutex<BTreeMap<GroupId, (MemberId, String, Tick)>>);

impl RefusedJoins {
    fn note(&self, group: GroupId, member: MemberId, error: String, now: Tick) {
        let mut refused = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        refused.retain(|_, (_, _, at)| now.since(*at) < TOLD);
        if refused.len() < GROUPS_MAX {
            refused.insert(group, (member, error, now));
        }
    }

    /// The member was let in after all.
    fn forget(&self, group: &GroupId, member: &MemberId) {
        let mut refused = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if refused.get(group).is_some_and(|(known, ..)| known == member) {
            refused.remove(group);
        }
    }

    fn recent(&self, now: Tick) -> BTreeMap<GroupId, RefusedJoin> {
        let refused = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let recent = refused.iter().filter_map(|(group, (member, error, at))| {
            let ago = now.since(*at);
            let ago_ms = millis(ago);
            let join = RefusedJoin { member: member.clone(), error: error.clone(), ago_ms };
            (ago < TOLD).then(|| (group.clone(), join))
        });
        recent.collect()
    }
}

impl Services {
    /// Notes that a process was not let into its group, unless it may just try again.
    pub(super) fn note_refused_join(&self, join: &v1::Join, status: &Status) {
        let error = error_of_status(status);
        let is_final = ErrorCode::parse(&error.code)
            .is_some_and(|code| !code.is_retryable() && !OF_MEMBERSHIP.contains(&code));
        if let (true, Ok(group), Ok(member)) = (is_final, join.group.parse(), join.member.parse()) {
            let error = format!("{}: {}", error.code, error.message);
            self.0.refused_joins.note(group, member, error, self.0.clock.now());
        }
    }

    /// Notes that a member was let into its group.
    pub(super) fn note_joined(&self, group: &GroupId, member: &MemberId) {
        self.0.refused_joins.forget(group, member);
    }

    /// What this node knows besides the state, if it leads.
    pub(super) async fn statuses(&self, group: Option<GroupId>) -> Option<Statuses> {
        let mut heard = self.0.driver.statuses(group.clone()).await?;
        self.0.activity.series.lock().add_to(&mut heard, group.as_ref());
        Some(Statuses {
            steady_ms: self.steady_ms(),
            refused_joins: self.0.refused_joins.recent(self.0.clock.now()),
            stored_letters: self.0.attachments.counts(self.0.clock.now()),
            is_disk_full: self.0.raft.space().room() != Room::Enough,
            ..heard
        })
    }
}
