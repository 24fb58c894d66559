//! A topic's decoder, `before` step and handler, without their types.

use std::any::Any;
use std::sync::Arc;

use futures::future::BoxFuture;
use tenure_sdk::sink::BoxError;
use tenure_sdk::source::Record;

/// The result of a decoder or a `before` step.
pub type Value = Arc<dyn Any + Send + Sync>;

/// A decoded record.
#[derive(Clone)]
#[non_exhaustive]
pub struct Entry {
    /// The record.
    pub record: Arc<Record>,
    /// The result of [`Route::decode`].
    pub value: Value,
    /// The result of [`Route::before`], once that has run.
    pub before: Option<Value>,
}

/// The user's code for one topic, with transactions of type `X`. Each step may fail with [`reject`](crate::reject).
pub trait Route<X>: Send + Sync + 'static {
    /// Decodes a record.
    fn decode(&self, record: &Arc<Record>) -> BoxFuture<'_, Result<Value, BoxError>>;

    /// How many `before` steps may run at once; `None` without that step.
    fn concurrency(&self) -> Option<usize>;

    /// Runs the `before` step.
    fn before(&self, entry: &Entry) -> BoxFuture<'_, Result<Value, BoxError>>;

    /// Whether the handler takes a batch instead of one message.
    fn takes_batches(&self) -> bool;

    /// Runs the handler over entries of one or more partitions.
    fn handle<'a>(
        &'a self,
        transaction: &'a mut X,
        entries: Vec<Entry>,
    ) -> BoxFuture<'a, Result<(), BoxError>>;
}

/// A record on its way to the database.
pub(crate) enum Item {
    Accepted(Entry),
    Rejected { record: Arc<Record>, reason: String },
}

impl Item {
    pub(crate) const fn record(&self) -> &Arc<Record> {
        match self {
            Self::Accepted(Entry { record, .. }) | Self::Rejected { record, .. } => record,
        }
    }

    pub(crate) fn reject(&mut self, reason: String) {
        *self = Self::Rejected { record: Arc::clone(self.record()), reason };
    }
}
