//! Publishing from a handler.

use futures::future::BoxFuture;
use serde::Serialize;
use tenure_sdk::sink::SinkError;

use super::record::OutputRecord;

/// Publishes records together with a handler's rows and offset. Implemented by the PostgreSQL transactions.
///
/// Readers with `isolation.level=read_committed` see each record once. The topic must be declared with
/// [`Service::publishes`](crate::Service::publishes). With the feature `opentelemetry`, a record continues the current
/// trace.
pub trait Publish: Send {
    /// Publishes `value` as JSON.
    ///
    /// # Errors
    ///
    /// As [`OutputRecord::json`] and [`Publish::publish_record`].
    fn publish(
        &mut self,
        topic: &str,
        key: impl AsRef<[u8]>,
        value: &(impl Serialize + ?Sized),
    ) -> BoxFuture<'_, Result<(), SinkError>> {
        let record = OutputRecord::new(topic).key(key).json(value);
        Box::pin(async move { self.publish_record(record?).await })
    }

    /// Publishes a record that may have any bytes, headers, no key or no value.
    ///
    /// # Errors
    ///
    /// [`SinkError::Rejected`] if the record is too large or has no key for a compacted topic, [`SinkError::Misconfigured`] if the topic is not
    /// declared, or the database's error. The handler must return it, or pass it to [`reject`](crate::reject).
    fn publish_record(&mut self, record: OutputRecord) -> BoxFuture<'_, Result<(), SinkError>>;
}

#[cfg(any(feature = "postgres", feature = "postgres-sqlx"))]
pub(crate) const PUBLISH: &str = "SELECT tenure_publish($1, $2, $3, $4, $5, $6)";

#[cfg(any(feature = "postgres", feature = "postgres-sqlx"))]
pub(crate) fn header_arrays(record: &OutputRecord) -> (Vec<&str>, Vec<Option<&[u8]>>) {
    record.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).unzip()
}
