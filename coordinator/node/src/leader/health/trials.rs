//! Decides when a partition is tried on another member.
//!
//! | Situation                                                   | Trial                                                  |
//! |-------------------------------------------------------------|--------------------------------------------------------|
//! | a record has failed for 10 s, and has just failed again     | on the oldest healthy member, and then on the youngest |
//! | a sample has failed for 3 s, and has just failed again      | on the oldest healthy member, if that is settled       |
//! | a drained member fails at a record                          | the same, at once                                      |
//! | a member has been behind and much slower for a minute       | of its slowest partition                               |
//!
//! An older witness that does not succeed ends the trial, with an objection in the release. A younger one may run a fix,
//! and has an ordinary grant unless the lender rejects the record.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tenure_core::opinion::{Finding, Outcome, Trial};
use tenure_core::state::{Group, Member};
use tenure_model::{ClusterTime, MemberId, Partition};

use super::evidence::{Evidence, MemberEvidence, TrialProgress};
use super::pace::is_much_slower;
use crate::leader::concern::{Obstacle, Opinion, SUBSTITUTIONS_MAX};

/// How long a member is slow before one of its partitions is tried elsewhere.
const SLOW_MS: u64 = 60_000;

/// The time that a witness has for a record.
const TRIAL_MS: u64 = 60_000;

/// After this long, the reported handler times of both members lie within the trial.
const SPEED_TRIAL_MS: u64 = 40_000;

/// Trials of one member that start in one command.
const TRIALS_AT_ONCE: usize = 256;

/// One group at one moment.
pub(super) struct Judge<'a> {
    evidence: &'a Evidence,
    group: &'a Group,
    now: ClusterTime,
    /// The members that can give a second opinion, oldest first.
    witnesses: Vec<(&'a MemberId, &'a MemberEvidence)>,
    /// The partitions that the findings so far send to each of them.
    gains: BTreeMap<&'a MemberId, usize>,
}

impl<'a> Judge<'a> {
    pub(super) fn new(evidence: &'a Evidence, group: &'a Group, now: ClusterTime) -> Self {
        let is_needed = (evidence.members.values())
            .any(|member| !member.failures.is_empty() || member.pace.slow_since.is_some());
        let witnesses = if is_needed { witnesses(evidence, group) } else { Vec::new() };
        Self { evidence, group, now, witnesses, gains: BTreeMap::new() }
    }

    /// The findings that are due for one member.
    pub(super) fn findings(&mut self, name: &MemberId, record: &Member) -> Vec<Finding> {
        let ended = |trial| self.outcome(name, &trial).map(|how| Finding::TrialEnded(trial, how));
        let mut findings = Vec::from_iter(record.trials().filter_map(ended));
        let Some(member) = self.evidence.members.get(name) else { return findings };

        match self.evidence.next_verdict(name, self.group, self.now) {
            Some(change) => findings.push(change),
            None => {
                let trials = self.new_trials(name, record, member);
                findings.extend(trials.into_iter().map(Finding::TrialStarted));
            }
        }
        findings
    }

    /// The state of the second opinion on each of a member's failures.
    pub(super) fn opinions(
        &self,
        name: &MemberId,
        member: &MemberEvidence,
    ) -> BTreeMap<Partition, Opinion> {
        let mut opinions = BTreeMap::new();
        for (&partition, failure) in &member.failures {
            let given =
                self.evidence.stalls.of(partition, failure).and_then(|stall| stall.opinion.clone());
            let is_due = self.witness(name, member, partition, false).is_some();
            let is_repeated = |outcome: Outcome| outcome == Outcome::Abandoned && is_due;

            let opinion = match given.filter(|(_, outcome)| !is_repeated(*outcome)) {
                Some((witness, outcome)) => Opinion::Given { witness, outcome },
                None if failure.failed_at < self.evidence.recovered_at => Opinion::Outdated,
                None if self.group.is_reserved(partition) || !self.group.takes_part(name) => {
                    Opinion::Impossible(Obstacle::Intent)
                }
                None if is_due => Opinion::Due,
                None => Opinion::Impossible(Obstacle::NoWitness),
            };
            opinions.insert(partition, opinion);
        }
        opinions
    }

