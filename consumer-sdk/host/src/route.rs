//! Runs a topic's handler and `before` step on lanes.

use std::sync::Arc;

use futures::future::{BoxFuture, ready};
use tenure::backend::{Entry, Route, Value};
use tenure::sdk::sink::BoxError;
use tenure::sdk::source::Record;
use tenure::{NoTx, Transaction, reject};

use crate::call::{Command, Failure, Reply};
use crate::lanes::Lanes;

pub(crate) trait LaneTransaction: Transaction {
    /// Runs the handler on the transaction's lane, or on one of `lanes` if it has none.
    fn handle(
        &mut self,
        entries: Vec<Entry>,
        lanes: &Arc<Lanes>,
    ) -> impl Future<Output = Result<Reply, Failure>> + Send;
}

impl LaneTransaction for NoTx {
    async fn handle(&mut self, entries: Vec<Entry>, lanes: &Arc<Lanes>) -> Result<Reply, Failure> {
        lanes.acquire().await.call(Command::Handle(entries)).await
    }
}

pub(crate) struct LaneRoute {
    pub(crate) takes_batches: bool,
    pub(crate) concurrency: Option<u16>,
    pub(crate) before_lanes: Arc<Lanes>,
    pub(crate) handler_lanes: Arc<Lanes>,
}

impl<X: LaneTransaction> Route<X> for LaneRoute {
    /// The lane decodes, so that a batch crosses once.
    fn decode<'a>(
        &'a self,
        records: &'a [Arc<Record>],
    ) -> BoxFuture<'a, Vec<Result<Value, BoxError>>> {
        Box::pin(ready(records.iter().map(|record| Ok(Arc::clone(record) as Value)).collect()))
    }

    fn concurrency(&self) -> Option<usize> {
        self.concurrency.map(usize::from)
    }

    fn before(&self, entry: &Entry) -> BoxFuture<'_, Result<Value, BoxError>> {
        let command = Command::Before(entry.clone());
        Box::pin(async move {
            let reply =
                self.before_lanes.acquire().await.call(command).await.map_err(user_error)?;
            Ok(reply.value.ok_or("the binding returned no result")?)
        })
    }

    fn takes_batches(&self) -> bool {
        self.takes_batches
    }

    fn handle<'a>(
        &'a self,
        tx: &'a mut X,
        entries: Vec<Entry>,
    ) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async move {
            tx.handle(entries, &self.handler_lanes).await.map(drop).map_err(user_error)
        })
    }
}

fn user_error(failure: Failure) -> BoxError {
    if failure.is_rejection { reject(failure).into() } else { failure.into() }
}
