//! The fence as SQL, for every driver. `tenure_fence` stands for the table of the settings, and begins the names of its
//! functions. How they are used, statement by statement: `docs/reference/sinks/postgres.md`.

use std::time::Duration;

use tenure_model::{Epoch, NextOffset};

use crate::closed::closed;

/// Creates the fence table and its functions. May run any number of times.
pub const MIGRATE: &str = concat!(include_str!("fence.sql"), "\n", include_str!("fence_path.sql"));

/// The end of [`MIGRATE`]. Each migration repeats it, because the schema may have changed, or the trigger may be missing.
const BIND_TO_SCHEMA: &str = include_str!("fence_path.sql");

/// Version of the functions in [`MIGRATE`], which `tenure_fence_version()` returns.
pub const VERSION: u32 = 7;

/// The oldest version that a sink can use. Only parallel keys need [`VERSION`].
const VERSION_MIN: u32 = 6;

/// Creates the table of markers and the functions of parallel keys, after [`MIGRATE`].
const PARALLEL_KEYS: &str = include_str!("keys.sql");

/// The ends of the names of the routines that a service calls for a message.
const ROUTINES: [&str; 6] = ["start", "set_leader", "protect", "arm", "deallocate", "read_only"];

/// Opens a transaction; names the isolation, because a database may have another default.
pub const BEGIN: &str = "BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE";

/// Makes the commit of this transaction survive a crash or a failover, whatever the session's `synchronous_commit` is.
#[doc(hidden)]
pub const MAKE_DURABLE: &str = "SELECT set_config('synchronous_commit', 'on', true) \
    WHERE current_setting('synchronous_commit') IN ('off', 'local')";

/// Ends the session at the server, so that neither a client's pool nor a pooler reuses it. Always returns an error.
///
/// It names the isolation level, because a standby refuses every query under a default of `serializable`.
pub const END_SESSION: &str =
    "ROLLBACK; BEGIN ISOLATION LEVEL READ COMMITTED; SELECT pg_terminate_backend(pg_backend_pid())";

/// SQLSTATE of a refusal by the fence. Its detail is the current epoch, or empty without a row: [`current_epoch`].
pub const FENCED: &str = "TN002";

/// SQLSTATE of a write whose offset or sequence does not fit the row any more.
pub const OFFSET: &str = "TN003";

const COLUMNS: &str = "epoch, holder, next_offset, sequence, displaced";

/// Epoch of the fence, from the detail of a refusal.
#[must_use]
pub fn current_epoch(detail: Option<&str>) -> Option<Epoch> {
    Epoch::new(detail?.parse().ok()?).ok()
}

/// The advice for a SQLSTATE from a fence function, or an empty string if its message suffices.
#[must_use]
pub fn next_step(sqlstate: &str) -> &'static str {
    match sqlstate {
        "42883" | "42P01" | "3F000" => {
            "; the fence is not installed: run what `tenure sink sql postgres` prints, or in Rust call migrate()"
        }
        "42501" => {
            "; have an administrator run what `tenure sink sql postgres` prints, and grant SELECT, INSERT and UPDATE on \
             its tables"
        }
        "25P02" => {
            "; the handler ignored the error of a statement: return it instead of committing"
        }
        "25P01" | "34000" => {
            "; the handler ended the transaction: remove its COMMIT, ROLLBACK or CLOSE ALL, and return the error of a \
             nested `begin` that fails or is cancelled"
        }
        _ => "",
    }
}

