//! Members that would stall the partitions they are given. Plans prefer the others.
//!
//! This is soft state: it affects only the choice of an owner, and a new Raft leader learns it again.
//!
//! A member dies *early* if its stream ends without a leave within one TTL of its first grant. A group is in a *crash loop*
//! once a member that joined after an early death dies early too. Each restart is a new member, so all newcomers are suspect.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use tenure_core::command::MemberRef;
use tenure_core::event::OperatorAction;
use tenure_core::fault::Fault;
use tenure_core::state::{Group, PartitionState};
use tenure_core::{Event, State};
use tenure_model::{ClusterTime, GroupId, LoadUnit, MemberId};

use super::cut_off::{Access, CutOff};

/// Consecutive early deaths that make a crash loop.
const LOOP_DEATHS: usize = 2;

/// The first probation, in TTLs. A member that crashes at its first batch looks healthy while it owns nothing, and each
/// trial can stall partitions for a TTL, so trials must be rare.
const PROBATION_TTLS: u64 = 12;

/// How often further deaths double the probation.
const PROBATION_DOUBLINGS: usize = 3;

/// How much later than the join of its successor the end of a stream may be noticed.
const CLOSE_DELAY_MS: u64 = 1_000;

/// The interval between two checks for groups that need a new plan.
const CHECK_INTERVAL_MS: u64 = 250;

/// Why plans prefer other members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Concern {
    /// It joined during a crash loop.
    Probation { until: ClusterTime },
    /// It cannot use its source or a sink.
    Unavailable,
    /// It has been unable to reach its source for a while, so it gives up the partitions that it has.
    CutOff,
    /// It closed its connection.
    Disconnected,
    /// It died in a crash loop. A successor with its instance ID must not inherit its partitions.
    Crashed,
}

/// The members of one group about which there is a concern.
pub type Concerns = BTreeMap<MemberId, Concern>;

/// A member that joined during this term.
#[derive(Clone, Copy, Debug)]
struct Newcomer {
    joined_at: ClusterTime,
    ttl_ms: u64,
    first_grant_at: Option<ClusterTime>,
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

#[derive(Clone, Debug, Default)]
struct GroupHealth {
    newcomers: BTreeMap<MemberId, Newcomer>,
    /// Consecutive early deaths, oldest first. A member that reconnects or rejoins is removed.
    deaths: VecDeque<Death>,
    disconnected: BTreeSet<MemberId>,
    /// Members whose last heartbeat reported an outage.
    failing: BTreeSet<MemberId>,
    cut_off: CutOff,
    /// Members that released a partition because of an outage, and until when that counts.
    released: BTreeMap<MemberId, ClusterTime>,
    /// The concerns of the last plan.
    planned: Concerns,
    is_planning: bool,
    /// The target may reflect other concerns than `planned`.
    is_stale: bool,
}

impl GroupHealth {
    /// The end of the probation that follows the last death, if it lasted `factor` times as long.
    fn probation_end(&self, factor: u64) -> ClusterTime {
        let Some(last) = self.deaths.back() else { return ClusterTime::default() };
        let doublings = self.deaths.len().saturating_sub(LOOP_DEATHS);
        last.at.after((last.ttl_ms * PROBATION_TTLS * factor) << doublings)
    }

    fn note_death(&mut self, member: &MemberId, now: ClusterTime) {
        let Some(&newcomer) = self.newcomers.get(member) else { return };
        if now > self.probation_end(2) {
            self.deaths.clear();
        }

        let is_early = newcomer.first_grant_at.is_some() && !newcomer.has_survived(now);
        let is_consecutive = self.deaths.back().is_none_or(|last| newcomer.follows(last));
        if is_early && is_consecutive {
            self.deaths.push_back(Death {
                member: member.clone(),
                at: now,
                ttl_ms: newcomer.ttl_ms,
            });
        }
        if self.deaths.len() > LOOP_DEATHS + PROBATION_DOUBLINGS {
            self.deaths.pop_front();
        }
    }

