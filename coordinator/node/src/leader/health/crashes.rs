//! Evidence of a crash loop.
//!
//! A member dies *early* if its stream ends without a leave within one TTL of its first grant. A group is in a *crash loop*
//! once a member that joined after an early death dies early too. Each restart is a new member, so all newcomers are suspect.

use std::collections::VecDeque;

use tenure_model::{ClusterTime, MemberId};

use crate::leader::concern::{PROBATION_DOUBLINGS, probation_ms};

/// Consecutive early deaths that make a crash loop.
const LOOP_DEATHS: usize = 2;

/// How much later than the join of its successor the end of a stream may be noticed.
const CLOSE_DELAY_MS: u64 = 1_000;

/// A member that joined during this term.
#[derive(Clone, Copy, Debug)]
pub(super) struct Newcomer {
    pub(super) joined_at: ClusterTime,
    pub(super) ttl_ms: u64,
    pub(super) first_grant_at: Option<ClusterTime>,
}

impl Newcomer {
    /// Whether it may be the restart after `death`. A quick restart can join before the old stream is seen to end, but gets
    /// its first grant later.
    fn follows(self, death: &Death) -> bool {
        death.at <= self.first_grant_at.unwrap_or(death.at)
            && death.at <= self.joined_at.after(CLOSE_DELAY_MS)
    }

    fn has_survived(self, now: ClusterTime) -> bool {
        self.first_grant_at.is_some_and(|at| now.since(at) >= self.ttl_ms)
    }
}

#[derive(Clone, Debug)]
struct Death {
    member: MemberId,
    at: ClusterTime,
    ttl_ms: u64,
}

/// The consecutive early deaths in a group, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct Deaths(VecDeque<Death>);

impl Deaths {
    pub(super) fn add(&mut self, member: &MemberId, newcomer: Newcomer, now: ClusterTime) {
        if now > self.probation_end(2) {
            self.0.clear();
        }

        let is_early = newcomer.first_grant_at.is_some() && !newcomer.has_survived(now);
        let is_consecutive = self.0.back().is_none_or(|last| newcomer.follows(last));
        if is_early && is_consecutive {
            self.0.push_back(Death { member: member.clone(), at: now, ttl_ms: newcomer.ttl_ms });
        }
        if self.0.len() > LOOP_DEATHS + PROBATION_DOUBLINGS {
            self.0.pop_front();
        }
    }

    /// The member has reconnected or rejoined.
    pub(super) fn withdraw(&mut self, member: &MemberId) {
        self.0.retain(|death| death.member != *member);
    }

    pub(super) fn is_looping(&self, now: ClusterTime) -> bool {
        self.0.len() >= LOOP_DEATHS && now < self.probation_end(1)
    }

    pub(super) fn has_crashed(&self, member: &MemberId, now: ClusterTime) -> bool {
        self.is_looping(now) && self.0.iter().any(|death| death.member == *member)
    }

    /// The end of a newcomer's probation, if it has one.
    pub(super) fn probation(&self, newcomer: Newcomer, now: ClusterTime) -> Option<ClusterTime> {
        let is_suspect = self.is_looping(now)
            && newcomer.follows(&self.0[LOOP_DEATHS - 1])
            && !newcomer.has_survived(now);
        is_suspect.then(|| self.probation_end(1))
    }

    /// The end of the probation that follows the last death, if it lasted `factor` times as long.
    fn probation_end(&self, factor: u64) -> ClusterTime {
        let Some(last) = self.0.back() else { return ClusterTime::default() };
        last.at.after(probation_ms(last.ttl_ms, self.0.len().saturating_sub(LOOP_DEATHS)) * factor)
    }
}
