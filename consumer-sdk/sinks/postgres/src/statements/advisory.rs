//! Session-level advisory locks, which a handler releases before its commit, and which outlive a rollback.

use std::sync::Once;
use std::sync::atomic::Ordering;

use super::Statements;

/// Follows the rollback of a transaction whose [`Terms`](super::Terms) request it.
pub const RELEASE_LOCKS: &str = "SELECT pg_advisory_unlock_all()";

/// Warns, once in a process, if a handler's statement takes a session-level advisory lock.
pub fn note_statement(statement: &str) {
    static WARNING: Once = Once::new();
    if !WARNING.is_completed() && takes_session_lock(statement) {
        WARNING.call_once(|| {
            tracing::warn!(
                "a handler takes a session-level advisory lock, which it releases before its transaction commits, and \
                 cannot release after a failed statement: use pg_advisory_xact_lock"
            );
        });
    }
}

fn takes_session_lock(statement: &str) -> bool {
    let is_candidate = statement.contains("advisory_lock") || statement.contains("ADVISORY_LOCK");
    let calls = |function: &&str| statement.to_ascii_lowercase().contains(function);
    is_candidate && ["pg_advisory_lock", "pg_try_advisory_lock"].iter().any(calls)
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
    fn only_session_level_locks_are_noticed() {
        for call in ["pg_advisory_lock(1)", "PG_TRY_ADVISORY_LOCK_SHARED($1)"] {
            assert!(takes_session_lock(call), "{call}");
        }
        for call in ["pg_advisory_xact_lock(1)", "pg_advisory_unlock(1)", "FROM advisory_locks"] {
            assert!(!takes_session_lock(call), "{call}");
        }
    }
}
