//! Starts the tasks of a service.

use pyo3::prelude::*;
use tenure::testing::Drill;
use tenure_host::{Store, Task};

use crate::error::error;
use crate::host::Host;
use crate::settings::Settings;

/// The topic, key, value and headers of a drill's record.
type Input = (String, Option<Vec<u8>>, Option<Vec<u8>>, Vec<(String, Vec<u8>)>);

#[pyclass]
pub(crate) struct Plan(tenure_host::Plan);

impl Plan {
    fn start(&self, task: Task) -> PyResult<Host> {
        Ok(Host::new(self.0.clone().start(task)?))
    }
}

#[pymethods]
impl Plan {
    #[new]
    fn new(settings: &Settings, store: &str, schema: Vec<String>) -> PyResult<Self> {
        let store = match store {
            "postgres" => Store::Postgres,
            "postgres-pool" => Store::PostgresPool,
            "sqlite" => Store::Sqlite,
            "coordinator" => Store::Coordinator,
            other => return Err(error(format!("unknown store {other:?}"))),
        };
        Ok(Self(tenure_host::Plan::new(settings.0.clone(), store, schema)))
    }

    fn add_topic(
        &mut self,
        name: String,
        headers: Vec<(String, Vec<u8>)>,
        fields: Vec<(String, String)>,
        takes_batches: bool,
        shares: Option<bool>,
        concurrency: Option<u16>,
    ) {
        self.0.add_topic(name, headers, fields, takes_batches, shares, concurrency);
    }

    fn set_parallel_keys(&mut self, count: u16) {
        self.0.set_parallel_keys(count);
    }

    fn accept_tombstones(&mut self) {
        self.0.accept_tombstones();
    }

    fn decode_separately(&mut self) {
        self.0.decode_separately();
    }

    fn add_output(&mut self, topic: String) {
        self.0.add_output(topic);
    }

    fn run(&mut self, shares_address: bool, waits_for_servers: bool) -> PyResult<Host> {
        if waits_for_servers {
            self.0.wait_for_servers();
        }
        if shares_address {
            self.0.share_http_listen();
        }
        self.start(Task::Run)
    }

    fn list_letters(&self, limit: u32) -> PyResult<Host> {
        self.start(Task::ListLetters(limit))
    }

    fn retry_letter(&self, id: String) -> PyResult<Host> {
        self.start(Task::RetryLetter(id))
    }

    fn retry_letters(&self) -> PyResult<Host> {
        self.start(Task::RetryLetters)
    }

    fn drill(
        &self,
        inputs: Vec<Input>,
        expectations: Vec<(String, String)>,
        published: Vec<(String, String)>,
        deferred_count: Option<usize>,
        retries_deferred: bool,
    ) -> PyResult<Host> {
        // The lanes connect, so the drill needs no URL.
        let mut drill = Drill::new("");
        for (topic, key, value, headers) in inputs {
            drill = drill.send_raw(&topic, key.as_deref(), value.as_deref());
            for (name, value) in headers {
                drill = drill.header(&name, value);
            }
        }

        for (query, rows) in expectations {
            drill = drill.expect(query, rows);
        }
        for (topic, records) in published {
            drill = drill.expect_published(topic, records);
        }
        if let Some(count) = deferred_count {
            drill = drill.expect_deferred(count);
        }
        if retries_deferred {
            drill = drill.retry_deferred();
        }
        self.start(Task::Drill(drill))
    }
}
