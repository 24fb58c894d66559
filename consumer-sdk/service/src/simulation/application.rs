//! The user's code: a careless decoder, `before` step and handler, which do what each record's [`Kind`] says.

use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure_sdk::sink::BoxError;
use tenure_sdk::source::Record;
use tokio::time::{Instant, sleep};

use super::database::{Effect, SqlError};
use super::driver::Tx;
use super::locks::Mode;
use crate::gauge::Gauge;
use crate::route::delivery::Delivery;
use crate::route::sharing::Sharing;
use crate::route::{Entry, Route, RouteOptions, Value};
use crate::{pause, reject, retry_after};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Kind {
    Plain,
    /// Also updates a row that other partitions update.
    Counter(u32),
    Slow(Duration),
    /// Its decoder takes this long for the batch, as on a busy thread of Python, and so does its handler.
    SlowToDecode(Duration),
    Undecodable,
    RejectedBefore,
    DeferredBefore,
    SlowBefore(Duration),
    FailsBefore {
        times: usize,
    },
    RejectedByHandler,
    /// Its statement always fails with this SQLSTATE.
    Fails(&'static str),
    HangsBefore,
    HangsInHandler,
    /// Its handler fails until this long after the start.
    Down(Duration),
    /// Its handler pauses for a second until then.
    Paused(Duration),
}

impl Kind {
    /// The model stores a deferred record like a letter.
    pub(super) const fn is_dead_letter(self) -> bool {
        matches!(
            self,
            Self::Undecodable
                | Self::RejectedBefore
                | Self::DeferredBefore
                | Self::RejectedByHandler
        )
    }
}

/// The kind of a topic's record, by partition and offset.
pub(super) type Kinds = Arc<dyn Fn(u32, u64) -> Kind + Send + Sync>;

/// One call of the `before` step.
#[derive(Debug)]
pub(super) struct Step {
    pub(super) offset: u64,
    pub(super) start: Instant,
    pub(super) end: Instant,
    pub(super) fails: bool,
}

pub(super) struct Application {
    pub(super) steps: Arc<Mutex<Vec<Step>>>,
    /// The running calls of the process's handlers.
    pub(super) running: Arc<Gauge>,
    pub(super) kinds: Kinds,
    pub(super) options: RouteOptions,
    pub(super) sharing: Sharing,
    pub(super) started: Instant,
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
            Kind::Slow(duration) | Kind::SlowToDecode(duration) => sleep(duration).await,
            Kind::Fails(code) => return Err(code.into()),
            Kind::HangsInHandler => pending().await,
            Kind::RejectedByHandler => return Ok(false),
            Kind::Plain
            | Kind::Undecodable
            | Kind::RejectedBefore
            | Kind::DeferredBefore
            | Kind::SlowBefore(_)
            | Kind::FailsBefore { .. }
            | Kind::HangsBefore
            | Kind::Down(_)
            | Kind::Paused(_) => {}
        }
        Ok(true)
    }
}

impl Route<Tx> for Application {
    fn decode<'a>(
        &'a self,
        records: &'a [Arc<Delivery>],
    ) -> BoxFuture<'a, Vec<Result<Value, BoxError>>> {
        Box::pin(async move {
            if let Kind::SlowToDecode(duration) = self.kind(&records[0]) {
                sleep(duration).await;
            }
            records.iter().map(|record| valid_if(self.kind(record) != Kind::Undecodable)).collect()
        })
    }

    fn options(&self) -> &RouteOptions {
        &self.options
    }

    fn before(&self, entry: &Entry) -> BoxFuture<'_, Result<Value, BoxError>> {
        let kind = self.kind(&entry.record);
        let offset = entry.record.offset.get();
        let usual = Duration::from_millis(if kind == Kind::HangsBefore { 20_000 } else { 20 });
        let duration = if let Kind::SlowBefore(duration) = kind { duration } else { usual };

        let mut steps = self.steps.lock();
        let earlier_count = || steps.iter().filter(|step| step.offset == offset).count();
        let fails = matches!(kind, Kind::FailsBefore { times } if earlier_count() < times);
        let start = Instant::now();
        steps.push(Step { offset, start, end: start + duration, fails });

        Box::pin(async move {
            sleep(duration).await;
            if fails {
                return Err("the provider is down".into());
            }
            if kind == Kind::DeferredBefore {
                return Err(retry_after(Duration::from_secs(3600)).into());
            }
            valid_if(kind != Kind::RejectedBefore)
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
        tx: &'a mut Tx,
        entries: Vec<Entry>,
    ) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async move {
            let _running = self.running.enter();
            if self.running.current() > 1 {
                tx.open.database.count("overlap");
            }

            for entry in entries {
                // Every database error becomes a rejection, also an outage.
                valid_if(self.write(tx, &entry.record).await.map_err(reject)?)?;

                let kind = self.kind(&entry.record);
                if matches!(kind, Kind::Down(until) if self.started.elapsed() < until) {
                    return Err("the endpoint is down".into());
                }
                if matches!(kind, Kind::Paused(until) if self.started.elapsed() < until) {
                    return Err(pause(Duration::from_secs(1)).into());
                }
            }
            Ok(())
        })
    }
}

fn valid_if(is_valid: bool) -> Result<Value, BoxError> {
    if is_valid { Ok(Arc::new(())) } else { Err(reject("invalid").into()) }
}
