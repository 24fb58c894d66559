//! What the leader knows about the members of one group, and the concern that follows for each.

use std::collections::BTreeMap;
use std::sync::Arc;

use tenure_core::fault::Fault;
use tenure_core::opinion::{Finding, Outcome, Trial};
use tenure_core::state::{Group, Member};
use tenure_model::{ClusterTime, Epoch, MemberId, NextOffset, Partition};

use super::crashes::{Deaths, Newcomer};
use super::failures::{self, Failure, Failures};
use super::pace::{self, Pace};
use crate::leader::concern::{Concern, Judgement};
use crate::leader::member_status::{Held, MemberStatus};

/// Members notice an outage of the whole source, and its end, at different times. This delay covers one request that times
/// out and one heartbeat, so that such an outage moves nothing.
const CUT_OFF_MS: u64 = 8_000;

/// The time between two trials of a member. It covers the longest pause before a retry and one heartbeat, so the member
/// has failed again since the witness succeeded.
const TRIAL_GAP_MS: u64 = 13_000;

/// The time after a trial of speed that proved nothing, until the member's next.
const SPEED_TRIAL_GAP_MS: u64 = 1_800_000;

/// How long a successful trial counts against its lender.
const STRIKE_MS: u64 = 600_000;

/// How long trials stop after a record has recovered in place. Another member's success would prove nothing.
const ACQUITTAL_MS: u64 = 300_000;

#[derive(Clone, Debug, Default)]
pub(super) struct Evidence {
    pub(super) members: BTreeMap<MemberId, MemberEvidence>,
    pub(super) deaths: Deaths,
    pub(super) trials: BTreeMap<Partition, TrialProgress>,
    /// The last trial of each partition that is still at the record of that trial.
    tried: BTreeMap<Partition, Tried>,
    acquitted_until: ClusterTime,
    /// Until every failing record has had a retry after the first recovery.
    pub(super) recovering_until: ClusterTime,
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
    /// When it last reported a newly handled record. A verdict of failure clears this.
    pub(super) handled_at: Option<ClusterTime>,
    /// When a witness last handled a record at which it failed.
    struck_at: Option<ClusterTime>,
    pub(super) next_trial_at: ClusterTime,
    pub(super) next_speed_trial_at: ClusterTime,
    /// The trial that calls for a verdict, until the state has that.
    pub(super) proof: Option<Trial>,
    pub(super) retested_at: Option<ClusterTime>,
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
}

#[derive(Clone, Debug)]
pub(super) struct Tried {
    pub(super) trial: Trial,
    pub(super) outcome: Outcome,
    /// An abandoned trial is repeated, but only once, since its record may crash the witness.
    is_final: bool,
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
        let fails_after = |outcome: Option<Outcome>| {
            member.failures.iter().any(|(partition, failure)| {
                failure.is_lasting(now)
                    && self.tried(*partition, failure).map(|tried| tried.outcome) == outcome
            })
        };

