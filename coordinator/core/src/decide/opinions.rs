//! Records the findings of the Raft leader, the objections of owners and the overrides of operators. See [`crate::opinion`].

use tenure_model::{GroupEpoch, GroupId, MemberId, Partition};

use super::operator::{Wish, acted, check_operator};
use super::{Decided, Draft};
use crate::command::OperatorContext;
use crate::event::Event;
use crate::opinion::{Finding, Objection, Outcome, Trial};
use crate::reply::Reply;
use crate::rollout::Override;
use crate::state::{Group, State};

impl State {
    /// Ignores the findings that no longer apply. The leader derives the next ones from the state.
    pub(super) fn record_findings(&self, findings: &[(GroupId, MemberId, Finding)]) -> Decided {
        let mut draft = Draft::default();
        for (id, member, finding) in findings {
            let group = self.groups.get(id).filter(|group| group.halt.is_none());
            if let Some(group) = group
                && self.applies(id, group, member, finding, &draft)
            {
                record(id, group, member, finding.clone(), &mut draft);
            }
        }
        Ok((Reply::Done, draft.finish(self)))
    }

    pub(super) fn override_rollout(
        &self,
        operator: &OperatorContext,
        id: &GroupId,
        decision: Override,
    ) -> Decided {
        let wish = Wish { action: decision.action(), group: Some(id), subject: String::new() };
        if let Some(decided) = self.repeated(operator, &wish) {
            return decided;
        }
        check_operator(operator)?;

        let group_epoch = GroupEpoch(self.group(id)?.epoch.0 + 1);
        let events = vec![
            Event::RolloutOverridden { group: id.clone(), decision },
            Event::GroupEpochRaised { group: id.clone(), group_epoch },
        ];
        Ok(acted(operator, wish, group_epoch, Vec::new(), events))
    }

    fn applies(
        &self,
        id: &GroupId,
        group: &Group,
        name: &MemberId,
        finding: &Finding,
        draft: &Draft,
    ) -> bool {
        let Some(member) = group.members.get(name) else { return false };
        let is_drained = member.verdict().is_some_and(|verdict| verdict.until.is_some());

        match finding {
            Finding::TrialStarted(_) | Finding::Drained(_) if self.has_opinions_off => false,
            Finding::TrialStarted(Trial { partition, witness, .. }) => {
                witness != name
                    && group.may_lend(name, *partition)
                    && may_send(id, group, *partition, witness, draft)
            }
            Finding::TrialEnded(trial, _) => {
                let loan = member.loan(trial.partition);
                loan.and_then(|loan| loan.trial(trial.partition)).as_ref() == Some(trial)
            }
            // An operator has accepted the release since the leader proposed this.
            Finding::Drained(verdict) if verdict.symptom.is_some() && !member.is_new() => false,
            Finding::Drained(_) => member.standing.is_some() && !is_drained,
            Finding::Retested => is_drained,
            Finding::Cleared => member.verdict().is_some(),
            Finding::Settled | Finding::Accepted => member.is_new(),
            Finding::Hung => true,
        }
    }
}

/// Returns a partition to the lender whose record its owner may not pass.
///
/// Returns whether the next grant can make progress. If not, the release counts as a failure, and the partition backs off.
pub(super) fn object(
    (id, group): (&GroupId, &Group),
    owner: &MemberId,
    partition: Partition,
    objection: &Objection,
    draft: &mut Draft,
) -> bool {
    let Objection { lender, record: offset, outcome } = objection;
    // The lender has left since the owner verified its grant, so the next grant has no such terms.
    let Some(member) = group.members.get(lender).filter(|one| group.is_bound_by(one, partition))
    else {
        return true;
    };

    // The witness has passed the record on trial and met another one, before a heartbeat could report its success.
    let mut running = member.loan(partition).and_then(|loan| loan.trial(partition));
    if let Some(passed) = running.take_if(|trial| trial.record.is_some_and(|tried| tried < *offset))
    {
        let first = group.partitions.get(&partition).and_then(|state| state.records.first);
        let outcome = if first > passed.record { Outcome::Recovered } else { Outcome::Succeeded };
        record(id, group, lender, Finding::TrialEnded(passed, outcome), draft);
    }

    let returns = may_send(id, group, partition, lender, draft);
    if returns || running.is_some() {
        let is_rejection = running.is_some_and(|trial| trial.is_rejection);
        let trial =
            Trial { partition, record: Some(*offset), witness: owner.clone(), is_rejection };
        record(id, group, lender, Finding::TrialEnded(trial, *outcome), draft);
    }
    returns
}

/// Ends all verdicts of a group.
pub(super) fn clear_verdicts(id: &GroupId, group: &Group, draft: &mut Draft) {
    for (member, _) in group.members.iter().filter(|(_, member)| member.verdict().is_some()) {
        let finding = Finding::Cleared;
        draft.push(Event::MemberJudged { group: id.clone(), member: member.clone(), finding });
    }
}

fn record(id: &GroupId, group: &Group, member: &MemberId, finding: Finding, draft: &mut Draft) {
    match &finding {
        Finding::TrialStarted(trial) => send(id, group, trial.partition, &trial.witness, draft),
        Finding::TrialEnded(Trial { partition, .. }, outcome)
            if !outcome.is_resolved() && may_send(id, group, *partition, member, draft) =>
        {
            send(id, group, *partition, member, draft);
        }
        Finding::TrialEnded(..)
        | Finding::Drained(_)
        | Finding::Retested
        | Finding::Cleared
        | Finding::Accepted => {
            draft.replan(id);
        }
        Finding::Settled | Finding::Hung => {}
    }
    draft.push(Event::MemberJudged { group: id.clone(), member: member.clone(), finding });
}

fn may_send(
    id: &GroupId,
    group: &Group,
    partition: Partition,
    to: &MemberId,
    draft: &Draft,
) -> bool {
    let moves = draft.moves.get(id);
    // Two failing partitions of one unit have a finding each.
    if let Some(planned) = moves.and_then(|moves| moves.get(&partition)) {
        return planned == to;
    }

    let gain = moves.map_or(0, |moves| moves.values().filter(|planned| *planned == to).count());
    !group.is_reserved(partition) && group.may_receive(to, partition, gain)
}

fn send(id: &GroupId, group: &Group, partition: Partition, to: &MemberId, draft: &mut Draft) {
    for partition in group.units().unit(partition) {
        draft.moves.entry(id.clone()).or_default().insert(partition, to.clone());
        let member = Some(to.clone());
        draft.push(Event::PartitionPlanned { group: id.clone(), partition, member });
    }
}
