//! The judgement of members: crash loops, outages, failing handlers and slowness. It performs no I/O.
//!
//! Heartbeats, connections and applied events are the [`evidence`], from which each member has at most one [`Concern`].
//! Plans follow the concerns. Where only another member can show who is at fault, [`trials`] obtains its opinion.
//! Rejections and deferrals get there as [`samples`].
//! The [`gate`] compares members, and [`verdicts`] draws the consequences for them and for a rollout.
//!
//! The evidence is soft state, which a new Raft leader collects again. Running trials and verdicts are replicated.

mod calls;
mod crashes;
mod event_types;
mod evidence;
mod failures;
mod gate;
mod pace;
mod samples;
mod score;
mod stalls;
mod topics;
mod trials;
mod turn;
mod verdicts;

use std::collections::BTreeMap;

use tenure_core::command::MemberRef;
use tenure_core::event::OperatorAction;
use tenure_core::fault::Fault;
use tenure_core::opinion::Finding;
use tenure_core::rollout::Override;
use tenure_core::state::{Group, PartitionState};
use tenure_core::{Event, State};
use tenure_model::{ClusterTime, GroupId, LoadUnit, MemberId};
use tenure_proto::v1;

use self::crashes::Newcomer;
use self::evidence::{Evidence, MemberEvidence};
use self::score::rounded;
use self::trials::Judge;
use super::concern::{Concern, Judgement, Loses};
use super::member_status::MemberStatus;

/// The interval between two checks for groups that need a new plan, and between two for findings.
const CHECK_INTERVAL_MS: u64 = 250;

/// Findings after which a command takes no further member.
const FINDINGS_AT_ONCE: usize = 256;

#[derive(Clone, Debug, Default)]
struct GroupHealth {
    evidence: Evidence,
    /// What the last plan knew.
    planned: Judgement,
    is_planning: bool,
    /// The target may reflect another judgement than `planned`.
    is_stale: bool,
}

impl GroupHealth {
    fn needs_plan(&self, group: &Group, now: ClusterTime) -> bool {
        if self.is_planning || group.target_epoch < group.epoch || group.halt.is_some() {
            return false;
        }

        let Judgement { concerns, failing, needs, blocked, .. } =
            self.evidence.judgement(group, now);
        let planned = &self.planned.concerns;
        let has_changed = planned.iter().any(|(member, then)| concerns.get(member) != Some(then));
        let mut new = concerns.iter().filter(|(member, _)| !planned.contains_key(*member));
        self.is_stale
            || has_changed
            || self.planned.needs != needs
            || blocked.iter().any(|(at, owner)| self.planned.blocked.get(at) != Some(owner))
            || !self.planned.failing.is_subset(&failing)
            || new.any(|(member, concern)| affects_target(group, member, *concern))
    }
}

/// See the module.
#[derive(Clone, Debug)]
pub(super) struct Health {
    groups: BTreeMap<GroupId, GroupHealth>,
    check_at: ClusterTime,
    judge_at: ClusterTime,
    /// When to balance the groups in which an earlier leader may have avoided members.
    review_at: Option<ClusterTime>,
}

