//! How a topic's records become messages.

use std::fmt;
use std::marker::PhantomData;
use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt};
use serde::de::DeserializeOwned;
use tenure_sdk::sink::BoxError;
use tracing::Instrument;

use crate::api::message::Message;
use crate::json;
use crate::route::condition::Condition;
use crate::route::delivery::Delivery;
use crate::route::rejection::reject;
use crate::route::{Entry, RouteOptions, Value};

type Step<T> = Box<dyn Fn(Message<T>) -> BoxFuture<'static, Result<Value, BoxError>> + Send + Sync>;

/// A topic with its decoder and an optional `before` step. A string converts to [`Topic::json`].
///
/// A name that begins with `^` is a regular expression, such as `^orders\.`. It selects every topic that it matches, also
/// those that appear later, except those that the service publishes to.
pub struct Topic<T, B = ()> {
    pub(crate) name: String,
    pub(crate) options: RouteOptions,
    pub(crate) shares: Option<bool>,
    decode: Step<()>,
    before: Step<T>,
    /// Shared by all messages, to save an allocation for each.
    unit: Arc<()>,
    result: PhantomData<fn() -> B>,
}

impl Topic<()> {
    /// Does not decode. The handler reads [`Message::payload`].
    pub fn raw(name: impl Into<String>) -> Self {
        Self::decoded(name, nothing)
    }
}

impl<T: Send + Sync + 'static> Topic<T> {
    /// Decodes JSON and rejects what does not fit `T`. A tombstone is `null`, so an `Option` accepts it.
    ///
    /// A number that its field cannot hold is rejected. `docs/reference/decoders.md` has the rules.
    pub fn json(name: impl Into<String>) -> Self
    where
        T: DeserializeOwned,
    {
        Self::decoded(name, |message: Message| std::future::ready(from_json(message.payload())))
    }

    /// Decodes with a function. It returns [`reject`] for an invalid record; any other error, such as an unreachable
    /// schema registry, pauses the partition and is retried.
    pub fn decoded<F, Fut>(name: impl Into<String>, decode: F) -> Self
    where
        F: Fn(Message) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = anyhow::Result<T>> + Send + 'static,
    {
        let accepts_tombstones = std::any::type_name::<T>().starts_with("core::option::Option<");
        Self {
            name: name.into(),
            options: RouteOptions { accepts_tombstones, ..RouteOptions::default() },
            shares: None,
            decode: erase(decode),
            before: erase(nothing),
            unit: Arc::new(()),
            result: PhantomData,
        }
    }

    /// Adds a step that runs outside the transaction. The handler gets its result from [`Message::before`].
    ///
    /// Up to `concurrency` steps run at once in this process, those of one key in order. The step is not fenced and may
    /// repeat, always with the same [`Message::idempotency_key`]. It has no timeout: set one on its requests.
    pub fn before<B, F, Fut>(self, concurrency: usize, step: F) -> Topic<T, B>
    where
        B: Send + Sync + 'static,
        F: Fn(Message<T>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = anyhow::Result<B>> + Send + 'static,
    {
        let Self { name, mut options, shares, decode, unit, .. } = self;
        options.concurrency = Some(concurrency);
        Topic { name, options, shares, decode, before: erase(step), unit, result: PhantomData }
    }
}

