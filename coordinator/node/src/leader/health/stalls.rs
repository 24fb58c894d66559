//! The record at which each stalled partition stands, and what has happened to it under all its owners.

use std::collections::BTreeMap;

use tenure_core::opinion::{Outcome, Trial};
use tenure_core::state::Member;
use tenure_model::{MemberEpoch, MemberId, NextOffset, Partition};

use super::failures::Failure;

/// Trials of one record that may end without a result. The record may crash its witnesses.
const ABANDONED_MAX: u32 = 2;

#[derive(Clone, Debug, Default)]
pub(super) struct Stalls(pub(super) BTreeMap<Partition, Stall>);

#[derive(Clone, Debug, Default)]
pub(super) struct Stall {
    pub(super) record: Option<NextOffset>,
    /// Whether it is in the score of a member.
    pub(super) is_counted: bool,
    first_failed: Option<MemberId>,
    has_failed_twice: bool,
    has_failed_on_settled: bool,
    /// The witness and the outcome of its most telling trial.
    pub(super) opinion: Option<(MemberId, Outcome)>,
    has_older_opinion: bool,
    youngest_witness: Option<MemberEpoch>,
    abandoned_count: u32,
}

impl Stalls {
    /// The stall at `record`, which replaces one at another record.
    pub(super) fn at(&mut self, partition: Partition, record: NextOffset) -> &mut Stall {
        let stall = self.0.entry(partition).or_default();
        if stall.record != Some(record) {
            *stall = Stall { record: Some(record), ..Stall::default() };
        }
        stall
    }

    pub(super) fn of(&self, partition: Partition, failure: &Failure) -> Option<&Stall> {
        let stall = self.0.get(&partition)?;
        (failure.record.is_none() || failure.record == stall.record).then_some(stall)
    }

    pub(super) fn is_shared(&self, partition: Partition) -> bool {
        self.0.get(&partition).is_some_and(Stall::is_shared)
    }
}

impl Stall {
    /// Whether it is no evidence against its owner. Two new members may have the same bug.
    pub(super) const fn is_shared(&self) -> bool {
        self.has_failed_twice && self.has_failed_on_settled
    }

    pub(super) const fn is_ignored(&self) -> bool {
        matches!(self.opinion, Some((_, Outcome::Ignored)))
    }

    pub(super) const fn has_failed(&self) -> bool {
        self.first_failed.is_some()
    }

    pub(super) fn note_failure(&mut self, name: &MemberId, member: &Member) {
        self.has_failed_twice |= self.first_failed.get_or_insert_with(|| name.clone()) != name;
        self.has_failed_on_settled |= member.is_settled();
    }

    /// Notes a trial that did not pass the record. `witness` is `None` if it has left.
    pub(super) fn note_trial(
        &mut self,
        trial: &Trial,
        lender: &Member,
        witness: Option<&Member>,
        outcome: Outcome,
    ) {
        let name = &trial.witness;
        let witness = witness.filter(|_| outcome != Outcome::Abandoned);
        if self.opinion.is_none() || (witness.is_some() && !self.is_ignored()) {
            self.opinion = Some((name.clone(), outcome));
        }
        let Some(witness) = witness else {
            self.abandoned_count += 1;
            return;
        };

        self.has_older_opinion |= !witness.is_younger_than(lender);
        self.youngest_witness = self.youngest_witness.max(Some(witness.first_epoch()));

        // A release has lost its validation, and stalls at a record that the witness would end as a letter.
        // A deferral ends nothing: the rollback of a release that defers everything must not halt at a poison record.
        let would_pass =
            outcome == Outcome::Ignored || (outcome == Outcome::Rejected && lender.is_new());
        if !would_pass || trial.is_rejection {
            self.note_failure(name, witness);
        }
    }

    /// Whether a trial on `witness` can show something new. Each later member may run a fix.
    pub(super) fn admits(&self, lender: &Member, witness: &Member) -> bool {
        let is_untried = match witness.is_younger_than(lender) {
            true => Some(witness.first_epoch()) > self.youngest_witness,
            false => !self.has_older_opinion && !self.is_shared(),
        };
        is_untried && self.abandoned_count < ABANDONED_MAX
    }
}