impl Health {
    pub(super) fn new(state: &State) -> Self {
        // By then every member has sent a heartbeat to this leader.
        let review_at = (!state.groups.is_empty()).then(|| state.time.after(state.settings.ttl_ms));
        Self { groups: BTreeMap::new(), check_at: state.time, judge_at: state.time, review_at }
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
                self.group(&joined.group).evidence.member(&joined.member).newcomer = Some(newcomer);
            }
            Event::PartitionGranted { group, member, partition, .. } => {
                if let Some(newcomer) = &mut self.group(group).evidence.member(member).newcomer
                    && newcomer.first_grant_at.is_none()
                    && state.resource_name(group, *partition).is_none()
                {
                    newcomer.first_grant_at = Some(now);
                }
            }
            Event::PartitionBackedOff { group, member, partition, failure, .. }
                if failure.fault.is_some_and(Fault::is_outage) =>
            {
                if let Ok((_, record)) = state.member(group, member) {
                    let member = self.group(group).evidence.member(member);
                    member.released_until = now.after(record.ttl_ms);
                    member.note_fault(*partition, failure.fault);
                }
            }
            Event::MemberJudged { group, member, finding } => {
                if let Ok((found, _)) = state.member(group, member) {
                    self.group(group).evidence.found(member, found, finding, now);
                }
            }
            Event::RolloutOverridden { group, decision: Override::AcceptRelease } => {
                self.group(group).evidence.pardon_members();
            }
            Event::MemberLeft { group, member, .. }
            | Event::MemberExpired { group, member }
            | Event::MemberAbsent { group, member, .. } => self.forget(group, member),
            Event::LossWithdrawn { group, member, .. } => {
                self.group(group).evidence.deaths.withdraw(member);
            }
            Event::OperatorActed {
                group: Some(group), action: OperatorAction::Rebalance, ..
            } => {
                let health = self.group(group);
                health.evidence.pardon();
                health.planned.concerns.retain(|_, concern| !concern.ends_with_rebalance());
            }
            _ => {}
        }
    }

    pub(super) fn opened(&mut self, MemberRef { group, member, .. }: &MemberRef) {
        let evidence = &mut self.group(group).evidence;
        evidence.member(member).is_disconnected = false;
        evidence.deaths.withdraw(member);
    }

    /// Notes that a stream ended without a leave.
    pub(super) fn closed(&mut self, named: &MemberRef, by_peer: bool, now: ClusterTime) {
        let evidence = &mut self.group(&named.group).evidence;
        let member = evidence.member(&named.member);
        member.is_disconnected |= by_peer;
        if let Some(newcomer) = member.newcomer {
            evidence.deaths.add(&named.member, newcomer, now);
        }

        // A static member's successor inherits its partitions unless the plan comes first.
        if evidence.deaths.is_looping(now) {
            self.check_at = now;
        }
    }

    /// Applies a member's heartbeat, which `status` contains.
    pub(super) fn reported(
        &mut self,
        MemberRef { group, member, .. }: &MemberRef,
        status: &MemberStatus,
        state: &State,
        now: ClusterTime,
    ) {
        let Ok(found) = state.group(group) else { return };
        self.group(group).evidence.reported(member, status, found, !state.has_opinions_off, now);
    }

    pub(super) fn forget(&mut self, group: &GroupId, member: &MemberId) {
        let Some(health) = self.groups.get_mut(group) else { return };
        health.evidence.members.remove(member);
        health.evidence.types.forget(member);
        health.planned.concerns.remove(member);
    }

    pub(super) fn judgement(&self, id: &GroupId, state: &State, now: ClusterTime) -> Judgement {
        let found = self.groups.get(id).zip(state.groups.get(id));
        found.map(|(health, group)| health.evidence.judgement(group, now)).unwrap_or_default()
    }

    /// A response that has only what a member must know about rollouts.
    pub(super) fn response(
        &self,
        MemberRef { group: id, member: name, .. }: &MemberRef,
        state: &State,
        now: ClusterTime,
    ) -> Option<v1::HeartbeatAnswer> {
        let group = state.group(id).ok()?;
        let evidence = &self.groups.get(id)?.evidence;
        let halt = || evidence.halt((id, name), state, now).unwrap_or_default();
        let sampled = evidence.members.get(name).and_then(|member| member.sampled);

        Some(v1::HeartbeatAnswer {
            is_failing: evidence.is_failing(name, group, now),
            event_types: evidence.types.to_wire(name, group, now),
            rollout_halt: group.members.get(name)?.selection_id.map(|_| halt()),
            sampled_epoch: sampled.map(|epoch| epoch.get()),
            ..v1::HeartbeatAnswer::default()
        })
    }

    /// Adds what diagnoses need to the statuses of a group's members.
    pub(super) fn explain(
        &self,
        id: &GroupId,
        statuses: &mut BTreeMap<MemberId, MemberStatus>,
        state: &State,
        now: ClusterTime,
    ) {
        let Some(health) = self.groups.get(id) else { return };
        let Ok(group) = state.group(id) else { return };
        let evidence = &health.evidence;
        let judge = Judge::new(evidence, group, now);

        for (name, status) in statuses {
            if let Some(member) = evidence.members.get(name) {
                status.concern = evidence.concern(name, group, now);
                status.opinions = judge.opinions(name, member);
                status.slowness = member.pace.slowness;
                status.last_error.clone_from(&member.last_error);
                status.backlog = status.backlog.or_else(|| member.pace.slow_backlog(&status.held));
            }
            status.is_failing = evidence.is_failing(name, group, now);
            status.rollout = rollout_of(evidence, (id, name), status, state, now);
        }
    }

    /// Returns the findings to propose. They are returned again until the state has them.
    pub(super) fn findings(
        &mut self,
        state: &State,
        now: ClusterTime,
    ) -> Vec<(GroupId, MemberId, Finding)> {
        let mut due = Vec::new();
        if now < self.judge_at {
            return due;
        }
        self.judge_at = now.after(CHECK_INTERVAL_MS);

        for (id, group) in state.groups.iter().filter(|(_, group)| group.halt.is_none()) {
            let evidence = &mut self.group(id).evidence;
            evidence.refresh(group, now);

            let mut judge = Judge::new(evidence, group, now);
            for (name, record) in group.members.iter().filter(|(_, one)| one.standing.is_some()) {
                let mut findings = match state.has_opinions_off {
                    true => trials::withdraw(record),
                    false => judge.findings(name, record),
                };
                let is_hung = evidence.members.get(name).is_some_and(|member| member.is_hung);
                let delays_moves = || !group.drains_to_cut(name, &state.settings, now).is_empty();
                if is_hung && delays_moves() {
                    findings.push(Finding::Hung);
                }

                due.extend(findings.into_iter().map(|each| (id.clone(), name.clone(), each)));
                if due.len() >= FINDINGS_AT_ONCE {
                    return due;
                }
            }
        }
        due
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
        for (id, health) in &self.groups {
            if health.needs_plan(&state.groups[id], now) {
                due.push(id.clone());
            }
        }
        due
    }

    pub(super) fn plan_started(&mut self, group: &GroupId, judgement: &Judgement) {
        let health = self.group(group);
        health.planned.clone_from(judgement);
        health.is_planning = true;
        health.is_stale = false;
    }

    pub(super) fn plan_ended(&mut self, group: &GroupId, should_retry: bool) {
        let health = self.group(group);
        health.is_stale |= std::mem::take(&mut health.is_planning) && should_retry;
    }
}

