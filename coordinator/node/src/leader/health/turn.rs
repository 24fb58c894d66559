//! Members that run one call at a time, and the partitions that wait behind a suspect call.

use std::collections::BTreeSet;

use tenure_core::state::Group;
use tenure_model::{ClusterTime, Partition};

use super::calls::SuspectCalls;
use super::evidence::Evidence;
use crate::leader::concern::{Concern, Judgement};
use crate::leader::member_status::MemberStatus;

/// How long a slow call counts against a member that could take waiting partitions.
const RECOVERY_MS: u64 = 30_000;

/// The call that blocks them must have run this many times as long as that one.
const REFUGE_FACTOR: u64 = 3;

#[derive(Clone, Debug, Default)]
pub(super) struct Turn {
    /// The member runs one call at a time, and that call is suspect.
    pub(super) is_blocked: bool,
    /// The partitions that wait behind that call, and can move without it.
    waiting: BTreeSet<Partition>,
    /// The duration of the suspect call.
    blocked_ms: u64,
    /// The durations of recent calls, suspect or not, and when they were reported. A longer call replaces earlier ones.
    recent: Vec<(u64, ClusterTime)>,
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
        self.blocked_ms = calls.values().map(|call| call.running_ms).max().unwrap_or(0);

        let slow_calls = status.work.iter().flat_map(|work| &work.slow_calls);
        let running_ms = slow_calls.map(|call| call.running_ms).fold(self.blocked_ms, u64::max);

        // Calls of 21 s and 15 s follow each other. When the first no longer counts, the second still must.
        self.recent.retain(|(ms, at)| *ms > running_ms && now.since(*at) < RECOVERY_MS);
        self.recent.push((running_ms, now));
        if !self.is_blocked {
            return;
        }

        // A unit moves as a whole, so it would have no owner until the call ends.
        let staying = BTreeSet::from_iter(calls.keys().flat_map(|at| group.units().unit(*at)));
        let waiting = status.held.iter().filter(|held| held.waits_for_turn());
        self.waiting.extend(waiting.map(|held| held.partition).filter(|at| !staying.contains(at)));
    }

    fn slowest_ms(&self, now: ClusterTime) -> u64 {
        let longest = self.recent.iter().find(|(_, at)| now.since(*at) < RECOVERY_MS);
        longest.map_or(0, |(ms, _)| *ms)
    }
}

impl Evidence {
    /// Adds the members whose turn is blocked, and the partitions that should leave them.
    pub(super) fn judge_turns(&self, judgement: &mut Judgement, group: &Group, now: ClusterTime) {
        let blocked = || self.members.iter().filter(|(_, member)| member.turn.is_blocked);
        for (name, _) in blocked() {
            // A record that hangs everywhere is no evidence against its owner, but further partitions would wait too.
            judgement.concerns.entry(name.clone()).or_insert(Concern::Suspect);
        }

        // Without a loan, a member that declares no event types could skip a record that only the owner selects.
        if !group.protects_types() {
            return;
        }

        // In a slow outage, each member looks healthy in the first seconds of every call.
        let is_healthy = |name| !judgement.concerns.contains_key(name) && group.takes_part(name);
        let healthy = self.members.iter().filter(|(name, _)| is_healthy(name));
        let Some(refuge_ms) = healthy.map(|(_, member)| member.turn.slowest_ms(now)).min() else {
            return;
        };

        for (name, member) in blocked() {
            if member.turn.blocked_ms >= REFUGE_FACTOR * refuge_ms {
                judgement.blocked.extend(member.turn.waiting.iter().map(|at| (*at, name.clone())));
            }
        }
    }
}
