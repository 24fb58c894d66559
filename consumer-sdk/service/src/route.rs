//! A topic's decoder, `before` step and handler, without their types.

pub(crate) mod callbacks;
pub(crate) mod condition;
pub(crate) mod delivery;
pub(crate) mod rejection;
pub(crate) mod router;
pub(crate) mod selection;
pub(crate) mod selector;
pub(crate) mod sharing;
pub(crate) mod table;

use std::any::Any;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure_sdk::sink::BoxError;

use crate::route::condition::Condition;
use crate::route::delivery::{Delivery, Origin};
use crate::route::rejection::Fate;
use crate::route::sharing::Sharing;

/// The result of a decoder or a `before` step.
pub type Value = Arc<dyn Any + Send + Sync>;

/// A decoded record.
#[derive(Clone)]
#[non_exhaustive]
pub struct Entry {
    /// The record.
    pub record: Arc<Delivery>,
    /// The result of [`Route::decode`].
    pub value: Value,
    /// The result of [`Route::before`], once that has run.
    pub before: Option<Value>,
}

impl Entry {
    /// Takes a single record through the decoder and the `before` step.
    pub(crate) async fn prepare<X: 'static>(
        route: &dyn Route<X>,
        record: &Arc<Delivery>,
    ) -> Result<Self, BoxError> {
        let value = route.decode(std::slice::from_ref(record)).await.pop().ok_or("no value")??;
        let mut entry = Self { value, record: Arc::clone(record), before: None };
        if route.options().concurrency.is_some() {
            entry.before = Some(route.before(&entry).await?);
        }
        Ok(entry)
    }
}

/// Which records a route takes, and how its steps are called.
#[derive(Debug, Default)]
pub struct RouteOptions {
    /// What a record must satisfy to reach the handler.
    pub conditions: Vec<Condition>,
    /// Whether the handler declares an optional value, and so expects tombstones.
    pub accepts_tombstones: bool,
    /// How many `before` steps may run at once; `None` without that step.
    pub concurrency: Option<usize>,
    /// How many calls of the handler may run at once, each for another key; `None` if they follow the partition's order.
    pub parallel_keys: Option<usize>,
    /// Whether the handler takes a batch instead of one message.
    pub takes_batches: bool,
    /// The deadline of a route that has one handler, if it differs from the service's.
    pub deadline: Option<Duration>,
}

/// The user's code for one topic, with transactions of type `X`. Each step may fail with [`reject`](crate::reject).
pub trait Route<X>: Send + Sync + 'static {
    /// Decodes one or more leading records. It is called again for the rest.
    fn decode<'a>(
        &'a self,
        records: &'a [Arc<Delivery>],
    ) -> BoxFuture<'a, Vec<Result<Value, BoxError>>>;

    /// What is fixed when the route is created.
    fn options(&self) -> &RouteOptions;

    /// Runs the `before` step.
    fn before(&self, entry: &Entry) -> BoxFuture<'_, Result<Value, BoxError>>;

    /// Whether the handler of `entry` shares transactions.
    fn sharing(&self, entry: &Entry) -> &Sharing;

    /// The same for a route that has one handler.
    fn shares(&self) -> bool {
        false
    }

    /// The deadline of the handler of `entry`, if it differs from the service's.
    fn deadline(&self, _entry: &Entry) -> Option<Duration> {
        self.options().deadline
    }

    /// Runs the handler over entries of one or more partitions.
    fn handle<'a>(
        &'a self,
        transaction: &'a mut X,
        entries: Vec<Entry>,
    ) -> BoxFuture<'a, Result<(), BoxError>>;
}

/// A record on its way to the database.
#[derive(Clone)]
pub(crate) enum Item {
    Accepted(Entry),
    Settled { record: Arc<Delivery>, fate: Fate },
}

impl Item {
    pub(crate) const fn record(&self) -> &Arc<Delivery> {
        match self {
            Self::Accepted(Entry { record, .. }) | Self::Settled { record, .. } => record,
        }
    }

    pub(crate) const fn fate(&self) -> Option<&Fate> {
        match self {
            Self::Accepted(_) => None,
            Self::Settled { fate, .. } => Some(fate),
        }
    }

    /// Whether the record comes from a table, so that it moves no offset.
    pub(crate) fn is_stored(&self) -> bool {
        self.record().origin != Origin::Topic
    }

    pub(crate) fn settle(&mut self, fate: Fate) {
        *self = Self::Settled { record: Arc::clone(self.record()), fate };
    }
}
