//! The queue of a synchronous lane.

use pyo3::prelude::*;

use crate::call::Call;

#[pyclass(frozen)]
pub(crate) struct Inbox(pub(crate) tenure_host::Inbox);

#[pymethods]
impl Inbox {
    /// Takes the command out of `call`.
    fn put_nowait(&self, call: Option<PyRefMut<'_, Call>>) {
        self.0.put(call.and_then(|mut call| call.pending.take()));
    }

    fn get(&self, py: Python<'_>) -> Option<Call> {
        py.detach(|| self.0.get()).map(Call::new)
    }

    fn close(&self) {
        self.0.close();
    }
}