    /// The most serious concern about each member.
    fn concerns(&self, now: ClusterTime) -> Concerns {
        let until = self.probation_end(1);
        let is_looping = self.deaths.len() >= LOOP_DEATHS && now < until;
        let mut concerns = Concerns::new();

        if is_looping {
            for (member, newcomer) in &self.newcomers {
                if newcomer.follows(&self.deaths[LOOP_DEATHS - 1]) && !newcomer.has_survived(now) {
                    concerns.insert(member.clone(), Concern::Probation { until });
                }
            }
        }
        for member in self.failing.iter().chain(self.released.keys()) {
            concerns.insert(member.clone(), Concern::Unavailable);
        }
        for member in self.cut_off.members(now) {
            concerns.insert(member.clone(), Concern::CutOff);
        }
        for member in &self.disconnected {
            concerns.insert(member.clone(), Concern::Disconnected);
        }
        for Death { member, .. } in &self.deaths {
            if is_looping && self.newcomers.contains_key(member) {
                concerns.insert(member.clone(), Concern::Crashed);
            }
        }
        concerns
    }

    fn needs_plan(&self, group: &Group, now: ClusterTime) -> bool {
        if self.is_planning || group.target_epoch < group.epoch || group.halt.is_some() {
            return false;
        }

        let concerns = self.concerns(now);
        let has_changed =
            self.planned.iter().any(|(member, planned)| concerns.get(member) != Some(planned));
        let mut new = concerns.iter().filter(|(member, _)| !self.planned.contains_key(*member));
        self.is_stale
            || has_changed
            || new.any(|(member, concern)| affects_target(group, member, *concern))
    }
}

/// See the module.
#[derive(Clone, Debug)]
pub(super) struct Health {
    groups: BTreeMap<GroupId, GroupHealth>,
    check_at: ClusterTime,
    /// When to balance the groups in which an earlier leader may have avoided members.
    review_at: Option<ClusterTime>,
}

impl Health {
    pub(super) fn new(state: &State) -> Self {
        // By then every member has sent a heartbeat to this leader.
        let review_at = (!state.groups.is_empty()).then(|| state.time.after(state.settings.ttl_ms));
        Self { groups: BTreeMap::new(), check_at: state.time, review_at }
    }

    fn group(&mut self, id: &GroupId) -> &mut GroupHealth {
        self.groups.entry(id.clone()).or_default()
    }

