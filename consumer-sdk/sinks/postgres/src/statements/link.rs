//! The script between two transactions of a run.

use tenure_model::{Epoch, NextOffset};
use tenure_sdk::grant::Resource;

use super::protection::PROTECTED_LINK;
use super::{Frame, Move};
use crate::sql::quoted;

/// Commits one transaction and begins the next.
#[derive(Clone, Debug)]
pub struct Link {
    /// The statements, with all values as literals.
    pub text: String,
    /// The values that differ between two links.
    pub position: Position,
}

/// The first arguments of the call that moves a fence.
#[derive(Clone, Debug)]
pub struct Position {
    /// The fence.
    pub resource: Resource,
    /// The epoch that it must have.
    pub epoch: Epoch,
    /// The sequence that it must have.
    pub sequence: u64,
    /// Its new offset.
    pub next: NextOffset,
}

impl Link {
    pub(crate) fn new(earlier: &Frame, later: &Frame, to: Move<'_>, is_protected: bool) -> Self {
        // After a handler's `SET TRANSACTION READ ONLY`, `COMMIT AND CHAIN` would make the next transaction read-only too.
        let between = if is_protected { PROTECTED_LINK } else { "COMMIT; BEGIN READ WRITE" };
        let text = format!("{}; {between}; {}", earlier.end, later.begin);
        Self { text, position: Position::of(to) }
    }

    /// The text with `placeholders` for the four fields of the position.
    #[must_use]
    pub fn with_placeholders(&self, placeholders: &str) -> String {
        self.text.replacen(&self.position.to_sql(), placeholders, 1)
    }
}

impl Position {
    pub(super) fn of(Move { grant, sequence, next }: Move<'_>) -> Self {
        Self { resource: grant.resource.clone(), epoch: grant.epoch, sequence, next }
    }

    pub(super) fn to_sql(&self) -> String {
        let Self { resource, epoch, sequence, next } = self;
        format!("{}, '{}', '{sequence}', '{next}'", quoted(resource.as_str()), epoch.get())
    }
}
