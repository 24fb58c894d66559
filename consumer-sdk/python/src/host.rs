//! A running task and its result.

use pyo3::IntoPyObjectExt;
use pyo3::prelude::*;
use tenure::sdk::source::Record;
use tenure::{DeadLetter, DeferredRecord, OutputRecord};
use tenure_host::Outcome;

use crate::call::Call;
use crate::error::error;
use crate::inbox::Inbox;
use crate::message::{Message, Topic, bytes};

#[pyclass(frozen)]
pub(crate) struct Host {
    host: tenure_host::Host,
    process: u32,
}

impl Host {
    pub(crate) fn new(host: tenure_host::Host) -> Self {
        Self { host, process: std::process::id() }
    }

    /// A forked child has the sockets of the task, but not its threads.
    fn own(&self) -> PyResult<&tenure_host::Host> {
        if self.is_inherited() {
            return Err(error(
                "a running service or lock cannot be used after fork(): start it in the child",
            ));
        }
        Ok(&self.host)
    }
}

#[pymethods]
impl Host {
    fn fileno(&self) -> i32 {
        self.host.descriptor()
    }

    fn is_inherited(&self) -> bool {
        self.process != std::process::id()
    }

    fn take(&self) -> PyResult<Vec<Call>> {
        Ok(self.own()?.take().into_iter().map(Call::new).collect())
    }

    fn inbox(&self, lane: u64) -> PyResult<Inbox> {
        Ok(Inbox(self.own()?.inbox(lane)))
    }

    fn stop(&self) -> PyResult<()> {
        self.own().map(tenure_host::Host::stop)
    }

    fn is_running(&self) -> PyResult<bool> {
        Ok(self.own()?.outcome().is_none())
    }

    fn has_started(&self) -> PyResult<bool> {
        self.own().map(tenure_host::Host::has_started)
    }

    fn is_ready(&self) -> PyResult<bool> {
        self.own().map(tenure_host::Host::is_ready)
    }

    fn rollout_halt(&self) -> PyResult<Option<String>> {
        self.own().map(tenure_host::Host::rollout_halt)
    }

    fn result(&self, py: Python<'_>) -> PyResult<Py<PyAny>> {
        match self.own()?.outcome() {
            None | Some(Outcome::Done | Outcome::Stalled) => Ok(py.None()),
            Some(Outcome::Failed(cause)) => Err(error(cause)),
            Some(Outcome::Letters(found)) => letters(py, found).into_py_any(py),
            Some(Outcome::Retried(report)) => (report.handled, &report.failed).into_py_any(py),
            Some(Outcome::Drilled(report)) => {
                let rejected = letters(py, &report.dead_letters);
                let deferred: Vec<_> =
                    report.deferred.iter().map(|each| deferred(py, each)).collect();
                let published: Vec<_> = report.published.iter().map(output_record).collect();
                (
                    report.problems.is_empty(),
                    report.to_string(),
                    report.committed,
                    rejected,
                    deferred,
                    published,
                )
                    .into_py_any(py)
            }
        }
    }
}

/// The fields of `tenure.DeadLetter`.
fn letters<'a>(py: Python<'_>, letters: &'a [DeadLetter]) -> Vec<(&'a str, &'a str, Message)> {
    let mut fields = Vec::new();
    for DeadLetter { id, reason, record, .. } in letters {
        fields.push((id.as_str(), reason.as_str(), stored_message(py, record, 1)));
    }
    fields
}

/// The fields of `tenure.testing.Deferred`.
fn deferred<'a>(py: Python<'_>, deferred: &'a DeferredRecord) -> (&'a str, Message) {
    (&deferred.reason, stored_message(py, &deferred.record, deferred.attempts))
}

type Bytes<'a> = Option<&'a [u8]>;

/// The fields of `tenure.testing.Published`.
fn output_record(record: &OutputRecord) -> (&str, Bytes<'_>, Bytes<'_>, Vec<(&str, Bytes<'_>)>) {
    let headers = record.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref()));
    (&record.topic, record.key.as_deref(), record.value.as_deref(), headers.collect())
}

fn stored_message(py: Python<'_>, record: &Record, attempt: u32) -> Message {
    let payload = bytes(py, record.value.as_deref());
    Topic::of(py, record, None).message(record, attempt, payload, py.None(), None)
}
