//! What the leader knows about the members of one group, and the concern that follows for each.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenure_core::fault::Fault;
use tenure_core::opinion::{Finding, Outcome, Trial};
use tenure_core::state::{Group, Member};
use tenure_model::{ClusterTime, Epoch, MemberId, NextOffset, Partition, TopicId};

use super::calls::{self, SuspectCalls};
use super::crashes::{Deaths, Newcomer};
use super::event_types::TypeTracker;
use super::failures::{self, Failure, Failures};
use super::gate;
use super::pace::{self, Pace};
use super::score::{Score, Tallies};
use super::stalls::Stalls;
use super::turn::Turn;
use crate::leader::concern::{Concern, Judgement};
use crate::leader::handler_times::HandlerReport;
use crate::leader::member_status::{Held, Hindrance, MemberStatus};

/// Members notice an outage of the whole source, and its end, at different times. This delay covers one request that times
/// out and one heartbeat, so that such an outage moves nothing.
const CUT_OFF_MS: u64 = 8_000;

/// The time after a trial of speed that proved nothing, until the member's next.
const SPEED_TRIAL_GAP_MS: u64 = 1_800_000;

#[derive(Clone, Debug, Default)]
pub(super) struct Evidence {
    pub(super) members: BTreeMap<MemberId, MemberEvidence>,
    pub(super) deaths: Deaths,
    pub(super) trials: BTreeMap<Partition, TrialProgress>,
    pub(super) stalls: Stalls,
    pub(super) types: TypeTracker,
    pub(super) past: Tallies,
    /// When a lasting failure last ended without a move.
    pub(super) recovered_at: ClusterTime,
    /// The time of the last check, as of which the following fields hold.
    checked_at: Option<ClusterTime>,
    pub(super) has_settled: bool,
    /// Each with the time since which it has been healthy, the earliest first.
    pub(super) healthy_settled: Vec<(ClusterTime, MemberId)>,
}

#[derive(Clone, Debug, Default)]
pub(super) struct MemberEvidence {
    pub(super) newcomer: Option<Newcomer>,
    pub(super) is_disconnected: bool,
    pub(super) has_reported: bool,
    has_outage: bool,
    /// Until when a partition that it released because of an outage counts.
    pub(super) released_until: ClusterTime,
    /// Its own check of its source and sinks fails.
    check_fails: bool,
    cut_off_from: Option<ClusterTime>,
    pub(super) failures: Failures,
    /// The text of its last failure at a record, which outlasts its partitions.
    pub(super) last_error: String,
    pub(super) calls: SuspectCalls,
    pub(super) is_hung: bool,
    pub(super) turn: Turn,
    /// When it last reported a newly handled record, or else its first heartbeat.
    pub(super) handled_at: Option<ClusterTime>,
    /// When it first reported an overdue call since then.
    first_overdue_at: Option<ClusterTime>,
    pub(super) healthy_since: Option<ClusterTime>,
    pub(super) score: Score,
    /// See [`super::samples`].
    pub(super) sampled: Option<Epoch>,
    /// A topic that it has failed to read, for as long as it is unavailable.
    pub(super) unreadable: Option<TopicId>,
    pub(super) topic_problem: Option<String>,
    pub(super) next_speed_trial_at: ClusterTime,
    /// The trial of speed that calls for a verdict, until the state has that.
    pub(super) speed_proof: Option<Trial>,
    pub(super) pace: Pace,
}

/// A running trial.
#[derive(Clone, Copy, Debug)]
pub(super) struct TrialProgress {
    /// Its start, or the lender's release if that was later.
    pub(super) since: ClusterTime,
    /// The last reported commit of the newest grant.
    pub(super) committed: Option<(Epoch, NextOffset)>,
    /// The lender's time for a record of the partition.
    pub(super) lender_us: Option<u64>,
    /// Whether the lender had lost a trial when this one began.
    is_relapse: bool,
}

impl Evidence {
    pub(super) fn member(&mut self, name: &MemberId) -> &mut MemberEvidence {
        self.members.entry(name.clone()).or_default()
    }

    /// The most serious concern about a member.
    pub(super) fn concern(
        &self,
        name: &MemberId,
        group: &Group,
        now: ClusterTime,
    ) -> Option<Concern> {
        let record = group.members.get(name)?;
        let member = self.members.get(name)?;
        let drain = record.verdict().filter(|verdict| verdict.until.is_some());
        let probation = member.newcomer.and_then(|new| self.deaths.probation(new, now));

        Some(if self.deaths.has_crashed(name, now) {
            Concern::Crashed
        } else if member.is_disconnected {
            Concern::Disconnected
        } else if drain.is_some_and(|verdict| verdict.is_failure()) {
            Concern::Failing
        } else if member.cut_off_from.is_some_and(|from| from <= now) {
            Concern::CutOff
        } else if member.has_outage || member.check_fails || now < member.released_until {
            Concern::Unavailable
        } else if let Some(until) = probation {
            Concern::Probation { until }
        } else if drain.is_some() {
            Concern::Slow
        } else if self.is_suspect(record, member, now) || member.speed_proof.is_some() {
            Concern::Suspect
        } else {
            return None;
        })
    }

