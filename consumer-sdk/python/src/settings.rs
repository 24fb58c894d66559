//! Settings, which Rust parses and validates.

use std::cell::RefCell;
use std::collections::HashMap;

use pyo3::exceptions::PyConnectionError;
use pyo3::prelude::*;
use tenure::backend::Spelling;
use tenure::kafka::ServiceProperties;
use tenure::sdk::sink::SinkError;
use tenure_host::PostgresUrl;

use crate::error::error;

#[pyclass(frozen)]
pub(crate) struct Settings(pub(crate) tenure::Settings);

#[pymethods]
impl Settings {
    #[new]
    fn new(
        group: &str,
        variables: HashMap<String, String>,
        kafka: Option<Vec<(String, String)>>,
    ) -> PyResult<Self> {
        let lookup = |name: &str| variables.get(name).cloned();
        let mut settings = tenure::Settings::from_variables(group, lookup).map_err(error)?;
        settings.spelling = Spelling {
            coordinators: "coordinators= or TENURE_COORDINATORS",
            local: "local=True or TENURE_LOCAL=on",
        };

        if let Some(properties) = kafka {
            let given = ServiceProperties::from_pairs(properties).map_err(error)?;
            let variable = settings.set_kafka(given, &lookup).map_err(error)?;
            if !variable.is_empty() {
                settings.kafka.bootstrap = variable;
            }
        }
        Ok(Self(settings))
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

    #[getter]
    fn has_database_login(&self) -> bool {
        self.0.database_login.is_set()
    }

    /// Returns the current `user` and `password`, where they come from a file or a command. Blocks.
    fn read_database_login(&self, py: Python<'_>) -> PyResult<HashMap<&'static str, String>> {
        let login = py.detach(|| tenure_host::read_login(&self.0)).map_err(|cause| {
            if let SinkError::Misconfigured(problem) = cause {
                return error(problem);
            }
            // Counts as an outage.
            PyConnectionError::new_err(cause.to_string())
        })?;

        let values = [("user", login.user), ("password", login.password)];
        Ok(values.into_iter().filter_map(|(name, value)| Some((name, value?))).collect())
    }

    fn sqlite_path(&self) -> PyResult<&str> {
        self.0.sqlite_path().map_err(error)
    }
}

/// Returns the parameters of libpq, as a Rust service reads them from a URL and the `PG*` variables.
#[pyfunction]
pub(crate) fn parse_postgres_url(url: &str) -> PyResult<HashMap<String, String>> {
    match url.parse::<PostgresUrl>() {
        Ok(url) => Ok(url.parameters().map(|(name, value)| (name.into(), value.into())).collect()),
        Err(SinkError::Misconfigured(problem)) => Err(error(problem)),
        Err(other) => Err(error(other)),
    }
}

/// Returns how many connections of the user's pool a service uses.
#[pyfunction]
pub(crate) fn share_of_pool(settings: &Settings, is_set: bool, size: usize) -> PyResult<u16> {
    let connections_max = settings.0.connections_max;
    let size = u16::try_from(size).unwrap_or(u16::MAX);
    tenure_host::share_of_pool(is_set.then_some(connections_max), size, connections_max)
        .map_err(error)
}
