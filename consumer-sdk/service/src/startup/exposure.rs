//! Warns if default privileges have opened Tenure's tables to other roles.

use tenure_sink_postgres::exposure;

use crate::dialect::Dialect;
use crate::home::Home;
use crate::route::rejection::describe;

/// Call this after the tables are installed.
pub(crate) async fn warn<H: Home>(database: &H) {
    let is_postgres = H::DIALECT == Some(Dialect::Postgres);
    let Some((fence, _)) = database.fence_sql().filter(|_| is_postgres) else { return };

    match database.query(&exposure::query(&fence)).await {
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
