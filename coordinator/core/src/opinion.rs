//! Second opinions: the partitions that were taken from a member automatically, and the terms on which others hold them.
//!
//! The Raft leader decides when a partition is tried on another member, the *witness*, and when a member is drained. The
//! state holds only its findings, and what must outlive it so that no record is lost.
//!
//! | Finding or event                  | Loan of the partition          | Target      |
//! |-----------------------------------|--------------------------------|-------------|
//! | trial started                     | `OnTrial`, with the record     | the witness |
//! | the record was handled            | `Moved`                        | replanned   |
//! | any other outcome                 | `Returned`                     | the lender  |
//! | the same, and it may not go back  | `Moved`, still with the record | unchanged   |
//! | drained                           | `Moved`, for all that it owns  | replanned   |
//! | the lender's membership ends      | none                           | replanned   |
//!
//! Where all members observe [`crate::event_types`], a loan without a trial or a record ends at once.

use std::collections::BTreeMap;
use std::sync::Arc;

use serde::{Deserialize, Serialize};
use tenure_model::{ClusterTime, MemberId, NextOffset, Partition};

use crate::deadline::Timing;
use crate::state::{Group, Member};

/// The cluster setting that turns trials and verdicts on and off. `ClusterSettings` cannot gain a field.
pub const SETTING: &str = "second_opinion";

/// The findings that a group retains.
pub const FINDINGS_MAX: usize = 200;

/// The part that a member has in second opinions.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Standing {
    /// Describes the records that its handlers select. Only members interpret it.
    pub selection: String,
    pub loans: BTreeMap<Partition, Loan>,
    pub verdict: Option<Verdict>,
    /// See [`crate::rollout`].
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_new: bool,
}

/// A partition that was taken from a member, its *lender*. No other owner passes a record that only the lender selects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Loan {
    /// The record at which the lender fails. An older member commits it only if its handler succeeds.
    pub record: Option<NextOffset>,
    pub stage: Stage,
    /// As [`Trial::is_rejection`], for `record`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_rejection: bool,
}

/// Where a lent partition belongs.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Stage {
    OnTrial { witness: MemberId },
    Moved,
    Returned,
}

/// The test of a partition on another member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Trial {
    pub partition: Partition,
    /// `None` in a trial of speed.
    pub record: Option<NextOffset>,
    pub witness: MemberId,
    /// The lender would reject or defer the record, so only a success commits it on any witness. From feature level 8.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_rejection: bool,
}

/// What happened to a lent partition at another owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// The witness handled the record, or was much faster.
    Succeeded,
    /// The record was committed or skipped before the witness saw it.
    Recovered,
    /// The witness failed too, or was not much faster.
    Failed,
    Rejected,
    /// The witness would have deferred the record, or paused.
    Postponed,
    /// The owner would have passed the record without an effect. This also happens outside of a trial.
    Ignored,
    /// The witness was lost, the time ran out, or an operator intervened.
    Abandoned,
}

/// What an owner reports when it releases a lent partition instead of passing a record.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Objection {
    pub lender: MemberId,
    pub record: NextOffset,
    pub outcome: Outcome,
}

/// The decision that a member is at fault.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Verdict {
    /// The last trial that succeeded. With a symptom, an affected partition and a healthy member.
    pub evidence: Trial,
    /// The number of consecutive verdicts.
    pub count: u32,
    /// The end of the drain. `None` once the member is tested again.
    pub until: Option<ClusterTime>,
    /// From feature level 7.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub symptom: Option<Symptom>,
}

/// Evidence against a new member that needs no trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Symptom {
    Hang,
    /// It has rejected or deferred `count` of `record_count` records. Only data of 0.1.7 contains this.
    Setbacks {
        count: u64,
        record_count: u64,
    },
}

/// One step in the judgement of a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Finding {
    TrialStarted(Trial),
    TrialEnded(Trial, Outcome),
    Drained(Verdict),
    Retested,
    Cleared,
    /// The member is no longer new. This and the following are from feature level 7.
    Settled,
    /// The member's release is a fix. Only data of 0.1.7 contains this.
    Accepted,
    /// The running moves stop waiting for the member's calls.
    Hung,
}

