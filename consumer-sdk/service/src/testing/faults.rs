//! The faults of a drill.

use std::collections::BTreeSet;
use std::future::pending;
use std::slice;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use anyhow::Result;
use futures::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use tenure_sdk::HandlerError;
use tenure_sdk::model::NextOffset;
use tenure_sdk::sink::{BoxError, FenceStore, FencedWriter, SinkError, timeout_while};
use tenure_sdk::source::Record;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

use super::Report;
use super::rounds::Overlap;
use crate::gauge::Gauge;
use crate::home::{Claim, Home, Transaction, claim};
use crate::route::delivery::Delivery;
use crate::route::rejection::describe;
use crate::route::sharing::Sharing;
use crate::route::{Entry, Route, RouteOptions, Value};
use crate::stored::letter_table::LetterTable;
use crate::stored::records::{DeadLetter, DeferredRecord};
use crate::worker::{Context, Owner, Worker};

/// A record that takes longer is reported as stalled. The calls that have a deadline do not count.
const RECORD_MAX: Duration = Duration::from_secs(30);

/// A handler's pause is waited out if it ends within this time from the start of its record.
const PAUSES_MAX: Duration = Duration::from_secs(25);

/// Counts the calls of the user's code, and can stop an owner before its commit.
#[derive(Default)]
pub(super) struct Observer {
    before_calls: AtomicUsize,
    handler_calls: AtomicUsize,
    running_handlers: Gauge,
    entered: Notify,
    stops_before_commit: AtomicBool,
    stopped: Notify,
    overlap: Overlap,
    /// The pause that the last call of a handler has requested.
    pause: Mutex<Option<Duration>>,
    /// The topics with a handler of single messages that shares transactions.
    sharing_topics: Mutex<BTreeSet<String>>,
}

pub(super) struct Observed<X> {
    pub(super) route: Arc<dyn Route<X>>,
    pub(super) observer: Arc<Observer>,
}

impl<X: Transaction> Route<X> for Observed<X> {
    fn decode<'a>(
        &'a self,
        records: &'a [Arc<Delivery>],
    ) -> BoxFuture<'a, Vec<Result<Value, BoxError>>> {
        self.route.decode(records)
    }

    fn options(&self) -> &RouteOptions {
        self.route.options()
    }

    fn before(&self, entry: &Entry) -> BoxFuture<'_, Result<Value, BoxError>> {
        self.observer.before_calls.fetch_add(1, Ordering::Relaxed);
        self.observer.entered.notify_waiters();
        self.route.before(entry)
    }

    fn sharing(&self, entry: &Entry) -> &Sharing {
        self.route.sharing(entry)
    }

    fn shares(&self) -> bool {
        self.route.shares()
    }

    fn deadline(&self, entry: &Entry) -> Option<Duration> {
        self.route.deadline(entry)
    }

    fn handle<'a>(
        &'a self,
        tx: &'a mut X,
        entries: Vec<Entry>,
    ) -> BoxFuture<'a, Result<(), BoxError>> {
        Box::pin(async move {
            self.observer.handler_calls.fetch_add(1, Ordering::Relaxed);
            self.observer.entered.notify_waiters();
            self.observer.overlap.note_call();
            let (sharing, topic) =
                (self.route.sharing(&entries[0]), entries[0].record.topic.clone());
            let running = self.observer.running_handlers.enter();
            let handled = self.route.handle(tx, entries).await;
            drop(running);
            if let Err(error) = &handled {
                *self.observer.pause.lock() = HandlerError::pause_of(&**error);
            }

            if tx.usage().has_queued {
                sharing.note_queue(&topic);
            }
            if sharing.is_shared() && !self.route.options().takes_batches {
                self.observer.sharing_topics.lock().insert(topic.to_string());
            }
            tx.finish(handled).await?;
            self.observer.overlap.hold().await;

            if self.observer.stops_before_commit.load(Ordering::Relaxed) {
                self.observer.stopped.notify_one();
                pending::<()>().await;
            }
            Ok(())
        })
    }
}

/// A partition whose owner changes with each fault.
pub(super) struct Stage<'a, X: Transaction> {
    worker: &'a Worker<X>,
    observer: &'a Observer,
    report: Report,
}

