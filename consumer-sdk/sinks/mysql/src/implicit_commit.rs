//! Refuses the statements that would commit a handler's rows without their offset. The server has no such setting.

mod keywords;

use sqlx::mysql::MySqlArguments;
use sqlx::query::Query;
use sqlx::{Execute, MySql};
use tenure_sdk::sink::SinkError;

use self::keywords::keywords;

/// The statements that never commit.
const TRANSPARENT: [&str; 10] = [
    "SELECT",
    "INSERT",
    "UPDATE",
    "DELETE",
    "REPLACE",
    "WITH",
    "DO",
    "SAVEPOINT",
    "RELEASE",
    "ROLLBACK",
];

/// Returns `query` unless it starts like a statement that commits, and whether it still might, as a `CALL` can.
pub(crate) fn refuse(
    mut query: Query<'_, MySql, MySqlArguments>,
) -> Result<(Query<'_, MySql, MySqlArguments>, bool), SinkError> {
    // Reading the text consumes the query.
    let is_persistent = Execute::persistent(&query);
    let arguments = query.take_arguments().map_err(SinkError::Rejected)?.unwrap_or_default();
    let sql = query.sql();

    if commits(sql.as_str()) {
        return Err(SinkError::Misconfigured(
            "a handler must not send COMMIT, or a statement that commits implicitly, such as DDL"
                .into(),
        ));
    }

    let first = keywords(sql.as_str()).next().unwrap_or_default();
    let is_opaque = !TRANSPARENT.iter().any(|known| first.eq_ignore_ascii_case(known));
    Ok((sqlx::query_with(sql, arguments).persistent(is_persistent), is_opaque))
}

fn commits(sql: &str) -> bool {
    let words = keywords(sql);
    let words: Vec<String> = words.take(4).map(str::to_ascii_uppercase).collect();

    match words.first().map_or("", String::as_str) {
        "COMMIT" | "START" | "ALTER" | "RENAME" | "TRUNCATE" | "LOCK" | "GRANT" | "REVOKE" => true,
        "CREATE" | "DROP" => !words.iter().any(|word| word == "TEMPORARY" || word == "PREPARE"),
        "BEGIN" => !words.iter().any(|word| word == "ATOMIC"),
        _ => false,
    }
}
