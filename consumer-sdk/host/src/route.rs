//! Runs a topic's handler and `before` step on lanes.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use tenure::Transaction;
use tenure::backend::{
    Deadline, Delivery, Entry, Overdue, Route, RouteOptions, Sharing, Value, decide,
};
use tenure::sdk::HandlerError;
use tenure::sdk::sink::BoxError;

use crate::call::{Command, Failure, Reply};
use crate::lanes::Lanes;

pub(crate) type Response<'a> = BoxFuture<'a, Result<Reply, Failure>>;

/// Runs a command on the transaction's lane, or on one of the given lanes if it has none.
pub(crate) type Caller<X> = for<'a> fn(&'a mut X, &'a Arc<Lanes>, Command) -> Response<'a>;

pub(crate) struct LaneRoute<X> {
    pub(crate) index: usize,
    pub(crate) call: Caller<X>,
    pub(crate) options: RouteOptions,
    /// Whether the handler's lane decodes each record just before its call, as a poll loop does.
    pub(crate) decodes_in_call: bool,
    pub(crate) sharing: Sharing,
    /// Of the decoder and the `before` step. It starts when a call has its lane.
    pub(crate) step_deadline: Deadline,
    pub(crate) decoder_lanes: Arc<Lanes>,
    pub(crate) before_lanes: Arc<Lanes>,
    pub(crate) handler_lanes: Arc<Lanes>,
}

type Decoded = Vec<Result<Value, BoxError>>;

impl<X> LaneRoute<X> {
    /// Decodes `records`, of which there is at least one, in one command.
    async fn decode_together(&self, records: &[Arc<Delivery>]) -> Result<Decoded, Overdue> {
        let mut lane = self.decoder_lanes.acquire().await;
        let call = lane.call(Command::Decode(self.index, records.to_vec()));

        Ok(match self.step_deadline.limit("decoder", &records[0], call).await? {
            Ok(reply) => reply.decoded.into_iter().map(|each| each.map_err(user_error)).collect(),
            // Not known to concern the first record, so it is never a rejection.
            Err(failure) => vec![Err(failure.into())],
        })
    }

    /// Gives each record the whole deadline, up to the first that misses it.
    async fn decode_singly(&self, records: &[Arc<Delivery>]) -> Decoded {
        let mut decoded = Vec::new();
        for record in records.chunks(1) {
            match self.decode_together(record).await {
                Ok(one) => decoded.extend(one),
                Err(overdue) => {
                    decoded.push(Err(overdue.into()));
                    break;
                }
            }
        }
        decoded
    }
}

impl<X: Transaction> Route<X> for LaneRoute<X> {
    fn decode<'a>(
        &'a self,
        records: &'a [Arc<Delivery>],
    ) -> BoxFuture<'a, Vec<Result<Value, BoxError>>> {
        Box::pin(async move {
            if records.is_empty() || self.decodes_in_call {
                let undecoded: Value = Arc::new(());
                return records.iter().map(|_| Ok(Arc::clone(&undecoded))).collect();
            }

            match self.decode_together(records).await {
                Ok(decoded) => decoded,
                Err(overdue) if records.len() == 1 => vec![Err(overdue.into())],
                // Either one call hangs, or the calls only add up to the deadline.
                Err(_) => self.decode_singly(records).await,
            }
        })
    }

    fn options(&self) -> &RouteOptions {
        &self.options
    }

    fn before(&self, entry: &Entry) -> BoxFuture<'_, Result<Value, BoxError>> {
        let command = Command::Before(self.index, entry.clone());
        let record = Arc::clone(&entry.record);

        Box::pin(async move {
            let mut lane = self.before_lanes.acquire().await;
            let call = self.step_deadline.limit("before step", &record, lane.call(command));
            let reply = call.await?.map_err(user_error)?;
            Ok(reply.value.ok_or("the binding returned no result")?)
        })
    }

    fn sharing(&self, _entry: &Entry) -> &Sharing {
        &self.sharing
    }

    fn shares(&self) -> bool {
        self.sharing.is_shared()
    }

    fn handle<'a>(
        &'a self,
        tx: &'a mut X,
        entries: Vec<Entry>,
    ) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async move {
            let run = tx.run().cloned();
            if run.as_ref().is_some_and(|run| run.has_ended()) {
                return Ok(());
            }
            let earlier_count = run.as_ref().map_or(0, |run| run.started_count());

            let records = Vec::from_iter(entries.iter().map(|entry| Arc::clone(&entry.record)));
            records.iter().for_each(|record| record.note_call());

            let command = Command::Handle(self.index, entries);
            let reply = (self.call)(tx, &self.handler_lanes, command).await.map_err(|failure| {
                let unfenced = failure.unfenced.clone().filter_map(|at| records.get(at as usize));
                unfenced.for_each(|record| record.note_unfenced());
                user_error(failure)
            })?;

            // A run ends with the first call that has callbacks.
            let called_count = run.map_or(0, |run| run.started_count() - earlier_count);
            if let Some(callbacks) = reply.callbacks {
                records[called_count.saturating_sub(1)].track_callbacks(callbacks);
            }
            Ok(())
        })
    }
}

pub(crate) fn user_error(failure: Failure) -> BoxError {
    match (failure.decision, failure.pause_ms) {
        (Some(decision), _) => decide(decision, Some(failure.into())).into(),
        (None, Some(delay_ms)) => {
            HandlerError::pause_for(Duration::from_millis(delay_ms.into()), failure).into()
        }
        (None, None) => failure.into(),
    }
}