/// What operators see of a member's part in a rollout.
fn rollout_of(
    evidence: &Evidence,
    (id, name): (&GroupId, &MemberId),
    status: &MemberStatus,
    state: &State,
    now: ClusterTime,
) -> Option<v1::MemberRollout> {
    let (_, record) = state.member(id, name).ok()?;
    let unknown = MemberEvidence::default();
    let member = evidence.members.get(name).unwrap_or(&unknown);
    let is_judged = record.standing.is_some() && !state.has_opinions_off;

    is_judged.then(|| v1::MemberRollout {
        is_new: record.is_new(),
        is_failing: status.is_failing,
        is_suspect: evidence.is_suspect(record, member, now) || member.topic_problem.is_some(),
        halt: evidence.halt((id, name), state, now).unwrap_or_default(),
        records: rounded(member.score.failures.records),
        failures: rounded(member.score.failures.stuck),
        setbacks: rounded(member.score.setbacks),
        has_enough_records: member.score.has_enough_records(),
        last_error: status.last_trouble().to_owned(),
    })
}

/// Whether a new concern about a member can change the target.
fn affects_target(group: &Group, member: &MemberId, concern: Concern) -> bool {
    let mut owned = group.members.get(member).into_iter().flat_map(|member| &member.owned);
    group.derived.waiting.contains_key(member)
        || match concern.effect().1 {
            Loses::All | Loses::Lent => true,
            Loses::Unacquired => owned
                .any(|owned| group.partitions.get(owned).is_some_and(PartitionState::is_acquiring)),
            Loses::Nothing => false,
        }
}

/// Whether partition counts differ by more than one, and not because of an operator's move or measured loads.
fn is_unbalanced(group: &Group) -> bool {
    let counts = group.members.keys().map(|member| group.planned_count(member));
    let spread = counts.clone().max().unwrap_or(0) - counts.min().unwrap_or(0);
    spread > 1 && group.pins().next().is_none() && group.settings.load.unit == LoadUnit::Count
}