        // An operator pauses the topic to protect such a record, which must not let the rollout continue.
        let is_ignored =
            |at| self.tried.get(&at).is_some_and(|tried| tried.outcome == Outcome::Ignored);
        let was_stuck = paused_loans(group, record).any(is_ignored);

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
        } else if fails_after(Some(Outcome::Ignored)) || was_stuck {
            Concern::Stuck
        } else if let Some(until) = probation {
            Concern::Probation { until }
        } else if drain.is_some() {
            Concern::Slow
        } else if fails_after(None) || member.proof.is_some() || record.trials().next().is_some() {
            Concern::Suspect
        } else {
            return None;
        })
    }

    /// Whether a rollout should halt at a member. A quiet minute in its retest must not let the rollout continue.
    pub(super) fn halts_rollout(&self, name: &MemberId, group: &Group, now: ClusterTime) -> bool {
        let Some(record) = group.members.get(name) else { return false };
        let awaits_share = group.planned_count(name) > 0 || group.target_epoch != group.epoch;
        let has_work = awaits_share || paused_loans(group, record).next().is_some();
        let is_in_doubt = |member: &MemberEvidence| {
            // Its only partition is at a witness, which may take as long as a pod needs to become available.
            let awaits_verdict =
                record.trials().chain(member.proof.clone()).any(|trial| trial.record.is_some());
            let fails = self.untried(member).any(|(_, failure)| failure.is_lasting(now));
            awaits_verdict || (has_work && (member.handled_at.is_none() || fails))
        };

        let is_unproven = record.verdict().is_some_and(|verdict| verdict.is_failure())
            && self.members.get(name).is_some_and(is_in_doubt);
        is_unproven || self.concern(name, group, now).is_some_and(Concern::halts_rollout)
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

        judgement.failing.extend(self.tried.keys());
        for (name, member) in &self.members {
            judgement.failing.extend(member.failures.keys());
            judgement.behind.extend(member.pace.is_behind.then(|| name.clone()));
        }
        judgement
    }

    /// The second opinion on the record of a failure, if there will be no other.
    pub(super) fn tried(&self, partition: Partition, failure: &Failure) -> Option<&Tried> {
        let is_same =
            |tried: &Tried| failure.record.is_none() || failure.record == tried.trial.record;
        self.tried.get(&partition).filter(|tried| tried.is_final && is_same(tried))
    }

    /// The failures of a member that still need a second opinion.
    pub(super) fn untried<'a>(
        &'a self,
        member: &'a MemberEvidence,
    ) -> impl Iterator<Item = (&'a Partition, &'a Failure)> {
        member.failures.iter().filter(|(at, failure)| self.tried(**at, failure).is_none())
    }

    /// Whether the member's failures may be as transient as those that have just recovered.
    pub(super) fn is_excused(&self, member: &MemberEvidence, now: ClusterTime) -> bool {
        now < self.acquitted_until && member.handled_at.is_some()
    }

    /// Applies a heartbeat. `takes_part` is false unless the member's failures get second opinions.
    pub(super) fn reported(
        &mut self,
        name: &MemberId,
        status: &MemberStatus,
        takes_part: bool,
        now: ClusterTime,
    ) {
        self.note_access(name, status, now);
        self.note_commits(&status.held);

        let member = self.member(name);
        member.has_reported = true;
        member.pace.update(&status.held, now);
        if let Some(report) = &status.handlers {
            if report.handled > member.pace.report.handled {
                member.handled_at = Some(now);
            }
            member.pace.report = Arc::clone(report);
        }

        let has_error =
            |held: &&Held| member.failures.contains_key(&held.partition) && !held.error.is_empty();
        if let Some(held) = status.held.iter().find(has_error) {
            member.last_error = held.error.to_string();
        }

        let judged = if takes_part { status.held.as_slice() } else { &[] };
        if failures::update(&mut member.failures, judged, now) {
            member.handled_at = Some(now);
            self.acquit(now);
        }
    }

    fn note_access(&mut self, name: &MemberId, status: &MemberStatus, now: ClusterTime) {
        let faults = || status.held.iter().filter_map(|held| held.fault);
        let due = now.after(CUT_OFF_MS);

        let member = self.member(name);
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
        for &Held { partition, epoch, committed, .. } in report {
            if let Some(progress) = self.trials.get_mut(&partition) {
                progress.committed = progress.committed.max(committed.map(|next| (epoch, next)));
            }
            if self.tried.get(&partition).is_some_and(|tried| committed > tried.trial.record) {
                self.tried.remove(&partition);
            }
        }
    }

    /// Applies a finding about `record` that the state has accepted.
    pub(super) fn found(
        &mut self,
        name: &MemberId,
        record: &Member,
        finding: &Finding,
        now: ClusterTime,
    ) {
        let member = self.member(name);
        match finding {
            Finding::TrialStarted(trial) => {
                let lender_us = member.pace.record_us(trial.partition);
                let progress = TrialProgress { since: now, committed: None, lender_us };
                self.trials.insert(trial.partition, progress);
            }
            Finding::TrialEnded(trial, outcome) => {
                self.trial_ended(name, record, trial, *outcome, now);

                // Outside of a trial, a partition returns for a record that only its lender selects. That excuses nobody.
                if self.trials.remove(&trial.partition).is_some() {
                    let member = self.member(name);
                    member.next_trial_at = now.after(TRIAL_GAP_MS);
                    member.struck_at.take_if(|_| trial.record.is_some() && !outcome.is_resolved());
                }
            }
            Finding::Drained(_) | Finding::Retested | Finding::Cleared => {
                member.proof = None;
                member.struck_at = None;
                member.retested_at = None;

                let is_failure =
                    matches!(finding, Finding::Drained(verdict) if verdict.is_failure());
                member.handled_at.take_if(|_| is_failure);
            }
        }
    }

    fn trial_ended(
        &mut self,
        name: &MemberId,
        record: &Member,
        trial: &Trial,
        outcome: Outcome,
        now: ClusterTime,
    ) {
        match (trial.record, outcome) {
            (None, Outcome::Succeeded) => self.member(name).proof = Some(trial.clone()),
            (None, _) => self.member(name).next_speed_trial_at = now.after(SPEED_TRIAL_GAP_MS),
            (Some(_), Outcome::Succeeded) => self.strike(name, record, trial, now),
            (Some(_), Outcome::Recovered) => self.acquit(now),
            (Some(_), _) => {
                let earlier = self.tried.get(&trial.partition);
                let is_repeated = earlier.is_some_and(|tried| tried.trial.record == trial.record);
                let is_final = is_repeated || outcome != Outcome::Abandoned;
                let tried = Tried { trial: trial.clone(), outcome, is_final };
                self.tried.insert(trial.partition, tried);

                // A trial of speed can end here too, at a record that only the lender selects.
                self.member(name).next_speed_trial_at = now.after(SPEED_TRIAL_GAP_MS);
            }
        }
    }

    fn strike(&mut self, name: &MemberId, record: &Member, trial: &Trial, now: ClusterTime) {
        let is_excused = self.members.get(name).is_some_and(|found| self.is_excused(found, now));
        let verdict = record.verdict();
        let member = self.member(name);

        // The partitions of a unit are tried together, and count once.
        let is_repeat = now < member.next_trial_at;
        if is_excused || is_repeat || verdict.is_some_and(|verdict| verdict.until.is_some()) {
            return;
        }

        let is_second = member.struck_at.replace(now).is_some_and(|at| now.since(at) < STRIKE_MS);
        if is_second || verdict.is_some_and(|verdict| verdict.is_failure()) {
            member.proof = Some(trial.clone());
        }
    }

    fn acquit(&mut self, now: ClusterTime) {
        if self.acquitted_until <= now {
            self.recovering_until = now.after(TRIAL_GAP_MS);
        }
        self.acquitted_until = now.after(ACQUITTAL_MS);
        for member in self.members.values_mut().filter(|member| member.handled_at.is_some()) {
            member.struck_at = None;
        }
    }

    /// An operator's rebalance gives every member and every record a new chance.
    pub(super) fn pardon(&mut self) {
        self.deaths = Deaths::default();
        self.acquitted_until = ClusterTime::default();
        self.tried.values_mut().for_each(|tried| tried.is_final = false);
        for member in self.members.values_mut() {
            member.struck_at = None;
            member.proof = None;
        }
    }

    /// Follows the trials and verdicts in the state, some of which an earlier leader may have started.
    pub(super) fn refresh(&mut self, group: &Group, now: ClusterTime) {
        let earlier = std::mem::take(&mut self.trials);
        for (name, record) in &group.members {
            for Trial { partition, .. } in record.trials() {
                let new = TrialProgress { since: now, committed: None, lender_us: None };
                let mut progress = earlier.get(&partition).copied().unwrap_or(new);
                // The drain deadline bounds the wait for the lender's running call.
                if record.owned.contains(&partition) && !group.partitions[&partition].runs() {
                    progress.since = now;
                }
                self.trials.insert(partition, progress);
            }

            if let Some(verdict) = record.verdict().filter(|_| record.absence.is_none()) {
                let member = self.member(name);
                member.retested_at = member.retested_at.or(verdict.until.is_none().then_some(now));
            }
        }
        self.tried.retain(|partition, _| group.partitions.contains_key(partition));

        let paces = || self.members.values().map(|member| &member.pace);
        if paces().any(|pace| pace.is_behind || pace.slowness.is_some()) {
            let typical = pace::typical(paces());
            self.members.values_mut().for_each(|member| member.pace.compare(&typical, now));
        }
    }
}

fn paused_loans(group: &Group, lender: &Member) -> impl Iterator<Item = Partition> {
    lender.loans().map(|(at, _)| *at).filter(|at| group.paused_by(*at).is_some())
}