    pub(super) fn is_suspect(
        &self,
        record: &Member,
        member: &MemberEvidence,
        now: ClusterTime,
    ) -> bool {
        self.own_failures(member).any(|(_, failure)| failure.is_lasting(now))
            || self.own_calls(member).next().is_some()
            || record
                .trials()
                .any(|trial| !trial.is_rejection && !self.stalls.is_shared(trial.partition))
    }

    pub(super) fn judgement(&self, group: &Group, now: ClusterTime) -> Judgement {
        let mut judgement = Judgement::default();
        for (name, record) in &group.members {
            let concern = self.concern(name, group, now);
            judgement.concerns.extend(concern.map(|concern| (name.clone(), concern)));

            // A new leader knows the verdict before it hears which partitions fail.
            let has_reported = self.members.get(name).is_some_and(|member| member.has_reported);
            if record.verdict().is_some() && !has_reported {
                judgement.failing.extend(&record.owned);
            }
        }

        let tried = self.stalls.0.iter().filter(|(_, stall)| stall.opinion.is_some());
        judgement.failing.extend(tried.map(|(partition, _)| partition));
        judgement.needs.clone_from(&self.types.needs);
        for (name, member) in &self.members {
            judgement.failing.extend(member.failures.keys());
            judgement.behind.extend(member.pace.is_behind.then(|| name.clone()));
        }

        // One customer's endpoint is down for every member. The other keys of its partition must still be balanced.
        for (partition, failure) in self.members.values().flat_map(|member| &member.failures) {
            if failure.blocks_only_its_key && self.stalls.is_shared(*partition) {
                judgement.failing.remove(partition);
            }
        }

        self.judge_turns(&mut judgement, group, now);
        judgement
    }

