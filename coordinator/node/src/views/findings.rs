//! Trials and verdicts in the history.

use tenure_core::State;
use tenure_core::command::ReleaseReason;
use tenure_core::event::FreeCause;
use tenure_core::history::{Grant, Moment, PastFinding};
use tenure_core::opinion::{Finding, Outcome};
use tenure_core::state::Group;
use tenure_model::{GroupId, MemberId, NextOffset, Partition};
use tenure_proto::convert::partition_to_wire;
use tenure_proto::v1;

use crate::naming::finding_text;

pub(super) fn to_wire(
    state: &State,
    group: &GroupId,
    at: Moment,
    member: &MemberId,
    finding: &Finding,
) -> v1::Finding {
    let mut wire = v1::Finding {
        kind: kind(finding).into(),
        member: member.to_string(),
        cause: finding_text(state, group, member, finding),
        revision: at.revision.0,
        time_unix_ms: at.time.0,
        ..v1::Finding::default()
    };

    if let Some(trial) = finding.trial() {
        wire.partition = Some(partition_to_wire(trial.partition));
        wire.topic = state.topic_name(group, trial.partition).to_owned();
        wire.offset = trial.record.map(NextOffset::get);
        wire.witness = trial.witness.to_string();
    }
    if let Finding::TrialEnded(_, outcome) = finding {
        wire.outcome = outcome_to_wire(*outcome).into();
    }
    wire
}

/// The finding that took a partition from the owner of `grant`.
pub(super) fn ended_by(
    state: &State,
    id: &GroupId,
    partition: Partition,
    grant: &Grant,
) -> Option<v1::Finding> {
    use ReleaseReason::{HandlerFailed, Revoked};
    let (ended, FreeCause::Released(Revoked | HandlerFailed) | FreeCause::DrainDeadline) =
        grant.end?
    else {
        return None;
    };

    let group = state.group(id).ok()?;
    let meanwhile =
        group.findings.iter().rev().skip_while(|past| past.at.revision > ended.revision);
    let mut meanwhile = meanwhile.take_while(|past| past.at.revision > grant.granted.revision);
    let last = meanwhile.find(|past| concerns(group, past, partition, &grant.member))?;

    // A partition that stayed through a drain has moved for another reason.
    let has_moved = last.finding.trial().is_some();
    has_moved.then(|| to_wire(state, id, last.at, &last.member, &last.finding))
}

fn concerns(group: &Group, past: &PastFinding, partition: Partition, owner: &MemberId) -> bool {
    let is_same = |other| other == partition || group.is_unit(other, partition);
    match &past.finding {
        Finding::TrialStarted(trial) => past.member == *owner && is_same(trial.partition),
        Finding::TrialEnded(trial, outcome) => {
            trial.witness == *owner && is_same(trial.partition) && !outcome.is_resolved()
        }
        Finding::Drained(_) | Finding::Retested | Finding::Cleared => past.member == *owner,
        Finding::Settled | Finding::Accepted | Finding::Hung => false,
    }
}

const fn kind(finding: &Finding) -> v1::FindingKind {
    match finding {
        Finding::TrialStarted(_) => v1::FindingKind::TrialStarted,
        Finding::TrialEnded(..) => v1::FindingKind::TrialEnded,
        Finding::Drained(verdict) if verdict.is_failure() => v1::FindingKind::MemberFailing,
        Finding::Drained(_) => v1::FindingKind::MemberSlow,
        Finding::Retested => v1::FindingKind::MemberRetested,
        Finding::Cleared | Finding::Settled => v1::FindingKind::MemberCleared,
        Finding::Accepted => v1::FindingKind::ReleaseAccepted,
        Finding::Hung => v1::FindingKind::MemberHung,
    }
}

const fn outcome_to_wire(outcome: Outcome) -> v1::TrialOutcome {
    match outcome {
        Outcome::Succeeded => v1::TrialOutcome::Succeeded,
        Outcome::Recovered => v1::TrialOutcome::Recovered,
        Outcome::Failed => v1::TrialOutcome::Failed,
        Outcome::Rejected => v1::TrialOutcome::Rejected,
        Outcome::Postponed => v1::TrialOutcome::Postponed,
        Outcome::Ignored => v1::TrialOutcome::Ignored,
        Outcome::Abandoned => v1::TrialOutcome::Abandoned,
    }
}
