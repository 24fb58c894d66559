//! The work of the raft leader during one term: leases, sessions, plans, and what it proposes for them.
//!
//! A machine without IO and without a clock: [`Leader::handle`] takes what was received and gives back what is to be done,
//! [`Leader::next_wake`] says when it wants to be called at the latest. The driver carries both. Whatever the machine
//! wants to happen is a command in the log; one that was lost is proposed again until its outcome is applied or the term
//! ends.
//!
//! The rules about order are kept here. The machine follows the state to its newest entry before it looks at anything else
//! that was received, and it takes in everything received before it finds anybody silent or due. What it proposes has to
//! enter the log in that order.

mod answers;
mod assignment;
mod avoidance;
pub mod breaks;
pub mod clock;
mod closures;
pub mod concern;
mod explanation;
mod follow;
pub mod handler_times;
mod health;
pub mod leases;
mod loads;
pub mod member_status;
pub mod messages;
pub mod meters;
mod observations;
pub mod planner_input;
pub mod proposals;
pub mod reasons;
pub mod rebalance_delay;
pub mod reported_ends;
mod rollout_plan;
pub mod sessions;
mod silences;
pub mod static_members;
mod unreported;
pub mod waits;
pub mod window;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tenure_core::command::MemberRef;
use tenure_core::{Command, Rejection, Reply, State};
use tenure_model::{
    ClusterTime, Epoch, ErrorCode, GroupId, Index, MemberId, Partition, Takeover, Term, Tick,
};

use self::breaks::Breaks;
use self::clock::LeaderClock;
use self::closures::Closures;
use self::health::Health;
use self::leases::{Answer, LeaseId, Leases, Notice};
use self::member_status::{MemberStatus, Statuses, Vanished};
use self::messages::{Input, Outcome, Output};
use self::meters::GroupLoads;
use self::observations::Observations;
use self::proposals::{CARRY_ON_MS, Due, Foundation, Pending, Proposal, ProposalKind};
use self::rebalance_delay::RebalanceDelay;
use self::reported_ends::ReportedEnds;
use self::sessions::{Heartbeat, Named, Session, SessionId, Sessions, Waiting, WaitingSessions};
use self::silences::Silences;
use self::static_members::{Claim, Place, StaticMembers};
use self::unreported::UnreportedGrants;

/// Pause between two looks for what is due: whatever is received and applied in between is looked at together.
const LOOK_PAUSE: Duration = Duration::from_millis(20);

/// What the raft leader keeps in memory during one term. Built from the state, dropped with the leadership.
#[derive(Clone, Debug)]
pub struct Leader {
    pub term: Term,
    /// Where clients reach this node.
    node_address: String,
    foundation: Foundation,
    clock: LeaderClock,
    /// Cluster time of the last call.
    time: ClusterTime,
    /// Index up to which the state is taken over.
    followed: Index,
    /// Members whose record or assignment changed since.
    touched: BTreeSet<(GroupId, MemberId)>,
    /// Those of them that left by themselves.
    left: BTreeSet<(GroupId, MemberId)>,
    /// Groups that have lost an owner since.
    bereft: BTreeSet<GroupId>,
    /// Groups to plan without the rebalance delay.
    urgent: BTreeSet<GroupId>,
    /// Which groups need a plan may have changed.
    has_new_plans: bool,
    leases: Leases,
    sessions: Sessions,
    statuses: BTreeMap<MemberRef, MemberStatus>,
    /// Received, not yet part of a confirmation under way.
    waiting: WaitingSessions,
    /// Part of the confirmation under way.
    confirming: Option<WaitingSessions>,
    /// Confirmed, but an entry decides first.
    parked: WaitingSessions,
    static_members: StaticMembers,
    closures: Closures,
    breaks: Breaks,
    silences: Silences,
    unreported: UnreportedGrants,
    rebalance_delay: RebalanceDelay,
    loads: GroupLoads,
    ends: ReportedEnds,
    health: Health,
    observations: Observations,
    pending: Pending,
    /// When to look next for what is due.
    look_at: Tick,
    /// Something was taken in since the last look.
    wants_look: bool,
    /// Epochs that sinks named, not compared with the counter yet.
    seen_epochs: Vec<(GroupId, Partition, Epoch)>,
    /// The highest epoch above the counter that was said in the log.
    reported_epoch: Option<Epoch>,
    has_reported_exhausted: bool,
}

