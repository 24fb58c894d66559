//! Typed handlers.

use std::sync::Arc;

use futures::future::{BoxFuture, FutureExt, TryFutureExt};
use tenure_sdk::sink::BoxError;
use tracing::Instrument;

use crate::api::message::Message;
use crate::api::topic::Topic;
use crate::deadline::Deadline;
use crate::home::{Transaction, ensure_open};
use crate::route::delivery::Delivery;
use crate::route::rejection::{foreign, is_skip};
use crate::route::sharing::Sharing;
use crate::route::{Entry, Route, RouteOptions, Value};

type Handled<'a> = BoxFuture<'a, Result<(), BoxError>>;

/// An `async fn(input, &mut Tx)` or `async fn(input, &mut Tx, state)` that returns `Result<(), E>`.
///
/// A handler can be cancelled at any await, and runs again after a rollback, so it must have no effects outside its
/// transaction. `Arity` only distinguishes the forms. For a closure that captures state, see [`closure`].
#[diagnostic::on_unimplemented(
    note = "a handler is `async fn(Message<T>, &mut Tx) -> Result<()>`, with `Vec<Message<T>>` for `on_batch`",
    note = "a third argument receives the state, which `with_state` must set before `on`",
    note = "its error must convert to `Box<dyn Error + Send + Sync>`, which `Box<dyn Error>` does not",
    note = "to capture state, write `tenure::closure(async move |message: Message<T>, tx: &mut Tx| ...)`"
)]
pub trait Handler<'a, I, X: 'a, S, Arity>: Send + Sync + 'static {
    /// Calls the function.
    fn call(&self, input: I, transaction: &'a mut X, state: &S) -> Handled<'a>;
}

// The compiler quotes the line of an unsatisfied bound, with its comment.
impl<'a, I, X: 'a, S, F, Fut, E> Handler<'a, I, X, S, ()> for F
where
    F: Fn(I, &'a mut X) -> Fut + Send + Sync + 'static, // To capture state, use `tenure::closure`.
    Fut: Future<Output = Result<(), E>> + Send + 'a,
    E: Into<BoxError>,
{
    fn call(&self, input: I, transaction: &'a mut X, _state: &S) -> Handled<'a> {
        self(input, transaction).err_into().boxed()
    }
}

impl<'a, I, X: 'a, S: Clone, F, Fut, E> Handler<'a, I, X, S, (S,)> for F
where
    F: Fn(I, &'a mut X, S) -> Fut + Send + Sync + 'static,
    Fut: Future<Output = Result<(), E>> + Send + 'a,
    E: Into<BoxError>,
{
    fn call(&self, input: I, transaction: &'a mut X, state: &S) -> Handled<'a> {
        self(input, transaction, state.clone()).err_into().boxed()
    }
}

/// Makes a handler of an async closure that captures state. As in axum, the closure is cloned for each call.
///
/// ```
/// # use tenure::{postgres::Tx, prelude::*};
/// # fn add(service: Service<Tx>, region: String) -> Service<Tx> {
/// let bill = tenure::closure(async move |cents: Message<i64>, tx: &mut Tx| {
///     tx.execute("INSERT INTO bills VALUES ($1, $2)", &[&region, cents.value()]).await?;
///     Ok(())
/// });
/// service.on("orders", bill)
/// # }
/// ```
///
/// Write `async move |…| {…}`. The form `move |…| async move {…}` cannot borrow the transaction, and fails with
/// `lifetime may not live long enough`.
pub fn closure<I, X, F>(function: F) -> Closure<F>
where
    F: AsyncFnOnce(I, &mut X) -> anyhow::Result<()> + Clone,
{
    Closure(function)
}

/// The handler that [`closure`] returns.
#[derive(Clone, Debug)]
pub struct Closure<F>(F);

impl<'a, I, X: 'a, S, F, Fut> Handler<'a, I, X, S, Closure<()>> for Closure<F>
where
    F: FnOnce(I, &'a mut X) -> Fut + Clone + Send + Sync + 'static,
    Fut: Future<Output = anyhow::Result<()>> + Send + 'a,
{
    fn call(&self, input: I, transaction: &'a mut X, _state: &S) -> Handled<'a> {
        self.0.clone()(input, transaction).err_into().boxed()
    }
}

type Bound<I, X> = Box<dyn for<'a> Fn(I, &'a mut X) -> Handled<'a> + Send + Sync>;

/// A handler with its state.
pub(crate) enum Call<M, X> {
    PerMessage(Bound<M, X>),
    PerBatch(Bound<Vec<M>, X>),
}

pub(crate) struct TypedRoute<T, B, X> {
    pub(crate) topic: Topic<T, B>,
    pub(crate) call: Call<Message<T, B>, X>,
    pub(crate) sharing: Sharing,
    pub(crate) deadline: Deadline,
}

impl<T, B, X> Route<X> for TypedRoute<T, B, X>
where
    T: Send + Sync + 'static,
    B: Send + Sync + 'static,
    X: Transaction,
{
    fn decode<'a>(
        &'a self,
        records: &'a [Arc<Delivery>],
    ) -> BoxFuture<'a, Vec<Result<Value, BoxError>>> {
        Box::pin(async move {
            let mut values = Vec::with_capacity(records.len());
            for record in records {
                let call = self.topic.run_decoder(record);
                let decoded = match self.deadline.limit("decoder", record, call).await {
                    Ok(decoded) => decoded.map_err(|error| foreign::of_code("decoder", error)),
                    Err(overdue) => Err(overdue.into()),
                };
                values.push(decoded);
                // After an outage, the next call would probably wait for it too.
                if matches!(values.last(), Some(Err(error)) if !is_skip(error)) {
                    break;
                }
            }
            values
        })
    }

    fn options(&self) -> &RouteOptions {
        &self.topic.options
    }

    fn before(&self, entry: &Entry) -> BoxFuture<'_, Result<Value, BoxError>> {
        let record = Arc::clone(&entry.record);
        let step = self.topic.run_before(entry);
        Box::pin(async move {
            let prepared = self.deadline.limit("before step", &record, step).await?;
            prepared.map_err(|error| foreign::of_code("before step", error))
        })
    }

    fn sharing(&self, _entry: &Entry) -> &Sharing {
        &self.sharing
    }

    fn shares(&self) -> bool {
        self.sharing.is_shared()
    }

    fn handle<'a>(&'a self, transaction: &'a mut X, entries: Vec<Entry>) -> Handled<'a> {
        let messages: Vec<_> = entries.into_iter().map(|entry| self.topic.message(entry)).collect();
        let mark = |error: BoxError| foreign::of_code("handler", error);

        match &self.call {
            Call::PerBatch(call) => Box::pin(async move {
                ensure_open(transaction).await?;

                messages.iter().for_each(|message| message.record.note_call());
                call(messages, transaction).await.map_err(mark)
            }),
            Call::PerMessage(call) => Box::pin(async move {
                let run = transaction.run().cloned();
                for message in messages {
                    ensure_open(transaction).await?;
                    if run.as_ref().is_some_and(|run| !run.start_call()) {
                        break;
                    }

                    let record = Arc::clone(&message.record);
                    record.note_call();
                    let span = message.span();
                    call(message, transaction).instrument(span).await.map_err(mark)?;

                    // The callbacks of a record precede the call of the next.
                    if let Some(run) = run.as_ref().filter(|_| record.has_callbacks()) {
                        run.stop();
                    }
                }
                Ok(())
            }),
        }
    }
}
