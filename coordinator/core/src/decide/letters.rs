//! Logs a request to change dead letters, so that every Raft leader recognizes its ID and knows its time.

use tenure_model::GroupId;

use super::Decided;
use super::operator::{Wish, acted, check_operator};
use crate::State;
use crate::command::{LetterChange, OperatorContext};
use crate::event::OperatorAction;

impl LetterChange {
    /// Its name in the history and in the audit log.
    #[must_use]
    pub const fn action(self) -> OperatorAction {
        match self {
            Self::Retry => OperatorAction::RetryLetters,
            Self::Discard => OperatorAction::DiscardLetters,
            Self::Undo => OperatorAction::UndoRetry,
        }
    }
}

impl State {
    pub(super) fn change_letters(
        &self,
        operator: &OperatorContext,
        id: &GroupId,
        change: LetterChange,
        subject: &str,
    ) -> Decided {
        let wish = Wish { action: change.action(), group: Some(id), subject: subject.to_owned() };
        if let Some(decided) = self.repeated(operator, &wish) {
            return decided;
        }

        check_operator(operator)?;
        Ok(acted(operator, wish, self.group(id)?.epoch, Vec::new(), Vec::new()))
    }
}
