//! Session-level advisory locks, which a handler releases before its commit, and which outlive a rollback.

use std::sync::atomic::Ordering;

use super::Statements;
use crate::script;

/// Follows the rollback of a transaction whose [`Terms`](super::Terms) request it.
pub const RELEASE_LOCKS: &str = "SELECT pg_advisory_unlock_all()";

const LOCK_FUNCTIONS: [&str; 4] = [
    "pg_advisory_lock",
    "pg_advisory_lock_shared",
    "pg_try_advisory_lock",
    "pg_try_advisory_lock_shared",
];

/// Refuses a handler's statement that takes a session-level advisory lock.
pub fn check_locks(statement: &str) -> Result<(), &'static str> {
    let is_candidate = statement.contains("advisory_lock") || statement.contains("ADVISORY_LOCK");
    if is_candidate && script::calls_any(statement, &LOCK_FUNCTIONS) {
        return Err(
            "a handler must not take a session-level advisory lock, because it would release it before its \
             transaction commits: use pg_advisory_xact_lock or pg_try_advisory_xact_lock",
        );
    }
    Ok(())
}

impl Statements {
    /// Declares that the application does not use the connections.
    pub fn own_connections(&self) {
        self.owns_connections.store(true, Ordering::Relaxed);
    }

    /// Whether that has been declared.
    pub fn owns_connections(&self) -> bool {
        self.owns_connections.load(Ordering::Relaxed)
    }

    /// Whether each lock of a session is a handler's. Other code may keep one in a session of a pool or a pooler.
    pub(super) fn may_release_locks(&self) -> bool {
        self.owns_connections() && !self.reconnect.has_pooler()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_calls_of_session_level_locks_are_refused() {
        for call in ["pg_catalog.pg_advisory_lock (1)", "PG_TRY_ADVISORY_LOCK_SHARED($1)"] {
            assert!(check_locks(call).is_err(), "{call}");
        }
        for call in [
            "pg_advisory_xact_lock(1)",
            "pg_advisory_unlock(1)",
            "FROM pg_advisory_lock",
            "VALUES ('pg_advisory_lock(1)') -- pg_advisory_lock(1)",
        ] {
            assert_eq!(check_locks(call), Ok(()), "{call}");
        }
    }
}
