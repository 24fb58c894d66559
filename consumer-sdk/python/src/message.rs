//! `tenure.Message`. A class in Python would add a tenth to the CPU time of a fast batch handler.

use pyo3::prelude::*;
use pyo3::types::{PyBytes, PyString, PyTuple};
use pyo3::{PyTraverseError, PyVisit};
use tenure::sdk::grant::Grant;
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
    attempt: u32,
    resource: Py<PyString>,
    epoch: u64,
    token: Option<Py<PyString>>,
}

#[pymethods]
impl Message {
    #[new]
    #[pyo3(signature = (value, before=None, payload=None, key=None, headers=Vec::new(), topic="", topic_id="", partition=0, offset=0, timestamp_ms=None, attempt=1, resource="", epoch=0, token=None))]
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
        attempt: u32,
        resource: &str,
        epoch: u64,
        token: Option<Py<PyString>>,
    ) -> Self {
        let [topic, topic_id, resource] =
            [topic, topic_id, resource].map(|text| PyString::new(py, text).unbind());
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
            attempt,
            resource,
            epoch,
            token,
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
        let Self { partition, offset, timestamp_ms, attempt, resource, epoch, token, .. } = self;
        let record = (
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
        )
            .into_pyobject(py)?;
        let delivery = (attempt, resource, epoch, token).into_pyobject(py)?;
        record.as_sequence().concat(delivery.as_sequence())?.to_tuple()
    }

    fn __traverse__(&self, visit: PyVisit<'_>) -> Result<(), PyTraverseError> {
        visit.call(&self.value)?;
        visit.call(&self.before)
    }
}

/// Returns the record of `message` with another value and another result of the `before` step.
#[pyfunction]
pub(crate) fn with_fields(
    py: Python<'_>,
    message: &Message,
    value: Py<PyAny>,
    before: Option<Py<PyAny>>,
) -> Message {
    let share = |bytes: &Bytes| bytes.as_ref().map(|bytes| bytes.clone_ref(py));
    Message {
        value,
        before,
        payload: share(&message.payload),
        key: share(&message.key),
        headers: message.headers.iter().map(|(name, value)| (name.clone(), share(value))).collect(),
        topic: message.topic.clone_ref(py),
        topic_id: message.topic_id.clone_ref(py),
        resource: message.resource.clone_ref(py),
        token: message.token.as_ref().map(|token| token.clone_ref(py)),
        ..*message
    }
}

/// The strings that consecutive messages of a partition share.
pub(crate) struct Topic<'py> {
    name: Bound<'py, PyString>,
    id: Bound<'py, PyString>,
    resource: Bound<'py, PyString>,
    epoch: u64,
    token: Option<Bound<'py, PyString>>,
}

impl<'py> Topic<'py> {
    pub(crate) fn of(py: Python<'py>, record: &Record, grant: Option<&Grant>) -> Self {
        let id = PyString::new(py, &record.partition.topic_id.to_string());
        Self {
            name: PyString::new(py, record.topic.as_str()),
            id,
            resource: PyString::new(py, grant.map_or("", |grant| grant.resource.as_str())),
            epoch: grant.map_or(0, |grant| grant.epoch.get()),
            token: grant
                .and_then(|grant| grant.token.current())
                .map(|token| PyString::new(py, &token)),
        }
    }

    pub(crate) fn message(
        &self,
        record: &Record,
        attempt: u32,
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
            attempt,
            resource: self.resource.clone().unbind(),
            epoch: self.epoch,
            token: self.token.clone().map(Bound::unbind),
        }
    }
}

pub(crate) fn bytes(py: Python<'_>, bytes: Option<&[u8]>) -> Bytes {
    bytes.map(|bytes| PyBytes::new(py, bytes).unbind())
}
