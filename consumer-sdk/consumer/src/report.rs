//! What a member reports about its work, for `tenure why`, the web UI and the coordinator's metrics.

#[doc(hidden)]
pub mod times;
#[doc(hidden)]
pub mod totals;

use std::cmp::Reverse;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure_model::limits::NAME_BYTES_MAX;
use tenure_model::{NextOffset, Partition, PartitionIndex, TopicName};
use tenure_platform::processor;
use tenure_proto::v1;
use tokio::time::Instant;

use self::times::HandlerTimes;
use crate::details::Withholding;
use crate::redact::redact_urls;
use crate::source::Record;

/// The period over which rates are reported.
const RATE_WINDOW: Duration = Duration::from_secs(60);

/// Records within this interval are counted together, which bounds the memory.
const RATE_STEP: Duration = Duration::from_secs(1);

/// Nodes refuse a heartbeat with a larger report.
const REPORT_BYTES_MAX: usize = 4096;

/// The size of each list in a report, of which the rest takes 2400 bytes. The slow calls take what is left.
const LIST_BYTES_MAX: usize = 800;

/// An upper bound of the bytes that an item of a list needs in addition to its texts.
const ITEM_BYTES: usize = 56;

/// Collects the figures that go with a consumer's heartbeats. Cheap to clone.
///
/// A figure is repeated until it is replaced. Texts lose the logins and query strings of their URLs, and are truncated
/// to 249 bytes.
#[derive(Clone, Debug, Default)]
pub struct Reporter(Arc<Mutex<Figures>>);

#[derive(Debug, Default)]
struct Figures {
    withholding: Withholding,
    report: v1::WorkReport,
    letters: v1::DeadLetters,
    last_letter_at: Option<Instant>,
    recent_letters: Rate,
    /// `None` until a record is deferred.
    deferrals: Option<v1::Deferrals>,
    /// The first deferral since a record was handled.
    first_deferral_at: Option<Instant>,
    recent_deferrals: Rate,
    recent_handled: Rate,
    recent_lost_callbacks: Rate,
    recent_absorbed: Rate,
    last_absorbed: String,
    last_unfenced_at: Option<Instant>,
    /// The longest first.
    slow_calls: Vec<v1::SlowCall>,
    /// When they were found, and the records, the oldest first.
    first_due: Option<(Instant, Vec<v1::DueRecord>)>,
    handled_count: u64,
    /// Set until the session has it.
    handlers: Option<v1::HandlerReport>,
    /// Set until the session has them.
    waiting_for_turn: Option<BTreeSet<Partition>>,
    /// The processor time of the process at the last such report.
    processor_time: Option<(Instant, Duration)>,
}

/// Counts records over the last [`RATE_WINDOW`].
#[derive(Debug, Default)]
struct Rate(VecDeque<(Instant, u64)>);

/// The rows of an outbox, or deferred rows.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct RowQueue {
    /// Rows that are not finished, including the refused and overdue ones.
    pub pending: u64,
    /// Rows whose last attempt was refused.
    pub refused: u64,
    /// Rows that should be finished by now.
    pub overdue: u64,
    /// How long the oldest row has been due.
    pub oldest: Duration,
    /// Why the last attempt failed.
    pub last_error: String,
}

/// Rows that a service has stored in its database.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredRows {
    /// Their group.
    pub group: String,
    /// Their topic; empty for all topics of another group.
    pub topic: String,
    /// The number of deferred records.
    pub deferred: u64,
    /// The number of dead letters.
    pub dead_letters: u64,
    /// The number of outbox rows. Those of a topic are not combined with its records.
    pub outbox: u64,
    /// The number of deferred and outbox rows that should be finished by now.
    pub overdue: u64,
}

/// The records of one topic that no handler has selected.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SkippedRecords {
    /// Their number since the last record that a handler selected.
    pub in_a_row: u64,
    /// Whether a handler has recently selected a record.
    pub has_selected: bool,
    /// The number of those that seemed meant for a handler and could not be stored; 0 if none is recent.
    pub near_misses: u64,
    /// Why the last record was not selected. Everyone who can observe the group can read it.
    pub last: String,
    /// The same for the last near miss.
    pub last_near_miss: String,
}

/// The batches in progress, at most one per partition.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SlowBatches {
    /// Partitions in a step before the handler.
    pub preparing: u32,
    /// Partitions that wait for a database connection.
    pub waiting: u32,
    /// Partitions in a handler.
    pub handling: u32,
    /// The age of the oldest batch that is not waiting.
    pub oldest: Duration,
    /// The size of that batch.
    pub oldest_records: u32,
    /// The database has just responded to a query, and no lock blocks this member.
    pub database_responds: bool,
}

