//! The module `tenure._native`, which converts between `tenure-host` and Python. No function blocks.
//!
//! Its types are declared in `tenure/_native.pyi`.

mod call;
mod error;
mod host;
mod lock;
mod message;
mod plan;
mod settings;

use pyo3::prelude::*;
use tenure_host::log::{self, Level};

/// The numbers of Python's `logging`.
const LEVELS: [(Level, u32); 4] =
    [(Level::DEBUG, 10), (Level::INFO, 20), (Level::WARN, 30), (Level::ERROR, 40)];

#[pyfunction]
fn set_log_level(minimum: u32) {
    let enabled = LEVELS.iter().find(|(_, number)| *number >= minimum);
    log::set_level(enabled.map_or(Level::ERROR, |(level, _)| *level));
}

#[pyfunction]
fn take_log() -> Vec<(u32, String)> {
    let number = |level| LEVELS.iter().find(|known| known.0 == level).map_or(0, |known| known.1);
    log::take().into_iter().map(|(level, line)| (number(level), line)).collect()
}

#[pymodule]
fn _native(module: &Bound<'_, PyModule>) -> PyResult<()> {
    module.add("Error", module.py().get_type::<error::Error>())?;
    module.add_class::<call::Call>()?;
    module.add_class::<host::Host>()?;
    module.add_class::<lock::Lock>()?;
    module.add_class::<message::Message>()?;
    module.add_class::<plan::Plan>()?;
    module.add_class::<settings::Settings>()?;
    module.add_function(wrap_pyfunction!(set_log_level, module)?)?;
    module.add_function(wrap_pyfunction!(take_log, module)?)
}
