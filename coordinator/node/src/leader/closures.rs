//! Continuing members whose connection was closed by the peer. Soft state of one term.
//!
//! A closed connection means a dead process, or a proxy that restarts and closes all connections. So the lease ends early only
//! if the group has a *witness*: a member whose session is open and did not break at the same time. Otherwise the lease keeps
//! its length until a witness joins. No member could have taken the partitions anyway.

use std::collections::BTreeMap;

use tenure_core::State;
use tenure_core::command::MemberRef;
use tenure_model::{ClusterSettings, ClusterTime, GroupId};

use super::sessions::Sessions;

/// A member that reconnected later than this before a closure may have suffered the same fault.
const SAME_FAULT_MS: u64 = 1_000;

#[derive(Clone, Debug, Default)]
pub(super) struct Closures {
    /// When the connection was closed, for members whose lease still has its length.
    closed: BTreeMap<MemberRef, ClusterTime>,
    /// When members last replaced a session.
    reconnected: BTreeMap<MemberRef, ClusterTime>,
}

/// When a closure is first judged: late enough to have seen the others that a proxy causes, and early enough to log the silence
/// within the grace period.
fn judged_at(closed_at: ClusterTime, settings: &ClusterSettings) -> ClusterTime {
    closed_at.after(settings.fence_grace_ms / 2)
}

impl Closures {
    pub(super) fn closed(&mut self, member: &MemberRef, now: ClusterTime) {
        self.closed.insert(member.clone(), now);
    }

    pub(super) fn reconnected(&mut self, member: &MemberRef, now: ClusterTime) {
        self.closed.remove(member);
        self.reconnected.insert(member.clone(), now);
    }

    pub(super) fn forget(&mut self, member: &MemberRef) {
        self.closed.remove(member);
        self.reconnected.remove(member);
    }

    /// When the next closure after `now` is to be judged.
    pub(super) fn next_due(
        &self,
        settings: &ClusterSettings,
        now: ClusterTime,
    ) -> Option<ClusterTime> {
        self.closed.values().map(|at| judged_at(*at, settings)).filter(|at| now < *at).min()
    }

    /// Removes the members that are taken for dead, and returns each with the start of its grace period.
    pub(super) fn take_dead(
        &mut self,
        sessions: &Sessions,
        state: &State,
        now: ClusterTime,
    ) -> Vec<(MemberRef, ClusterTime)> {
        let mut witnesses = BTreeMap::new();
        let mut dead = Vec::new();
        for (member, &closed_at) in &self.closed {
            if now < judged_at(closed_at, &state.settings) {
                continue;
            }

            let since = witnesses
                .entry(&member.group)
                .or_insert_with(|| self.witness_since(&member.group, sessions, state));
            if since.is_some_and(|since| since <= closed_at) {
                dead.push((member.clone(), closed_at));
            }
        }

        for (member, _) in &dead {
            self.closed.remove(member);
        }
        dead
    }

    /// The earliest closure for which the group has a witness.
    fn witness_since(
        &self,
        group: &GroupId,
        sessions: &Sessions,
        state: &State,
    ) -> Option<ClusterTime> {
        let members = state.group(group).ok()?.members.iter().map(|(name, record)| MemberRef {
            group: group.clone(),
            member: name.clone(),
            member_epoch: record.epoch,
        });

        let connected = members.filter(|member| sessions.id(member).is_some());
        let since = connected.map(|member| match self.reconnected.get(&member) {
            Some(at) => at.after(SAME_FAULT_MS),
            None => ClusterTime::default(),
        });
        since.min()
    }
}
