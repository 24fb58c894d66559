//! A record with its decoded value.

use std::ops::Deref;
use std::sync::Arc;

use tenure_sdk::grant::{Grant, Resource};
use tenure_sdk::model::Epoch;
use tenure_sdk::source::Record;
use tracing::Span;

use crate::route::delivery::Delivery;

/// A record whose value is decoded as `T`, with the result `B` of its [`before`](crate::Topic::before) step.
///
/// Dereferences to the value. Cheap to clone.
#[derive(Debug)]
pub struct Message<T = (), B = ()> {
    pub(crate) record: Arc<Delivery>,
    pub(crate) value: Arc<T>,
    pub(crate) before: Arc<B>,
}

impl<T, B> Message<T, B> {
    /// The decoded value.
    #[must_use]
    pub fn value(&self) -> &T {
        &self.value
    }

    /// The result of the `before` step.
    #[must_use]
    pub fn before(&self) -> &B {
        &self.before
    }

    /// The key.
    #[must_use]
    pub fn key(&self) -> Option<&[u8]> {
        self.record.key.as_deref()
    }

    /// The undecoded value; `None` for a tombstone.
    #[must_use]
    pub fn payload(&self) -> Option<&[u8]> {
        self.record.value.as_deref()
    }

    /// The value of the last header called `name`.
    #[must_use]
    pub fn header(&self, name: &str) -> Option<&[u8]> {
        self.record.headers.iter().rfind(|(found, _)| found == name)?.1.as_deref()
    }

    /// The W3C `traceparent` header, for outgoing requests.
    #[must_use]
    pub fn traceparent(&self) -> Option<&str> {
        str::from_utf8(self.header("traceparent")?).ok()
    }

    /// Identifies the record in every attempt and under every owner: `topic ID/partition/offset`.
    #[must_use]
    pub fn idempotency_key(&self) -> String {
        self.record.idempotency_key()
    }

    /// The record, with topic, partition, offset, timestamp and all headers.
    #[must_use]
    pub fn record(&self) -> &Record {
        &self.record
    }

    /// 1 at first, and one more after each [`retry_after`](crate::retry_after). Rollbacks and errors do not count.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        self.record.attempt()
    }

    /// The name of the partition's fence. Another system keeps the highest [epoch](Message::epoch) under it.
    #[must_use]
    pub fn resource(&self) -> &Resource {
        &self.grant().resource
    }

    /// The fencing token, which rises with each owner of the partition.
    #[must_use]
    pub fn epoch(&self) -> Epoch {
        self.grant().epoch
    }

    /// The grant under which the record is handled. Its `token` is signed if the coordinator has a signing key.
    #[must_use]
    pub fn grant(&self) -> &Grant {
        self.record.grant()
    }

    /// Runs `callback` once the handler's transaction has committed, and drops it if that rolls back.
    ///
    /// It runs at most once: a crash after the commit loses it, and its error is only logged. The partition waits for it,
    /// and cancels it after 10 s.
    ///
    /// # Panics
    ///
    /// Outside of a handler.
    #[track_caller]
    pub fn after_commit(
        &self,
        callback: impl Future<Output = anyhow::Result<()>> + Send + 'static,
    ) {
        let is_added = self.record.add_callback(Box::pin(callback));
        assert!(is_added, "only a running handler can call `after_commit`");
    }

    /// Creates a span with the record's position and `traceparent`. Only a batch handler needs to call this; other
    /// handlers and `before` steps already run in one.
    ///
    /// With the feature `opentelemetry` and a `tracing-opentelemetry` layer, the span continues the producer's trace.
    #[must_use]
    #[allow(clippy::let_and_return, reason = "a feature uses the span")]
    pub fn span(&self) -> Span {
        let span = tracing::info_span!(
            "message",
            topic = %self.record.topic,
            partition = self.record.partition.index.get(),
            offset = self.record.offset.get(),
            traceparent = self.traceparent(),
        );

        #[cfg(feature = "opentelemetry")]
        if let Some(traceparent) = self.traceparent() {
            crate::trace::continue_trace(&span, traceparent, self.header("tracestate"));
        }
        span
    }
}

impl<T, B> Deref for Message<T, B> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.value
    }
}

impl<T, B> Clone for Message<T, B> {
    fn clone(&self) -> Self {
        Self {
            record: Arc::clone(&self.record),
            value: Arc::clone(&self.value),
            before: Arc::clone(&self.before),
        }
    }
}