impl Outcome {
    /// Whether the partition is past the reason for its trial.
    #[must_use]
    pub const fn is_resolved(self) -> bool {
        matches!(self, Self::Succeeded | Self::Recovered)
    }
}

impl Verdict {
    /// Whether the member fails records, and is not merely slow.
    #[must_use]
    pub const fn is_failure(&self) -> bool {
        self.evidence.record.is_some() || self.symptom.is_some()
    }
}

impl Finding {
    /// The trial that it reports or rests on.
    #[must_use]
    pub const fn trial(&self) -> Option<&Trial> {
        match self {
            Self::TrialStarted(trial) | Self::TrialEnded(trial, _) => Some(trial),
            Self::Drained(verdict) => Some(&verdict.evidence),
            Self::Retested | Self::Cleared | Self::Settled | Self::Accepted | Self::Hung => None,
        }
    }

    /// Whether it occurs in every rollout, so that the history omits it.
    #[must_use]
    pub const fn is_routine(&self) -> bool {
        matches!(self, Self::Settled)
    }
}

impl Loan {
    /// The trial of `partition`, if one is running.
    #[must_use]
    pub fn trial(&self, partition: Partition) -> Option<Trial> {
        let Stage::OnTrial { witness } = &self.stage else { return None };
        let Self { record, is_rejection, .. } = *self;
        Some(Trial { partition, record, witness: witness.clone(), is_rejection })
    }
}

impl Standing {
    pub(crate) fn new(selection: &str, is_new: bool) -> Arc<Self> {
        Arc::new(Self { selection: selection.to_owned(), is_new, ..Self::default() })
    }

    /// Notes that a partition may go elsewhere, unless it is on trial.
    fn lend(&mut self, partition: Partition) {
        let loan = self.loans.entry(partition).or_insert(Loan {
            record: None,
            stage: Stage::Moved,
            is_rejection: false,
        });
        if loan.stage == Stage::Returned {
            loan.stage = Stage::Moved;
        }
    }
}

impl Member {
    /// The verdict on it, during the drain and the test that follows.
    #[must_use]
    pub fn verdict(&self) -> Option<&Verdict> {
        self.standing.as_ref()?.verdict.as_ref()
    }

    /// Its loan of `partition`.
    #[must_use]
    pub fn loan(&self, partition: Partition) -> Option<&Loan> {
        self.standing.as_ref()?.loans.get(&partition)
    }

    /// All its loans.
    pub fn loans(&self) -> impl Iterator<Item = (&Partition, &Loan)> {
        self.standing.iter().flat_map(|standing| &standing.loans)
    }

    /// The running trials of its partitions.
    pub fn trials(&self) -> impl Iterator<Item = Trial> {
        self.loans().filter_map(|(partition, loan)| loan.trial(*partition))
    }
}

impl Group {
    /// Whether the loans of `lender` bind the owner of `partition`. A shutdown and an operator's drain or pin end that.
    #[must_use]
    pub fn is_bound_by(&self, lender: &Member, partition: Partition) -> bool {
        let is_pinned = || self.units().unit(partition).iter().any(|at| self.pin(*at).is_some());
        lender.loan(partition).is_some() && !lender.draining && !is_pinned()
    }

    /// Whether an operator or the search for a crashing record has decided where `partition` belongs.
    #[must_use]
    pub fn is_reserved(&self, partition: Partition) -> bool {
        let has_intent = |part: Partition| {
            self.pin(part).is_some()
                || self.frozen_by(part).is_some()
                || self.paused_by(part).is_some()
        };
        self.is_fenced()
            || self.bisection.is_some()
            || self.units().unit(partition).into_iter().any(has_intent)
    }

