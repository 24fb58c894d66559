//! Keeps the owner of a lent partition from passing a record that belongs to a lender. See [`tenure_sdk::opinion`].

use std::sync::Arc;

use tenure_sdk::model::TopicName;
use tenure_sdk::opinion::{Loan, Objection, Outcome, Terms};
use tenure_sdk::sink::BoxError;

use crate::route::condition::Unselected;
use crate::route::delivery::{Delivery, Origin};
use crate::route::rejection::Fate;
use crate::route::selection::Selection;

#[derive(Default)]
pub(crate) struct Loans {
    pub(super) terms: Arc<Terms>,
    /// The lenders whose handlers differ from those of this service.
    selections: Vec<(Loan, Selection)>,
}

impl Loans {
    pub(crate) fn new(terms: Arc<Terms>, topic: &TopicName) -> Self {
        let parse =
            |loan: &Loan| Some((loan.clone(), Selection::parse(loan.selection.as_ref()?, topic)));
        Self { selections: terms.loans.iter().filter_map(parse).collect(), terms }
    }

    fn selecting(&self, record: &Delivery) -> Option<&Loan> {
        let mut lenders = self.selections.iter();
        lenders.find(|(_, selection)| selection.selects(record)).map(|(loan, _)| loan)
    }

    /// Keeps a deferred record that only a lender selects from becoming a dead letter.
    pub(super) fn keep_deferred(&self, record: &Delivery, error: &BoxError) -> Option<Fate> {
        let is_unselected =
            error.is::<Unselected>() && matches!(record.origin, Origin::Deferred(_));
        let loan = is_unselected.then(|| self.selecting(record))??;
        Some(Fate::Failed(format!(
            "it waits for {}, because no handler of this member selects it",
            loan.lender
        )))
    }

    /// Fails if `record` may not have this `fate` here.
    pub(super) fn permit(&self, record: &Delivery, fate: &Fate) -> Result<(), Objection> {
        let trial = self.terms.trial_of(record.offset).filter(|_| record.is_trial());
        let selecting = || self.selecting(record);

        // The reason of a rejection may quote its record, and this text goes to the coordinator.
        let (loan, outcome, reason) = match fate {
            Fate::Unselected(_) | Fate::NearMiss(_) => {
                (trial.or_else(selecting), Outcome::Ignored, "no handler of this member selects it")
            }
            Fate::Skipped => (trial, Outcome::Ignored, "this member would skip it"),
            Fate::Letter(_) | Fate::Failed(_) => {
                (trial, Outcome::Rejected, "this member would reject it")
            }
            Fate::Deferred(..) => (trial, Outcome::Postponed, "this member would defer it"),
        };
        loan.map_or(Ok(()), |loan| Err(loan.object(record.offset, outcome, reason)))
    }
}
