//! Makes a session read-only when its library rolls back the fenced transaction.
//!
//! sqlx does that after a nested `begin` has failed or was cancelled, and it hides the transaction's status. So a committed
//! statement turns on `default_transaction_read_only`, and the fenced transaction resets it. That transaction sees the
//! operator's default, its commit restores the session, and any rollback leaves the session read-only.
//!
//! A pooler would lend such a session to another client. Two proofs exclude one:
//!
//! | When | Proof |
//! |---|---|
//! | At startup | The server's process has received the startup parameters of sqlx, and ends with its connection |
//! | Before a session is first changed | It has received those parameters, so the address still leads to the server |

use std::sync::atomic::Ordering;
use std::time::Duration;

use tenure_sdk::sink::SinkError;
use tokio::time::{sleep, timeout};

use super::Statements;
use crate::sql::END_SESSION;

/// Returns the server's process if the client itself has started it. A pooler applies these parameters with `SET`.
pub const SELECT_OWN_PROCESS: &str = "SELECT pg_backend_pid() FROM pg_settings \
    WHERE name IN ('client_encoding', 'DateStyle', 'TimeZone') AND source = 'client' HAVING count(*) >= 2";

/// The warning for a library that lacks this protection.
pub const UNPROTECTED_NESTING: &str = "if a handler continues after a nested `begin` of sqlx or SeaORM has failed or was \
    cancelled, its writes commit without the fence; Tenure prevents that only with its own adapters, on connections that are \
    proven to reach PostgreSQL without a pooler: guard the handlers' tables with `tenure sink sql postgres --guard TABLE`";

/// Commits, and begins another protected transaction in a session that has passed its proof.
pub(super) const PROTECTED_LINK: &str = "SET default_transaction_read_only = on; COMMIT; \
    BEGIN READ WRITE; RESET default_transaction_read_only";

/// It leaves an empty transaction for the library's own rollback.
const RESTORE: &str = "ROLLBACK; BEGIN; RESET default_transaction_read_only; END AND CHAIN";

/// Instead of sending a script, sqlx returns the error of an abandoned statement, or of a rollback that it has queued.
const UNREAD_ERRORS_MAX: usize = 16;

/// The message with which a session fails its proof.
const REFUSAL: &str = "Tenure cannot make this session read-only";

const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

impl Statements {
    /// Turns the protection on if the proof at startup succeeds.
    ///
    /// `closed_process` runs [`SELECT_OWN_PROCESS`] on a new connection with the pool's options, and closes that.
    /// `returns_no_row` runs a query on another connection.
    pub async fn prove_direct<F: Future<Output = bool>>(
        &self,
        closed_process: impl Future<Output = Option<i32>>,
        returns_no_row: impl Fn(String) -> F,
    ) {
        let proof = async {
            let Some(process) = closed_process.await else { return false };
            let mut pause = EXIT_POLL_INTERVAL;

            while !returns_no_row(format!("SELECT 1 FROM pg_stat_get_activity({process})")).await {
                sleep(pause).await;
                pause *= 2;
            }
            true
        };

        let is_direct =
            !self.is_pooled() && timeout(self.settings.connect_timeout, proof).await == Ok(true);
        self.is_direct.store(is_direct, Ordering::Relaxed);
    }

    /// Whether transactions get the protection.
    pub fn is_direct(&self) -> bool {
        self.is_direct.load(Ordering::Relaxed) && !self.is_pooled()
    }

    /// The statements that replace an empty transaction with a protected one. `None` without the proof.
    ///
    /// Once they are sent, only a commit or one of [`restoring_scripts`] may precede the connection's return to its pool.
    pub fn protection(&self) -> Option<String> {
        if !self.is_direct() {
            return None;
        }

        let table = &self.settings.table;
        Some(format!(
            "CALL {table}_read_only(); END AND CHAIN; RESET default_transaction_read_only; "
        ))
    }

    /// Turns the protection off if `error` shows that a session has failed its proof.
    pub fn note_failed_protection(&self, error: &SinkError) {
        if error.to_string().contains(REFUSAL) && self.is_direct.swap(false, Ordering::Relaxed) {
            tracing::warn!("{UNPROTECTED_NESTING}");
        }
    }
}

/// The scripts to try, until one succeeds, when a protected transaction has not committed. The last ends the session.
pub fn restoring_scripts() -> impl Iterator<Item = &'static str> {
    std::iter::repeat_n(RESTORE, UNREAD_ERRORS_MAX).chain([END_SESSION])
}
