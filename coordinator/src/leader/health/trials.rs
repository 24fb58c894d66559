//! Decides when a partition is tried on another member, and when a member is drained.
//!
//! | Situation                                                   | Finding                        |
//! |-------------------------------------------------------------|--------------------------------|
//! | a partition has failed at one record for 10 s               | trial of that record           |
//! | a drained member fails at a record                          | the same, at once              |
//! | a member has been behind and much slower for a minute       | trial of its slowest partition |
//! | two trials of records succeed, or one during a retest       | drained                        |
//! | the partition is much faster, and its lender is still slow  | drained                        |
//! | the probation is over                                       | retested                       |
//! | a retested member has worked for five minutes               | cleared                        |
//!
//! A trial of a record that does not succeed is ended by its witness, with an objection in the release.

use std::collections::BTreeMap;

use tenure_core::opinion::{Finding, Outcome, Trial, Verdict};
use tenure_core::state::{Group, Member};
use tenure_model::{ClusterTime, MemberId, Partition};

use super::evidence::{Evidence, MemberEvidence, TrialProgress};
use super::pace::is_much_slower;
use crate::leader::concern::{Obstacle, Opinion, SUBSTITUTIONS_MAX, probation_ms};

/// How long a record fails before it is tried elsewhere.
const STUCK_MS: u64 = 10_000;

/// How long a member is slow before one of its partitions is tried elsewhere.
const SLOW_MS: u64 = 60_000;

/// The time that a witness has for a record.
const TRIAL_MS: u64 = 60_000;

/// After this long, the reported handler times of both members lie within the trial.
const SPEED_TRIAL_MS: u64 = 40_000;

/// How long a retested member works before its verdict ends.
const RETEST_MS: u64 = 300_000;

