//! The terms on which a member holds a partition that the coordinator has taken from another, its *lender*.
//!
//! The owner attempts the lender's failing record once, and only the handler's success commits it. It also never passes a
//! record that only the lender selects. In both cases it releases the partition with an [`Objection`] instead.
//!
//! Public for `Service` and the simulator only.

use std::sync::Arc;

use tenure_model::{MemberId, NextOffset};
use tenure_proto::convert::{self, Malformed};
use tenure_proto::v1;
pub use tenure_proto::v1::TrialOutcome as Outcome;

use crate::partition::{Delivery, HandlerEnd, LostCause};

/// The terms of one grant.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Terms {
    pub loans: Vec<Loan>,
    /// A record that keeps failing will be tried on another member.
    pub has_second_opinion: bool,
    /// This member was drained for its failures, and is being tested again.
    pub is_retest: bool,
    /// Set if the pending reset is a skip whose record may be stored.
    pub skipped_by: Option<v1::SkipAuthor>,
}

/// The claim of one lender.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Loan {
    pub lender: MemberId,
    /// The record on trial.
    pub record: Option<NextOffset>,
    /// What the lender's handlers select, if that differs from this member.
    pub selection: Option<Arc<str>>,
}

/// The error with which a handler returns its partition to a lender.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the record at offset {record} is left to {lender}: {reason}")]
pub struct Objection {
    pub lender: MemberId,
    pub record: NextOffset,
    pub outcome: Outcome,
    pub reason: String,
}

impl Terms {
    /// Reads one verdict of a response with these `selections`.
    pub fn from_wire(
        verdict: &v1::VerifyVerdict,
        selections: &[v1::Selection],
    ) -> Result<Self, Malformed> {
        const FIELD: &str = "verdict.loans";
        let loan = |wire: &v1::Loan| {
            let selection = selections.iter().find(|selection| selection.member == wire.lender);
            Ok(Loan {
                lender: convert::name(FIELD, &wire.lender)?,
                record: wire
                    .offset
                    .map(|offset| convert::next_offset(FIELD, offset))
                    .transpose()?,
                selection: selection.map(|selection| selection.text.as_str().into()),
            })
        };

        Ok(Self {
            loans: verdict.loans.iter().map(loan).collect::<Result<_, Malformed>>()?,
            has_second_opinion: verdict.has_second_opinion,
            is_retest: verdict.is_retest,
            skipped_by: verdict.reset.as_ref().and_then(|reset| reset.skipped_by.clone()),
        })
    }

    /// Whether a record on trial lies ahead. Batches must then have one record.
    #[must_use]
    pub fn awaits_trial(&self, committed: NextOffset) -> bool {
        self.loans.iter().any(|loan| loan.record >= Some(committed))
    }

    /// The loan under which `record` is on trial.
    #[must_use]
    pub fn trial_of(&self, record: NextOffset) -> Option<&Loan> {
        self.loans.iter().find(|loan| loan.record == Some(record))
    }

    /// The objection that ends a trial whose record, the `last` delivery, has ended the handler's run.
    #[must_use]
    pub fn objection_after(
        &self,
        end: &HandlerEnd,
        last: Option<Delivery>,
        committed: Option<NextOffset>,
    ) -> Option<Objection> {
        let record = Some(last?.first).filter(|first| committed <= Some(*first))?;
        let (outcome, reason) = match end {
            HandlerEnd::Failed { error, .. }
            | HandlerEnd::Outage { error, record: Some(_), .. } => (Outcome::Failed, error),
            HandlerEnd::Paused { reason, .. } => (Outcome::Postponed, reason),
            // An outage that names no record came before the attempt.
            HandlerEnd::Outage { record: None, .. }
            | HandlerEnd::Returned
            | HandlerEnd::Lost { .. } => return None,
        };
        Some(self.trial_of(record)?.object(record, outcome, reason))
    }
}

impl Loan {
    /// Creates an objection at `record`.
    #[must_use]
    pub fn object(&self, record: NextOffset, outcome: Outcome, reason: &str) -> Objection {
        Objection { lender: self.lender.clone(), record, outcome, reason: reason.to_owned() }
    }
}

impl Objection {
    /// The end of the handler's run that releases the partition.
    #[must_use]
    pub fn to_end(&self) -> HandlerEnd {
        HandlerEnd::Lost { cause: LostCause::Handler(self.to_string()), error: self.to_string() }
    }

    pub(crate) fn to_wire(&self) -> v1::Objection {
        v1::Objection {
            lender: self.lender.to_string(),
            offset: self.record.get(),
            outcome: self.outcome.into(),
        }
    }
}
