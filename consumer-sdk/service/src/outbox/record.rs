//! A record to publish.

use serde::Serialize;
use tenure_sdk::sink::SinkError;

use super::encode::encode;
use crate::dialect::Dialect;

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

    /// Sets the value to the JSON of `value`. A float that is not finite becomes `"NaN"`, `"Infinity"` or `"-Infinity"`.
    ///
    /// # Errors
    ///
    /// [`SinkError::Rejected`] if it cannot be serialized, or if a reader would get another value.
    pub fn json(self, value: &(impl Serialize + ?Sized)) -> Result<Self, SinkError> {
        let json = encode(value).map_err(|error| SinkError::Rejected(error.into()))?;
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
    /// hexadecimal, so no content can escape it. It continues the trace that is current now.
    #[must_use]
    pub fn to_sql(&self, group: &str) -> String {
        let (sql, trace) = (Dialect::Postgres, self.trace_headers());
        let headers = || self.headers.iter().chain(&trace);
        // Unlike `Dialect::text`, this fails for a character that the database cannot store.
        let text =
            |name: &str| format!("convert_from({}, 'UTF8')", sql.bytes(Some(name.as_bytes())));
        let names: Vec<_> = headers().map(|(name, _)| text(name)).collect();
        let values: Vec<_> = headers().map(|(_, value)| sql.bytes(value.as_deref())).collect();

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

    /// The headers that continue the current trace, unless this record names its own.
    pub(crate) fn trace_headers(&self) -> Vec<(String, Option<Vec<u8>>)> {
        #[cfg(feature = "opentelemetry")]
        let mut headers = crate::trace::current_headers();
        #[cfg(not(feature = "opentelemetry"))]
        let mut headers = Vec::<(&str, String)>::new();

        let has =
            |name: &str| self.headers.iter().any(|(given, _)| given.eq_ignore_ascii_case(name));
        headers.retain(|(name, _)| !has("traceparent") && !has(name));
        headers.into_iter().map(|(name, value)| (name.to_owned(), Some(value.into()))).collect()
    }
}
