//! Logs a request to change dead letters, so that every Raft leader recognizes its ID and knows its time, and keeps a
//! group's position among the letters in a topic.

use tenure_model::{GroupId, MemberId};

use super::Decided;
use super::operator::{Wish, acted, check_operator};
use crate::command::{LetterChange, LetterPosition, OperatorContext};
use crate::event::{Event, OperatorAction};
use crate::rejection::Rejection;
use crate::reply::Reply;
use crate::state::State;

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

    pub(super) fn move_letter_position(
        &self,
        group: &GroupId,
        member: &MemberId,
        from: Option<&LetterPosition>,
        to: &LetterPosition,
    ) -> Decided {
        self.member(group, member)?;

        // A member that was slow has lost its task to another, and would reopen the letters which that one has passed.
        if self.group(group)?.letter_position.as_ref() != from {
            return Err(Rejection::InUse {
                what: "another member has moved the position of the dead letters".into(),
            });
        }
        Ok((
            Reply::Done,
            vec![Event::LetterPositionMoved { group: group.clone(), position: to.clone() }],
        ))
    }
}
