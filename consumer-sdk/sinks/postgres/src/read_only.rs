//! Honors an operator who has made the server or the database read-only, as for a cutover.
//!
//! Every transaction requests `READ WRITE`, which overrides the default of a role, a session or a pool. The statements here
//! withdraw that request, so that the first write fails as on a standby. They return no row.

/// Whether the session has a read-only default that its server or database has too. A role's default hides the source.
macro_rules! by_operator {
    () => {
        "current_setting('default_transaction_read_only')::bool AND (\
         EXISTS (SELECT FROM pg_settings WHERE name = 'default_transaction_read_only' \
             AND source IN ('configuration file', 'command line', 'environment variable')) \
         OR EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) AS setting WHERE setrole = 0 \
             AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())) \
             AND setting ~* '^default_transaction_read_only=(on|t|y|1)'))"
    };
}

macro_rules! withdraw_if {
    ($condition:expr) => {
        concat!(
            "SELECT WHERE CASE WHEN ",
            $condition,
            " THEN set_config('transaction_read_only', 'on', true) IS NULL END"
        )
    };
}

/// Follows the request for `READ WRITE`.
pub const HONOR_READ_ONLY: &str = withdraw_if!(by_operator!());

/// The same where `HAS_READ_ONLY_DEFAULT` was false, for a fraction of the planning time.
#[cfg(feature = "sdk")]
pub(crate) const HONOR_ANY_READ_ONLY: &str =
    withdraw_if!("current_setting('default_transaction_read_only')::bool");

/// Whether this session has a read-only default, or a later one may have.
#[cfg(feature = "sdk")]
pub(crate) const HAS_READ_ONLY_DEFAULT: &str = "current_setting('default_transaction_read_only')::bool \
    OR EXISTS (SELECT FROM pg_db_role_setting, unnest(setconfig) AS setting \
        WHERE setting LIKE 'default_transaction_read_only=%' \
        AND setrole IN (0, (SELECT oid FROM pg_roles WHERE rolname = session_user)) \
        AND setdatabase IN (0, (SELECT oid FROM pg_database WHERE datname = current_database())))";