    /// Takes over an event that was applied.
    #[allow(
        clippy::wildcard_enum_match_arm,
        reason = "other events say nothing about a member's health"
    )]
    pub(super) fn follow(&mut self, event: &Event, state: &State, now: ClusterTime) {
        match event {
            Event::MemberJoined(joined) if !joined.runs_at_once => {
                let newcomer =
                    Newcomer { joined_at: now, ttl_ms: joined.ttl_ms, first_grant_at: None };
                self.group(&joined.group).newcomers.insert(joined.member.clone(), newcomer);
            }
            Event::PartitionGranted { group, member, partition, .. } => {
                if let Some(newcomer) = self.group(group).newcomers.get_mut(member)
                    && newcomer.first_grant_at.is_none()
                    && state.resource_name(group, *partition).is_none()
                {
                    newcomer.first_grant_at = Some(now);
                }
            }
            Event::PartitionBackedOff { group, member, failure, .. }
                if failure.fault.is_some_and(Fault::is_outage) =>
            {
                if let Ok((_, record)) = state.member(group, member) {
                    self.group(group).released.insert(member.clone(), now.after(record.ttl_ms));
                }
            }
            Event::MemberLeft { group, member, .. }
            | Event::MemberExpired { group, member }
            | Event::MemberAbsent { group, member, .. } => self.forget(group, member),
            Event::LossWithdrawn { group, member, .. } => {
                self.group(group).deaths.retain(|death| death.member != *member);
            }
            Event::OperatorActed {
                group: Some(group), action: OperatorAction::Rebalance, ..
            } => {
                let health = self.group(group);
                health.deaths.clear();
                health.planned.retain(|_, concern| !matches!(concern, Concern::Probation { .. }));
            }
            _ => {}
        }
    }

    pub(super) fn opened(&mut self, MemberRef { group, member, .. }: &MemberRef) {
        let health = self.group(group);
        health.disconnected.remove(member);
        health.deaths.retain(|death| death.member != *member);
    }

    /// Notes that a stream ended without a leave.
    pub(super) fn closed(&mut self, named: &MemberRef, by_peer: bool, now: ClusterTime) {
        let health = self.group(&named.group);
        health.note_death(&named.member, now);
        if by_peer {
            health.disconnected.insert(named.member.clone());
        }

        // A static member's successor inherits its partitions unless the plan comes first.
        if health.deaths.len() >= LOOP_DEATHS {
            self.check_at = now;
        }
    }

    /// Notes whether a member's heartbeat reports an outage.
    pub(super) fn reported(
        &mut self,
        named: &MemberRef,
        has_outage: bool,
        access: Access,
        now: ClusterTime,
    ) {
        if has_outage || access.check_fails {
            self.group(&named.group).failing.insert(named.member.clone());
        } else if let Some(health) = self.groups.get_mut(&named.group) {
            health.failing.remove(&named.member);
        }

        if let Some(health) = self.groups.get_mut(&named.group) {
            health.cut_off.reported(&named.member, access, now);
        }
    }

    pub(super) fn forget(&mut self, group: &GroupId, member: &MemberId) {
        let Some(health) = self.groups.get_mut(group) else { return };
        health.newcomers.remove(member);
        health.disconnected.remove(member);
        health.failing.remove(member);
        health.cut_off.forget(member);
        health.released.remove(member);
        health.planned.remove(member);
    }

    pub(super) fn concerns(&self, group: &GroupId, now: ClusterTime) -> Concerns {
        self.groups.get(group).map(|health| health.concerns(now)).unwrap_or_default()
    }

    /// Returns the groups whose target does not reflect the present concerns.
    pub(super) fn groups_to_plan(&mut self, state: &State, now: ClusterTime) -> Vec<GroupId> {
        if now < self.check_at {
            return Vec::new();
        }
        self.check_at = now.after(CHECK_INTERVAL_MS);

        if self.review_at.take_if(|at| *at <= now).is_some() {
            for (id, _) in state.groups.iter().filter(|(_, group)| is_unbalanced(group)) {
                self.group(id).is_stale = true;
            }
        }

        self.groups.retain(|id, _| state.groups.contains_key(id));
        let mut due = Vec::new();
        for (id, health) in &mut self.groups {
            health.released.retain(|_, until| now < *until);
            if health.needs_plan(&state.groups[id], now) {
                due.push(id.clone());
            }
        }
        due
    }

    pub(super) fn plan_started(&mut self, group: &GroupId, concerns: &Concerns) {
        let health = self.group(group);
        health.planned.clone_from(concerns);
        (health.is_planning, health.is_stale) = (true, false);
    }

    pub(super) fn plan_ended(&mut self, group: &GroupId, should_retry: bool) {
        let health = self.group(group);
        health.is_stale |= std::mem::take(&mut health.is_planning) && should_retry;
    }
}

/// Whether a new concern about a member can change the target.
fn affects_target(group: &Group, member: &MemberId, concern: Concern) -> bool {
    let mut owned = group.members.get(member).into_iter().flat_map(|member| &member.owned);
    group.derived.waiting.contains_key(member)
        || match concern {
            Concern::Crashed | Concern::CutOff => true,
            Concern::Unavailable => owned
                .any(|owned| group.partitions.get(owned).is_some_and(PartitionState::is_acquiring)),
            Concern::Probation { .. } | Concern::Disconnected => false,
        }
}

/// Whether partition counts differ by more than one, and not because of an operator's move or measured loads.
fn is_unbalanced(group: &Group) -> bool {
    let counts = group.members.keys().map(|member| group.planned_count(member));
    let spread = counts.clone().max().unwrap_or(0) - counts.min().unwrap_or(0);
    spread > 1 && group.pins().next().is_none() && group.settings.load.unit == LoadUnit::Count
}
