//! Warns if default privileges have opened Tenure's tables to other roles.

use tenure_sink_postgres::exposure;

use crate::home::Home;
use crate::route::rejection::describe;

/// Call this after the tables are installed.
pub(crate) async fn warn<H: Home>(database: &H) {
    let Some(statements) = database.postgres() else { return };

    match database.query(&exposure::query(&statements.settings().table)).await {
        Ok(rows) => {
            if let Some([Some(roles), Some(tables)]) = rows.last().map(Vec::as_slice) {
                let next = exposure::next_step(roles, tables);
                tracing::warn!(roles, "{}; {next}", exposure::WARNING);
            }
        }
        Err(error) => tracing::warn!(
            error = describe(&error),
            "cannot check which roles can write Tenure's tables; run `tenure sink check`"
        ),
    }
}