/// Trials of a drained member that start in one command.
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
        let witnesses = if is_needed { witnesses(evidence, group, now) } else { Vec::new() };
        Self { evidence, group, now, witnesses, gains: BTreeMap::new() }
    }

    /// The findings that are due for one member.
    pub(super) fn findings(&mut self, name: &MemberId, record: &Member) -> Vec<Finding> {
        let ended = |trial| self.outcome(name, &trial).map(|how| Finding::TrialEnded(trial, how));
        let mut findings = Vec::from_iter(record.trials().filter_map(ended));
        let Some(member) = self.evidence.members.get(name) else { return findings };

        match self.change_of_verdict(record, member) {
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
            let opinion = if let Some(tried) = self.evidence.tried(partition, failure) {
                Opinion::Given { witness: tried.trial.witness.clone(), outcome: tried.outcome }
            } else if self.now < self.evidence.recovering_until {
                Opinion::Recovering
            } else if self.group.is_reserved(partition) || !self.group.takes_part(name) {
                Opinion::Impossible(Obstacle::Intent)
            } else if self.is_held_back(member, partition)
                || self.able(name, partition).next().is_none()
            {
                Opinion::Impossible(Obstacle::NoWitness)
            } else if self.evidence.is_excused(member, self.now) {
                Opinion::Impossible(Obstacle::Recoveries)
            } else {
                Opinion::Due
            };
            opinions.insert(partition, opinion);
        }
        opinions
    }

    /// The result of a running trial, once it has one.
    fn outcome(&self, lender: &MemberId, trial: &Trial) -> Option<Outcome> {
        let Trial { partition, record, witness } = trial;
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

    fn compare(&self, name: &MemberId, trial: &Trial, progress: &TrialProgress) -> Option<Outcome> {
        let witness = self.evidence.members.get(&trial.witness)?;
        let is_faster =
            is_much_slower(progress.lender_us?, witness.pace.record_us(trial.partition)?);

        // A burst of expensive records or a slow database may simply have ended.
        let stays_slow = self.evidence.members.get(name)?.pace.slowness.is_some();
        Some(if is_faster && stays_slow { Outcome::Succeeded } else { Outcome::Failed })
    }

    fn change_of_verdict(&self, record: &Member, member: &MemberEvidence) -> Option<Finding> {
        let verdict = record.verdict();
        if let Some(until) = verdict.and_then(|verdict| verdict.until) {
            return (until <= self.now).then_some(Finding::Retested);
        }

        if let Some(evidence) = member.proof.clone() {
            let earlier = verdict.map_or(0, |verdict| verdict.count);
            let until = Some(self.now.after(probation_ms(record.ttl_ms, earlier as usize)));
            let count = earlier.saturating_add(1);
            return Some(Finding::Drained(Verdict { evidence, count, until }));
        }

        let since = verdict.and(member.retested_at)?;
        let works = member.handled_at > Some(since)
            && self.evidence.untried(member).next().is_none()
            && record.trials().next().is_none();
        (works && self.now.since(since) >= RETEST_MS).then_some(Finding::Cleared)
    }

    fn new_trials(
        &mut self,
        name: &MemberId,
        record: &Member,
        member: &MemberEvidence,
    ) -> Vec<Trial> {
        let evidence = self.evidence;
        let now = self.now;
        if self.witnesses.is_empty() {
            return Vec::new();
        }

        if record.verdict().is_some_and(|verdict| verdict.until.is_some()) {
            let mut trials: Vec<Trial> = Vec::new();
            for (&partition, _) in evidence.untried(member) {
                if trials.len() >= TRIALS_AT_ONCE {
                    break;
                }
                if trials.iter().all(|trial| trial.partition != partition) {
                    trials.extend(self.try_unit(name, member, partition, true).unwrap_or_default());
                }
            }
            return trials;
        }
        if now < member.next_trial_at || record.trials().next().is_some() {
            return Vec::new();
        }
        if member.failures.is_empty() {
            return Vec::from_iter(self.try_speed(name, member));
        }

        let mut stuck = evidence.untried(member).filter(|(_, failure)| {
            now.since(failure.since) >= STUCK_MS && !evidence.is_excused(member, now)
        });
        stuck.find_map(|(at, _)| self.try_unit(name, member, *at, false)).unwrap_or_default()
    }

    /// The trials of all failing records in the unit of `partition`.
    fn try_unit(
        &mut self,
        name: &MemberId,
        member: &MemberEvidence,
        partition: Partition,
        is_drain: bool,
    ) -> Option<Vec<Trial>> {
        if !self.group.may_lend(name, partition) || self.is_held_back(member, partition) {
            return None;
        }

        // The oldest member is the least likely to run the same bad release. A drain spreads over all that work.
        let (witness, _) = self.able(name, partition).min_by_key(|(witness, evidence)| {
            let count = self.group.planned_count(witness) as usize + self.gain(witness);
            is_drain.then_some((evidence.handled_at.is_none(), count))
        })?;

        let unit = self.group.units().unit(partition);
        let mut trials = Vec::new();
        for (&partition, failure) in unit.iter().filter_map(|at| member.failures.get_key_value(at))
        {
            // The partition has left and returned since the member's last heartbeat, so that record may be handled.
            if self.group.partitions.get(&partition)?.epoch != Some(failure.epoch) {
                return None;
            }

            let record = Some(failure.record?);
            trials.push(Trial { partition, record, witness: witness.clone() });
        }

        *self.gains.entry(witness).or_default() += unit.len();
        Some(trials)
    }

    fn try_speed(&self, name: &MemberId, member: &MemberEvidence) -> Option<Trial> {
        let is_due = self.now.since(member.pace.slow_since?) >= SLOW_MS
            && member.next_speed_trial_at <= self.now;
        // The member needs another partition to show that it stays slow.
        let slowest = Some(member.pace.slowest()).filter(|all| is_due && all.len() > 1)?;
        let partition = slowest.into_iter().find(|at| self.group.may_lend(name, *at))?;

        let (witness, _) = (self.able(name, partition))
            .find(|(_, other)| !other.pace.is_behind && other.pace.slowness.is_none())?;
        Some(Trial { partition, record: None, witness: witness.clone() })
    }

    /// Whether the unit contains a record that has had its trial.
    fn is_held_back(&self, member: &MemberEvidence, partition: Partition) -> bool {
        let tried = |part: Partition| self.evidence.tried(part, member.failures.get(&part)?);
        self.group.units().unit(partition).into_iter().any(|part| tried(part).is_some())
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
    ended.chain(record.verdict().map(|_| Finding::Cleared)).collect()
}

fn witnesses<'a>(
    evidence: &'a Evidence,
    group: &'a Group,
    now: ClusterTime,
) -> Vec<(&'a MemberId, &'a MemberEvidence)> {
    let mut witnesses = Vec::new();
    for (name, record) in &group.members {
        let Some(member) = evidence.members.get(name) else { continue };
        let is_live = member.has_reported && record.silent_until.is_none();
        let is_healthy = record.verdict().is_none()
            && evidence.concern(name, group, now).is_none()
            && evidence.untried(member).next().is_none();
        if is_live && is_healthy && group.takes_part(name) {
            witnesses.push((name, member));
        }
    }

    let verdicts = group.members.values().filter_map(Member::verdict);
    if verdicts.filter(|verdict| verdict.until.is_some()).count()
        > witnesses.len() * SUBSTITUTIONS_MAX
    {
        return Vec::new();
    }

    witnesses.sort_by_key(|(name, _)| group.members[*name].epoch);
    witnesses
}
