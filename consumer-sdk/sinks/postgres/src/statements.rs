//! What the sinks on both drivers send, and how they read the responses. Not part of the public API.

mod advisory;
mod holder;
mod leaders;
mod link;
mod many;
mod markers;
mod own;
mod protection;
mod session;
mod terms;

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use tenure_model::NextOffset;
use tenure_sdk::details;
use tenure_sdk::grant::Grant;
pub use tenure_sdk::sink::rows::{Columns, Rows, fence_row};
use tenure_sdk::sink::rows::{leader_epoch, text};
use tenure_sdk::sink::{
    ErrorClass, FenceRow, LOGIN_FAILED, Reconnect, SinkError, StoredLeaderEpoch,
};

pub use self::advisory::{RELEASE_LOCKS, check_locks};
pub use self::holder::Holder;
pub(crate) use self::holder::describe_protected_holder;
use self::leaders::StoredLeaders;
pub use self::link::{Link, Position};
pub(crate) use self::many::{CHECK_FAILED, Frame, Lock, Move};
pub use self::protection::{SELECT_OWN_PROCESS, UNPROTECTED_NESTING, restoring_scripts};
pub(crate) use self::session::Scoping;
pub use self::session::Session;
pub(crate) use self::terms::Imposed;
pub use self::terms::{CHECK_FENCED, CHECK_OPEN, Terms, Watch};
pub use crate::read_only::HONOR_READ_ONLY;
use crate::read_only::{HAS_READ_ONLY_DEFAULT, HONOR_ANY_READ_ONLY};
use crate::script::{self, Effect};
use crate::settings::PostgresSettings;
use crate::sql::{self, identifier, quoted};
use crate::sqlstate::Meaning;
use crate::url::PostgresUrl;

/// Returns whether the server is a standby, and whether a pooler opened the session.
///
/// Both drivers send `client_encoding` in the startup packet. A pooler sends its own packet and applies it with `SET`.
pub const INSPECT: &str = "SELECT pg_is_in_recovery(), source <> 'client' FROM pg_settings WHERE name = 'client_encoding'";

/// Returns a row if nothing has set the session's user, role or `search_path`.
pub const HAS_DEFAULTS: &str = "SELECT 1 FROM pg_settings, pg_stat_get_activity(pg_backend_pid()) AS login \
    WHERE name = 'search_path' AND source <> 'session' AND current_setting('role') = 'none' \
    AND pg_get_userbyid(login.usesysid) = session_user";

/// The error for a standby.
pub const STANDBY: &str = "the server is a replica: connect to the primary";

/// The fix for a failed TLS handshake.
pub const TLS_FIX: &str =
    "check sslmode, that sslrootcert is the server's CA, and that its certificate names this host";

/// Makes a handler's `COMMIT` fail and roll back: a holdable cursor is evaluated at commit, and this one raises an error.
const FORBID_COMMIT: &str = "DECLARE tenure_transaction NO SCROLL CURSOR WITH HOLD FOR \
    SELECT current_setting('a handler must not send COMMIT: only Tenure may end its transaction')";

/// Part of the error with which the server refuses that `COMMIT`.
pub const COMMIT_REFUSED: &str =
    "a handler must not send COMMIT: only Tenure may end its transaction";

const ALLOW_COMMIT: &str = "CLOSE tenure_transaction";

/// Fires the trigger of the commit guard. The application's deferred triggers must also see the role and the `search_path` of
/// their message, as they would at a plain commit.
const RUN_DEFERRED: &str = "SET CONSTRAINTS ALL IMMEDIATE";

const REFUSED_END: &str =
    "a handler must not send COMMIT or ROLLBACK: return an error, or use a savepoint";

/// The settings of a sink, and what it has learnt about its database.
#[derive(Debug)]
pub struct Statements {
    settings: PostgresSettings,
    is_pooled: AtomicBool,
    owns_connections: AtomicBool,
    owns_sessions: AtomicBool,
    /// Whether a connection has had another role or `search_path` than its defaults.
    has_custom_sessions: AtomicBool,
    /// False in a secondary sink, from which no consumer reads them.
    stores_leader_epochs: AtomicBool,
    stored_leaders: StoredLeaders,
    /// False once an acquire has found that no session is read-only by default.
    has_read_only_default: AtomicBool,
    /// Whether the connections of handlers are proven to reach the server directly.
    is_direct: AtomicBool,
    /// Whether the sink's user skips the records that have markers.
    reads_markers: AtomicBool,
    session: Session,
    reconnect: Arc<Reconnect>,
}