    /// Whether a trial may take the unit of `partition` from `lender`.
    #[must_use]
    pub fn may_lend(&self, lender: &MemberId, partition: Partition) -> bool {
        let is_settled = |part: Partition| {
            self.target.get(&part) == Some(lender)
                && self.partitions.get(&part).is_some_and(|state| {
                    state.runs()
                        && state.ownership.owner() == Some(lender)
                        && state.pending_reset().is_none()
                })
        };
        self.takes_part(lender)
            && !self.is_reserved(partition)
            && self.units().unit(partition).into_iter().all(is_settled)
    }

    /// Whether the unit of `partition` may be sent to `member`, which is about to get `gain` other partitions.
    #[must_use]
    pub fn may_receive(&self, member: &MemberId, partition: Partition, gain: usize) -> bool {
        let unit = self.units().unit(partition);
        let new_count = unit.iter().filter(|part| self.target.get(part) != Some(member)).count();
        let total = self.planned_count(member) as usize + gain + new_count;

        self.takes_part(member)
            && self.partitions_max(member).is_none_or(|most| total <= most as usize)
            && unit.iter().all(|at| self.partitions.contains_key(at) && self.may_own(member, *at))
    }

    /// Whether `member` has announced the capability, and is neither drained nor cordoned by an operator.
    #[must_use]
    pub fn takes_part(&self, member: &MemberId) -> bool {
        let record = self.members.get(member);
        record.is_some_and(|record| record.standing.is_some() && !record.draining)
            && self.cordoned_by(member).is_none()
    }

    /// Applies a finding to the member's standing. The target has changed already.
    pub(crate) fn apply_finding(&mut self, name: &MemberId, finding: &Finding, timing: Timing<'_>) {
        let protects_types = self.protects_types();
        let unit = finding.trial().map(|trial| self.units().unit(trial.partition));
        let Some(Member { standing: Some(standing), owned, .. }) = self.members.get_mut(name)
        else {
            return;
        };
        let standing = Arc::make_mut(standing);

        match finding {
            Finding::TrialStarted(Trial { partition, record, witness, is_rejection }) => {
                unit.into_iter().flatten().for_each(|part| standing.lend(part));
                let stage = Stage::OnTrial { witness: witness.clone() };
                standing.loans.insert(
                    *partition,
                    Loan { record: *record, stage, is_rejection: *is_rejection },
                );
            }
            Finding::TrialEnded(Trial { partition, .. }, outcome) => {
                let Some(loan) = standing.loans.get_mut(partition) else { return };
                let has_returned = self.target.get(partition) == Some(name);
                loan.stage = if has_returned { Stage::Returned } else { Stage::Moved };
                // After an election, nothing else remembers that other members would ignore the record.
                let stays_strict = !has_returned || *outcome == Outcome::Ignored;
                loan.record.take_if(|_| outcome.is_resolved() || !stays_strict);
            }
            Finding::Drained(verdict) => {
                owned.iter().for_each(|partition| standing.lend(*partition));
                standing.verdict = Some(verdict.clone());
            }
            Finding::Retested => standing.verdict.iter_mut().for_each(|found| found.until = None),
            Finding::Cleared => standing.verdict = None,
            Finding::Settled => standing.is_new = false,
            Finding::Accepted => return self.accept_release(timing.now),
            Finding::Hung => return self.cut_drains(name, timing),
        }

        if protects_types {
            standing.loans.retain(|at, loan| loan.record.is_some() || loan.trial(*at).is_some());
        }
    }

    /// Makes a static member's successor the lender of the partitions that would otherwise have been reserved for it.
    pub(crate) fn inherit_loans(&mut self, from: &MemberId, to: &MemberId) {
        let earlier = self.members.get(from).and_then(|member| member.standing.clone());
        let later = self.members.get_mut(to).and_then(|member| member.standing.as_mut());
        let Some((earlier, later)) = earlier.zip(later) else { return };

        for (partition, loan) in &earlier.loans {
            let inherited = Loan { stage: Stage::Moved, ..loan.clone() };
            Arc::make_mut(later).loans.insert(*partition, inherited);
        }
    }
}