/// A call of a handler that has run for long.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct SlowCall {
    /// The topic of its first record.
    pub topic: String,
    /// The partition of that record.
    pub partition: u32,
    /// The offset of that record.
    pub offset: u64,
    /// The number of its records from that partition.
    pub record_count: u32,
    /// How long it has run.
    pub age: Duration,
}

/// The window of a partition whose keys run in parallel, or whose handler has a `before` step.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct WindowState {
    /// The oldest unfinished record, or the next one to read. The committed offset follows it.
    pub offset: NextOffset,
    /// How many offsets beyond it are finished, and will not be handled again.
    pub finished_count: u64,
    /// The offset after the newest of those; `offset` if there is none.
    pub finished_end: NextOffset,
    /// How many records have been read, and are not finished.
    pub unfinished_count: u32,
    /// Whether no further record is read until one finishes.
    pub is_full: bool,
    /// The oldest record that fails, pauses or has run for 3 s or more.
    pub blocked: Option<BlockedRecord>,
}

/// A record that holds up its key.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct BlockedRecord {
    /// Its offset.
    pub offset: NextOffset,
    /// What keeps it from finishing.
    pub cause: BlockCause,
    /// The time since its first attempt began, in whole seconds.
    pub age: Duration,
    /// How many records of its key wait behind it.
    pub waiting_count: u32,
    /// How many records of the partition are blocked, including this one.
    pub blocked_count: u32,
}

/// What keeps a record from finishing.
#[doc(hidden)]
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum BlockCause {
    /// Its first attempt is still running.
    Slow,
    /// Its last attempt has requested a pause, for this reason. That is empty if the service withholds reasons.
    Paused(String),
    /// Its last attempt has failed with this error.
    Failed(String),
}

/// A database lock for which the member waits.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BlockingLock {
    /// The process that holds it; 0 for a prepared transaction.
    pub process: u64,
    /// Its database user.
    pub user: String,
    /// Its application name.
    pub application: String,
    /// The locked table, if the lock is on one.
    pub table: String,
    /// The age of its transaction.
    pub transaction_age: Option<Duration>,
}

impl Reporter {
    /// Counts a dead letter. `reason` becomes visible to everyone who can observe the group; pass an empty one to withhold it.
    pub fn dead_letter(
        &self,
        topic: &TopicName,
        partition: PartitionIndex,
        offset: NextOffset,
        reason: &str,
    ) {
        let (mut figures, now) = (self.0.lock(), Instant::now());
        figures.letters.count += 1;
        figures.letters.last_record = format!("{topic}/{partition}@{offset}");
        figures.letters.last_reason = figures.excerpt(reason);
        figures.last_letter_at = Some(now);
        figures.recent_letters.add(1, now);
    }

    /// Counts a deferred record. `reason` is as visible as that of a [dead letter](Self::dead_letter).
    pub fn deferral(&self, reason: &str) {
        let (mut figures, now) = (self.0.lock(), Instant::now());
        let reason = figures.excerpt(reason);
        let deferrals = figures.deferrals.get_or_insert_default();
        deferrals.in_a_row += 1;
        deferrals.last_reason = reason;
        figures.first_deferral_at.get_or_insert(now);
        figures.recent_deferrals.add(1, now);
    }

    /// Counts records whose effects a handler has committed.
    pub fn handled(&self, count: u64) {
        if count == 0 {
            return;
        }

        let mut figures = self.0.lock();
        figures.recent_handled.add(count, Instant::now());
        figures.handled_count += count;
        figures.first_deferral_at = None;
        if let Some(deferrals) = &mut figures.deferrals {
            deferrals.in_a_row = 0;
        }
    }

    /// Counts commit callbacks that have failed, or that were dropped.
    pub fn lost_callbacks(&self, count: u64) {
        self.0.lock().recent_lost_callbacks.add(count, Instant::now());
    }

    /// Counts a failure that a framework's error handler has absorbed.
    #[doc(hidden)]
    pub fn absorbed(&self, error: &str) {
        let mut figures = self.0.lock();
        figures.recent_absorbed.add(1, Instant::now());
        figures.last_absorbed = figures.excerpt(error);
    }

    /// Counts an attempt whose rows may have committed outside the fence. It had `record_count` records, from `first` on.
    #[doc(hidden)]
    pub fn unfenced_attempt(&self, first: &Record, record_count: usize) {
        let mut figures = self.0.lock();
        figures.last_unfenced_at = Some(Instant::now());

        let attempts = figures.report.unfenced_attempts.get_or_insert_default();
        attempts.count += 1;
        attempts.last_record =
            format!("{}/{}@{}", first.topic, first.partition.index, first.offset);
        attempts.last_record_count = record_count.try_into().unwrap_or(u32::MAX);
    }