    /// The result of a running trial, once it has one.
    fn outcome(&self, lender: &MemberId, trial: &Trial) -> Option<Outcome> {
        let Trial { partition, record, witness, .. } = trial;
        let progress = self.evidence.trials.get(partition)?;
        let Some(state) = self.group.partitions.get(partition) else {
            return Some(Outcome::Abandoned);
        };

        if state.runs() && state.ownership.owner() == Some(witness) {
            let own = progress.committed.filter(|(epoch, _)| Some(*epoch) == state.epoch);
            match record {
                // The lender's last attempt succeeded while the partition was being revoked.
                Some(_) if state.records.first > *record => return Some(Outcome::Recovered),
                Some(_) if own.map(|(_, next)| next) > *record => return Some(Outcome::Succeeded),
                Some(_) if self.has_failed(trial) => return Some(Outcome::Failed),
                None if self.now.since(progress.since) >= SPEED_TRIAL_MS => {
                    return Some(
                        self.compare(lender, trial, progress).unwrap_or(Outcome::Abandoned),
                    );
                }
                Some(_) | None => {}
            }
        }

        let is_possible = self.group.target.get(partition) == Some(witness)
            && self.group.may_be_granted(witness, *partition)
            && !self.group.is_reserved(*partition);
        (!is_possible || self.now.since(progress.since) >= TRIAL_MS).then_some(Outcome::Abandoned)
    }

    /// Whether a younger witness keeps failing at the record.
    fn has_failed(&self, trial: &Trial) -> bool {
        let witness = self.evidence.members.get(&trial.witness);
        let failure = witness.and_then(|witness| witness.failures.get(&trial.partition));
        failure.is_some_and(|failure| failure.record == trial.record)
    }

    fn compare(&self, name: &MemberId, trial: &Trial, progress: &TrialProgress) -> Option<Outcome> {
        let witness = self.evidence.members.get(&trial.witness)?;
        let is_faster =
            is_much_slower(progress.lender_us?, witness.pace.record_us(trial.partition)?);

        // A burst of expensive records or a slow database may simply have ended.
        let stays_slow = self.evidence.members.get(name)?.pace.slowness.is_some();
        Some(if is_faster && stays_slow { Outcome::Succeeded } else { Outcome::Failed })
    }

    fn new_trials(
        &mut self,
        name: &MemberId,
        record: &Member,
        member: &MemberEvidence,
    ) -> Vec<Trial> {
        if self.witnesses.is_empty() {
            return Vec::new();
        }

        let is_drain = record.verdict().is_some_and(|verdict| verdict.until.is_some());
        if member.failures.is_empty() && !is_drain && record.trials().next().is_none() {
            return Vec::from_iter(self.try_speed(name, member));
        }

        let mut trials: Vec<Trial> = Vec::new();
        for (&partition, failure) in &member.failures {
            let is_due =
                (is_drain || failure.is_due_for_trial(self.now)) && trials.len() < TRIALS_AT_ONCE;
            if is_due && trials.iter().all(|trial| trial.partition != partition) {
                trials.extend(self.try_unit(name, member, partition, is_drain).unwrap_or_default());
            }
        }
        trials
    }

    /// The trials of all failing records in the unit of `partition`.
    fn try_unit(
        &mut self,
        name: &MemberId,
        member: &MemberEvidence,
        partition: Partition,
        is_drain: bool,
    ) -> Option<Vec<Trial>> {
        if !self.group.may_lend(name, partition) {
            return None;
        }

        let witness = self.witness(name, member, partition, is_drain)?;
        let unit = self.group.units().unit(partition);
        let mut trials = Vec::new();
        for (&partition, failure) in unit.iter().filter_map(|at| member.failures.get_key_value(at))
        {
            // The partition has left and returned since the member's last heartbeat, so that record may be handled.
            if self.group.partitions.get(&partition)?.epoch != Some(failure.epoch) {
                return None;
            }

            let record = Some(failure.record?);
            let is_rejection = failure.is_rejection;
            trials.push(Trial { partition, record, witness: witness.clone(), is_rejection });
        }

        *self.gains.entry(witness).or_default() += unit.len();
        Some(trials)
    }