impl Leader {
    /// Begins a term, right after its first entry was applied to `state`.
    pub fn new(
        term: Term,
        state: &State,
        node_address: String,
        foundation: Foundation,
        now: Tick,
    ) -> Self {
        let mut leader = Self {
            term,
            node_address,
            foundation,
            clock: LeaderClock::begin(state.time, now),
            time: state.time,
            followed: Index::default(),
            touched: BTreeSet::new(),
            left: BTreeSet::new(),
            bereft: BTreeSet::new(),
            urgent: BTreeSet::new(),
            has_new_plans: false,
            leases: Leases::default(),
            sessions: Sessions::default(),
            statuses: BTreeMap::new(),
            waiting: WaitingSessions::default(),
            confirming: None,
            parked: WaitingSessions::default(),
            static_members: StaticMembers::default(),
            closures: Closures::default(),
            breaks: Breaks::default(),
            silences: Silences::default(),
            unreported: UnreportedGrants::default(),
            rebalance_delay: RebalanceDelay::default(),
            loads: GroupLoads::default(),
            ends: ReportedEnds::default(),
            health: Health::new(state),
            observations: Observations::default(),
            pending: Pending::default(),
            look_at: now,
            wants_look: true,
            seen_epochs: Vec::new(),
            reported_epoch: None,
            has_reported_exhausted: false,
        };
        leader.rebuild(state);
        leader
    }

    /// Takes in everything that was received so far, at `now`, and does what is due after that.
    ///
    /// Applied entries come first in `received`; where some are missing, the machine looks at the whole state again.
    pub fn handle(&mut self, received: Vec<Input>, state: &State, now: Tick) -> Vec<Output> {
        let mut out = Vec::new();
        self.time = self.clock.advance(state.time, now);
        for input in received {
            // What the log says is taken over before everything else.
            if !matches!(input, Input::Applied { .. } | Input::Restored) {
                self.catch_up(state, &mut out);
            }
            self.take(input, state, now, &mut out);
        }
        self.catch_up(state, &mut out);
        self.look_for_due(state, now, &mut out);
        out
    }

    /// When the machine wants to be called at the latest, with nothing received.
    pub fn next_wake(&self, state: &State) -> Tick {
        let due = [
            Some(state.time.after(CARRY_ON_MS)),
            state.first_deadline(),
            self.leases.next_check(),
            self.rebalance_delay.next_due(&state.settings),
            self.unreported.next_due(),
            self.closures.next_due(&state.settings, self.time),
            self.silences.next_due(),
        ];
        let first = due.into_iter().flatten().min().unwrap_or_default();
        let wakes = [
            Some(self.clock.tick_of(first)),
            self.pending.next_retry(),
            self.wants_look.then_some(self.look_at),
        ];
        wakes.into_iter().flatten().min().unwrap_or_default().max(self.look_at)
    }

    /// Cluster time as of the last call, for the entries that this node proposes.
    pub const fn time(&self) -> ClusterTime {
        self.time
    }

    /// Whether a confirmation of leadership is wanted, and none is under way.
    pub fn wants_confirmation(&self) -> bool {
        self.confirming.is_none() && !self.waiting.is_empty()
    }

    /// What is known of the members of `group`, or of all groups.
    pub fn statuses(&self, group: Option<&GroupId>, state: &State) -> Statuses {
        let vanished = self
            .leases
            .pause()
            .map(|(count, until)| Vanished { count, remaining_ms: until.since(self.time) });
        let refused = self.rebalance_delay.refused_targets();
        let ends = self.ends.known(group, self.time);
        let held_up = self.loads.groups.iter().filter(|(_, load)| load.is_held_up);
        let held_up = held_up.map(|(id, _)| id.clone()).collect();
        let mut statuses = Statuses { vanished, refused, ends, held_up, ..Statuses::default() };
        let is_meant = |named: &&MemberRef| group.is_none_or(|group| *group == named.group);
        for named in self.leases.members().filter(is_meant) {
            let lease = self.leases.id(named);
            let status = MemberStatus {
                lease_remaining_ms: lease.map_or(0, |id| self.leases.remaining_ms(id, self.time)),
                awaited_by: self
                    .static_members
                    .awaited_by(named, self.time)
                    .unwrap_or_default()
                    .to_owned(),
                breaks: self.breaks.counts(named, self.time),
                ..self.statuses.get(named).cloned().unwrap_or_default()
            };
            let members = statuses.members.entry(named.group.clone()).or_default();
            members.insert(named.member.clone(), status);
        }
        for (id, members) in &mut statuses.members {
            self.health.explain(id, members, state, self.time);
            for (member, rate) in self.rates(id, state) {
                members.entry(member).and_modify(|status| status.records_per_second = Some(rate));
            }
        }
        statuses
    }

