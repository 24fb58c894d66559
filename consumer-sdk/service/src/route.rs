//! A topic's decoder, `before` step and handler, without their types.

use std::any::Any;
use std::sync::Arc;

use futures::future::BoxFuture;
use tenure_sdk::sink::BoxError;
use tenure_sdk::source::Record;

use crate::gauge::Gauge;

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
    /// Decodes one or more leading records. It is called again for the rest.
    fn decode<'a>(
        &'a self,
        records: &'a [Arc<Record>],
    ) -> BoxFuture<'a, Vec<Result<Value, BoxError>>>;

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

/// What one partition writes in one transaction.
pub struct Work<X> {
    pub(crate) route: Arc<dyn Route<X>>,
    pub(crate) entries: Vec<Entry>,
    /// Changes to the dead-letter table.
    pub(crate) statements: Vec<String>,
    /// Whether it skips the wait for other partitions.
    pub(crate) is_urgent: bool,
    /// Counts the transactions that have locked the fence and apply this work.
    pub(crate) attempts: Arc<Gauge>,
}

impl<X> Work<X> {
    pub(crate) fn new(
        route: &Arc<dyn Route<X>>,
        entries: Vec<Entry>,
        statements: Vec<String>,
        is_urgent: bool,
    ) -> Self {
        Self { route: Arc::clone(route), entries, statements, is_urgent, attempts: Arc::default() }
    }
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

    /// Why the record is rejected, if it is.
    pub(crate) fn reason(&self) -> Option<&str> {
        match self {
            Self::Accepted(_) => None,
            Self::Rejected { reason, .. } => Some(reason),
        }
    }

    pub(crate) fn reject(&mut self, reason: String) {
        *self = Self::Rejected { record: Arc::clone(self.record()), reason };
    }
}
