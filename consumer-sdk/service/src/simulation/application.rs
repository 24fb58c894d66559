//! The user's code: a careless decoder, `before` step and handler, which do what each record's [`Kind`] says.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, ready};
use tenure_sdk::sink::BoxError;
use tenure_sdk::source::Record;
use tokio::time::sleep;

use super::database::{Effect, SqlError};
use super::driver::Tx;
use super::locks::Mode;
use crate::reject;
use crate::route::delivery::Delivery;
use crate::route::sharing::Sharing;
use crate::route::{Entry, Route, Value};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Plain,
    /// Also updates a row that other partitions update.
    Counter(u32),
    Slow(Duration),
    Undecodable,
    RejectedBefore,
    RejectedByHandler,
    /// Its statement always fails with this SQLSTATE.
    Fails(&'static str),
    HangsBefore,
    HangsInHandler,
}

impl Kind {
    pub(super) const fn is_dead_letter(self) -> bool {
        matches!(self, Self::Undecodable | Self::RejectedBefore | Self::RejectedByHandler)
    }
}

/// The kind of a topic's record, by partition and offset.
pub(super) type Kinds = Arc<dyn Fn(u32, u64) -> Kind + Send + Sync>;

pub(super) struct Application {
    pub(super) kinds: Kinds,
    pub(super) concurrency: Option<usize>,
    pub(super) sharing: Sharing,
}

impl Application {
    fn kind(&self, record: &Record) -> Kind {
        (self.kinds)(record.partition.index.get(), record.offset.get())
    }

    /// Returns whether the record is valid.
    async fn write(&self, tx: &mut Tx, record: &Record) -> Result<bool, SqlError> {
        tx.open.database.count_call(record.idempotency_key());
        tx.open.run("").await?;
        tx.open.lock(&format!("table {}", record.topic), Mode::Shared).await?;
        tx.open.effects.push(Effect { id: record.idempotency_key(), is_dead_letter: false });

        match self.kind(record) {
            Kind::Counter(key) => tx.open.lock(&format!("row {key}"), Mode::Exclusive).await?,
            Kind::Slow(duration) => sleep(duration).await,
            Kind::Fails(code) => return Err(code.into()),
            Kind::HangsInHandler => pending().await,
            Kind::RejectedByHandler => return Ok(false),
            Kind::Plain | Kind::Undecodable | Kind::RejectedBefore | Kind::HangsBefore => {}
        }
        Ok(true)
    }
}

impl Route<Tx> for Application {
    fn decode<'a>(
        &'a self,
        records: &'a [Arc<Delivery>],
    ) -> BoxFuture<'a, Vec<Result<Value, BoxError>>> {
        let values = records.iter().map(|record| valid_if(self.kind(record) != Kind::Undecodable));
        Box::pin(ready(values.collect()))
    }

    fn concurrency(&self) -> Option<usize> {
        self.concurrency
    }

    fn before(&self, entry: &Entry) -> BoxFuture<'_, Result<Value, BoxError>> {
        let kind = self.kind(&entry.record);
        Box::pin(async move {
            sleep(Duration::from_millis(if kind == Kind::HangsBefore { 20_000 } else { 20 })).await;
            valid_if(kind != Kind::RejectedBefore)
        })
    }

    fn takes_batches(&self) -> bool {
        self.sharing.takes_batches()
    }

    fn sharing(&self, _entry: &Entry) -> &Sharing {
        &self.sharing
    }

    fn handle<'a>(
        &'a self,
        tx: &'a mut Tx,
        entries: Vec<Entry>,
    ) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async move {
            for entry in entries {
                // Every database error becomes a rejection, also an outage.
                valid_if(self.write(tx, &entry.record).await.map_err(reject)?)?;
            }
            Ok(())
        })
    }
}

fn valid_if(is_valid: bool) -> Result<Value, BoxError> {
    if is_valid { Ok(Arc::new(())) } else { Err(reject("invalid").into()) }
}