    /// Sets the figures of the outbox; `None` if this member does not serve it.
    pub fn set_outbox(&self, rows: Option<&RowQueue>) {
        let mut figures = self.0.lock();
        figures.report.outbox = rows.map(|rows| rows.to_wire(&figures));
    }

    /// Sets the figures of the deferred rows; `None` if this member does not serve them.
    pub fn set_deferred(&self, rows: Option<&RowQueue>) {
        let mut figures = self.0.lock();
        figures.report.deferred = rows.map(|rows| rows.to_wire(&figures));
    }

    /// As [`Self::set_deferred`], where only rows of this member's partitions count as refused or overdue.
    pub fn set_own_deferred(&self, rows: Option<&RowQueue>) {
        let mut figures = self.0.lock();
        figures.report.deferred = rows.map(|rows| rows.to_wire(&figures));
        figures.report.counts_own_rows = true;
    }

    /// Sets the number of retried letters that wait, and the first due record of each partition.
    #[doc(hidden)]
    pub fn set_due(&self, retried_letters: u64, mut first_due: Vec<v1::DueRecord>) {
        first_due.sort_by_key(|record| Reverse(record.due_for_ms));

        let mut figures = self.0.lock();
        figures.report.retried_letters = retried_letters;
        figures.first_due = Some((Instant::now(), first_due));
    }

    /// Sets the rows that this member does not serve. If not all fit into a heartbeat, overdue ones are preferred.
    pub fn set_unserved(&self, rows: &[StoredRows]) {
        let mut all: Vec<_> = rows.iter().map(StoredRows::to_wire).collect();
        all.sort_by_key(|rows| (rows.overdue == 0, rows.topic.is_empty(), rows.deferred == 0));
        self.0.lock().report.unserved =
            fitting(all, LIST_BYTES_MAX, |rows| rows.group.len() + rows.topic.len());
    }

    /// Sets the skipped records of each topic. If not all fit into a heartbeat, those with a problem are preferred.
    pub fn set_skipped(&self, topics: &[(TopicName, SkippedRecords)]) {
        let mut figures = self.0.lock();
        let mut all: Vec<_> =
            topics.iter().map(|(topic, each)| each.to_wire(topic, &figures)).collect();
        all.sort_by_key(|each| (each.near_misses == 0, each.has_selected));
        figures.report.skipped = fitting(all, LIST_BYTES_MAX, |each| {
            each.topic.len() + each.last.len() + each.last_near_miss.len()
        });
    }

    /// Sets the batches in progress; `None` if none is slow.
    pub fn set_slow_batches(&self, batches: Option<SlowBatches>) {
        self.0.lock().report.slow_batches = batches.map(|batches| v1::SlowBatches {
            preparing: batches.preparing,
            waiting: batches.waiting,
            handling: batches.handling,
            oldest_ms: millis(batches.oldest),
            oldest_records: batches.oldest_records,
            database_responds: batches.database_responds,
        });
    }

    /// Sets the calls that have run for long. If not all fit into a heartbeat, the longest are preferred.
    pub fn set_slow_calls(&self, calls: &[SlowCall]) {
        let mut all: Vec<_> = calls.iter().map(SlowCall::to_wire).collect();
        all.sort_by_key(|call| Reverse(call.running_ms));
        self.0.lock().slow_calls = all;
    }

    /// Sets the partitions that have waited for their turn for 3 s or more.
    pub fn set_waiting_for_turn(&self, partitions: &[Partition]) {
        self.0.lock().waiting_for_turn = Some(partitions.iter().copied().collect());
    }

    /// Sets whether any partition waits for its turn, or `None` unless the member runs one call at a time.
    pub fn set_turn_limits_rate(&self, limits: Option<bool>) {
        self.0.lock().report.turn_limits_rate = limits;
    }

    /// Sets whether the database's pool has recently had no connection for this member.
    pub fn set_pool_exhausted(&self, is_exhausted: bool) {
        self.0.lock().report.pool_exhausted = is_exhausted;
    }

    /// Sets whether a handler waits for a database that does not respond on any connection.
    pub fn set_database_silent(&self, is_silent: bool) {
        self.0.lock().report.database_silent = is_silent;
    }

    /// Sets whether handlers that could share transactions spend less time than their commits do.
    pub fn set_waits_for_commits(&self, waits: bool) {
        self.0.lock().report.waits_for_commits = waits;
    }

