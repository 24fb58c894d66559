//! The SQL of handlers, for PostgreSQL.

use pyo3::intern;
use pyo3::prelude::*;
use pyo3::types::PyString;
use tenure_host::script::{self, Effect, Part};

use crate::error::error;

/// Refuses a handler's statement that takes a session-level advisory lock.
#[pyfunction]
pub(crate) fn check_locks(statement: &Bound<'_, PyAny>) -> PyResult<()> {
    let Ok(text) = statement.extract::<&str>() else { return Ok(()) };
    tenure_host::check_locks(text).map_err(error)
}

/// A script escapes if it commits, or if anything follows its rollback.
#[pyfunction]
pub(crate) fn effect_on_transaction<'py>(py: Python<'py>, sql: &str) -> Bound<'py, PyString> {
    let name = match script::effect(sql) {
        Effect::Keeps => intern!(py, "keeps"),
        Effect::RollsBack => intern!(py, "rolls back"),
        Effect::RollsBackAndContinues | Effect::Commits => intern!(py, "escapes"),
    };
    name.clone()
}

/// Returns the text of each part, and whether it may return rows.
#[pyfunction]
pub(crate) fn split_script(sql: &str) -> Vec<(&str, bool)> {
    let describe = |part: Part| (&sql[part.range], part.may_return_rows);
    script::split(sql).into_iter().map(describe).collect()
}
