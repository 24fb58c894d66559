//! The module `tenure._native`, which converts between `tenure-host` and Python. Only the reading of a
//! database login and the wait of a synchronous lane block.
//!
//! Its types are declared in `tenure/_native.pyi`.

mod call;
mod error;
mod host;
mod inbox;
mod json;
mod lock;
mod message;
mod plan;
mod script;
mod settings;

use pyo3::prelude::*;
use pyo3::types::PyDict;
use tenure::sdk::repeats;
use tenure_host::log::{self, Event, Level, Value};

/// The numbers of Python's `logging`.
const LEVELS: [(Level, u32); 4] =
    [(Level::DEBUG, 10), (Level::INFO, 20), (Level::WARN, 30), (Level::ERROR, 40)];

#[pyfunction]
fn set_log_level(minimum: u32) {
    let enabled = LEVELS.iter().find(|(_, number)| *number >= minimum);
    log::set_level(enabled.map_or(Level::ERROR, |(level, _)| *level));
}

#[pyfunction]
fn take_log(py: Python<'_>) -> PyResult<Vec<(u32, String, Bound<'_, PyDict>)>> {
    let number = |level| LEVELS.iter().find(|known| known.0 == level).map_or(0, |known| known.1);

    let mut events = Vec::new();
    for Event { level, line, fields } in log::take() {
        let values = PyDict::new(py);
        for (name, value) in fields {
            match value {
                Value::Integer(value) => values.set_item(name, value)?,
                Value::Boolean(value) => values.set_item(name, value)?,
                Value::Text(value) => values.set_item(name, value)?,
            }
        }
        events.push((number(level), line, values));
    }
    Ok(events)
}

#[pyfunction]
fn is_new_failure(group: &str, message: &str, error: &str) -> bool {
    repeats::is_new(group, message, error)
}

#[pyfunction]
fn is_new_traceback(group: &str, frames: &str) -> bool {
    repeats::is_new_traceback(group, frames)
}

#[pyfunction]
fn metrics() -> String {
    tenure::backend::render_metrics()
}

#[pyfunction]
fn publish_sql(
    group: &str,
    topic: String,
    key: Option<&[u8]>,
    value: Option<&[u8]>,
    headers: Vec<(String, Option<Vec<u8>>)>,
) -> String {
    let mut record = tenure::OutputRecord::new(topic);
    (record.key, record.value, record.headers) =
        (key.map(Vec::from), value.map(Vec::from), headers);
    record.to_sql(group)
}

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add("__version__", tenure_version::VERSION)?;
    module.add("OUTBOX_SQL", tenure_host::closed::closed(tenure_host::tables::OUTBOX))?;
    module.add("Error", module.py().get_type::<error::Error>())?;
    module.add("InvalidRecord", module.py().get_type::<json::InvalidRecord>())?;
    module.add_class::<call::Call>()?;
    module.add_class::<host::Host>()?;
    module.add_class::<inbox::Inbox>()?;
    module.add_class::<json::Shape>()?;
    module.add_class::<lock::Lock>()?;
    module.add_class::<message::Message>()?;
    module.add_class::<plan::Plan>()?;
    module.add_class::<settings::Settings>()?;
    module.add_function(wrap_pyfunction!(call::decisive, module)?)?;
    module.add_function(wrap_pyfunction!(message::with_fields, module)?)?;
    module.add_function(wrap_pyfunction!(script::check_locks, module)?)?;
    module.add_function(wrap_pyfunction!(script::effect_on_transaction, module)?)?;
    module.add_function(wrap_pyfunction!(script::split_script, module)?)?;
    module.add_function(wrap_pyfunction!(call::is_transient, module)?)?;
    module.add_function(wrap_pyfunction!(publish_sql, module)?)?;
    module.add_function(wrap_pyfunction!(metrics, module)?)?;
    module.add_function(wrap_pyfunction!(settings::parse_postgres_url, module)?)?;
    module.add_function(wrap_pyfunction!(settings::share_of_pool, module)?)?;
    module.add_function(wrap_pyfunction!(is_new_failure, module)?)?;
    module.add_function(wrap_pyfunction!(is_new_traceback, module)?)?;
    module.add_function(wrap_pyfunction!(set_log_level, module)?)?;
    module.add_function(wrap_pyfunction!(take_log, module)?)
}
