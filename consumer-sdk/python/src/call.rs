//! A command for a lane.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use pyo3::prelude::*;
use tenure::backend::{Delivery, Entry, Value};
use tenure::sdk::source::Record;
use tenure_host::{Command, Failure, Reply};

use crate::message::{Message, Topic, bytes};

/// The message, a decision or a pause with its delay in seconds, and the code, detail and routine of a database error.
type Described = (String, Option<(String, f64)>, Option<String>, Option<String>, Option<String>);

/// What a decoder returned, until it is taken.
type Decoded = Mutex<Option<Py<PyAny>>>;

#[pyclass]
pub(crate) struct Call {
    #[pyo3(get)]
    lane: u64,
    #[pyo3(get)]
    kind: &'static str,
    /// The SQL, or the topic of the records.
    #[pyo3(get)]
    text: String,
    /// The index of the handler.
    #[pyo3(get)]
    route: usize,
    /// Whether the transaction may contain more than one message.
    #[pyo3(get)]
    is_shared: bool,
    /// The seconds for which a queued write may remain unsent.
    #[pyo3(get)]
    flush_after: f64,
    /// `None` after the response.
    pub(crate) pending: Option<tenure_host::Call>,
    /// The call that the response has caused.
    following: Option<tenure_host::Call>,
}

impl Call {
    pub(crate) fn new(call: tenure_host::Call) -> Self {
        let (kind, text, route) = match &call.command {
            Command::Run(sql) => ("run", sql.as_str(), 0),
            Command::Begin(sql) => ("begin", sql.as_str(), 0),
            Command::Execute(sql) => ("execute", sql.as_str(), 0),
            Command::Commit(sql, _) => ("commit", sql.as_str(), 0),
            Command::Chain(link) => ("chain", link.text.as_str(), 0),
            Command::Decode(route, records) => ("decode", records[0].topic.as_str(), *route),
            Command::Handle(route, entries) => ("handle", entries[0].record.topic.as_str(), *route),
            Command::Before(route, entry) => ("before", entry.record.topic.as_str(), *route),
            Command::Flush => ("flush", "", 0),
            Command::RollBack(sql) => ("roll_back", *sql, 0),
            Command::RenewPool => ("renew_pool", "", 0),
            Command::ProcessId => ("process_id", "", 0),
            Command::Close => ("close", "", 0),
            Command::IsWaiting => ("is_waiting", "", 0),
        };

        let is_shared = call.is_shared();
        let flush_after = call.flush_after().as_secs_f64();
        Self {
            lane: call.lane,
            kind,
            text: text.to_owned(),
            route,
            is_shared,
            flush_after,
            pending: Some(call),
            following: None,
        }
    }

    fn respond(&mut self, response: Result<Reply, Failure>) {
        if let Some(call) = self.pending.take() {
            call.respond(response);
        }
    }

    /// With the GIL, a dropped value could run Python code while the runtime's thread waits for its partition.
    fn respond_and_continue(&mut self, py: Python<'_>, reply: Reply) {
        if let Some(call) = self.pending.take() {
            self.following = py.detach(|| call.respond_and_continue(reply));
        }
    }

    fn records(&self) -> Vec<&Record> {
        match self.pending.as_ref().map(|call| &call.command) {
            Some(Command::Decode(_, records)) => records.iter().map(|record| &***record).collect(),
            Some(_) | None => self.entries().iter().map(|entry| &**entry.record).collect(),
        }
    }

    fn entries(&self) -> &[Entry] {
        match self.pending.as_ref().map(|call| &call.command) {
            Some(Command::Handle(_, entries)) => entries,
            Some(Command::Before(_, entry)) => std::slice::from_ref(entry),
            Some(_) | None => &[],
        }
    }
}

#[pymethods]
impl Call {
    fn payloads(&self) -> Vec<Option<&[u8]>> {
        self.records().into_iter().map(|record| record.value.as_deref()).collect()
    }

    /// The records of `decode`, as messages without a value.
    fn undecoded(&self, py: Python<'_>) -> Vec<Message> {
        let Some(Command::Decode(_, records)) = self.pending.as_ref().map(|call| &call.command)
        else {
            return Vec::new();
        };

        let message = |record: &Arc<Delivery>| {
            let (topic, payload) =
                (Topic::of(py, record, Some(record.grant())), record.value.as_deref());
            topic.message(record, record.attempt(), bytes(py, payload), py.None(), None)
        };
        records.iter().map(message).collect()
    }

    fn start_call(&self) -> bool {
        self.pending.as_ref().is_some_and(tenure_host::Call::start_call)
    }