impl Statements {
    /// Validates the settings.
    pub fn new(settings: PostgresSettings, url: &PostgresUrl) -> Result<Arc<Self>, SinkError> {
        settings.validate()?;
        Ok(Arc::new(Self {
            settings,
            is_pooled: AtomicBool::new(url.get("pgbouncer") == Some("true")),
            owns_connections: AtomicBool::new(false),
            owns_sessions: AtomicBool::new(false),
            has_custom_sessions: AtomicBool::new(false),
            stores_leader_epochs: AtomicBool::new(false),
            stored_leaders: StoredLeaders::default(),
            has_read_only_default: AtomicBool::new(true),
            is_direct: AtomicBool::new(false),
            reads_markers: AtomicBool::new(false),
            session: Session::default(),
            reconnect: Arc::default(),
        }))
    }

    /// The settings.
    pub const fn settings(&self) -> &PostgresSettings {
        &self.settings
    }

    /// What handlers have done to their sessions.
    pub const fn session(&self) -> &Session {
        &self.session
    }

    /// What is known about the connections.
    pub const fn reconnect(&self) -> &Arc<Reconnect> {
        &self.reconnect
    }

    /// Reads the response to [`INSPECT`], and refuses a standby.
    pub fn inspected(&self, columns: &Columns) -> Result<(), SinkError> {
        self.is_pooled.fetch_or(is_true(columns, 1), Ordering::Relaxed);
        if self.is_pooled() {
            self.reconnect.note_pooler();
        }
        if is_true(columns, 0) { Err(SinkError::Misconfigured(STANDBY.into())) } else { Ok(()) }
    }

    /// Whether each transaction may run in another session, so that no prepared statement may outlive it.
    pub fn is_pooled(&self) -> bool {
        self.is_pooled.load(Ordering::Relaxed)
    }

    /// Declares that each connection starts with its default role and `search_path`, unless a pooler has been detected.
    pub fn own_sessions(&self) {
        self.owns_sessions.store(true, Ordering::Relaxed);
    }

    /// Declares that handlers get the connections of an application, which may have set a role or a `search_path`.
    pub fn borrow_sessions(&self) {
        self.owns_sessions.store(false, Ordering::Relaxed);
        self.owns_connections.store(false, Ordering::Relaxed);
    }

    /// Whether a session's role and `search_path` are its defaults. A pooler may apply a client's parameters with `SET`.
    fn has_default_sessions(&self) -> bool {
        self.owns_sessions.load(Ordering::Relaxed) && !self.is_pooled()
    }

    /// [`HONOR_READ_ONLY`], for a transaction with records.
    pub fn honor_read_only(&self) -> &'static str {
        let may_be_overridden = self.has_read_only_default.load(Ordering::Relaxed);
        if may_be_overridden { HONOR_READ_ONLY } else { HONOR_ANY_READ_ONLY }
    }

    /// Installs or upgrades the fence, in a transaction of its own.
    pub fn migrate(&self) -> String {
        let migrate = self.settings.fence().migrate_if_writable();
        format!("SET TRANSACTION READ WRITE; {HONOR_READ_ONLY}; {migrate}")
    }

    /// Fails unless the fence is current and the role has its privileges. Changes nothing.
    pub fn check_access(&self, grant: &Grant) -> String {
        let table = identifier(&self.settings.table);
        format!(
            "{}; UPDATE {table} SET sequence = sequence WHERE false; \
             INSERT INTO {table} SELECT * FROM {table} WHERE false; {}",
            self.settings.bounds(&grant.lease),
            self.settings.fence().check()
        )
    }

    /// Reads the fence, bounded in time.
    pub fn read(&self, grant: &Grant) -> String {
        let read = self.settings.fence().read(grant.resource.as_str());
        format!("{}; {read}", self.settings.bounds(&grant.lease))
    }

    /// Starts a handler's transaction, and returns the locked fence.
    pub fn begin(&self, grant: &Grant) -> String {
        let deallocate = self.deallocate();
        format!("{}; {FORBID_COMMIT}; {deallocate}", self.settings.begin(grant))
    }

    /// Ends what [`Statements::begin`] started, up to the `COMMIT`.
    pub fn end(&self, grant: &Grant, row: &FenceRow, next: NextOffset) -> String {
        let mut statements = vec![ALLOW_COMMIT.to_owned(), self.settings.end(row, next)];
        if self.stores_leader_epochs() {
            let epoch =
                grant.leader_epoch(next).map_or("NULL".to_owned(), |epoch| epoch.to_string());
            let resource = quoted(grant.resource.as_str());
            statements.push(self.store_leader_epoch(&format!("{resource}, {next}, {epoch}")));
        }
        if self.is_pooled() {
            statements.push(self.deallocate());
        }
        statements.join("; ")
    }

    /// Whether the sink is a home, whose writes store Kafka's leader epoch.
    pub fn stores_leader_epochs(&self) -> bool {
        self.stores_leader_epochs.load(Ordering::Relaxed)
    }

    /// Removes the prepared statements from a session that a pooler shares. Empty without a pooler.
    fn deallocate(&self) -> String {
        if self.is_pooled() {
            format!("CALL {}_deallocate()", self.settings.table)
        } else {
            String::new()
        }
    }

    /// The leader epochs that own transactions have stored.
    pub(crate) const fn stored_leaders(&self) -> &StoredLeaders {
        &self.stored_leaders
    }

    /// Stores a row of the leader epoch table; `values` are the expressions of its three columns.
    pub fn store_leader_epoch(&self, values: &str) -> String {
        format!("SELECT {}_set_leader({values})", self.settings.table)
    }

    /// Reads the stored leader epoch through `query`, and records whether sessions are read-only by default.
    pub async fn stored_leader_epoch<F: Future<Output = Result<Columns, SinkError>>>(
        &self,
        grant: &Grant,
        query: impl FnOnce(String) -> F,
    ) -> Result<StoredLeaderEpoch, SinkError> {
        let table = &self.settings.table;
        let resource = quoted(grant.resource.as_str());
        let row = query(format!(
            "SELECT next_offset, leader_epoch, {HAS_READ_ONLY_DEFAULT} FROM (SELECT) AS one \
             LEFT JOIN {table}_leader_epoch ON resource = {resource}"
        ))
        .await?;

        self.has_read_only_default.store(is_true(&row, 2), Ordering::Relaxed);
        self.stores_leader_epochs.store(true, Ordering::Relaxed);
        Ok(leader_epoch(&row))
    }
}