/// Trigger of the optional guard, which refuses every write to a data table that does not come under a current grant:
/// SQLSTATE `TN001` without one, `TN002` with a stale one.
///
/// `data_table` is a name with an optional schema, quoted or not. The guard covers `TRUNCATE` and all partitions; on a
/// partition that is added later it covers `TRUNCATE` only after it has been installed again.
#[must_use]
pub fn guard(fence_table: &str, data_table: &str) -> String {
    let table = resolve(data_table);
    let mut tag = "$guard$".to_owned();
    while table.contains(&tag) {
        tag.insert(1, '_');
    }

    format!(
        "DO {tag}
DECLARE
    guarded regclass := {table};
    part regclass;
BEGIN
    FOR part IN SELECT guarded UNION SELECT relid FROM pg_partition_tree(guarded) LOOP
        EXECUTE format('DROP TRIGGER IF EXISTS tenure_guard ON %s', part);
        EXECUTE format('CREATE TRIGGER tenure_guard BEFORE INSERT OR UPDATE OR DELETE OR TRUNCATE ON %s
            FOR EACH STATEMENT EXECUTE FUNCTION {fence_table}_guard()', part);
    END LOOP;
    -- New partitions inherit row triggers only.
    IF (SELECT relkind FROM pg_class WHERE oid = guarded) = 'p' THEN
        EXECUTE format('DROP TRIGGER IF EXISTS tenure_guard_row ON %s', guarded);
        EXECUTE format('CREATE TRIGGER tenure_guard_row AFTER INSERT OR UPDATE OR DELETE ON %s FOR EACH ROW
            WHEN (coalesce(length(current_setting(%L, true)), 0) = 0)
            EXECUTE FUNCTION {fence_table}_guard()', guarded, 'tenure.epoch');
    END IF;
END {tag};"
    )
}

/// [`MIGRATE`] for the fence table `table`.
#[must_use]
pub fn schema(table: &str) -> String {
    for_table(MIGRATE, table)
}

/// The script that parallel keys need after [`schema`], for the fence table `table`. May run any number of times.
#[must_use]
pub fn parallel_keys(table: &str) -> String {
    for_table(PARALLEL_KEYS, table)
}

fn for_table(script: &str, table: &str) -> String {
    let mut parts = script.split("tenure_fence");
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let is_prefix = part.starts_with(['_', '/']);
        text.push_str(&if is_prefix { table.to_owned() } else { identifier(table) });
        text.push_str(part);
    }
    text
}

/// The name of a fence table in a statement. Any name but the default is quoted, because it may be a keyword.
#[must_use]
pub fn identifier(table: &str) -> String {
    if table == "tenure_fence" {
        table.to_owned()
    } else {
        quote_parts(&table.to_ascii_lowercase())
    }
}

fn quote_parts(name: &str) -> String {
    format!("\"{}\"", name.replace('"', "\"\"").replace('.', "\".\""))
}

/// An expression for the table that `name` means in SQL, or else for the table with exactly that spelling.
fn resolve(name: &str) -> String {
    if name.contains('"') {
        return quoted(name);
    }

    let (folded, exact) =
        (quoted(&quote_parts(&name.to_ascii_lowercase())), quoted(&quote_parts(name)));
    if folded == exact { exact } else { format!("coalesce(to_regclass({folded})::text, {exact})") }
}

/// The calls over one fence table, as text for the simple query protocol. Each but [`Fence::migrate`] returns the row,
/// in the order of `FenceRow::from_texts`.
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

    /// Installs [`MIGRATE`] where there is no such version yet, for one process at a time. If the role may not upgrade
    /// an older version, it fails and names the command for an administrator.
    #[must_use]
    pub fn migrate(&self) -> String {
        format!("SET TRANSACTION READ WRITE; {}", self.migrate_if_writable())
    }

    /// As [`Fence::migrate`], without changing the mode of the transaction.
    #[doc(hidden)]
    #[must_use]
    pub fn migrate_if_writable(&self) -> String {
        let table = &self.table;
        let (text, bind) = (closed(&schema(table)), for_table(BIND_TO_SCHEMA, table));
        let name = quoted(&identifier(table));
        let advice = self.advice();

        // An upgrade must not create an empty fence: neither in place of a dropped one, nor earlier in the path.
        format!(
            "DO $migrate$ DECLARE
    path text := current_setting('search_path');
    version int;
BEGIN
    PERFORM pg_advisory_xact_lock(hashtextextended('{table}_version', 0));
    IF to_regprocedure('{table}_version()') IS NULL THEN
        version := 0;
    ELSE
        version := {table}_version();
        IF version > {VERSION} OR to_regclass({name}) IS NULL THEN RETURN; END IF;
        IF version = {VERSION} AND to_regclass('{table}_leader_epoch') IS NOT NULL THEN
            EXECUTE $text${bind}$text$;
            RETURN;
        END IF;
        PERFORM set_config('search_path', relnamespace::regnamespace::text, true) FROM pg_class WHERE oid = to_regclass({name});
    END IF;

    EXECUTE $text${text}$text$;
    IF to_regproc('{table}_start') IS NULL THEN RAISE insufficient_privilege USING MESSAGE = 'must be owner of table {table}'; END IF;
    PERFORM set_config('search_path', path, true);
EXCEPTION WHEN insufficient_privilege THEN
    IF to_regclass({name}) IS NULL THEN RAISE; END IF;
    IF version < {VERSION_MIN} THEN
        RAISE '{table} is older than version {VERSION_MIN}, and this role may not upgrade it: %; {advice}', SQLERRM USING ERRCODE = '55000';
    END IF;
END $migrate$"
        )
    }

    /// Fails unless the functions are current, and the role may use them and the table of leader epochs.
    #[doc(hidden)]
    #[must_use]
    pub fn check(&self) -> String {
        let table = &self.table;
        let may_call =
            |routine| format!("has_function_privilege(to_regproc('{routine}'), 'EXECUTE')");
        let may_call_all = self.routines().map(may_call).join(" AND ");
        let has_leader_epochs = self.has_leader_epochs();
        let advice = self.advice();

        format!(
            "DO $check$ BEGIN
    IF {table}_version() < {VERSION_MIN} THEN
        RAISE '{table} is older than version {VERSION_MIN}; {advice}' USING ERRCODE = '55000';
    ELSIF NOT ({has_leader_epochs}) THEN
        RAISE '{table}_leader_epoch is missing or not writable; {advice}' USING ERRCODE = '55000';
    ELSIF ({may_call_all}) IS NOT TRUE THEN
        RAISE 'a function of {table} is missing or not executable; {advice}, and `{}`', quote_ident(current_user)
            USING ERRCODE = '55000';
    END IF;
END $check$",
            self.grant_routines("%")
        )
    }

    /// Lets `role` call the routines that a service needs for a message. By default, every role may.
    #[doc(hidden)]
    #[must_use]
    pub fn grant_routines(&self, role: &str) -> String {
        format!("GRANT EXECUTE ON ROUTINE {} TO {role}", self.routines().join(", "))
    }

    fn routines(&self) -> [String; 6] {
        ROUTINES.map(|routine| format!("{}_{routine}", self.table))
    }

    fn advice(&self) -> String {
        let command = match self.table.as_str() {
            "tenure_fence" => "tenure sink sql postgres".to_owned(),
            table => format!("tenure sink sql postgres --table {table}"),
        };
        format!("have an administrator run the output of `{command}`")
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
        format!(
            "SELECT {COLUMNS} FROM {} WHERE resource = {}",
            identifier(&self.table),
            quoted(resource)
        )
    }

    /// Returns one boolean instead of the row: whether the role can read and write the leader epoch table.
    #[must_use]
    pub fn has_leader_epochs(&self) -> String {
        format!(
            "SELECT bool_and(has_table_privilege(to_regclass({}), privilege)) IS TRUE \
             FROM unnest(ARRAY['SELECT', 'INSERT', 'UPDATE']) AS privilege",
            quoted(&format!("{}_leader_epoch", self.table))
        )
    }

    /// Locks the row and compares the epoch; without one, takes any.
    #[must_use]
    pub fn begin(&self, resource: &str, epoch: Option<Epoch>) -> String {
        let (table, resource) = (identifier(&self.table), quoted(resource));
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
        format!("SELECT {COLUMNS} FROM {}{from}", self.table)
    }
}

/// A text as a literal, whatever `standard_conforming_strings` is.
pub(crate) fn quoted(text: &str) -> String {
    let prefix = if text.contains('\\') { "E" } else { "" };
    format!("{prefix}'{}'", text.replace('\\', r"\\").replace('\'', "''"))
}
