//! Tells the coordinator what the partitions of this process wait for, so that `tenure why` can name the cause.

use std::collections::HashMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_sdk::consumer::Inspector;
use tenure_sdk::grant::Grant;
use tenure_sdk::model::{GroupId, NextOffset, Partition, TopicName};
use tenure_sdk::report::{Reporter, SlowBatches, SlowCall};
use tenure_sdk::source::Record;
use tokio::time::{Instant, sleep};

use super::locks;
use super::skips::Skips;
use super::timing::Timing;
use crate::calls::Calls;
use crate::home::{Home, Work};
use crate::route::Item;
use crate::run::Run;
use crate::turns::Turns;

const INTERVAL: Duration = Duration::from_secs(2);

/// Shorter batches and waits are not examined.
const SLOW: Duration = Duration::from_secs(3);

/// A blocked statement times out and is retried after a pause, in which its lock cannot be seen.
const LOCK_REMEMBERED: Duration = Duration::from_secs(15);

/// Covers the pause before a retry, and its wait for a connection.
const EXHAUSTION_REMEMBERED: Duration = Duration::from_secs(25);

pub(crate) struct Monitor {
    pub(super) group: GroupId,
    pub(crate) reporter: Reporter,
    pub(super) skips: Skips,
    pub(super) timing: Arc<Timing>,
    reports_reasons: bool,
    /// What the partitions do, each by a number of its own. A partition with a window has several.
    batches: Mutex<HashMap<(Partition, u64), Batch>>,
    last_number: AtomicU64,
    /// When the database last reported that no lock blocks this process.
    unblocked_at: Mutex<Option<Instant>>,
    /// Since the last report, the time in handlers that could share transactions, and in their commits.
    own_times: Mutex<[Duration; 2]>,
}

struct Batch {
    since: Instant,
    record_count: usize,
    stage: Stage,
}

enum Stage {
    /// For a turn, or for a connection.
    Waiting(TopicName),
    /// In a decoder or a `before` step.
    Preparing,
    Writing(Write),
}

struct Write {
    topic: TopicName,
    /// The first record that goes to the handler.
    offset: NextOffset,
    calls: Arc<Calls>,
    run: Arc<Run>,
}

impl Batch {
    const fn write(&self) -> Option<&Write> {
        if let Stage::Writing(write) = &self.stage { Some(write) } else { None }
    }
}

/// A step of a batch, until this is dropped.
pub(super) struct Step<'a> {
    monitor: &'a Monitor,
    key: (Partition, u64),
}

impl Monitor {
    pub(super) fn new(group: &GroupId, reports_reasons: bool) -> Self {
        let (reporter, batches, unblocked_at, own_times) = Default::default();
        Self {
            group: group.clone(),
            reporter,
            skips: Skips::new(reports_reasons),
            timing: Arc::default(),
            reports_reasons,
            batches,
            last_number: AtomicU64::default(),
            unblocked_at,
            own_times,
        }
    }