/// Refuses a handler's statement that [takes a session's lock](check_locks), or that ends its transaction, because the
/// statements after it would commit without the fence.
pub fn check_statement(statement: &str) -> Result<(), SinkError> {
    check_locks(statement).map_err(|refusal| SinkError::Misconfigured(refusal.into()))?;

    if script::effect_of_statement(statement) != Effect::Keeps {
        return Err(SinkError::Misconfigured(REFUSED_END.into()));
    }
    Ok(())
}

/// Returns the statement for a handler that continues after sqlx has left its transaction, and logs the cause.
///
/// sqlx rolls back the outer transaction when a nested `begin` fails. Each later write would commit without the fence.
pub fn end_unfenced_session() -> &'static str {
    tracing::warn!(
        "a handler continues after a nested `begin` has failed; closing its connection: return that error"
    );
    sql::END_SESSION
}

/// The error for a refused login, with its fix; `None` for other errors.
pub fn refused_login(code: &str, message: &str) -> Option<SinkError> {
    // PgBouncer reports everything as a protocol violation.
    let from_pooler = |words: &str| code == "08P01" && message.contains(words);
    let fix = if code == "28P01"
        || from_pooler("authentication failed")
        || from_pooler("no such user")
    {
        "check the user name and the password"
    } else if code == "28000" || from_pooler("SSL required") {
        "check the user name, sslmode, sslrootcert, the client certificate and the server's pg_hba.conf"
    } else if code == "3D000" || from_pooler("no such database") {
        "check the database name"
    } else if from_pooler("unsupported startup parameter") {
        "remove it from the URL, or add it to the pooler's ignore_startup_parameters"
    } else {
        return None;
    };
    Some(SinkError::Misconfigured(format!("{LOGIN_FAILED}{message} ({code}); {fix}")))
}

/// The error for a SQLSTATE that means [`Meaning::Misconfigured`]. A message that can have more than names becomes a detail.
#[must_use]
pub fn misconfigured(code: &str, message: &str) -> SinkError {
    let text = format!("{message} ({code})");
    let has_only_names = match code.get(..2).unwrap_or_default() {
        // A syntax error, an invalid name and an undefined object quote the statement or an argument.
        "42" => !matches!(code, "42601" | "42602" | "42704"),
        "0A" | "22" | "23" | "25" | "28" | "3D" | "3F" | "54" | "55" | "TN" => true,
        _ => false,
    };

    if has_only_names {
        return SinkError::Misconfigured(text);
    }
    SinkError::Misconfigured(details::join(format_args!("error {code}"), text))
}

impl From<Meaning> for ErrorClass {
    fn from(meaning: Meaning) -> Self {
        match meaning {
            Meaning::Transient => Self::Transient,
            Meaning::Rejected => Self::Data,
            Meaning::Misconfigured => Self::Misconfigured,
        }
    }
}

fn is_true(columns: &Columns, at: usize) -> bool {
    text(columns, at) == Some("t")
}
