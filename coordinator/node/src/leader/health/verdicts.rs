//! Decides when a member is drained, tested again and settled, and whether a rollout halts at it.
//!
//! | Situation                                                              | Finding           |
//! |------------------------------------------------------------------------|-------------------|
//! | a member keeps losing trials, or is new and hangs                      | drained           |
//! | a partition was much faster elsewhere, and its lender is still slow    | drained           |
//! | the probation is over                                                  | retested          |
//! | two minutes without a concern                                          | cleared, settled  |
//! | no settled member remains, or can be expected back                     | settled           |

use tenure_core::State;
use tenure_core::opinion::{Finding, Symptom, Trial, Verdict};
use tenure_core::state::{Group, Member};
use tenure_model::{ClusterTime, GroupId, MemberId};

use super::evidence::{Evidence, MemberEvidence};
use super::gate::{self, FailureCounts, LASTING_MS, PROOF_RECORDS, SETTLE_MS, STUCK_MS};
use crate::leader::concern::probation_ms;
use crate::naming::{accept_command, partition_name, verdict_text};

impl MemberEvidence {
    /// Whether it has had time to fail, and nothing speaks against it.
    fn is_clear(&self, now: ClusterTime) -> bool {
        self.healthy_since.is_some_and(|since| now.since(since) >= LASTING_MS)
            && self.topic_problem.is_none()
    }
}

impl Evidence {
    /// The next change of a member's verdict or status.
    pub(super) fn next_verdict(
        &self,
        name: &MemberId,
        group: &Group,
        now: ClusterTime,
    ) -> Option<Finding> {
        let record = group.members.get(name)?;
        let member = self.members.get(name)?;

        let verdict = record.verdict();
        if let Some(until) = verdict.and_then(|verdict| verdict.until) {
            return (until <= now).then_some(Finding::Retested);
        }

        // The only old pod restarts while the new one fails. A rollout that proceeds stops it beside a healthy one instead.
        let is_restarting = || group.recent_departures(now).any(|departure| departure.is_settled);
        if record.is_new() && !self.has_settled && (member.is_clear(now) || !is_restarting()) {
            return Some(Finding::Settled);
        }

        let slowness = || Some((member.speed_proof.clone()?, None));
        if let Some((evidence, symptom)) = self.fault_of(name, group, now).or_else(slowness) {
            let earlier = verdict.map_or(0, |verdict| verdict.count);
            let until = Some(now.after(probation_ms(record.ttl_ms, earlier as usize)));
            let count = earlier.saturating_add(1);
            return Some(Finding::Drained(Verdict { evidence, count, until, symptom }));
        }

        let next =
            verdict.map(|_| Finding::Cleared).or(record.is_new().then_some(Finding::Settled));
        next.filter(|_| member.score.calm_ms >= SETTLE_MS)
    }

    /// The evidence that a member does clearly worse than a healthy settled one.
    fn fault_of(
        &self,
        name: &MemberId,
        group: &Group,
        now: ClusterTime,
    ) -> Option<(Trial, Option<Symptom>)> {
        let is_new = group.members.get(name)?.is_new();
        let member = self.members.get(name)?;
        let score = &member.score;
        let (_, healthy) = self.healthy_settled.iter().find(|(_, other)| other != name)?;
        let compared = |partition| Trial {
            partition,
            record: None,
            witness: healthy.clone(),
            is_rejection: false,
        };

        if is_new && member.is_hung {
            return Some((compared(*member.calls.keys().next()?), Some(Symptom::Hang)));
        }

        // A second call would begin only after the deadline of this one. The drain waits for it, as it may be merely slow.
        let idle_ms = now.since(member.handled_at.unwrap_or(now));
        if let Some(partition) = self.own_calls(member).next()
            && is_new
            && member.turn.is_blocked
            && gate::hangs_at_start(
                member.calls[&partition].is_overdue,
                idle_ms,
                score.failures.records,
            )
        {
            return Some((compared(partition), Some(Symptom::Hang)));
        }

        // A member that runs one call at a time loses one trial for each deadline, and that count would fade too fast.
        let (lost_at, trial) = score.last_lost_trial.as_ref()?;
        if member.is_hung && member.handled_at < Some(*lost_at) {
            return Some((trial.clone(), None));
        }

        // An outage may have ended before the witness's attempt. Any member can reject again, so that needs a further trial.
        let mut lasting = self.own_failures(member).filter(|(_, failure)| failure.is_lasting(now));
        let fails_again = score.has_relapsed
            || (!trial.is_rejection && lasting.any(|(_, failure)| failure.failed_at > *lost_at));

        let settled = self.failures_of_settled(name, group);
        let fails_more = gate::fails_more(score.failures, is_new, settled);
        (fails_more && fails_again).then(|| (trial.clone(), None))
    }

