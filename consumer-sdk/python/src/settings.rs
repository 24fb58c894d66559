//! Settings, which Rust parses and validates.

use std::cell::RefCell;
use std::collections::HashMap;

use pyo3::prelude::*;

use crate::error::error;

#[pyclass(frozen)]
pub(crate) struct Settings(pub(crate) tenure::Settings);

#[pymethods]
impl Settings {
    #[new]
    fn new(group: &str, variables: HashMap<String, String>) -> PyResult<Self> {
        tenure::Settings::from_variables(group, |name| variables.get(name).cloned())
            .map(Self)
            .map_err(error)
    }

    /// The names of all variables.
    #[staticmethod]
    fn variables() -> Vec<String> {
        let names = RefCell::new(Vec::new());
        drop(tenure::Settings::from_variables("any", |name| {
            names.borrow_mut().push(name.to_owned());
            None
        }));
        names.into_inner()
    }

    #[getter]
    fn database_url(&self) -> Option<&str> {
        self.0.database_url.as_deref()
    }

    fn sqlite_path(&self) -> PyResult<&str> {
        self.0.sqlite_path().map_err(error)
    }
}