    /// Notes that a partition waits for its turn, after it has waited for more records for up to `delay`.
    pub(super) fn wait(&self, grant: &Grant, delay: Duration) -> Step<'_> {
        let stage = Stage::Waiting(grant.topic.clone());
        self.enter(grant, Batch { since: Instant::now() + delay, record_count: 0, stage })
    }

    /// Notes that a partition decodes records, or runs their `before` steps.
    pub(super) fn prepare(&self, grant: &Grant, record_count: usize) -> Step<'_> {
        self.enter(grant, Batch { since: Instant::now(), record_count, stage: Stage::Preparing })
    }

    /// Notes that a partition writes `items`, of which there is at least one.
    pub(super) fn write<X>(&self, grant: &Grant, items: &[Item], work: &Work<X>) -> Step<'_> {
        let first = work.entries.first().map_or(items[0].record(), |entry| &entry.record);
        let record_count = if work.is_own { 1 } else { work.entries.len().max(1) };

        let write = Write {
            topic: first.topic.clone(),
            offset: first.offset,
            calls: Arc::clone(&work.calls),
            run: Arc::clone(&work.run),
        };
        self.enter(
            grant,
            Batch { since: Instant::now(), record_count, stage: Stage::Writing(write) },
        )
    }

    fn enter(&self, grant: &Grant, batch: Batch) -> Step<'_> {
        let key = (grant.partition, self.last_number.fetch_add(1, Ordering::Relaxed));
        self.batches.lock().insert(key, batch);
        Step { monitor: self, key }
    }

    /// A message has just committed in its own transaction, after its handler ran during `handled`.
    pub(super) fn note_own_commit(&self, handled: &Range<Instant>) {
        let [handling, committing] = &mut *self.own_times.lock();
        *handling += handled.end - handled.start;
        *committing += handled.end.elapsed();
    }

    pub(super) fn dead_letter(&self, record: &Record, reason: &str) {
        let reason = self.reported(reason).unwrap_or_default();
        self.reporter.dead_letter(&record.topic, record.partition.index, record.offset, reason);
    }

    pub(super) fn deferral(&self, reason: &str) {
        self.reporter.deferral(self.reported(reason).unwrap_or_default());
    }

    /// Reports the failures of `items` that an error handler has recovered from, or has backed off after.
    pub(super) fn note_absorbed(&self, items: &[Item], is_committed: bool) {
        for record in items.iter().map(Item::record) {
            let Some(error) = record.take_absorbed() else { continue };
            if is_committed {
                self.timing.note_recovered(record);
            }
            if is_committed || self.timing.note_postponed(record) {
                self.reporter.absorbed(self.reported(&error).unwrap_or_default());
            }
        }
    }

    pub(super) fn lost_callbacks(&self, count: usize) {
        if count > 0 {
            self.reporter.lost_callbacks(count as u64);
            metrics::counter!("tenure_consumer_lost_callbacks_total", "group" => self.group.to_string())
                .increment(count as u64);
        }
    }

    /// A rejection's reason may quote its record, so a service can keep it from the coordinator.
    pub(crate) fn reported<'r>(&self, reason: &'r str) -> Option<&'r str> {
        self.reports_reasons.then_some(reason)
    }

    /// Never returns. A query that hangs does not hold up the other figures.
    pub(crate) async fn run(&self, home: &impl Home, turns: &Turns, inspector: Inspector) {
        tokio::join!(
            self.report_batches(home, turns),
            self.report_locks(home, inspector),
            self.timing.report(&self.group, &self.reporter)
        );
    }

    async fn report_batches(&self, home: &impl Home, turns: &Turns) {
        loop {
            sleep(INTERVAL).await;
            self.report_turns(turns);
            self.reporter.set_slow_batches(self.slow_batches(turns));
            self.reporter.set_slow_calls(&self.slow_calls());
            self.reporter.set_skipped(&self.skips.report());

            let pool = home.reconnect().filter(|pool| {
                pool.was_exhausted_within(EXHAUSTION_REMEMBERED) || pool.has_queued_for(SLOW)
            });
            self.reporter.set_pool_exhausted(pool.is_some());
            self.reporter.set_database_silent(self.is_database_silent());

            // Beginning a transaction costs about as much as committing it.
            let [handling, committing] = std::mem::take(&mut *self.own_times.lock());
            self.reporter.set_waits_for_commits(2 * committing > handling);
        }
    }

    fn report_turns(&self, turns: &Turns) {
        let mut waiting = Vec::new();
        let mut is_limiting = false;
        for ((partition, _), batch) in self.batches.lock().iter() {
            if matches!(&batch.stage, Stage::Waiting(topic) if turns.is_taken(topic)) {
                is_limiting = true;
                waiting.extend((batch.since.elapsed() >= SLOW).then_some(*partition));
            }
        }

        self.reporter.set_waiting_for_turn(&waiting);
        self.reporter.set_turn_limits_rate(turns.is_single().then_some(is_limiting));
    }

    fn is_database_silent(&self) -> bool {
        let batches = self.batches.lock();
        let mut writes = batches.values().filter_map(|batch| batch.write());
        writes.any(|write| write.calls.is_database_silent())
    }

    fn slow_batches(&self, turns: &Turns) -> Option<SlowBatches> {
        let mut all = SlowBatches::default();
        let mut is_slow = false;

        let batches = self.batches.lock();
        for Batch { since, record_count, stage } in foremost(&batches) {
            let age = since.elapsed();
            match stage {
                Stage::Waiting(topic) if age.is_zero() || turns.is_taken(topic) => continue,
                Stage::Preparing => all.preparing += 1,
                Stage::Writing(write) if write.calls.running_since().is_some() => all.handling += 1,
                Stage::Waiting(_) | Stage::Writing(_) => {
                    is_slow |= age >= SLOW;
                    all.waiting += 1;
                    continue;
                }
            }

            is_slow |= age >= SLOW;
            if age > all.oldest {
                (all.oldest, all.oldest_records) =
                    (age, u32::try_from(*record_count).unwrap_or(u32::MAX));
            }
        }

        all.database_responds =
            self.unblocked_at.lock().is_some_and(|at| at.elapsed() < 3 * INTERVAL);
        is_slow.then_some(all)
    }

    fn slow_calls(&self) -> Vec<SlowCall> {
        let describe = |((partition, _), batch): (&(Partition, u64), &Batch)| {
            let write = batch.write()?;
            let mut call = SlowCall::default();
            call.age = write.calls.running_since()?.elapsed();
            call.topic = write.topic.to_string();
            call.partition = partition.index.get();
            call.offset = write.run.current().unwrap_or(write.offset).get();
            call.record_count = u32::try_from(batch.record_count).unwrap_or(u32::MAX);
            (call.age >= SLOW).then_some(call)
        };
        self.batches.lock().iter().filter_map(describe).collect()
    }

    async fn report_locks(&self, home: &impl Home, inspector: Inspector) {
        let mut seen_at: Option<Instant> = None;
        loop {
            sleep(INTERVAL).await;
            let stuck = inspector.grants_without_progress(SLOW);
            if let Some(query) = locks::select_blocker(home, &stuck)
                && let Ok(rows) = home.query(&query).await
            {
                match locks::blocker(&rows) {
                    Some(lock) => {
                        self.reporter.set_lock(Some(&lock));
                        (seen_at, *self.unblocked_at.lock()) = (Some(Instant::now()), None);
                    }
                    None => *self.unblocked_at.lock() = Some(Instant::now()),
                }
            }

            if seen_at.take_if(|at| at.elapsed() >= LOCK_REMEMBERED).is_some() {
                self.reporter.set_lock(None);
            }
        }
    }
}

/// The batch of each partition that is furthest on its way to the handler, and of those the oldest.
fn foremost(batches: &HashMap<(Partition, u64), Batch>) -> impl Iterator<Item = &Batch> {
    let rank = |batch: &Batch| {
        (batch.write().is_none(), matches!(batch.stage, Stage::Preparing), batch.since)
    };

    let mut by_partition = HashMap::new();
    for ((partition, _), batch) in batches {
        let known = by_partition.entry(partition).or_insert(batch);
        *known = std::cmp::min_by_key(*known, batch, |batch| rank(batch));
    }
    by_partition.into_values()
}

impl Drop for Step<'_> {
    fn drop(&mut self) {
        self.monitor.batches.lock().remove(&self.key);
    }
}