    fn failures_of_settled(&self, except: &MemberId, group: &Group) -> FailureCounts {
        let mut sum = FailureCounts::default();
        for (name, member) in self.members.iter().filter(|(name, _)| *name != except) {
            if group.members.get(name).is_some_and(Member::is_settled) {
                sum.records += member.score.failures.records;
                sum.stuck += member.score.failures.stuck;
            }
        }
        sum
    }

    /// Whether a verdict of failure still stands. A quiet minute in the retest must not let a rollout continue.
    pub(super) fn is_unproven(&self, name: &MemberId, group: &Group, now: ClusterTime) -> bool {
        let Some(record) = group.members.get(name) else { return false };
        let Some(verdict) = record.verdict().filter(|verdict| verdict.is_failure()) else {
            return false;
        };

        let is_standby = group.planned_count(name) == 0 && group.target_epoch == group.epoch;
        let is_proven = |member: &MemberEvidence| {
            let has_worked = match record.is_new() {
                true => member.score.has_enough_records() && member.sampled.is_none(),
                false => member.score.failures.records > 0.0 || is_standby,
            };
            has_worked && !self.is_suspect(record, member, now)
        };
        verdict.until.is_some() || !self.members.get(name).is_some_and(is_proven)
    }

    /// As `HeartbeatAnswer.is_failing`, which is also the gate of a member that declares no event types.
    pub(super) fn is_failing(&self, name: &MemberId, group: &Group, now: ClusterTime) -> bool {
        let Some(record) = group.members.get(name) else { return false };
        let mut loans = record.loans().filter_map(|(partition, _)| self.stalls.0.get(partition));
        loans.any(|stall| stall.is_ignored() && stall.is_counted)
            || self.is_unproven(name, group, now)
    }

    /// Why a rollout should halt at a member, with the next step.
    pub(super) fn halt(
        &self,
        (id, name): (&GroupId, &MemberId),
        state: &State,
        now: ClusterTime,
    ) -> Option<String> {
        let (group, record) = state.member(id, name).ok().filter(|(_, record)| record.is_new())?;

        let reason = match record.verdict().filter(|_| self.is_unproven(name, group, now)) {
            Some(verdict) if verdict.until.is_some() => verdict_text(state, id, name, verdict),
            Some(verdict) => format!(
                "{}, and it has not yet handled {PROOF_RECORDS} records without a fault",
                verdict_text(state, id, name, verdict)
            ),
            None => self.suspicion((id, name), state, now)?,
        };
        let has_alternative = group.members.values().any(Member::is_settled);
        has_alternative
            .then(|| format!("{reason}; roll back, or overrule this with {}", accept_command(id)))
    }

    /// What speaks against a member without a verdict, while a settled one is healthy.
    fn suspicion(
        &self,
        (id, name): (&GroupId, &MemberId),
        state: &State,
        now: ClusterTime,
    ) -> Option<String> {
        let (_, record) = state.member(id, name).ok()?;
        let member = self.members.get(name)?;
        if let Some(problem) = &member.topic_problem {
            return Some(problem.clone());
        }
        let (healthy_since, _) = self.healthy_settled.first()?;

        // The third process of a crashing release gets no partition, and would otherwise look healthy.
        if member.newcomer.and_then(|new| self.deaths.probation(new, now)).is_some() {
            return Some(format!("{name} is on probation, because its predecessors crashed"));
        }

        // After a shared outage, the settled member may simply have retried sooner.
        let own = self.own_failures(member).filter(|(_, failure)| failure.is_lasting(now));
        let failing =
            own.filter(|(_, failure)| failure.failed_at > *healthy_since).map(|(at, _)| *at);

        // The witness passes the record, which ends the stall before the log has the result of the trial.
        let lent = record.loans().filter(|(at, loan)| {
            let stall = self.stalls.0.get(at).filter(|stall| stall.record == loan.record);
            let is_on_trial = loan.record.is_some() && loan.trial(**at).is_some();
            !loan.is_rejection && stall.map_or(is_on_trial, |stall| !stall.is_shared())
        });

        // The partition returns after a lost trial, and its next record needs some time to fail.
        let lost =
            member.score.last_lost_trial.as_ref().filter(|(at, _)| now.since(*at) < STUCK_MS);
        let tried = lent.map(|(at, _)| *at).chain(lost.map(|(_, trial)| trial.partition));

        let (partition, fault) = match failing.chain(tried).min() {
            Some(partition) => (partition, "keeps failing"),
            None => (self.own_calls(member).next()?, "takes far longer than usual"),
        };
        let partition = partition_name(state, id, partition);
        Some(format!(
            "a record of {partition} {fault} on {name}, while a settled member is healthy"
        ))
    }
}
