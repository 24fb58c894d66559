//! The fence table and the guard, as SQL to run.

use clap::{Args, ValueEnum};
use tenure_sink_postgres::{sql as postgres, tables};
use tenure_sink_sqlite::sql as sqlite;

use crate::error::Failure;
use crate::render::line;

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub(crate) enum SqlDialect {
    Postgres,
    Mysql,
    Sqlite,
}

#[derive(Debug, Args)]
pub(crate) struct SinkSchemaArgs {
    /// SQL dialect.
    #[arg(value_enum)]
    pub(crate) dialect: SqlDialect,
    /// Name of the fence table.
    #[arg(long, default_value = "tenure_fence")]
    pub(crate) table: String,
    /// Add a trigger to this data table that refuses writes from outside the SDK. PostgreSQL only.
    #[arg(long, value_name = "DATA_TABLE")]
    pub(crate) guard: Option<String>,
    /// Has no effect: the output for PostgreSQL always has the tables of deferred records.
    #[arg(long)]
    pub(crate) deferred: bool,
    /// Add the tables and functions for publishing. PostgreSQL only.
    #[arg(long)]
    pub(crate) outbox: bool,
    /// Add the table and functions for handlers with parallel keys. PostgreSQL only.
    #[arg(long)]
    pub(crate) parallel_keys: bool,
}

/// Table name in the constants of the sinks.
const TABLE: &str = "tenure_fence";

/// `tenure_sink_mysql::sql::MIGRATE`, whose driver this program does not bring; a test compares the two.
const MYSQL: &str = "\
CREATE TABLE IF NOT EXISTS tenure_fence (
    resource    VARBINARY(1024) NOT NULL PRIMARY KEY,
    epoch       BIGINT          NOT NULL CHECK (epoch > 0),
    holder      VARBINARY(255)  NOT NULL,
    next_offset BIGINT          NULL CHECK (next_offset >= 0),
    sequence    BIGINT          NOT NULL DEFAULT 0,
    displaced   BIGINT          NULL
) ENGINE = InnoDB";

/// `tenure_sink_mysql::sql::MIGRATE_LEADER_EPOCH`, likewise.
const MYSQL_LEADER_EPOCH: &str = "\
CREATE TABLE IF NOT EXISTS tenure_fence_leader_epoch (
    resource     VARBINARY(1024) NOT NULL PRIMARY KEY,
    next_offset  BIGINT          NOT NULL,
    leader_epoch INT             NULL
) ENGINE = InnoDB";

/// Prints the migrations of one sink.
pub(crate) fn print(args: &SinkSchemaArgs) -> Result<(), Failure> {
    let SinkSchemaArgs { dialect, table, guard, deferred, outbox, parallel_keys } = args;
    let schemas = match dialect {
        SqlDialect::Postgres => 1,
        SqlDialect::Mysql | SqlDialect::Sqlite => 0,
    };
    check_name("--table", table, schemas).map_err(Failure::usage)?;
    if *dialect == SqlDialect::Postgres && table.contains(|c: char| c.is_ascii_uppercase()) {
        return Err(Failure::usage(format!(
            "--table {table:?}: PostgreSQL's sink takes lower case only"
        )));
    }
    if *dialect != SqlDialect::Postgres && (*deferred || *outbox || *parallel_keys) {
        return Err(Failure::usage("--deferred, --outbox and --parallel-keys are for postgres"));
    }
    let mut text = match dialect {
        SqlDialect::Postgres => postgres_tables(table, *outbox, *parallel_keys),
        SqlDialect::Mysql => tables(MYSQL, MYSQL_LEADER_EPOCH, table),
        SqlDialect::Sqlite => tables(sqlite::MIGRATE, sqlite::MIGRATE_LEADER_EPOCH, table),
    };
    if let Some(data) = guard {
        if *dialect != SqlDialect::Postgres {
            return Err(Failure::usage("--guard is for postgres; the other sinks have no guard"));
        }
        if data.is_empty() || data.contains(char::is_control) {
            return Err(Failure::usage("--guard: give `table` or `schema.table`"));
        }
        text = format!("{text}\n\n{}", postgres::guard(table, data));
    }
    line(text);
    Ok(())
}

fn postgres_tables(table: &str, outbox: bool, parallel_keys: bool) -> String {
    let (fence, keys) = (postgres::schema(table), postgres::parallel_keys(table));
    let scripts = [
        Some(&*fence),
        Some(tables::DEAD_LETTERS),
        Some(tables::DEFERRED),
        Some(tables::SCHEMA),
        outbox.then_some(tables::OUTBOX),
        parallel_keys.then_some(&*keys),
    ];
    scripts.into_iter().flatten().map(str::trim_end).collect::<Vec<_>>().join("\n\n")
}

/// Both tables for MySQL or SQLite. A name other than the default is quoted, because it may be a keyword.
fn tables(fence: &str, leader_epoch: &str, table: &str) -> String {
    let quoted = if table == TABLE { table.to_owned() } else { format!("`{table}`") };
    format!("{};\n\n{};", fence.replace(TABLE, &quoted), leader_epoch.replace(TABLE, table))
}

/// Takes `name`, with up to `dots` names of schemas before it.
fn check_name(flag: &str, name: &str, dots: usize) -> Result<(), String> {
    let is_word = |word: &str| {
        word.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
            && word.chars().all(|c| c.is_ascii_alphanumeric() || c == '_')
    };
    if name.split('.').count() <= dots + 1 && name.split('.').all(is_word) {
        return Ok(());
    }
    let form = if dots == 0 { "`table`" } else { "`table` or `schema.table`" };
    Err(format!("{flag} {name:?} is not {form} of letters, digits and '_'"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_that_are_more_than_a_name_are_refused() {
        for name in ["", "a.b.c", "a;b", "a b", "1a", "a.", "a\"b", "ä"] {
            assert!(check_name("--table", name, 1).is_err(), "{name}");
        }
        assert!(check_name("--table", "audit.fence_2", 1).is_ok());
        assert!(check_name("--table", "audit.fence_2", 0).is_err());
    }
}
