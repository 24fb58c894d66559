//! Publishing from a handler.

use futures::future::BoxFuture;
use serde::Serialize;
use tenure_sdk::sink::SinkError;

#[cfg(any(feature = "postgres", feature = "postgres-sqlx"))]
use super::Outbox;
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
const PUBLISH: &str = "SELECT tenure_publish($1, $2, $3, $4, $5, $6)";

#[cfg(any(feature = "postgres", feature = "postgres-sqlx"))]
fn header_arrays(record: &OutputRecord) -> (Vec<&str>, Vec<Option<&[u8]>>) {
    record.headers.iter().map(|(name, value)| (name.as_str(), value.as_deref())).unzip()
}

#[cfg(feature = "postgres")]
impl Publish for crate::postgres::Tx {
    fn publish_record(&mut self, mut record: OutputRecord) -> BoxFuture<'_, Result<(), SinkError>> {
        record.headers.extend(record.trace_headers());
        Box::pin(async move {
            let outbox = Outbox::current(&record.topic)?;
            let Some(record) = self.buffer.push(&self.pipeline, &outbox, record).await? else {
                return Ok(());
            };

            let (group, (names, values)) = (outbox.group.as_str(), header_arrays(&record));
            let OutputRecord { topic, key, value, .. } = &record;
            self.execute(PUBLISH, &[&group, topic, key, value, &names, &values]).await.map(drop)
        })
    }
}

#[cfg(feature = "postgres-sqlx")]
impl Publish for crate::postgres_sqlx::Tx {
    fn publish_record(&mut self, mut record: OutputRecord) -> BoxFuture<'_, Result<(), SinkError>> {
        record.headers.extend(record.trace_headers());
        Box::pin(async move {
            let outbox = Outbox::current(&record.topic)?;
            let (group, (names, values)) = (outbox.group.as_str(), header_arrays(&record));
            let OutputRecord { topic, key, value, .. } = &record;

            let query = crate::postgres_sqlx::sqlx::query(PUBLISH).bind(group).bind(topic);
            self.execute(query.bind(key).bind(value).bind(names).bind(values)).await.map(drop)
        })
    }
}
