//! `tenure.Message`. A class in Python would add a tenth to the CPU time of a fast batch handler.

use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString, PyTuple};
use pyo3::{PyTraverseError, PyVisit};
use tenure::sdk::source::Record;

type Bytes = Option<Py<PyBytes>>;

/// A record with its decoded value and the result of its `before` step.
// A copy, so that it does not keep the Kafka client's buffers.
#[pyclass(frozen, generic, get_all, module = "tenure")]
pub(crate) struct Message {
    value: Py<PyAny>,
    before: Option<Py<PyAny>>,
    payload: Bytes,
    key: Bytes,
    headers: Vec<(String, Bytes)>,
    topic: Py<PyString>,
    topic_id: Py<PyString>,
    partition: u32,
    offset: u64,
    timestamp_ms: Option<i64>,
}

#[pymethods]
impl Message {
    #[new]
    #[pyo3(signature = (value, before=None, payload=None, key=None, headers=Vec::new(), topic="", topic_id="", partition=0, offset=0, timestamp_ms=None))]
    #[allow(clippy::too_many_arguments, reason = "keyword arguments")]
    fn new(
        py: Python<'_>,
        value: Py<PyAny>,
        before: Option<Py<PyAny>>,
        payload: Bytes,
        key: Bytes,
        headers: Vec<(String, Bytes)>,
        topic: &str,
        topic_id: &str,
        partition: u32,
        offset: u64,
        timestamp_ms: Option<i64>,
    ) -> Self {
        let [topic, topic_id] = [topic, topic_id].map(|text| PyString::new(py, text).unbind());
        Self {
            value,
            before,
            payload,
            key,
            headers,
            topic,
            topic_id,
            partition,
            offset,
            timestamp_ms,
        }
    }

    /// Identifies the record in every attempt and under every owner.
    #[getter]
    fn idempotency_key(&self) -> String {
        format!("{}/{}/{}", self.topic_id, self.partition, self.offset)
    }

    /// Returns the value of the last header called `name`.
    fn header(&self, name: &str) -> Option<&Py<PyBytes>> {
        self.headers.iter().rfind(|(found, _)| found == name)?.1.as_ref()
    }

    fn __repr__(&self, py: Python<'_>) -> String {
        let Self { value, topic, partition, offset, .. } = self;
        format!(
            "Message({:?}, topic='{topic}', partition={partition}, offset={offset})",
            value.bind(py)
        )
    }

    fn __getnewargs__<'py>(&self, py: Python<'py>) -> PyResult<Bound<'py, PyTuple>> {
        let Self { value, before, payload, key, headers, topic, topic_id, .. } = self;
        let Self { partition, offset, timestamp_ms, .. } = self;
        (value, before, payload, key, headers, topic, topic_id, partition, offset, timestamp_ms)
            .into_pyobject(py)
    }

    fn __traverse__(&self, visit: PyVisit<'_>) -> Result<(), PyTraverseError> {
        visit.call(&self.value)?;
        visit.call(&self.before)
    }
}

/// The strings that consecutive messages of a topic share.
pub(crate) struct Topic<'py> {
    name: Bound<'py, PyString>,
    id: Bound<'py, PyString>,
}

impl<'py> Topic<'py> {
    pub(crate) fn of(py: Python<'py>, record: &Record) -> Self {
        let id = PyString::new(py, &record.partition.topic_id.to_string());
        Self { name: PyString::new(py, record.topic.as_str()), id }
    }

    pub(crate) fn message(
        &self,
        record: &Record,
        payload: Bytes,
        value: Py<PyAny>,
        before: Option<Py<PyAny>>,
    ) -> Message {
        let py = self.name.py();
        let headers = record.headers.iter();
        Message {
            value,
            before,
            payload,
            key: bytes(py, record.key.as_deref()),
            headers: headers
                .map(|(name, value)| (name.clone(), bytes(py, value.as_deref())))
                .collect(),
            topic: self.name.clone().unbind(),
            topic_id: self.id.clone().unbind(),
            partition: record.partition.index.get(),
            offset: record.offset.get(),
            timestamp_ms: record.timestamp_ms,
        }
    }
}

pub(crate) fn bytes(py: Python<'_>, bytes: Option<&[u8]>) -> Bytes {
    bytes.map(|bytes| PyBytes::new(py, bytes).unbind())
}