    /// Sets the lock that blocks this member; `None` if there is none.
    pub fn set_lock(&self, lock: Option<&BlockingLock>) {
        self.0.lock().report.lock = lock.map(|lock| v1::BlockingLock {
            process: lock.process,
            user: truncate(&lock.user),
            application: truncate(&lock.application),
            table: truncate(&lock.table),
            transaction_ms: lock.transaction_age.map(millis),
        });
    }

    /// Sets the handler times, and measures the load of the process since the last call.
    #[doc(hidden)]
    pub fn set_handler_times(&self, times: &HandlerTimes, totals: Vec<v1::PartitionTotals>) {
        let used = processor::used();
        let cpu_percent_max = processor::percent_max();

        let mut figures = self.0.lock();
        let earlier = figures.processor_time.replace((Instant::now(), used));
        let percent = earlier.and_then(|(at, then)| {
            (millis(used.saturating_sub(then)) * 100).checked_div(millis(at.elapsed()))
        });
        figures.handlers = Some(v1::HandlerReport {
            times: times.to_wire(),
            handled: figures.handled_count,
            cpu_percent: percent.and_then(|percent| percent.try_into().ok()).unwrap_or(0),
            cpu_percent_max,
            totals,
            absorbed_last_minute: figures.recent_absorbed.total(Instant::now()),
            last_absorbed: figures.last_absorbed.clone(),
        });
    }

    pub(crate) fn set_withholding(&self, withholding: Withholding) {
        self.0.lock().withholding = withholding;
    }

    pub(crate) fn set_keeps_skipped_records(&self) {
        self.0.lock().report.keeps_skipped_records = true;
    }

    pub(crate) fn take_handlers(&self) -> Option<v1::HandlerReport> {
        self.0.lock().handlers.take()
    }

    pub(crate) fn take_waiting_for_turn(&self) -> Option<BTreeSet<Partition>> {
        self.0.lock().waiting_for_turn.take()
    }

    pub(crate) fn to_wire(&self) -> v1::WorkReport {
        let (figures, now) = (self.0.lock(), Instant::now());

        let dead_letters = v1::DeadLetters {
            last_minute: figures.recent_letters.total(now),
            last_ago_ms: figures.last_letter_at.map_or(0, |at| millis(now - at)),
            ..figures.letters.clone()
        };
        let deferrals = figures.deferrals.clone().map(|deferrals| v1::Deferrals {
            last_minute: figures.recent_deferrals.total(now),
            first_ago_ms: figures.first_deferral_at.map_or(0, |at| millis(now - at)),
            ..deferrals
        });
        let mut report = v1::WorkReport {
            dead_letters: Some(dead_letters),
            deferrals,
            handled_last_minute: figures.recent_handled.total(now),
            lost_callbacks_last_minute: figures.recent_lost_callbacks.total(now),
            ..figures.report.clone()
        };

        if let Some(attempts) = &mut report.unfenced_attempts {
            attempts.last_ago_ms = figures.last_unfenced_at.map_or(0, |at| millis(now - at));
        }

        // With every text at its limit, only one of the lists fits beside the unfenced attempts.
        if prost::Message::encoded_len(&report) > REPORT_BYTES_MAX {
            report.skipped.clear();
        }

        let room = REPORT_BYTES_MAX.saturating_sub(prost::Message::encoded_len(&report));
        report.slow_calls = fitting(figures.slow_calls.clone(), room, |call| call.topic.len());

        if let Some((found_at, records)) = &figures.first_due {
            let room = REPORT_BYTES_MAX.saturating_sub(prost::Message::encoded_len(&report));
            report.first_due =
                fitting(records.clone(), room, |record| record.topic.len() + record.id.len());
            for record in &mut report.first_due {
                record.due_for_ms += millis(now - *found_at);
            }
        }
        report
    }
}

impl Figures {
    /// What is reported of a reason or an error.
    fn excerpt(&self, text: &str) -> String {
        let mut text = text.to_owned();
        self.withholding.apply(&mut text);
        truncate(&text)
    }
}

impl Rate {
    fn add(&mut self, count: u64, now: Instant) {
        match self.0.back_mut() {
            Some((at, total)) if now - *at < RATE_STEP => *total += count,
            Some(_) | None => self.0.push_back((now, count)),
        }
        while self.0.front().is_some_and(|(at, _)| now - *at >= RATE_WINDOW) {
            self.0.pop_front();
        }
    }

    fn total(&self, now: Instant) -> u64 {
        self.0.iter().filter(|(at, _)| now - *at < RATE_WINDOW).map(|(_, count)| count).sum()
    }
}