    fn take(&mut self, input: Input, state: &State, now: Tick, out: &mut Vec<Output>) {
        match input {
            Input::Applied { index, outcomes } => self.follow(index, &outcomes, state),
            Input::Restored => self.followed = Index::default(),
            Input::SessionOpened { session, member, receipt, heartbeat } => {
                let has_joined = heartbeat.is_none();
                if has_joined && self.statuses.contains_key(&member) {
                    self.breaks.reconnected(&member, self.time);
                }
                self.open(session, member, receipt, state, out);
                if let Some(heartbeat) = heartbeat {
                    self.heartbeat(heartbeat, state, out);
                }
                if has_joined && let Some(join) = self.waiting.remove(session) {
                    let mut joined = WaitingSessions::default();
                    joined.add(session, join);
                    self.answer(joined, state, out);
                }
            }
            Input::SessionClosed { session, by_peer } => self.close(session, by_peer, state),
            Input::Heartbeat(heartbeat) => self.heartbeat(heartbeat, state, out),
            Input::PlaceClaimed(claim) => {
                out.push(Output::PlaceAnswered(self.claim(&claim, state)))
            }
            Input::EndsReported { group, ends } => self.ends.hear(&group, ends, state, self.time),
            Input::ConfirmationAllowed => {
                if self.wants_confirmation() {
                    self.confirming = Some(std::mem::take(&mut self.waiting));
                    out.push(Output::ConfirmLeadership);
                }
            }
            Input::LeadershipConfirmed { succeeded } => {
                let confirmed = self.confirming.take().unwrap_or_default();
                if succeeded {
                    self.answer(confirmed, state, out);
                } else {
                    for (session, waiting) in confirmed {
                        self.waiting.add(session, waiting);
                    }
                }
            }
            Input::ProposalEnded { kind, members, outcome } => {
                self.proposal_ended(kind, &members, outcome, state, now, out);
            }
            Input::PlanEnded { group, outcome } => self.plan_ended(&group, outcome),
        }
    }

    fn plan_ended(&mut self, group: &GroupId, outcome: Outcome) {
        self.health
            .plan_ended(group, matches!(outcome, None | Some(Err(Rejection::StaleTarget { .. }))));
        match outcome {
            Some(Ok(_)) => self.rebalance_delay.installed(group),
            Some(Err(Rejection::StaleTarget { .. })) => self.rebalance_delay.refused(group),
            Some(Err(rejection)) => {
                tracing::warn!(%group, %rejection, "target was refused, the group is planned again");
                self.rebalance_delay.wrong(group, rejection.to_string(), self.time);
            }
            None => self.rebalance_delay.lost(group, self.time),
        }
    }

    fn open(
        &mut self,
        id: SessionId,
        member: MemberRef,
        receipt: Tick,
        state: &State,
        out: &mut Vec<Output>,
    ) {
        let Some(lease) = self.leases.id(&member) else {
            out.push(ended(id, &member));
            return;
        };
        let heard = self.clock.at_receipt(receipt);
        self.leases.renew(lease, heard);
        self.silences.heard(&member, state, heard);
        if let Some(earlier) = self.sessions.id(&member) {
            self.end_session(earlier);
            out.push(Output::LetGo { session: earlier });
        }
        self.static_members.reopened(&member);
        self.health.opened(&member);
        if self.statuses.contains_key(&member) {
            self.closures.reconnected(&member, self.time);
        } else {
            self.statuses.insert(member.clone(), MemberStatus::default());
        }
        self.sessions.insert(id, Session::new(member, lease));
        self.waiting.add(id, Waiting { is_join: true, heartbeat: None, heard });
    }

    /// Nobody is answered down this session any more.
    fn end_session(&mut self, id: SessionId) -> Option<Session> {
        self.waiting.remove(id);
        self.parked.remove(id);
        self.sessions.remove(id)
    }

    /// The stream of a session is gone. Where its peer closed the connection, the process may be dead; where the resource
    /// refuses a stale owner by itself, the lease ends after a short grace then.
    fn close(&mut self, id: SessionId, by_peer: bool, state: &State) {
        let Some(Session { member, lease, .. }) = self.end_session(id) else { return };
        let Ok((group, record)) = state.member(&member.group, &member.member) else { return };
        self.health.closed(&member, by_peer, self.time);
        let has_fence_takeover = group.settings.takeover == Takeover::Fence;
        if !by_peer || !(has_fence_takeover || record.continues) {
            return;
        }
        self.static_members.closed(&member, self.time);
        if record.instance.is_some() {
            return;
        }
        if has_fence_takeover {
            let grace_ms = self.breaks.grace_ms(&member, &state.settings, self.time);
            self.shorten(&member, lease, self.time.after(grace_ms), state);
        } else {
            self.closures.closed(&member, self.time);
        }
    }

