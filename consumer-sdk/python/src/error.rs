//! `tenure.Error`.

use pyo3::exceptions::PyException;
use pyo3::{PyErr, create_exception};

create_exception!(
    tenure,
    Error,
    PyException,
    "A setting is invalid, or an operation of Tenure failed."
);

pub(crate) fn error(cause: impl std::fmt::Display) -> PyErr {
    Error::new_err(format!("{cause:#}"))
}