impl RowQueue {
    fn to_wire(&self, figures: &Figures) -> v1::RowQueue {
        v1::RowQueue {
            pending: self.pending,
            refused: self.refused,
            overdue: self.overdue,
            oldest_ms: millis(self.oldest),
            last_error: figures.excerpt(&self.last_error),
        }
    }
}

impl StoredRows {
    fn to_wire(&self) -> v1::StoredRows {
        v1::StoredRows {
            group: truncate(&self.group),
            topic: truncate(&self.topic),
            deferred: self.deferred,
            dead_letters: self.dead_letters,
            outbox: self.outbox,
            overdue: self.overdue,
        }
    }
}

impl SkippedRecords {
    fn to_wire(&self, topic: &TopicName, figures: &Figures) -> v1::SkippedRecords {
        let text =
            |text: &str, is_needed| if is_needed { figures.excerpt(text) } else { String::new() };
        v1::SkippedRecords {
            topic: topic.to_string(),
            in_a_row: self.in_a_row,
            has_selected: self.has_selected,
            near_misses: self.near_misses,
            last: text(&self.last, !self.has_selected),
            last_near_miss: text(&self.last_near_miss, self.near_misses > 0),
        }
    }
}

impl SlowCall {
    fn to_wire(&self) -> v1::SlowCall {
        v1::SlowCall {
            topic: truncate(&self.topic),
            partition: self.partition,
            offset: self.offset,
            records: self.record_count,
            running_ms: millis(self.age),
        }
    }
}

/// The leading items that fit into `bytes_max`.
fn fitting<T>(items: Vec<T>, bytes_max: usize, text_bytes: impl Fn(&T) -> usize) -> Vec<T> {
    let mut total = 0;
    let fits = |item: &T| {
        total += text_bytes(item) + ITEM_BYTES;
        total <= bytes_max
    };
    items.into_iter().take_while(fits).collect()
}

/// Every text of a report passes here, so this also redacts its URLs.
fn truncate(text: &str) -> String {
    const ELLIPSIS: &str = "...";
    let text = redact_urls(text);
    if text.len() <= NAME_BYTES_MAX {
        return text;
    }
    let mut ends = (0..=NAME_BYTES_MAX - ELLIPSIS.len()).rev();
    let kept = ends.find_map(|end| text.get(..end)).unwrap_or_default();
    format!("{kept}{ELLIPSIS}")
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn report_keeps_the_longest_calls_that_fit_into_a_heartbeat() {
        let call = |seconds| SlowCall {
            topic: "t".repeat(NAME_BYTES_MAX),
            partition: u32::MAX,
            offset: u64::MAX,
            record_count: u32::MAX,
            age: Duration::from_secs(seconds),
        };
        let reporter = Reporter::default();
        reporter.set_slow_calls(&Vec::from_iter((1..=100).map(call)));

        let report = reporter.to_wire();
        assert_eq!(report.slow_calls[0].running_ms, 100_000);
        assert!(prost::Message::encoded_len(&report) <= REPORT_BYTES_MAX);
    }

    #[test]
    fn reasons_are_redacted_before_they_are_truncated() {
        let reason = format!("https://ann:{}@h/?key=secret", "secret".repeat(50));
        let reporter = Reporter::default();
        let partition = PartitionIndex::new(0).unwrap();
        reporter.dead_letter(&"orders".parse().unwrap(), partition, NextOffset::ZERO, &reason);
        reporter.deferral(&reason);
        reporter.set_outbox(Some(&RowQueue { last_error: reason, ..RowQueue::default() }));

        let report = format!("{:?}", reporter.to_wire());
        assert_eq!(report.matches("https://***@h/?***").count(), 3, "{report}");
    }

    #[tokio::test(start_paused = true)]
    async fn dead_letters_leave_the_rate_after_a_minute_and_their_reason_is_truncated() {
        let reporter = Reporter::default();
        let (topic, partition) = ("orders".parse().unwrap(), PartitionIndex::new(3).unwrap());
        for offset in 0..100 {
            let offset = NextOffset::new(offset).unwrap();
            reporter.dead_letter(&topic, partition, offset, &"€".repeat(500));
            tokio::time::advance(Duration::from_secs(2)).await;
        }

        let letters = reporter.to_wire().dead_letters.unwrap();
        assert_eq!((letters.count, letters.last_minute, letters.last_ago_ms), (100, 29, 2_000));
        assert_eq!(letters.last_record, "orders/3@99");
        assert_eq!(letters.last_reason, "€".repeat(82) + "...");
    }
}
