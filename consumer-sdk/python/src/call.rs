//! A command for a lane.

use std::sync::Arc;

use pyo3::prelude::*;
use pyo3::types::PyBytes;
use tenure::backend::Entry;
use tenure_host::{Command, Failure, Reply};

use crate::message::{Message, Topic};

#[pyclass]
pub(crate) struct Call {
    #[pyo3(get)]
    lane: u64,
    #[pyo3(get)]
    kind: &'static str,
    /// The SQL, or the topic of the records.
    #[pyo3(get)]
    text: String,
    /// `None` after the response.
    pending: Option<tenure_host::Call>,
}

impl Call {
    pub(crate) fn new(call: tenure_host::Call) -> Self {
        let (kind, text) = match &call.command {
            Command::Run(sql) => ("run", sql.as_str()),
            Command::Begin(sql) => ("begin", sql.as_str()),
            Command::Execute(sql) => ("execute", sql.as_str()),
            Command::Commit(sql) => ("commit", sql.as_str()),
            Command::Handle(entries) => ("handle", entries[0].record.topic.as_str()),
            Command::Before(entry) => ("before", entry.record.topic.as_str()),
            Command::RollBack => ("roll_back", ""),
            Command::Close => ("close", ""),
        };
        Self { lane: call.lane, kind, text: text.to_owned(), pending: Some(call) }
    }

    fn respond(&mut self, response: Result<Reply, Failure>) {
        if let Some(call) = self.pending.take() {
            call.respond(response);
        }
    }

    fn entries(&self) -> &[Entry] {
        match self.pending.as_ref().map(|call| &call.command) {
            Some(Command::Handle(entries)) => entries,
            Some(Command::Before(entry)) => std::slice::from_ref(entry),
            Some(_) | None => &[],
        }
    }
}

#[pymethods]
impl Call {
    fn payloads(&self) -> Vec<Option<&[u8]>> {
        self.entries().iter().map(|entry| entry.record.value.as_deref()).collect()
    }

    /// Combines the records with their payloads and decoded values.
    fn take_messages(
        &mut self,
        py: Python<'_>,
        payloads: Vec<Option<Py<PyBytes>>>,
        values: Vec<Py<PyAny>>,
    ) -> Vec<Message> {
        assert_eq!([payloads.len(), values.len()], [self.entries().len(); 2], "one per record");
        let mut messages = Vec::with_capacity(values.len());
        let mut decoded = payloads.into_iter().zip(values);

        let topic_id = |entry: &Entry| entry.record.partition.topic_id;
        for entries in self.entries().chunk_by(|one, other| topic_id(one) == topic_id(other)) {
            let topic = Topic::of(py, &entries[0].record);
            for (entry, (payload, value)) in entries.iter().zip(&mut decoded) {
                let before = entry.before.as_ref().and_then(|before| before.downcast_ref());
                messages.push(topic.message(&entry.record, payload, value, before));
            }
        }

        // A stalled handler must not keep the Kafka client's buffers.
        if let Some(call) = &mut self.pending {
            call.command = Command::Handle(Vec::new());
        }
        messages
    }

    fn return_rows(&mut self, rows: Vec<Vec<Option<String>>>) {
        let mut reply = Reply::default();
        reply.rows = rows;
        self.respond(Ok(reply));
    }

    fn return_value(&mut self, value: Py<PyAny>) {
        let mut reply = Reply::default();
        reply.value = Some(Arc::new(value));
        self.respond(Ok(reply));
    }

    fn fail(
        &mut self,
        message: String,
        is_rejection: bool,
        code: Option<String>,
        detail: Option<String>,
        routine: Option<String>,
    ) {
        let mut failure = Failure::default();
        (failure.message, failure.is_rejection) = (message, is_rejection);
        (failure.code, failure.detail, failure.routine) = (code, detail, routine);
        self.respond(Err(failure));
    }
}
