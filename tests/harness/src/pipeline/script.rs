//! A record that tells a worker what to do, and the audit what to expect.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A function of a service.
#[derive(Clone, Copy, Debug, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Stage {
    /// The decoder.
    Decoder,
    /// The `before` step.
    Before,
    /// The handler.
    Handler,
}

/// What a record must become.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Outcome {
    /// One row of `handled`.
    #[default]
    Row,
    /// One dead letter.
    Letter,
    /// One stored copy, because an operator skips it.
    Skipped,
}

/// The handler first inserts the record's row into `handled`. In the script's stage, the worker then waits at the gate,
/// sleeps, runs the statements and raises the error, in this order. The default script only inserts the row.
#[derive(Clone, Debug, Default, Serialize)]
#[must_use]
pub struct Script {
    name: String,
    #[serde(skip)]
    pub(super) key: Option<String>,
    outcome: Outcome,
    stage: Option<Stage>,
    times: Option<u32>,
    gate: Option<String>,
    sleep_ms: u128,
    sql: Vec<String>,
    error: Option<String>,
    is_outage: bool,
    on_error: OnError,
    #[serde(skip_serializing_if = "Option::is_none")]
    callback: Option<String>,
}

#[derive(Clone, Copy, Debug, Default, Serialize)]
#[serde(rename_all = "snake_case")]
enum OnError {
    #[default]
    Return,
    Reject,
    Ignore,
    RollBack,
}

impl Script {
    /// A script that acts in `stage`.
    pub fn at(stage: Stage) -> Self {
        Self { stage: Some(stage), ..Self::default() }
    }

    /// Names the record in a failed audit.
    pub fn named(self, name: &str) -> Self {
        Self { name: name.to_owned(), ..self }
    }

    /// Gives the record a key.
    pub fn key(self, key: &str) -> Self {
        Self { key: Some(key.to_owned()), ..self }
    }

    /// Sets what the audit expects.
    pub fn becomes(self, outcome: Outcome) -> Self {
        Self { outcome, ..self }
    }

    /// Acts only in the first `count` calls of each process.
    pub fn times(self, count: u32) -> Self {
        Self { times: Some(count), ..self }
    }

    /// Waits while the worker's gate `name` is [closed](super::Worker::close_gate).
    pub fn gate(self, name: &str) -> Self {
        Self { gate: Some(name.to_owned()), ..self }
    }

    /// Sleeps, and prints `sleepers=N`: the number of calls that are sleeping, including this one.
    pub fn sleep(self, duration: Duration) -> Self {
        Self { sleep_ms: duration.as_millis(), ..self }
    }

    /// Adds a statement. The handler runs it in its transaction, other stages on a new connection of the same driver.
    pub fn sql(mut self, statement: &str) -> Self {
        self.sql.push(statement.to_owned());
        self
    }

    /// Prints `text` from a commit callback. Rust only.
    pub fn callback(self, text: &str) -> Self {
        Self { callback: Some(text.to_owned()), ..self }
    }

    /// Raises an ordinary error.
    pub fn fail(self, text: &str) -> Self {
        Self { error: Some(text.to_owned()), ..self }
    }

    /// Raises `SinkError::transient` inside an `anyhow::Error`. Rust only.
    pub fn fail_with_outage(self) -> Self {
        Self { is_outage: true, ..self.fail("the provider is down") }
    }

    /// Rejects the record, with the error as the cause.
    pub fn rejecting_errors(self) -> Self {
        Self { on_error: OnError::Reject, ..self }
    }

    /// Catches the error and returns normally.
    pub fn ignoring_errors(self) -> Self {
        Self { on_error: OnError::Ignore, ..self }
    }

    /// Runs the following statements under a savepoint, to which it returns after an error. Then it returns normally.
    pub fn catching_errors(self) -> Self {
        Self { on_error: OnError::RollBack, ..self.sql("SAVEPOINT script") }
    }

    /// Rejects the record, which must become a dead letter.
    pub fn reject(self, reason: &str) -> Self {
        self.fail(reason).rejecting_errors().becomes(Outcome::Letter)
    }

    /// Workers count their calls by `id`.
    pub(super) fn to_json(&self, id: u64) -> String {
        let mut value = serde_json::json!(self);
        value["id"] = id.into();
        value.to_string()
    }
}