    fn try_speed(&self, name: &MemberId, member: &MemberEvidence) -> Option<Trial> {
        let is_due = self.now.since(member.pace.slow_since?) >= SLOW_MS
            && member.next_speed_trial_at <= self.now;
        // The member needs another partition to show that it stays slow.
        let slowest = Some(member.pace.slowest()).filter(|all| is_due && all.len() > 1)?;
        let partition = slowest.into_iter().find(|at| {
            self.group.may_lend(name, *at) && !self.evidence.types.needs.contains_key(at)
        })?;

        let (witness, _) = (self.able(name, partition))
            .find(|(_, other)| !other.pace.is_behind && other.pace.slowness.is_none())?;
        Some(Trial { partition, record: None, witness: witness.clone(), is_rejection: false })
    }

    /// The member for the next trial of the unit of `partition`.
    fn witness(
        &self,
        name: &MemberId,
        member: &MemberEvidence,
        partition: Partition,
        is_drain: bool,
    ) -> Option<&'a MemberId> {
        let lender = self.group.members.get(name)?;
        let stall_of = |part| self.evidence.stalls.of(part, member.failures.get(&part)?);
        let stalls =
            Vec::from_iter(self.group.units().unit(partition).into_iter().filter_map(stall_of));

        let able = self.able(name, partition).map(|(other, _)| (other, &self.group.members[other]));
        let is_sample = member.failures.get(&partition).is_some_and(|failure| failure.is_sample);
        let untried = able.filter(|(_, record)| {
            (record.is_settled() || !is_sample)
                && stalls.iter().all(|one| one.admits(lender, record))
        });

        // The oldest member is the least likely to run the same release, and then the youngest. A drain spreads out.
        let chosen = untried.min_by_key(|(other, record)| {
            let is_younger = record.is_younger_than(lender);
            let count = self.group.planned_count(other) as usize + self.gain(other);
            let burden = is_drain.then_some((record.is_new(), count));
            (is_younger, burden, is_younger.then_some(Reverse(record.first_epoch())))
        });
        chosen.map(|(other, _)| other)
    }

    /// The witnesses that can take a partition of `lender`.
    fn able(
        &self,
        lender: &MemberId,
        partition: Partition,
    ) -> impl Iterator<Item = (&'a MemberId, &'a MemberEvidence)> {
        self.witnesses.iter().copied().filter(move |(name, _)| {
            *name != lender && self.group.may_receive(name, partition, self.gain(name))
        })
    }

    fn gain(&self, witness: &MemberId) -> usize {
        self.gains.get(witness).copied().unwrap_or(0)
    }
}

/// The findings that end a member's trials and its verdict, once the cluster has turned second opinions off.
pub(super) fn withdraw(record: &Member) -> Vec<Finding> {
    let ended = record.trials().map(|trial| Finding::TrialEnded(trial, Outcome::Abandoned));
    let cleared = record.verdict().map(|_| Finding::Cleared);
    ended.chain(cleared).chain(record.is_new().then_some(Finding::Settled)).collect()
}

fn witnesses<'a>(
    evidence: &'a Evidence,
    group: &'a Group,
) -> Vec<(&'a MemberId, &'a MemberEvidence)> {
    let healthy = evidence.members.iter().filter(|(_, member)| member.healthy_since.is_some());
    let mut witnesses = Vec::from_iter(healthy.filter(|(name, _)| group.takes_part(name)));

    let verdicts = group.members.values().filter_map(Member::verdict);
    if verdicts.filter(|verdict| verdict.until.is_some()).count()
        > witnesses.len() * SUBSTITUTIONS_MAX
    {
        return Vec::new();
    }

    witnesses.sort_by_key(|(name, _)| group.members[*name].first_epoch());
    witnesses
}