    /// The records with what the lanes returned for `decode` and `before`.
    ///
    /// A value is `used` if there is none. With `takes_values`, so it is for all later calls.
    fn take_messages(&mut self, used: &Bound<'_, PyAny>, takes_values: bool) -> Vec<Message> {
        let py = used.py();
        let value_of = |entry: &Entry| {
            let mut kept = entry.value.downcast_ref::<Decoded>()?.lock().ok()?;
            if takes_values { kept.take() } else { Some(kept.as_ref()?.clone_ref(py)) }
        };
        let mut messages = Vec::with_capacity(self.entries().len());

        let partition = |entry: &Entry| entry.record.partition;
        for entries in self.entries().chunk_by(|one, other| partition(one) == partition(other)) {
            let first = &entries[0].record;
            let topic = Topic::of(py, first, Some(first.grant()));
            for entry @ Entry { record, before, .. } in entries {
                let payload = bytes(py, record.value.as_deref());
                let value = value_of(entry).unwrap_or_else(|| used.clone().unbind());
                let before = before.as_ref().and_then(|before| before.downcast_ref::<Py<PyAny>>());
                let before = before.map(|before| before.clone_ref(py));
                messages.push(topic.message(record, record.attempt(), payload, value, before));
            }
        }

        // A stalled handler must not keep the Kafka client's buffers.
        if let Some(call) = &mut self.pending {
            call.command = Command::Handle(self.route, Vec::new());
        }
        messages
    }

    fn is_imposed(&self, sqlstate: &str) -> bool {
        self.pending.as_ref().is_some_and(|call| call.is_imposed(sqlstate))
    }

    fn note_escape(&mut self, first: u32, count: u32) {
        self.pending.iter_mut().for_each(|call| call.note_unfenced(first..first + count));
    }

    fn note_queue(&self) {
        self.pending.iter().for_each(tenure_host::Call::note_queue);
    }

    fn note_callback(&self) {
        self.pending.iter().for_each(tenure_host::Call::note_callback);
    }

    fn note_pending_callbacks(&self, count: usize) {
        self.pending.iter().for_each(|call| call.note_pending_callbacks(count));
    }

    fn note_failed_callback(&self) {
        self.pending.iter().for_each(tenure_host::Call::note_failed_callback);
    }

    fn return_rows(&mut self, py: Python<'_>, rows: Vec<Vec<Option<String>>>) {
        let mut reply = Reply::default();
        reply.rows = rows;
        self.respond_and_continue(py, reply);
    }

    fn return_handled(&mut self, py: Python<'_>, has_queued: bool, can_chain: bool) {
        let mut reply = Reply::default();
        reply.has_queued = has_queued;
        reply.can_chain = can_chain;
        self.respond_and_continue(py, reply);
    }

    /// The lane's next call, if the response has caused one.
    fn take_following(&mut self) -> Option<Self> {
        self.following.take().map(Self::new)
    }

    fn return_value(&mut self, value: Py<PyAny>) {
        let mut reply = Reply::default();
        reply.value = Some(Arc::new(value));
        self.respond(Ok(reply));
    }

    /// A failure replaces the value at its index.
    fn return_decoded(&mut self, values: Vec<Py<PyAny>>, mut failures: HashMap<usize, Described>) {
        let mut reply = Reply::default();
        for (index, value) in values.into_iter().enumerate() {
            let failed = failures.remove(&index).map(failure);
            let keep = || Ok(Arc::new(Decoded::new(Some(value))) as Value);
            reply.decoded.push(failed.map_or_else(keep, Err));
        }
        self.respond(Ok(reply));
    }

    fn fail(&mut self, described: Described, is_pool_timeout: bool) {
        let mut failure = failure(described);
        failure.is_pool_timeout = is_pool_timeout;
        self.respond(Err(failure));
    }
}

#[pyfunction]
pub(crate) fn is_transient(described: Described) -> bool {
    failure(described).is_transient()
}

/// Takes the code, detail and routine of each database error.
#[pyfunction]
pub(crate) fn decisive(diagnoses: Vec<(Option<String>, Option<String>, Option<String>)>) -> usize {
    let describe = |(code, detail, routine)| failure((String::new(), None, code, detail, routine));
    Failure::decisive(&Vec::from_iter(diagnoses.into_iter().map(describe)))
}

fn failure((message, decision, code, detail, routine): Described) -> Failure {
    let mut failure = Failure::default();
    failure.message = message;
    if let Some((kind, seconds)) = decision {
        let delay = Duration::try_from_secs_f64(seconds.max(0.0)).unwrap_or(Duration::MAX);
        failure.decide(&kind, delay);
    }
    failure.code = code;
    failure.detail = detail.map(Into::into);
    failure.routine = routine.map(Into::into);
    failure
}
