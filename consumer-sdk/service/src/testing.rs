//! Tests a service's handlers on a database, without Kafka or a coordinator.

#[cfg(feature = "postgres")]
mod adapter;
mod faults;
mod message;
mod published;
mod report;
mod rounds;

use std::sync::Arc;

use anyhow::Result;
use tenure_sdk::model::{NextOffset, TopicId};
use tenure_sdk::sink::FenceStore;
use tenure_sdk::source::{Payload, Record};

#[cfg(feature = "postgres")]
pub use self::adapter::AdapterCheck;
use self::faults::{Observed, Observer, Stage};
pub use self::message::{MessageBuilder, run_callbacks};
use self::published::Published;
pub use self::report::Report;
use crate::api::service::Service;
use crate::home::{Home, Transaction, placeholder};

/// Passes each record through a killed, a stale and a revoked owner, and then checks the database.
///
/// Only the revoked owner commits. A handler that keeps state or writes outside its transaction therefore produces a wrong
/// result, which [`Drill::expect`] detects. The drill leaves its rows in the database.
///
/// With parallel keys, consecutive records of different keys commit in overlapping transactions, so a handler that reads a
/// shared row without locking it also produces a wrong result.
#[derive(Clone)]
#[must_use = "a drill does nothing until it is run"]
pub struct Drill {
    database_url: String,
    inputs: Vec<Input>,
    expectations: Vec<(String, String)>,
    published: Vec<(String, String)>,
    deferred_count: Option<usize>,
    retries_deferred: bool,
}

#[derive(Clone)]
struct Input {
    topic: String,
    key: Option<Vec<u8>>,
    value: Option<Vec<u8>>,
    headers: Vec<(String, Option<bytes::Bytes>)>,
}

impl Drill {
    /// Creates a drill whose URL, such as `sqlite::memory:`, replaces `DATABASE_URL`.
    ///
    /// A [`Service::sink`] must lead to the same database, or the drill refuses to run. The empty URL selects the
    /// database of that sink, except for the pool of an adapter.
    pub fn new(database_url: impl Into<String>) -> Self {
        Self {
            database_url: database_url.into(),
            inputs: Vec::new(),
            expectations: Vec::new(),
            published: Vec::new(),
            deferred_count: None,
            retries_deferred: false,
        }
    }

    /// Adds a record.
    pub fn send(self, topic: &str, key: impl AsRef<[u8]>, value: impl AsRef<[u8]>) -> Self {
        self.send_raw(topic, Some(key.as_ref()), Some(value.as_ref()))
    }

    /// Adds a record that may lack a key, or be a tombstone.
    pub fn send_raw(mut self, topic: &str, key: Option<&[u8]>, value: Option<&[u8]>) -> Self {
        let (key, value) = (key.map(Vec::from), value.map(Vec::from));
        self.inputs.push(Input { topic: topic.to_owned(), key, value, headers: Vec::new() });
        self
    }

    /// Adds a header to the last record.
    ///
    /// # Panics
    ///
    /// If there is no record yet.
    pub fn header(mut self, name: &str, value: impl AsRef<[u8]>) -> Self {
        let input = self.inputs.last_mut().expect("call `send` before `header`");
        input.headers.push((name.to_owned(), Some(value.as_ref().to_vec().into())));
        self
    }

    /// Requires that `query` returns `rows` in the end: one line per row, with `|` between columns.
    pub fn expect(mut self, query: impl Into<String>, rows: impl Into<String>) -> Self {
        self.expectations.push((query.into(), rows.into()));
        self
    }

    /// Requires that exactly these records are published to `topic`, in this order: one line of `key|value` for each.
    pub fn expect_published(
        mut self,
        topic: impl Into<String>,
        records: impl Into<String>,
    ) -> Self {
        self.published.push((topic.into(), records.into()));
        self
    }

    /// Requires that `count` records are deferred in the end.
    pub fn expect_deferred(self, count: usize) -> Self {
        Self { deferred_count: Some(count), ..self }
    }

    /// Retries each deferred record once after the last record, without waiting for its due time.
    pub fn retry_deferred(self) -> Self {
        Self { retries_deferred: true, ..self }
    }

    /// Runs the drill.
    ///
    /// # Errors
    ///
    /// The [`Report`], if a handler failed or an expectation was not met. Another error if the drill could not run.
    pub async fn run<X, H, S>(self, service: Service<X, S>) -> Result<Report>
    where
        X: Transaction<Home = H>,
        H: Home<Tx = X, Sink = H> + FenceStore,
    {
        anyhow::ensure!(!self.inputs.is_empty(), "the drill has no record: add one with `send`");
        let (mut plan, observer) = (service.plan, Arc::new(Observer::default()));
        plan.is_bound_to_url = !self.database_url.is_empty();
        plan.settings.database_url = Some(self.database_url);
        for (_, route) in &mut plan.routes {
            *route =
                Arc::new(Observed { route: Arc::clone(route), observer: Arc::clone(&observer) });
        }

        let worker = Box::pin(plan.into_worker()).await.map_err(blame_url)?;
        let published = Published::from_now(&worker).await?;
        let mut stage = Stage::open(&worker, &observer).await?;
        let records = (0..).zip(self.inputs).map(|(offset, input)| input.into_record(offset));
        let parallel_count =
            |record: &Record| worker.topic(&record.topic).map_or(1, |topic| topic.parallel_count());
        for round in rounds::divide(records.collect::<Result<_>>()?, parallel_count) {
            if !Box::pin(stage.play(&round)).await {
                break;
            }
        }

        if self.retries_deferred {
            Box::pin(stage.retry_deferred()).await;
        }

        let mut report = stage.into_report();
        report.published = published.read(&worker).await?;
        for (topic, expected) in &self.published {
            report.compare_published(topic, expected);
        }
        if let Some(count) = self.deferred_count.filter(|count| *count != report.deferred.len()) {
            let found = report.deferred.len();
            report.problems.push(format!("expected {count} deferred records, found {found}"));
        }
        for (query, expected) in &self.expectations {
            match worker.home.query(query).await {
                Ok(rows) => report.compare(query, expected, &rows),
                Err(error) => report.problems.push(format!("{query}: {error}")),
            }
        }
        if report.problems.is_empty() { Ok(report) } else { Err(report.into()) }
    }
}

impl std::fmt::Debug for Drill {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Drill").field("record_count", &self.inputs.len()).finish_non_exhaustive()
    }
}

/// A drill does not read the variable that the error names.
fn blame_url(error: anyhow::Error) -> anyhow::Error {
    let text = format!("{error:#}");
    if !text.contains("DATABASE_URL") {
        return error;
    }
    anyhow::anyhow!(text.replace("DATABASE_URL", "the drill's URL"))
}

/// The ID of a topic in a drill.
fn topic_id(topic: &str) -> TopicId {
    TopicId::of_text(&format!("drill/{topic}"))
}

impl Input {
    fn into_record(self, offset: u64) -> Result<Record> {
        let mut partition = placeholder().partition;
        partition.topic_id = topic_id(&self.topic);

        Ok(Record {
            partition,
            topic: self.topic.parse()?,
            offset: NextOffset::new(offset)?,
            timestamp_ms: None,
            key: self.key.map(Payload::from),
            value: self.value.map(Payload::from),
            headers: self.headers,
        })
    }
}
