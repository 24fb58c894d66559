//! Members that run one call at a time, and the partitions that wait behind a suspect call.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::state::Group;
use tenure_model::{ClusterTime, Partition};

use super::calls::SuspectCalls;
use super::evidence::Evidence;
use crate::leader::concern::{Concern, Judgement};
use crate::leader::member_status::MemberStatus;

/// How long after a suspect call a member is no reason to move waiting partitions.
const RECOVERY_MS: u64 = 30_000;

#[derive(Clone, Debug, Default)]
pub(super) struct Turn {
    /// The member runs one call at a time, and that call is suspect.
    pub(super) is_blocked: bool,
    /// The partitions that wait behind that call, and can move without it.
    waiting: BTreeSet<Partition>,
    /// The last heartbeat with a suspect call.
    suspect_at: Option<ClusterTime>,
}

impl Turn {
    /// Applies a heartbeat with the suspect `calls`.
    pub(super) fn update(
        &mut self,
        status: &MemberStatus,
        calls: &SuspectCalls,
        group: &Group,
        now: ClusterTime,
    ) {
        self.is_blocked = status.takes_turns() && !calls.is_empty();
        self.waiting.clear();
        if !calls.is_empty() {
            self.suspect_at = Some(now);
        }
        if !self.is_blocked {
            return;
        }

        // A unit moves as a whole, so it would have no owner until the call ends.
        let staying = BTreeSet::from_iter(calls.keys().flat_map(|at| group.units().unit(*at)));
        let waiting = status.held.iter().filter(|held| held.waits_for_turn());
        self.waiting.extend(waiting.map(|held| held.partition).filter(|at| !staying.contains(at)));
    }

    fn has_recovered(&self, now: ClusterTime) -> bool {
        self.suspect_at.is_none_or(|at| now.since(at) >= RECOVERY_MS)
    }
}

impl Evidence {
    /// Adds the members whose turn is blocked, and the partitions that should leave them.
    pub(super) fn judge_turns(&self, judgement: &mut Judgement, group: &Group, now: ClusterTime) {
        let mut blocked = BTreeMap::new();
        for (name, member) in self.members.iter().filter(|(_, member)| member.turn.is_blocked) {
            // A record that hangs everywhere is no evidence against its owner, but further partitions would wait too.
            judgement.concerns.entry(name.clone()).or_insert(Concern::Suspect);
            blocked.extend(member.turn.waiting.iter().map(|at| (*at, name.clone())));
        }

        // In a slow outage, each member looks healthy in the first seconds of every call.
        let has_refuge = self.members.iter().any(|(name, member)| {
            !judgement.concerns.contains_key(name)
                && member.turn.has_recovered(now)
                && group.takes_part(name)
        });
        // Without a loan, a member that declares no event types could skip a record that only the owner selects.
        if has_refuge && group.protects_types() {
            judgement.blocked = blocked;
        }
    }
}
