//! Measures handlers and `before` steps and counts their results, for the coordinator and the metrics.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure_sdk::grant::Grant;
use tenure_sdk::model::{GroupId, NextOffset, Partition};
use tenure_sdk::report::Reporter;
use tenure_sdk::report::times::{HandlerTimes, STEP, Spent};
use tenure_sdk::report::totals::Totals;
use tenure_sdk::sink::BoxError;
use tokio::time::{Instant, sleep};

use crate::home::Transaction;
use crate::route::delivery::Delivery;
use crate::route::rejection::Fate;
use crate::route::sharing::Sharing;
use crate::route::{Entry, Item, Route, RouteOptions, Value};
use crate::run::Run;

/// A record that keeps being postponed counts once in this time, so that one record's quick retries blame no release.
const POSTPONED_INTERVAL: Duration = Duration::from_secs(8);

#[derive(Default)]
pub(super) struct Timing {
    /// Locked before `times`.
    grants: Mutex<HashMap<Partition, Grant>>,
    times: Mutex<HandlerTimes>,
    totals: Mutex<Totals>,
    /// The last postponed record of each partition that was counted.
    postponed: Mutex<HashMap<Partition, (NextOffset, Instant)>>,
}

/// A route whose successful calls are measured.
pub(super) struct Timed<X> {
    pub(super) route: Arc<dyn Route<X>>,
    pub(super) timing: Arc<Timing>,
}

impl Timing {
    pub(super) fn begin(&self, grant: &Grant, is_lent: bool) {
        self.grants.lock().insert(grant.partition, grant.clone());
        self.times.lock().begin(grant.partition, grant.epoch, is_lent);
    }

    /// Never returns.
    pub(super) async fn report(&self, group: &GroupId, reporter: &Reporter) {
        loop {
            sleep(STEP).await;
            self.advance(group, reporter);
        }
    }

    fn advance(&self, group: &GroupId, reporter: &Reporter) {
        let mut grants = self.grants.lock();
        let names = grants.values().map(|grant| (grant.partition.topic_id, grant.topic.clone()));
        let names: HashMap<_, _> = names.collect();
        grants.retain(|_, grant| grant.lease.is_live());
        self.postponed.lock().retain(|_, (_, at)| at.elapsed() < POSTPONED_INTERVAL);

        let mut times = self.times.lock();
        let counts = times.advance(|partition| grants.contains_key(partition));
        let totals = self.totals.lock().report(|partition| grants.contains_key(partition));
        reporter.set_handler_times(&times, totals);
        let sums = times.by_topic();
        drop((times, grants));

        for (topic_id, name) in names {
            let labels = [("group", group.to_string()), ("topic", name.to_string())];
            let sum = sums.get(&topic_id).copied().unwrap_or_default();
            let mean = sum.total().div_f64(sum.records.max(1) as f64);
            metrics::gauge!("tenure_consumer_handler_seconds", &labels).set(mean);
            metrics::counter!("tenure_consumer_handler_records_total", &labels)
                .increment(counts.get(&topic_id).copied().unwrap_or(0));
        }
    }

    /// Counts the committed records from the topic that a handler has selected.
    pub(super) fn note_committed(&self, partition: Partition, items: &[Item]) {
        let fates = || items.iter().filter(|item| !item.is_stored()).map(Item::fate);
        let selected =
            fates().filter(|fate| !matches!(fate, Some(Fate::Unselected(_) | Fate::NearMiss(_))));
        let setbacks =
            fates().filter(|fate| matches!(fate, Some(Fate::Letter(_) | Fate::Deferred(..))));
        self.totals.lock().add_records(partition, selected.count() as u64, setbacks.count() as u64);
    }

    /// Counts a committed record as rejected.
    pub(super) fn note_recovered(&self, record: &Delivery) {
        self.totals.lock().add_records(record.grant().partition, 0, 1);
    }

    /// Counts a record for which its partition pauses as deferred. Returns false for a quick repetition.
    pub(super) fn note_postponed(&self, record: &Delivery) -> bool {
        let partition = record.grant().partition;
        let last = self.postponed.lock().get(&partition).copied();
        if last.is_some_and(|(offset, at)| {
            offset == record.offset && at.elapsed() < POSTPONED_INTERVAL
        }) {
            return false;
        }

        self.postponed.lock().insert(partition, (record.offset, Instant::now()));
        self.totals.lock().add_records(partition, 1, 1);
        true
    }

    fn add(&self, partition: Partition, spent: Spent) {
        self.times.lock().add(partition, spent);
        self.totals.lock().add_call(partition, spent);
    }

    /// Counts the calls of a run, except for a last one that has failed.
    fn note_run(&self, partition: Partition, run: &Run, started: Instant, has_succeeded: bool) {
        let records = run.started_count().saturating_sub(usize::from(!has_succeeded)) as u64;
        let ended =
            if has_succeeded { Instant::now() } else { run.last_start().unwrap_or(started) };

        let spent = Spent { records, handler: ended - started, ..Spent::default() };
        self.times.lock().add(partition, spent);
        self.totals.lock().add_calls(partition, records, spent);
    }

    /// Divides the time of a call evenly among its records.
    fn note_call(&self, partitions: &[Partition], elapsed: Duration) {
        for run in partitions.chunk_by(PartialEq::eq) {
            let handler = elapsed.mul_f64(run.len() as f64 / partitions.len() as f64);
            self.add(run[0], Spent { records: run.len() as u64, handler, ..Spent::default() });
        }
    }
}

impl<X: Transaction> Route<X> for Timed<X> {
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
        let partition = entry.record.partition;
        let started = Instant::now();
        let step = self.route.before(entry);

        Box::pin(async move {
            let value = step.await?;
            let spent = Spent { before: started.elapsed(), ..Spent::default() };
            self.timing.add(partition, spent);
            Ok(value)
        })
    }

    fn sharing(&self, entry: &Entry) -> &Sharing {
        self.route.sharing(entry)
    }

    fn deadline(&self, entry: &Entry) -> Option<Duration> {
        self.route.deadline(entry)
    }

    fn handle<'a>(
        &'a self,
        transaction: &'a mut X,
        entries: Vec<Entry>,
    ) -> BoxFuture<'a, Result<(), BoxError>> {
        let partitions = Vec::from_iter(entries.iter().map(|entry| entry.record.partition));
        let started = Instant::now();
        let run = transaction.run().cloned();
        let call = self.route.handle(transaction, entries);

        Box::pin(async move {
            let handled = call.await;
            match run {
                Some(run) => self.timing.note_run(partitions[0], &run, started, handled.is_ok()),
                None if handled.is_ok() => self.timing.note_call(&partitions, started.elapsed()),
                None => {}
            }
            handled
        })
    }
}
