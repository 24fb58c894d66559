//! Warns of settings in PostgreSQL that would cause trouble only later. None of them prevents a start.

use std::time::Duration;

use humantime::format_duration;
use tenure_sdk::sink::rows::text;
use tenure_sink_postgres::PostgresSettings;
use tenure_sink_postgres::statements::UNPROTECTED_NESTING;

use crate::home::{Home, Transaction};
use crate::settings::Settings;

const IDLE_TIMEOUT: &str = "idle_in_transaction_session_timeout";

/// In milliseconds. `transaction_timeout` exists from PostgreSQL 17 on.
const SELECT_TIMEOUTS: &str = "SELECT name, setting FROM pg_settings \
    WHERE name IN ('transaction_timeout', 'idle_in_transaction_session_timeout') AND setting <> '0'";

/// Returns a row unless the login role or the current one may end the sessions of other roles.
const SELECT_UNPRIVILEGED: &str = "SELECT 1 WHERE NOT pg_has_role(session_user, 'pg_signal_backend'::name, 'USAGE') \
    AND NOT pg_has_role(current_user, 'pg_signal_backend'::name, 'USAGE')";

/// Returns a row if the login role itself owns one of Tenure's tables.
const SELECT_OWNED: &str = "SELECT 1 FROM pg_class WHERE starts_with(relname, 'tenure_') AND relkind = 'r' \
    AND pg_table_is_visible(oid) AND pg_get_userbyid(relowner) = session_user LIMIT 1";

/// Returns a row unless a table on the `search_path` has the table guard.
const SELECT_UNGUARDED: &str = "SELECT 1 WHERE NOT EXISTS (SELECT FROM pg_trigger WHERE tgname = 'tenure_guard' AND pg_table_is_visible(tgrelid))";

pub(super) async fn warn<X: Transaction>(database: &X::Home, settings: &Settings) {
    let Some(statements) = database.postgres() else { return };

    for row in database.query(SELECT_TIMEOUTS).await.unwrap_or_default() {
        if let Some(name) = text(&row, 0)
            && let Some(timeout_ms) = text(&row, 1).and_then(|value| value.parse().ok())
            && let Some(warning) =
                describe_timeout(name, Duration::from_millis(timeout_ms), settings)
        {
            tracing::warn!("{warning}");
        }
    }

    if X::HAS_UNSAFE_NESTING
        && !statements.is_direct()
        && database.query(SELECT_UNGUARDED).await.is_ok_and(|rows| !rows.is_empty())
    {
        tracing::warn!("{UNPROTECTED_NESTING}");
    }

    warn_of_missing_trigger(database).await;
    if settings.database_login.has_user() {
        warn_of_changing_user(database, settings).await;
    }
}

/// The installation only raises a warning on the server, which most drivers discard.
async fn warn_of_missing_trigger(database: &impl Home) {
    let Some((fence, _)) = database.fence_sql() else { return };
    let query = format!(
        "SELECT 1 WHERE to_regproc('{fence}_arm') IS NOT NULL \
         AND NOT EXISTS (SELECT FROM pg_trigger WHERE tgrelid = to_regclass('{fence}') AND tgname = 'tenure_commit_guard')"
    );

    if database.query(&query).await.is_ok_and(|rows| !rows.is_empty()) {
        tracing::warn!(
            "the trigger tenure_commit_guard could not be installed, because handlers were running or the role does not own \
             {fence}; writes are still fenced, but each call holds a snapshot: run the output of `tenure sink sql postgres` while no handler runs"
        );
    }
}

async fn warn_of_changing_user(database: &impl Home, settings: &Settings) {
    if database.query(SELECT_OWNED).await.is_ok_and(|rows| !rows.is_empty()) {
        tracing::warn!(
            "the database user can change, but owns Tenure's tables, so the next user may be refused, and DROP OWNED \
             would delete the offsets: give them to a permanent role with REASSIGN OWNED, and make each user its member"
        );
    }

    if database.query(SELECT_UNPRIVILEGED).await.is_ok_and(|rows| !rows.is_empty()) {
        tracing::warn!(
            "the database user can change, but may not end the sessions of other users, so a suspended process can hold \
             its partitions for {}: grant pg_signal_backend to each user",
            format_duration(settings.deadline())
        );
    }
}

/// `None` unless the server's timeout can end a call before its deadline.
fn describe_timeout(name: &str, timeout: Duration, settings: &Settings) -> Option<String> {
    let has_own_limit = settings.has_idle_timeout
        || settings.idle_in_transaction_timeout
            != PostgresSettings::default().idle_in_transaction_timeout;
    if timeout >= settings.deadline() || (name == IDLE_TIMEOUT && has_own_limit) {
        return None;
    }

    let verb = if name == IDLE_TIMEOUT { "pauses" } else { "runs" };
    Some(format!(
        "the database's {name} is {}, below the deadline of {}; the transaction begins before the handler, so a call that \
         {verb} for longer never commits: raise it for this role, or lower TENURE_CALL_DEADLINE",
        format_duration(timeout),
        format_duration(settings.deadline())
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_timeout_that_ends_a_call_early_is_reported() {
        let mut settings = Settings::new("billing").unwrap();
        for (name, seconds, has_idle_timeout, is_reported) in [
            ("transaction_timeout", 10, true, true),
            ("transaction_timeout", 300, false, false),
            (IDLE_TIMEOUT, 10, false, true),
            (IDLE_TIMEOUT, 10, true, false),
        ] {
            settings.has_idle_timeout = has_idle_timeout;
            let warning = describe_timeout(name, Duration::from_secs(seconds), &settings);
            assert_eq!(warning.is_some(), is_reported, "{name} of {seconds} s");
        }
    }
}
