//! The fence as SQL, for every driver. `tenure_fence` stands for the table of the settings, and begins the names of its
//! functions. How they are used, statement by statement: `docs/reference/sinks/postgres.md`.

mod legacy;

#[allow(deprecated, reason = "re-exports deprecated names")]
pub use legacy::{
    BOUND, DURABLE, GUARD_FUNCTION, GUARD_TRIGGER, INITIALISE, LOCK, MOVE, READ, REGISTER,
};

use std::time::Duration;

use tenure_model::{Epoch, NextOffset};

/// Creates the fence table and its functions. May run any number of times.
pub const MIGRATE: &str = include_str!("fence.sql");

/// Version of the functions in [`MIGRATE`], which `tenure_fence_version()` answers.
pub const VERSION: u32 = 1;

/// Opens a transaction; names the isolation, because a database may have another default.
pub const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE";

/// SQLSTATE of a refusal by the fence. Its detail is the current epoch, or empty without a row: [`current_epoch`].
pub const FENCED: &str = "TN002";

/// SQLSTATE of a write whose offset or sequence does not fit the row any more.
pub const OFFSET: &str = "TN003";

/// Epoch of the fence, from the detail of a refusal.
#[must_use]
pub fn current_epoch(detail: Option<&str>) -> Option<Epoch> {
    Epoch::new(detail?.parse().ok()?).ok()
}

/// What to do about a SQLSTATE that a call over the fence came to; empty where its message says enough.
#[must_use]
pub fn next_step(sqlstate: &str) -> &'static str {
    match sqlstate {
        "42883" | "42P01" | "3F000" => {
            "; the fence is not installed: call migrate(), or run what `tenure sink sql postgres` prints"
        }
        "42501" => {
            "; have an administrator run what `tenure sink sql postgres` prints, and grant SELECT, INSERT and UPDATE on \
             its table"
        }
        _ => "",
    }
}

/// Trigger of the optional guard, which refuses every write to a data table that does not come under a current grant:
/// SQLSTATE `TN001` without one, `TN002` with a stale one.
#[must_use]
pub fn guard(fence_table: &str, data_table: &str) -> String {
    format!(
        "CREATE OR REPLACE TRIGGER tenure_guard\nBEFORE INSERT OR UPDATE OR DELETE ON {data_table}\n\
         FOR EACH STATEMENT EXECUTE FUNCTION {fence_table}_guard();"
    )
}

/// The calls over one fence table, as text for the simple query protocol. Each but [`Fence::migrate`] answers the row, in the
/// order of `FenceRow::from_texts`.
#[derive(Clone, Debug)]
pub struct Fence {
    table: String,
}

impl Fence {
    /// Calls over `table`, with its schema if need be.
    #[must_use]
    pub fn new(table: &str) -> Self {
        Self { table: table.to_owned() }
    }

    /// Installs [`MIGRATE`] where there is no such version yet, for one process at a time.
    #[must_use]
    pub fn migrate(&self) -> String {
        let table = &self.table;
        let text = MIGRATE.replace("tenure_fence", table);
        format!(
            "SET TRANSACTION READ WRITE; DO $migrate$ BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended('{table}_version', 0));
    IF to_regprocedure('{table}_version()') IS NOT NULL THEN
        IF {table}_version() >= {VERSION} THEN RETURN; END IF;
    END IF;
    EXECUTE $text${text}$text$;
END $migrate$"
        )
    }

    /// Raises the fence; without an epoch, to the next one.
    #[must_use]
    pub fn register(
        &self,
        resource: &str,
        epoch: Option<Epoch>,
        holder: &str,
        patience: Duration,
    ) -> String {
        let epoch = epoch.map_or_else(|| "NULL".to_owned(), |epoch| epoch.get().to_string());
        let (resource, holder) = (quoted(resource), quoted(holder));
        let patience = patience.as_millis();
        self.row(&format!("_register({resource}, {epoch}, {holder}, '{patience} ms')"))
    }

    /// Reads the row.
    #[must_use]
    pub fn read(&self, resource: &str) -> String {
        self.row(&format!(" WHERE resource = {}", quoted(resource)))
    }

    /// Locks the row and compares the epoch; without one, takes any.
    #[must_use]
    pub fn begin(&self, resource: &str, epoch: Option<Epoch>) -> String {
        let (table, resource) = (&self.table, quoted(resource));
        let epoch = epoch.map_or_else(
            || format!("(SELECT epoch FROM {table} WHERE resource = {resource})"),
            |epoch| epoch.get().to_string(),
        );
        self.row(&format!("_begin({resource}, {epoch})"))
    }

    /// Moves the offset of the row that was locked in the same transaction.
    #[must_use]
    pub fn end(&self, next: Option<NextOffset>) -> String {
        let next = next.map_or_else(|| "NULL".to_owned(), |next| next.to_string());
        self.row(&format!("_end({next})"))
    }

    fn row(&self, from: &str) -> String {
        format!("SELECT epoch, holder, next_offset, sequence, displaced FROM {}{from}", self.table)
    }
}

/// A text as a literal. Names of resources and members have neither quotes nor backslashes.
fn quoted(text: &str) -> String {
    format!("'{}'", text.replace('\'', "''"))
}