impl<'a, X, H> Stage<'a, X>
where
    X: Transaction<Home = H>,
    H: Home<Tx = X, Sink = H> + FenceStore,
{
    pub(super) async fn open(worker: &'a Worker<X>, observer: &'a Observer) -> Result<Self> {
        let stage = Self { worker, observer, report: Report::default() };
        if let Some(deferred) = &worker.deferred {
            deferred.check(&worker.home).await?;
        }
        stage.new_owner().await?.writer.reset(NextOffset::ZERO).await?;
        Ok(stage)
    }

    /// Returns whether the records were committed.
    pub(super) async fn play(&mut self, round: &[Record]) -> bool {
        let failure =
            match timeout_while(RECORD_MAX, self.may_stall(), Box::pin(self.run_faults(round)))
                .await
            {
                Ok(Ok(())) => {
                    self.report.committed += round.len();
                    return true;
                }
                Ok(Err(error)) => describe(&*error),
                Err(_) => format!("stalled for {RECORD_MAX:?}"),
            };

        let offsets = Vec::from_iter(round.iter().map(|record| record.offset.to_string()));
        self.report.problems.push(format!(
            "record {} of {}: {failure}",
            offsets.join(" or "),
            round[0].topic
        ));
        false
    }

    /// Handles each deferred record once.
    pub(super) async fn retry_deferred(&mut self) {
        for deferred in std::mem::take(&mut self.report.deferred) {
            let record = deferred.record.clone();
            let failure =
                match timeout_while(RECORD_MAX, self.may_stall(), Box::pin(self.retry(deferred)))
                    .await
                {
                    Ok(Ok(())) => continue,
                    Ok(Err(error)) => describe(&*error),
                    Err(_) => format!("stalled for {RECORD_MAX:?}"),
                };
            let Record { offset, topic, .. } = record;
            self.report.problems.push(format!("retry of record {offset} of {topic}: {failure}"));
        }
    }

    pub(super) fn into_report(self) -> Report {
        Report {
            before_calls: self.observer.before_calls.load(Ordering::Relaxed),
            handler_calls: self.observer.handler_calls.load(Ordering::Relaxed),
            sharing_topics: self.observer.sharing_topics.lock().iter().cloned().collect(),
            ..self.report
        }
    }

    /// Returns a check for whether no deadline would end the current step.
    fn may_stall(&self) -> impl Fn() -> bool + use<'a, X, H> {
        let has_deadline = self.worker.deadline.is_some();
        let running = &self.observer.running_handlers;
        move || !has_deadline || running.current() == 0
    }

    async fn run_faults(&mut self, round: &[Record]) -> Result<(), BoxError> {
        let mut stale = self.new_owner().await?;
        let pauses_end = Instant::now() + PAUSES_MAX;

        let mut is_killed = false;
        for record in round {
            self.forget_earlier_drill(record).await?;
            is_killed = loop {
                match self.kill(record).await {
                    Ok(is_killed) => break is_killed,
                    Err(error) => self.wait_out_pause(error, pauses_end).await?,
                }
            };
        }

        match round {
            [record] if is_killed => {
                while let Err(error) = self.revoke(record).await {
                    self.wait_out_pause(error, pauses_end).await?;
                }
            }
            [record] => self.note_stored(record).await?,
            _ => self.overlap(round, pauses_end).await?,
        }

        for record in round {
            match self.process(&mut stale, slice::from_ref(record), pending().boxed()).await {
                Ok(()) => return Err("the database accepted the write of a stale owner".into()),
                Err(error) if matches!(error.downcast_ref(), Some(SinkError::Fenced { .. })) => {}
                Err(error) => return Err(error),
            }
            self.report.refused_writes += 1;
        }
        Ok(())
    }

    /// Commits the records of `round` in overlapping transactions.
    async fn overlap(&mut self, round: &[Record], pauses_end: Instant) -> Result<(), BoxError> {
        // The killed owners have passed the earlier records, and have stored those whose handler did not succeed.
        self.new_owner().await?.writer.reset(round[0].offset).await?;
        for record in round {
            self.forget_earlier_drill(record).await?;
        }

        loop {
            let mut owner = self.new_owner().await?;
            let unfinished = &round[round.partition_point(|record| record.offset < owner.resume)..];

            self.observer.overlap.expect(unfinished.len());
            let processed = self.process(&mut owner, unfinished, pending().boxed()).await;
            self.observer.overlap.end();

            let Err(error) = processed else { break };
            self.wait_out_pause(error, pauses_end).await?;
        }

        for record in round {
            self.note_stored(record).await?;
        }
        Ok(())
    }

    /// Returns `error` unless it is a pause that is over before `end`, such as the back-off of Spring's error handler.
    async fn wait_out_pause(&self, error: BoxError, end: Instant) -> Result<(), BoxError> {
        let Some(pause) = self.observer.pause.lock().take() else { return Err(error) };
        if pause >= end.saturating_duration_since(Instant::now()) {
            let advice = "shorten the back-off in this test";
            let cause = describe(&*error);
            return Err(format!(
                "{cause}; a drill retries a record for {PAUSES_MAX:?}, so {advice}"
            )
            .into());
        }

        sleep(pause).await;
        Ok(())
    }

    /// Returns false for a record that is committed without a successful handler.
    async fn kill(&mut self, record: &Record) -> Result<bool, BoxError> {
        let mut owner = self.new_owner().await?;
        self.observer.stops_before_commit.store(true, Ordering::Relaxed);
        let is_killed = tokio::select! {
            processed = self.process(&mut owner, slice::from_ref(record), pending().boxed()) => processed.map(|()| false)?,
            () = self.observer.stopped.notified() => true,
        };

        self.observer.stops_before_commit.store(false, Ordering::Relaxed);
        self.report.kills += usize::from(is_killed);
        Ok(is_killed)
    }

    async fn revoke(&mut self, record: &Record) -> Result<(), BoxError> {
        let mut owner = self.new_owner().await?;
        if owner.resume != record.offset {
            return Err("the offset moved although the owner was killed".into());
        }

        self.process(&mut owner, slice::from_ref(record), self.observer.entered.notified().boxed())
            .await?;
        if self.new_owner().await?.resume != record.next() {
            return Err("the revoked owner did not commit".into());
        }
        self.report.revocations += 1;
        Ok(())
    }

    async fn retry(&mut self, deferred: DeferredRecord) -> Result<(), BoxError> {
        let (record, attempts) = (deferred.record.clone(), deferred.attempts);
        let (mut claim, ending) = (self.new_owner().await?, pending().boxed().shared());
        self.owner(&mut claim, &record)?.process_stored(vec![deferred], &ending).await?;
        self.note_stored(&record).await?;

        // An error does not count as an attempt.
        match self.report.deferred.last().filter(|last| last.record == record) {
            Some(again) if again.attempts == attempts => Err(again.reason.as_str().into()),
            Some(_) | None => Ok(()),
        }
    }

    /// An earlier drill may have stored another record under the same ID.
    async fn forget_earlier_drill(&self, record: &Record) -> Result<(), SinkError> {
        let Worker { home, deferred, .. } = self.worker;
        let letters = self.letters();
        let deferred = deferred.as_ref().filter(|deferred| deferred.is_usable());

        let tables = [letters.map(|table| &table.rows), deferred.map(|each| &each.table.rows)];
        let ids = [record.idempotency_key()];
        for delete in Vec::from_iter(tables.iter().flatten().map(|table| table.delete(&ids))) {
            home.execute(&delete).await?;
        }
        Ok(())
    }

    async fn note_stored(&mut self, record: &Record) -> Result<()> {
        let Worker { home, deferred, .. } = self.worker;
        let id = record.idempotency_key();
        if let Some(table) = self.letters() {
            for row in home.query(&table.select_one(&id)).await? {
                self.report.dead_letters.push(DeadLetter::decode(&row)?);
            }
        }
        if let Some(deferred) = deferred.as_ref().filter(|deferred| deferred.is_usable()) {
            for row in home.query(&deferred.table.select_one(&id)).await? {
                self.report.deferred.push(DeferredRecord::decode(&row)?);
            }
        }
        Ok(())
    }

    fn letters(&self) -> Option<&LetterTable> {
        self.worker.keeps_letters().then(|| &self.worker.stored_tables().letters)
    }

    async fn new_owner(&self) -> Result<Claim<H>> {
        Box::pin(claim(&self.worker.home, &format!("drill/{}", self.worker.group))).await
    }

    async fn process(
        &self,
        claim: &mut Claim<H>,
        records: &[Record],
        ending: BoxFuture<'_, ()>,
    ) -> Result<(), BoxError> {
        let Some(last) = records.last() else { return Ok(()) };
        *self.observer.pause.lock() = None;
        self.owner(claim, last)?
            .process(records.to_vec(), last.next(), None, &ending.shared())
            .await
    }

    fn owner<'c>(&'c self, claim: &'c mut Claim<H>, record: &Record) -> Result<Owner<'c, X>> {
        // The log names the grant's topic.
        claim.grant.topic = record.topic.clone();
        let Claim { grant, writer, resume } = claim;
        Ok(Owner::new(Context::new(self.worker, grant)?, writer, *resume))
    }
}