impl<T: Send + Sync + 'static, B> Topic<T, B> {
    /// Takes only the records whose header `name` is `value`. Repeat the call to accept several values.
    ///
    /// A topic may then have several handlers. The first one whose conditions all hold gets a record, and a record that
    /// none takes is skipped without being decoded. If that record seems meant for one, for example because its header has
    /// the value in quotes, it becomes a dead letter instead.
    #[must_use]
    pub fn when_header(mut self, name: impl Into<String>, value: impl AsRef<[u8]>) -> Self {
        Condition::Header(name.into(), vec![value.as_ref().to_vec()])
            .add_to(&mut self.options.conditions);
        self
    }

    /// As [`Topic::when_header`], for a field of the JSON value, such as `type` or `meta.type`.
    ///
    /// A field that is not a string is compared as it is written. A value that is not JSON becomes a dead letter.
    /// A tombstone has no fields, so if `T` is an `Option`, the topic also needs a handler without such a condition.
    #[must_use]
    pub fn when_field(mut self, path: impl Into<String>, value: impl Into<String>) -> Self {
        Condition::Field(path.into(), vec![value.into()]).add_to(&mut self.options.conditions);
        self
    }

    /// Sets whether the messages of an [`on`](crate::Service::on) handler share transactions, which saves commits.
    ///
    /// They then also share locks, `now()`, `SET LOCAL` values and deferred triggers, and the handler runs again when another
    /// message fails. By default each message has its own transaction until the handler first queues a write.
    /// `docs/develop/transactions.md` has the details.
    #[must_use]
    pub fn share_transactions(self, shares: bool) -> Self {
        Self { shares: Some(shares), ..self }
    }

    /// Lets up to `count` calls of an [`on`](crate::Service::on) handler run at once in this process, each for another key.
    ///
    /// The records of a key stay in order, and records without a key are independent. A record that fails, pauses or is slow
    /// holds up only its key. Each call has its own transaction, so keys that share a row must lock it.
    /// `docs/develop/parallel-keys.md` has the details.
    #[must_use]
    pub fn parallel_keys(mut self, count: usize) -> Self {
        self.options.parallel_keys = Some(count);
        self
    }

    pub(crate) fn run_decoder(
        &self,
        record: &Arc<Delivery>,
    ) -> BoxFuture<'_, Result<Value, BoxError>> {
        let (value, before) = (Arc::clone(&self.unit), Arc::clone(&self.unit));
        (self.decode)(Message { record: Arc::clone(record), value, before })
    }

    pub(crate) fn run_before(&self, entry: &Entry) -> BoxFuture<'_, Result<Value, BoxError>> {
        let message = self.message(entry.clone());
        let span = message.span();
        (self.before)(message).instrument(span).boxed()
    }

    /// `R` is `()` until the `before` step has run.
    pub(crate) fn message<R: Send + Sync + 'static>(&self, entry: Entry) -> Message<T, R> {
        let before = entry.before.unwrap_or_else(|| self.unit.clone());
        Message {
            record: entry.record,
            value: entry.value.downcast().expect("this topic's decoder produced the value"),
            before: before.downcast().expect("this topic's before step produced the result"),
        }
    }
}

impl<T: DeserializeOwned + Send + Sync + 'static> From<&str> for Topic<T> {
    fn from(name: &str) -> Self {
        Self::json(name)
    }
}

impl<T: DeserializeOwned + Send + Sync + 'static> From<String> for Topic<T> {
    fn from(name: String) -> Self {
        Self::json(name)
    }
}

impl<T: DeserializeOwned + Send + Sync + 'static> From<&String> for Topic<T> {
    fn from(name: &String) -> Self {
        Self::json(name)
    }
}

impl<T, B> fmt::Debug for Topic<T, B> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Topic").field("name", &self.name).finish_non_exhaustive()
    }
}

fn erase<T, R, Fut>(step: impl Fn(Message<T>) -> Fut + Send + Sync + 'static) -> Step<T>
where
    R: Send + Sync + 'static,
    Fut: Future<Output = anyhow::Result<R>> + Send + 'static,
{
    Box::new(move |message| step(message).map(|result| Ok(Arc::new(result?) as Value)).boxed())
}

async fn nothing<T>(_message: Message<T>) -> anyhow::Result<()> {
    Ok(())
}

fn from_json<T: DeserializeOwned>(payload: Option<&[u8]>) -> anyhow::Result<T> {
    match payload {
        Some(bytes) => {
            json::decode(bytes).map_err(|cause| reject(format!("cannot decode JSON: {cause}")))
        }
        None => serde_json::from_str("null")
            .map_err(|_| reject("the record is a tombstone: accept it with Message<Option<T>>")),
    }
}