    /// The failures of a member that no other shares, without its samples.
    pub(super) fn own_failures<'a>(
        &'a self,
        member: &'a MemberEvidence,
    ) -> impl Iterator<Item = (&'a Partition, &'a Failure)> {
        member
            .failures
            .iter()
            .filter(|(at, failure)| !failure.is_sample && !self.stalls.is_shared(**at))
    }

    /// The same for its suspect calls.
    pub(super) fn own_calls(&self, member: &MemberEvidence) -> impl Iterator<Item = Partition> {
        member.calls.keys().copied().filter(|partition| !self.stalls.is_shared(*partition))
    }

    /// Applies a heartbeat. `is_judged` is false if the cluster has second opinions off.
    pub(super) fn reported(
        &mut self,
        name: &MemberId,
        status: &MemberStatus,
        group: &Group,
        is_judged: bool,
        now: ClusterTime,
    ) {
        let Some(record) = group.members.get(name) else { return };
        self.note_access(name, status, now);
        self.note_commits(&status.held);
        self.types.reported((name, record), status, group, now);
        if let Some(report) = &status.handlers {
            self.note_handlers(name, record, report, now);
        }

        let member = self.members.entry(name.clone()).or_default();
        member.has_reported = true;
        member.pace.update(&status.held, now);

        let unjudged = MemberStatus::default();
        let status = if is_judged && record.standing.is_some() { status } else { &unjudged };
        if failures::update(&mut member.failures, &status.held, &member.calls, member.sampled, now)
        {
            self.recovered_at = now;
        }

        let has_error =
            |held: &&Held| member.failures.contains_key(&held.partition) && !held.error.is_empty();
        if let Some(held) = status.held.iter().find(has_error) {
            member.last_error.clone_from(&held.error);
        }

        let idle_ms = now.since(*member.handled_at.get_or_insert(now));
        let usual = |topic_id| member.score.usual(topic_id, &self.past);
        member.calls = calls::find(status, group, idle_ms, usual);
        member.turn.update(status, &member.calls, group, now);

        // A member may run one call at a time, or own one partition. Its second call follows the deadline of the first.
        let mut overdue_count = calls::overdue_count(&member.calls, status);
        if overdue_count > 0 {
            let first_ago_ms = now.since(*member.first_overdue_at.get_or_insert(now));
            let mut overdue = member.calls.values().filter(|call| call.is_overdue);
            overdue_count += usize::from(overdue.all(|call| call.running_ms < first_ago_ms));
        }
        member.is_hung = gate::is_hung(overdue_count, idle_ms);

        self.note_stalls(name, record);
    }

    fn note_handlers(
        &mut self,
        name: &MemberId,
        record: &Member,
        report: &Arc<HandlerReport>,
        now: ClusterTime,
    ) {
        let member = self.members.entry(name.clone()).or_default();
        let earlier = std::mem::replace(&mut member.pace.report, Arc::clone(report));
        if Arc::ptr_eq(&earlier, report) {
            return;
        }

        if report.handled > earlier.handled {
            member.handled_at = Some(now);
            member.first_overdue_at = None;
        }
        member.score.add([&earlier, report], record.is_new(), &mut self.past);

        // A new leader first hears the totals of the whole process, which may include the time before a verdict.
        if !member.has_reported && (record.is_settled() || record.verdict().is_some()) {
            member.score = Score::default();
        }
    }

    fn note_stalls(&mut self, name: &MemberId, record: &Member) {
        let member = self.members.entry(name.clone()).or_default();
        for (&partition, failure) in
            member.failures.iter().filter(|(at, _)| record.owned.contains(at))
        {
            let Some(offset) = failure.record else { continue };
            let stall = self.stalls.at(partition, offset);
            member.score.sample_count += u32::from(failure.is_sample && !stall.has_failed());
            stall.note_failure(name, record);

            if failure.is_stuck()
                && !failure.is_sample
                && !std::mem::replace(&mut stall.is_counted, true)
            {
                member.score.failures.stuck += 1.0;
            }
        }
    }

    fn note_access(&mut self, name: &MemberId, status: &MemberStatus, now: ClusterTime) {
        let faults = || status.held.iter().filter_map(|held| held.fault);
        let due = now.after(CUT_OFF_MS);

        let member = self.member(name);
        status.held.iter().for_each(|held| member.note_fault(held.partition, held.fault));

        let has_failed = member.check_fails;
        member.has_outage = faults().any(Fault::is_outage);
        member.check_fails = !status.setup_error.is_empty();

        if member.check_fails {
            // It stays cut off after its partitions have moved.
            let is_source = faults().any(|fault| fault == Fault::Source);
            member.cut_off_from = member.cut_off_from.or(is_source.then_some(due));
        } else if has_failed {
            // The others may be about to recover too.
            member.cut_off_from = None;
            for other in self.members.values_mut() {
                other.cut_off_from = other.cut_off_from.map(|_| due);
            }
        }
    }

    fn note_commits(&mut self, report: &[Held]) {
        for &Held { partition, epoch, committed, ref hindrance, .. } in report {
            if let Some(progress) = self.trials.get_mut(&partition) {
                progress.committed = progress.committed.max(committed.map(|next| (epoch, next)));
            }

            // The record failed on every member before its type was declared. It must now be free to move.
            let awaits_type = matches!(hindrance.as_deref(), Some(Hindrance::AwaitsType { .. }));
            let stall = self.stalls.0.get(&partition);
            if awaits_type || stall.is_some_and(|stall| committed > stall.record) {
                self.stalls.0.remove(&partition);
            }
        }
    }

    /// Applies a finding that the state has accepted.
    pub(super) fn found(
        &mut self,
        name: &MemberId,
        group: &Group,
        finding: &Finding,
        now: ClusterTime,
    ) {
        let member = self.member(name);
        match finding {
            Finding::TrialStarted(trial) => {
                let lender_us = member.pace.record_us(trial.partition);
                let is_relapse = member.score.has_lost();
                let progress = TrialProgress { since: now, committed: None, lender_us, is_relapse };
                self.trials.insert(trial.partition, progress);
            }
            Finding::TrialEnded(trial, outcome) => {
                self.trial_ended(name, group, trial, *outcome, now);
            }
            Finding::Drained(_) => member.speed_proof = None,
            Finding::Retested => member.score = Score::default(),
            Finding::Accepted | Finding::Cleared | Finding::Settled | Finding::Hung => {}
        }
    }

    fn trial_ended(
        &mut self,
        name: &MemberId,
        group: &Group,
        trial: &Trial,
        outcome: Outcome,
        now: ClusterTime,
    ) {
        let progress = self.trials.remove(&trial.partition);
        let Some(lender) = group.members.get(name) else { return };
        let member = self.members.entry(name.clone()).or_default();

        match (trial.record, outcome) {
            (None, Outcome::Succeeded) => member.speed_proof = Some(trial.clone()),
            (None, _) => member.next_speed_trial_at = now.after(SPEED_TRIAL_GAP_MS),
            (Some(_), Outcome::Succeeded) => {
                member.score.failures.lost_trials += 1.0;
                member.score.last_lost_trial = Some((now, trial.clone()));

                // A throttled API defers attempts at random. The samples in between then pass on the member's own retries.
                let is_next = !trial.is_rejection || member.score.sample_count <= 1;
                member.score.has_relapsed = is_next && progress.is_some_and(|it| it.is_relapse);
                member.score.sample_count = 0;
            }
            (Some(_), Outcome::Recovered) => {}
            (Some(record), _) => {
                let witness = group.members.get(&trial.witness);
                self.stalls.at(trial.partition, record).note_trial(trial, lender, witness, outcome);

                // An outage that comes and goes can end during one sample after another, but hardly during two in a row.
                if trial.is_rejection {
                    member.score.last_lost_trial.take_if(|(_, lost)| lost.is_rejection);
                }

                // A member that declares no event types can end a trial of speed here too, at a record that only the lender selects.
                member.next_speed_trial_at = now.after(SPEED_TRIAL_GAP_MS);
            }
        }
    }

    /// An operator's rebalance gives every member and every record a new chance.
    pub(super) fn pardon(&mut self) {
        self.deaths = Deaths::default();
        self.stalls = Stalls::default();
        self.pardon_members();
    }

    pub(super) fn pardon_members(&mut self) {
        for member in self.members.values_mut() {
            member.score.pardon();
            member.speed_proof = None;
        }
    }

    /// Follows the state and the passing of time.
    pub(super) fn refresh(&mut self, group: &Group, now: ClusterTime) {
        self.follow_trials(group, now);
        self.types.refresh(group, now);
        self.stalls.0.retain(|partition, _| group.partitions.contains_key(partition));
        if self.past.len() > group.partitions.len() {
            self.past.retain(|partition, _| group.partitions.contains_key(partition));
        }

        let elapsed_ms = now.since(self.checked_at.replace(now).unwrap_or(now));
        self.has_settled = group.members.values().any(Member::is_settled)
            || group.awaited(now).any(|departure| departure.is_settled);
        self.healthy_settled.clear();
        for (name, record) in group.members.iter().filter(|(_, one)| one.standing.is_some()) {
            self.refresh_member((name, record), group, elapsed_ms, now);
        }
        self.healthy_settled.sort();
        for (name, record) in &group.members {
            self.compare_with_settled(name, record, group, now);
        }

        let paces = || self.members.values().map(|member| &member.pace);
        if paces().any(|pace| pace.is_behind || pace.slowness.is_some()) {
            let typical = pace::typical(paces());
            self.members.values_mut().for_each(|member| member.pace.compare(&typical, now));
        }
    }

    fn refresh_member(
        &mut self,
        (name, record): (&MemberId, &Member),
        group: &Group,
        elapsed_ms: u64,
        now: ClusterTime,
    ) {
        let Some(member) = self.members.get(name) else { return };
        let is_live = member.has_reported && record.silent_until.is_none();
        let concern = self.concern(name, group, now);
        let has_no_concern = is_live && concern.is_none();
        let is_calm = has_no_concern && !self.is_failing(name, group, now);
        // A retested member counts, because it may run a fix that only a trial can give work.
        let is_healthy = has_no_concern && self.own_failures(member).next().is_none();

        let member = self.members.entry(name.clone()).or_default();
        member.healthy_since = is_healthy.then(|| member.healthy_since.unwrap_or(now));
        if is_calm && member.topic_problem.is_none() {
            member.score.calm_ms += elapsed_ms;
        }
        member
            .unreadable
            .take_if(|_| !matches!(concern, Some(Concern::Unavailable | Concern::CutOff)));

        if record.is_settled() {
            member.score.fade(elapsed_ms);
            self.healthy_settled.extend(member.healthy_since.map(|since| (since, name.clone())));
        }
    }

    fn compare_with_settled(
        &mut self,
        name: &MemberId,
        record: &Member,
        group: &Group,
        now: ClusterTime,
    ) {
        let is_new = record.is_new() && self.members.contains_key(name);
        let sampled = is_new.then(|| self.sampled(name, group, now)).flatten();
        let topic_problem = is_new.then(|| self.topic_problem(name, group)).flatten();

        if let Some(member) = self.members.get_mut(name) {
            member.sampled = sampled;
            member.topic_problem = topic_problem;
        }
    }

    /// Some of the running trials may be those of an earlier leader.
    fn follow_trials(&mut self, group: &Group, now: ClusterTime) {
        let earlier = std::mem::take(&mut self.trials);
        for record in group.members.values() {
            for Trial { partition, .. } in record.trials() {
                let new = TrialProgress {
                    since: now,
                    committed: None,
                    lender_us: None,
                    is_relapse: false,
                };
                let mut progress = earlier.get(&partition).copied().unwrap_or(new);
                // The drain deadline bounds the wait for the lender's running call.
                if record.owned.contains(&partition) && !group.partitions[&partition].runs() {
                    progress.since = now;
                }
                self.trials.insert(partition, progress);
            }
        }
    }
}
