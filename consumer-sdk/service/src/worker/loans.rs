//! Keeps the owner of a lent partition from passing a record that belongs to a lender. See [`tenure_sdk::opinion`].

use std::sync::Arc;

use tenure_sdk::model::TopicName;
use tenure_sdk::opinion::{Loan, Objection, Outcome, Terms};

use crate::route::delivery::Delivery;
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

    /// Fails if `record` may not have this `fate` here.
    pub(super) fn permit(&self, record: &Delivery, fate: &Fate) -> Result<(), Objection> {
        let trial = self.terms.trial_of(record.offset).filter(|_| record.is_trial());
        let selecting = || {
            let mut lenders = self.selections.iter();
            lenders.find(|(_, selection)| selection.selects(record)).map(|(loan, _)| loan)
        };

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
