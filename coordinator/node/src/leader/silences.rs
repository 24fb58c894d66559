//! Continuing members that have asked to be replaced before their lease expires. Soft state of one term.
//!
//! Silence may also mean that this node or the whole network has stalled. So the lease ends early only if the group has a
//! *witness*: another member that is heard now, and whose heartbeats have all been on time for a TTL. A member that has not
//! reached this leader yet keeps its lease.

use std::collections::{BTreeMap, BTreeSet};

use tenure_core::State;
use tenure_core::command::MemberRef;
use tenure_core::state::Member;
use tenure_model::limits::HEARTBEATS_PER_SILENCE;
use tenure_model::{ClusterTime, GroupId};

use super::sessions::Sessions;

/// The time between the verdict and the end of the lease, in which the silence is logged and a heartbeat still counts.
const NOTICE_MS: u64 = 500;

/// A heartbeat that is later than this shows a stall.
const LATE_MS: u64 = 1_000;

/// The heartbeats of one member.
#[derive(Clone, Copy, Debug, Default)]
struct Pulse {
    heard: ClusterTime,
    /// When the last late heartbeat arrived.
    stalled: Option<ClusterTime>,
    /// Whether it has a line in [`Silences::checks`].
    is_watched: bool,
}

/// See the module.
#[derive(Clone, Debug, Default)]
pub(super) struct Silences {
    pulses: BTreeMap<MemberRef, Pulse>,
    checks: BTreeSet<(ClusterTime, MemberRef)>,
}

impl Silences {
    pub(super) fn heard(&mut self, named: &MemberRef, state: &State, at: ClusterTime) {
        let Ok((_, record)) = state.member(&named.group, &named.member) else { return };
        if !self.pulses.contains_key(named) {
            self.pulses.insert(named.clone(), Pulse { heard: at, ..Pulse::default() });
        }
        let Some(pulse) = self.pulses.get_mut(named) else { return };

        if at.since(pulse.heard) > interval_ms(record) + LATE_MS {
            pulse.stalled = Some(at);
        }
        pulse.heard = pulse.heard.max(at);

        if let Some(due) = pulse.judged_at(record).filter(|_| !pulse.is_watched) {
            pulse.is_watched = true;
            self.checks.insert((due, named.clone()));
        }
    }

    pub(super) fn forget(&mut self, named: &MemberRef) {
        self.pulses.remove(named);
    }

    pub(super) fn next_due(&self) -> Option<ClusterTime> {
        self.checks.first().map(|(at, _)| *at)
    }

    /// Returns the members that have been silent for too long, each with the new end of its lease.
    pub(super) fn take_silent(
        &mut self,
        sessions: &Sessions,
        state: &State,
        now: ClusterTime,
    ) -> Vec<(MemberRef, ClusterTime)> {
        let mut witnesses = BTreeMap::new();
        let mut silent = Vec::new();

        while self.next_due().is_some_and(|at| at <= now)
            && let Some((_, named)) = self.checks.pop_first()
        {
            let record = state.member(&named.group, &named.member).ok().map(|(_, record)| record);
            let due = record.and_then(|record| self.pulses.get(&named)?.judged_at(record));
            // The place of a static member is kept while its process restarts.
            let may_restart = record.is_some_and(|record| record.instance.is_some())
                && sessions.id(&named).is_none();

            let next = match due.filter(|_| !may_restart) {
                None => None,
                Some(due) if now < due => Some(due),
                Some(_) => {
                    let has_witness = *witnesses
                        .entry(named.group.clone())
                        .or_insert_with(|| self.has_witness(&named.group, sessions, state, now));
                    if has_witness {
                        silent.push((named.clone(), now.after(NOTICE_MS)));
                    }
                    (!has_witness).then(|| now.after(NOTICE_MS))
                }
            };

            if let Some(next) = next {
                self.checks.insert((next, named));
            } else if let Some(pulse) = self.pulses.get_mut(&named) {
                pulse.is_watched = false;
            }
        }
        silent
    }

    fn has_witness(
        &self,
        group: &GroupId,
        sessions: &Sessions,
        state: &State,
        now: ClusterTime,
    ) -> bool {
        let mut members = state.group(group).into_iter().flat_map(|found| &found.members);
        members.any(|(name, record)| {
            let named = MemberRef {
                group: group.clone(),
                member: name.clone(),
                member_epoch: record.epoch,
            };
            !record.draining
                && sessions.id(&named).is_some()
                && self.pulses.get(&named).is_some_and(|pulse| pulse.is_steady(record, now))
        })
    }
}

impl Pulse {
    fn judged_at(&self, record: &Member) -> Option<ClusterTime> {
        Some(self.heard.after(record.silence_max_ms?.saturating_sub(NOTICE_MS)))
    }

    fn is_steady(&self, record: &Member, now: ClusterTime) -> bool {
        now.since(self.heard) < NOTICE_MS + LATE_MS
            && self.stalled.is_none_or(|at| now.since(at) >= record.ttl_ms)
    }
}

fn interval_ms(record: &Member) -> u64 {
    let asked = record.silence_max_ms.map(|max_ms| max_ms / u64::from(HEARTBEATS_PER_SILENCE));
    asked.unwrap_or(u64::MAX).min(record.heartbeat_interval_ms)
}
