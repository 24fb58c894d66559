//! The state of a lock.

use pyo3::prelude::*;

use crate::host::Host;
use crate::settings::Settings;

#[pyclass(frozen)]
pub(crate) struct Lock(tenure_host::Lock);

#[pymethods]
impl Lock {
    #[new]
    fn new() -> Self {
        Self(tenure_host::Lock::default())
    }

    fn acquire(&self, settings: &Settings, name: String) -> PyResult<Host> {
        Ok(Host::new(self.0.clone().acquire(settings.0.clone(), name)?))
    }

    /// The resource, the epoch and the holder.
    fn grant(&self) -> Option<(&str, u64, &str)> {
        self.0
            .grant()
            .map(|grant| (grant.resource.as_str(), grant.epoch.get(), grant.member.as_str()))
    }

    fn is_live(&self) -> bool {
        self.0.is_live()
    }

    fn is_held(&self) -> bool {
        self.0.is_held()
    }
}