    /// Ends the leases of continuing members early if their connection was closed, or if they are silent.
    fn shorten_leases(&mut self, state: &State) {
        let mut ends = self.closures.take_dead(&self.sessions, state, self.time);
        for (member, end) in &mut ends {
            *end = end.after(self.breaks.grace_ms(member, &state.settings, self.time));
        }
        ends.extend(self.silences.take_silent(&self.sessions, state, self.time));

        for (member, until) in ends {
            if let Some(lease) = self.leases.id(&member) {
                self.shorten(&member, lease, until, state);
            }
        }
    }

    fn shorten(&mut self, member: &MemberRef, lease: LeaseId, until: ClusterTime, state: &State) {
        if self.static_members.may_shorten(&state.settings, self.time) {
            self.leases.shorten(lease, until);
        } else {
            tracing::warn!(
                group = %member.group, member = %member.member,
                "too many members were lost at once, the lease keeps its length"
            );
        }
    }

    /// Renews the lease; the answer waits for a confirmation.
    fn heartbeat(&mut self, heartbeat: Heartbeat, state: &State, out: &mut Vec<Output>) {
        let Heartbeat {
            session: id,
            receipt,
            sequence,
            report,
            takes_as_held,
            setup_error,
            checkpoints,
            work,
            handlers,
            types_revision,
        } = heartbeat;
        let Some(session) = self.sessions.get(id) else { return };
        let heard = self.clock.at_receipt(receipt);
        if self.leases.renew(session.lease, heard) == Answer::Gone {
            let member = session.member.clone();
            self.end_membership(&member, false, out);
            return;
        }
        self.silences.heard(&session.member, state, heard);
        self.static_members.heard(&session.member);
        let Some(status) = self.statuses.get_mut(&session.member) else { return };
        let named = session.read(report, takes_as_held, status);
        if named != Named::Outdated {
            status.report_stalled(&session.member, state);
        }

        status.setup_error = setup_error;
        status.work = work;
        status.types_revision = types_revision;
        status.handlers = handlers.or(status.handlers.take());
        self.health.reported(&session.member, status, state, self.time);
        self.observations.add(&session.member, &status.held, checkpoints, state);

        let waiting = Waiting { is_join: false, heartbeat: Some((sequence, named)), heard };
        self.waiting.add(id, waiting);
    }

    /// Forgets a member. Its session hears of it, unless the member left by itself.
    fn end_membership(&mut self, member: &MemberRef, has_left: bool, out: &mut Vec<Output>) {
        self.leases.remove(member);
        self.static_members.forget(member);
        self.closures.forget(member);
        self.silences.forget(member);
        self.unreported.forget(member);
        self.health.forget(&member.group, &member.member);
        if let Some(status) = self.statuses.remove(member) {
            self.observations.add_lost(member, &status.held);
        }
        if let Some(session) = self.sessions.id(member) {
            self.end_session(session);
            out.push(if has_left { Output::LetGo { session } } else { ended(session, member) });
        }
    }

    fn claim(&mut self, claim: &Claim, state: &State) -> Place {
        let old = &claim.old;
        let Some(lease) = self.leases.id(old) else { return Place::Waits { remaining_ms: 0 } };
        let is_alive = self.static_members.ask(claim, self.time);
        let has_session = self.sessions.id(old).is_some();
        if is_alive && has_session {
            self.static_members.turn_away(old);
            return Place::Taken;
        }
        if let Some(closed_at) = self.static_members.closed_at(old)
            && !has_session
        {
            self.leases.shorten(lease, closed_at.after(state.settings.fence_grace_ms));
        }
        let end = self.leases.end(lease).unwrap_or_default();
        Place::Waits { remaining_ms: end.since(self.time) }
    }

