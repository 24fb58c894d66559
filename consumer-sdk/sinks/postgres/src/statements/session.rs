//! Keeps the role and the `search_path` that a handler sets from applying to other messages.
//!
//! A message's own transaction restores them before its commit. In a shared one, restoring them after each message would
//! cost a round trip. So it only checks them before the commit, until a check fails. That transaction is rolled back, and
//! all later ones restore them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

/// Sets equivalent values, so that the check also notices a later `RESET`.
///
/// The server parses `concat` faster than `||`.
const MARK: &str = "set_config('tenure.session', concat(set_config('role', current_user, true), \
    set_config('search_path', concat(rtrim(current_setting('search_path')), ' '), true), session_user), true)";

const CHECK: &str = "SELECT (CASE concat(current_setting('role'), current_setting('search_path'), session_user) \
    WHEN current_setting('tenure.session') THEN '0' ELSE 'a handler changed the role or search_path' END)::int";

const SAVE: &str = "set_config('tenure.session_authorization', session_user, true), \
    set_config('tenure.role', current_setting('role'), true), \
    set_config('tenure.search_path', current_setting('search_path'), true)";

/// The session user comes first, because it resets the role. Not local, to undo a `SET` without `LOCAL` too. After
/// `RESET ALL` there is no saved value.
const RESTORE: &str = "SELECT set_config(name, current_setting('tenure.' || name), false) \
    FROM unnest('{session_authorization,role,search_path}'::text[]) AS name \
    WHERE current_setting('tenure.' || name) NOT IN ('', current_setting(name))";

/// Does the same for a session that has its defaults, in a tenth of the time.
const RESET: &str = "RESET SESSION AUTHORIZATION; RESET ROLE; RESET search_path";

/// Whether a handler of this process has changed its session. Clones share the answer.
#[derive(Clone, Debug, Default)]
pub struct Session(Arc<AtomicBool>);

/// How a transaction keeps its role and its `search_path` from later ones.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Scoping {
    /// Resets them, because the session is known to have its defaults.
    Reset,
    /// The same, but the call that moves the fence fails unless the session has them.
    CheckAndReset,
    /// Saves and restores them.
    Restore,
    /// Its end fails if they have changed.
    DetectChange,
}

impl Scoping {
    /// Expressions for the start of the transaction, if it needs any.
    pub(super) fn start(self) -> Option<String> {
        match self {
            Self::Reset | Self::CheckAndReset => None,
            Self::Restore => Some(SAVE.into()),
            // Another transaction may note a change meanwhile.
            Self::DetectChange => Some(format!("{SAVE}, {MARK}")),
        }
    }

    /// Statements for its end.
    pub(super) const fn end(self) -> &'static str {
        match self {
            Self::Reset | Self::CheckAndReset => RESET,
            Self::Restore => RESTORE,
            Self::DetectChange => CHECK,
        }
    }
}

impl Session {
    /// The statement that must follow each call of the handler, if any. Call it after the transaction has begun.
    #[must_use]
    pub fn restore(&self) -> Option<&'static str> {
        self.0.load(Ordering::SeqCst).then_some(RESTORE)
    }

    pub(crate) fn note_change(&self) {
        if !self.0.swap(true, Ordering::SeqCst) {
            tracing::info!(
                "a handler sets the role or search_path; restoring them after each call"
            );
        }
    }

    /// The scoping of a shared transaction.
    pub(super) fn scoping(&self) -> Scoping {
        if self.restore().is_some() { Scoping::Restore } else { Scoping::DetectChange }
    }
}
