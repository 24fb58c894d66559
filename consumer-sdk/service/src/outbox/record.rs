//! A record to publish.

use serde::Serialize;
use tenure_sdk::sink::SinkError;

use crate::letter_table::Dialect;

/// A record for an output topic.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[must_use = "a record does nothing until it is published"]
pub struct OutputRecord {
    /// The topic.
    pub topic: String,
    /// The key, which selects the partition as in Kafka's Java client.
    pub key: Option<Vec<u8>>,
    /// The value; `None` for a tombstone.
    pub value: Option<Vec<u8>>,
    /// The headers, in order.
    pub headers: Vec<(String, Option<Vec<u8>>)>,
}

impl OutputRecord {
    /// Creates a record without a key and without a value.
    pub fn new(topic: impl Into<String>) -> Self {
        Self { topic: topic.into(), key: None, value: None, headers: Vec::new() }
    }

    /// Sets the key.
    pub fn key(self, key: impl AsRef<[u8]>) -> Self {
        Self { key: Some(key.as_ref().to_vec()), ..self }
    }

    /// Sets the value.
    pub fn value(self, value: impl Into<Vec<u8>>) -> Self {
        Self { value: Some(value.into()), ..self }
    }

    /// Sets the value to the JSON of `value`.
    ///
    /// # Errors
    ///
    /// [`SinkError::Rejected`] if it cannot be serialized.
    pub fn json(self, value: &(impl Serialize + ?Sized)) -> Result<Self, SinkError> {
        let json = serde_json::to_vec(value).map_err(|error| SinkError::Rejected(error.into()))?;
        Ok(self.value(json))
    }

    /// Adds a header.
    pub fn header(mut self, name: impl Into<String>, value: impl AsRef<[u8]>) -> Self {
        self.headers.push((name.into(), Some(value.as_ref().to_vec())));
        self
    }

    /// A PostgreSQL statement without parameters that publishes this record through the service `group`.
    ///
    /// Code outside of a handler runs it in its own transaction, with any driver. The statement contains the data in
    /// hexadecimal, so no content can escape it.
    #[must_use]
    pub fn to_sql(&self, group: &str) -> String {
        let sql = Dialect::Postgres;
        let names: Vec<_> = self.headers.iter().map(|(name, _)| sql.text(name)).collect();
        let values: Vec<_> =
            self.headers.iter().map(|(_, value)| sql.bytes(value.as_deref())).collect();

        format!(
            "SELECT tenure_publish({}, {}, {}, {}, ARRAY[{}]::text[], ARRAY[{}]::bytea[])",
            sql.text(group),
            sql.text(&self.topic),
            sql.bytes(self.key.as_deref()),
            sql.bytes(self.value.as_deref()),
            names.join(", "),
            values.join(", ")
        )
    }
}