    /// Proposes what is due, once everything received was taken in.
    fn look_for_due(&mut self, state: &State, now: Tick, out: &mut Vec<Output>) {
        if now < self.look_at {
            self.wants_look = true;
            return;
        }
        self.wants_look = false;
        self.look_at = now.after(LOOK_PAUSE);
        self.shorten_leases(state);
        match self.leases.check(self.time, &state.settings) {
            None => {}
            Some(Notice::ExpiryPaused { vanished_count, member_count }) => tracing::warn!(
                vanished_count,
                member_count,
                "too many members vanished at once, expiry pauses"
            ),
            Some(Notice::ExpiryResumed) => tracing::warn!("expiry resumes after the pause"),
        }
        let due = Due {
            leases: &self.leases,
            static_members: &self.static_members,
            unreported: &self.unreported,
            foundation: self.foundation,
        };
        for proposal in due.proposals(state, self.time) {
            if self.pending.is_free(proposal.kind, now) {
                self.pending.begin(proposal.kind);
                if proposal.kind == ProposalKind::MarkSilent {
                    self.leases.begin_marks(&proposal.members);
                }
                out.push(Output::Propose(proposal));
            }
        }
        self.propose_observations(state, now, out);
        self.propose_findings(state, now, out);

        let mut plans = self.rebalance_delay.take_due(self.time, &state.settings);
        plans.extend(
            self.health.groups_to_plan(state, self.time).into_iter().map(|group| (group, false)),
        );
        for (group, partial) in plans {
            let measured = self.measured(&group, state);
            self.health.plan_started(&group, &measured.health);
            out.push(Output::Plan { group, partial, measured });
        }
        self.look_at_loads(state, out);
    }

    fn propose_observations(&mut self, state: &State, now: Tick, out: &mut Vec<Output>) {
        let kind = ProposalKind::RecordObservations;
        if !self.pending.is_free(kind, now) {
            return;
        }

        let observations = self.observations.next_batch(state, self.time);
        if observations.is_empty() {
            return self.pending.end(kind);
        }
        self.pending.begin(kind);
        let command = Command::RecordObservations { observations };
        out.push(Output::Propose(Proposal { kind, members: Vec::new(), command }));
    }

    fn propose_findings(&mut self, state: &State, now: Tick, out: &mut Vec<Output>) {
        let kind = ProposalKind::RecordFindings;
        if !self.pending.is_free(kind, now) {
            return;
        }

        let findings = self.health.findings(state, self.time);
        if findings.is_empty() {
            return self.pending.end(kind);
        }
        self.pending.begin(kind);
        let command = Command::RecordFindings { findings };
        out.push(Output::Propose(Proposal { kind, members: Vec::new(), command }));
    }

    /// What the log says of silence is read from the state, not from a verdict: later entries may have said otherwise
    /// before the verdict was heard of.
    fn proposal_ended(
        &mut self,
        kind: ProposalKind,
        members: &[MemberRef],
        outcome: Outcome,
        state: &State,
        now: Tick,
        out: &mut Vec<Output>,
    ) {
        let verdicts = match outcome {
            Some(Ok(Reply::Verdicts(verdicts))) => verdicts,
            // Done, or refused because another raft leader has founded the cluster meanwhile.
            Some(_) => Vec::new(),
            None => return self.pending.retry(kind, now),
        };
        self.pending.end(kind);
        match kind {
            ProposalKind::MarkSilent => self.leases.end_marks(members),
            ProposalKind::RevokeUnreported => self.unreported.remove_due(self.time),
            ProposalKind::Found
            | ProposalKind::MarkHeard
            | ProposalKind::Expire
            | ProposalKind::Reserve
            | ProposalKind::RecordFindings
            | ProposalKind::RecordObservations
            | ProposalKind::EndDue => {}
        }
        for (named, verdict) in members.iter().zip(verdicts) {
            let record = state.member(&named.group, &named.member).ok().map(|(_, record)| record);
            let Some(record) = record.filter(|record| record.epoch == named.member_epoch) else {
                self.end_membership(named, false, out);
                continue;
            };
            match kind {
                ProposalKind::MarkSilent | ProposalKind::MarkHeard => {
                    self.leases.settle(named, record, self.time);
                    self.answer_later(named);
                }
                // It expires like any other then.
                ProposalKind::Reserve if verdict.is_err() => self.static_members.turn_away(named),
                ProposalKind::Expire
                | ProposalKind::Reserve
                | ProposalKind::RecordObservations
                | ProposalKind::RecordFindings
                | ProposalKind::Found
                | ProposalKind::EndDue
                | ProposalKind::RevokeUnreported => {}
            }
        }
    }
}

fn ended(session: SessionId, MemberRef { group, member, .. }: &MemberRef) -> Output {
    let message =
        format!("membership of {member} in group {group} has ended: join under a new member id");
    Output::End { session, code: ErrorCode::MemberGone, message }
}

#[cfg(test)]
mod tests;
