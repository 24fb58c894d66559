//! Records of one owned partition.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tenure_model::{NextOffset, Tick};
use tokio::time::Instant;

use super::buffer::{Buffer, Room};
use super::log_state::MISMATCH;
use super::parts::Parts;
use super::scope::Scope;
use crate::journal::Journal;
use crate::offsets::Tracker;
use crate::opinion::Terms;
use crate::partition::{End, LostCause, Phase, Ramp};
use crate::rollout::{AwaitedType, Rollout};
use crate::source::{Record, RecordStream};

/// Limits on the size of a batch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Limits {
    /// Maximum number of records; 0 counts as 1. Default 500.
    pub records: usize,
    /// Maximum sum of [`Record::size_bytes`]. A larger record forms a batch of its own. Default 4 MiB.
    pub bytes: usize,
    /// How long to wait for more records after the first. The first batch of a grant does not wait. Default 10 ms.
    pub wait: Duration,
}

impl Limits {
    /// The defaults, for use in a `const`.
    pub const DEFAULT: Self =
        Self { records: 500, bytes: 4 * 1024 * 1024, wait: Duration::from_millis(10) };
}

impl Default for Limits {
    fn default() -> Self {
        Self::DEFAULT
    }
}

/// Records that are delivered one by one before they are counted together.
const UNCOUNTED_MAX: usize = 16;

/// A wait that is repeated until enough records have arrived.
const WAIT_MAX: Duration = Duration::from_secs(365 * 24 * 60 * 60);

/// The activity that a handler reports with [`Input::report`].
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum HandlerPhase {
    /// The handler is loading state and does not read records yet. The value is its progress, from 0 to 1.
    Loading(f32),
    /// The handler is reading records.
    Running,
}

/// The records of an owned partition, in order. The input ends when the partition is revoked or lost, or at shutdown.
///
/// It also ends, as [`End::Lost`], when the handler must restart at the home's offset: after a failed write that it did not
/// repeat, or when the home or the source has lost data.
pub struct Input {
    pub(super) scope: Arc<Scope>,
    pub(super) stream: RecordStream,
    pub(super) buffer: Buffer,
    pub(super) first_at: Option<Instant>,
    /// Whether a batch waits for more: not the first one, a new owner shows at once that it is at work.
    pub(super) waits: bool,
    /// Dead letters: passed over.
    pub(super) skipped: BTreeSet<NextOffset>,
    pub(super) ramp: Ramp,
    pub(super) follows_lost_owners: bool,
    /// Whether an operator has just set the offset.
    pub(super) follows_reset: bool,
    pub(super) journal: Arc<Journal>,
    pub(super) tracker: Option<Arc<Tracker>>,
    /// Nothing before it is delivered: a stream that was opened early may still hold some.
    pub(super) resume: NextOffset,
    /// Records before it were done already, by this process.
    pub(super) done_before: NextOffset,
    /// Records that may be delivered one by one before the tracker is asked again.
    pub(super) room: usize,
    /// Delivered one by one and not counted yet: the counters are everybody's.
    pub(super) uncounted: usize,
}

impl Drop for Input {
    fn drop(&mut self) {
        self.count();
    }
}

impl std::fmt::Debug for Input {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Input")
            .field("partition", &self.scope.grant.partition)
            .field("epoch", &self.scope.grant.epoch)
            .field("buffered", &self.buffer.record_count())
            .field("ending", &self.ending())
            .finish_non_exhaustive()
    }
}

impl Input {
    fn parts(&self) -> &Parts {
        &self.scope.running.parts
    }

    /// Waits for the next batch. Returns `None` once the input has ended; [`Input::ending`] gives the reason.
    ///
    /// This method is cancel safe: no record is lost if the future is dropped. If the coordinator stores the offsets,
    /// it also waits while [`UNDONE_RECORDS_MAX`](crate::offsets::UNDONE_RECORDS_MAX) delivered records are not marked
    /// as done.
    pub async fn next_batch(&mut self, limits: &Limits) -> Option<Batch> {
        self.journal.more_requested();
        self.next_within(|input| input.limits_here(limits)).await
    }

    pub(super) async fn next_within(&mut self, limits: impl Fn(&Self) -> Limits) -> Option<Batch> {
        let (control, journal) = (Arc::clone(&self.scope.control), Arc::clone(&self.journal));
        loop {
            let limits = limits(self);
            tokio::select! {
                biased;
                _end = control.ended() => return None,
                () = journal.interrupted() => return None,
                () = self.fill(&limits) => {}
            }
            let batch = self.take(&limits);
            // No batch and no end: there was nothing but dead letters.
            if batch.is_some() || control.ending().is_some() {
                return batch;
            }
        }
    }

    /// Waits for the next record, which is cheaper than a batch of one. Returns `None` once the input has ended.
    ///
    /// This method is cancel safe, and may be mixed with [`Input::next_batch`].
    pub async fn next_record(&mut self) -> Option<Record> {
        self.journal.more_requested();
        loop {
            if self.has_ended() {
                return None;
            }
            if self.has_room()
                && let Some(record) = self.take_one()
            {
                return Some(record);
            }
            let (control, journal) = (Arc::clone(&self.scope.control), Arc::clone(&self.journal));
            tokio::select! {
                biased;
                _end = control.ended() => return None,
                () = journal.interrupted() => return None,
                () = self.fill(&Limits { records: 1, ..Limits::DEFAULT }) => {}
            }
        }
    }

    /// Waits until more than `known` records are ready, and returns their number and size. `None` once the input has ended.
    ///
    /// This method is cancel safe. The records stay in the input, outside the limits of reading ahead.
    #[doc(hidden)]
    pub async fn ready_beyond(&mut self, known: usize) -> Option<(usize, usize)> {
        self.journal.more_requested();
        self.waits = true;
        let limits = Limits { records: known + 1, bytes: usize::MAX, wait: WAIT_MAX };

        while self.buffer.record_count() <= known {
            let ended = self.end_signal();
            tokio::select! {
                biased;
                () = ended => return None,
                () = self.fill(&limits) => {}
            }
        }

        self.scope.control.set_holds_records(true);
        (!self.has_ended()).then(|| (self.buffer.record_count(), self.buffer.size_bytes()))
    }

    /// As [`Input::ended`], without borrowing the input.
    #[doc(hidden)]
    pub fn end_signal(&self) -> impl Future<Output = ()> + Send + use<> {
        let control = Arc::clone(&self.scope.control);
        let journal = Arc::clone(&self.journal);
        async move {
            tokio::select! {
                biased;
                _end = control.ended() => {}
                () = journal.interrupted() => {}
            }
        }
    }

    /// The limits of the next batch, which is small where an earlier run of the handler has failed.
    #[doc(hidden)]
    #[must_use]
    pub fn limits_here(&self, limits: &Limits) -> Limits {
        Limits { records: limits.records.min(self.ramp.records(self.position())), ..*limits }
    }

    /// Whether one of the next records may have caused a failure.
    #[doc(hidden)]
    #[must_use]
    pub fn has_suspects(&self) -> bool {
        self.position() < self.ramp.suspects_end() || self.ramp.records(self.position()) == 1
    }

    /// Makes each of the next `count` records a batch of its own.
    #[doc(hidden)]
    pub const fn deliver_singly(&mut self, count: usize) {
        self.ramp = self.ramp.singly_for(count);
    }

    /// Why the input has ended, or `None` if it has not.
    #[must_use]
    pub fn ending(&self) -> Option<End> {
        self.scope
            .control
            .ending()
            .or_else(|| self.journal.is_interrupted().then(|| self.interruption()))
    }

    fn interruption(&self) -> End {
        let cause = match self.journal.failure() {
            Some(failure) => LostCause::Sink(failure.message),
            None => {
                let error = self.scope.source_error.lock().clone();
                LostCause::Source(error.unwrap_or_else(|| MISMATCH.to_owned()))
            }
        };
        End::Lost { cause }
    }

    async fn or_interrupted(&self, end: impl Future<Output = End>) -> End {
        tokio::select! {
            biased;
            end = end => end,
            () = self.journal.interrupted() => self.interruption(),
        }
    }

    /// Waits until the input ends. Use it in a `select!` to interrupt long work.
    pub async fn ended(&self) -> End {
        self.or_interrupted(self.scope.control.ended()).await
    }

    /// Waits until the partition is lost. A revocation or shutdown does not end the wait.
    pub async fn lost(&self) -> End {
        self.or_interrupted(self.scope.control.lost()).await
    }

    /// Waits until two consecutive heartbeats have had no response. Returns the time, on the lease's clock, at which
    /// the lease expires unless it is renewed.
    pub async fn lease_at_risk(&self) -> Tick {
        self.parts().events.lease_at_risk().await
    }

    /// Whether the member's lease is at risk now.
    #[must_use]
    pub fn is_lease_at_risk(&self) -> bool {
        self.parts().events.is_at_risk()
    }

    /// The offset of the next record to be delivered.
    #[must_use]
    pub fn position(&self) -> NextOffset {
        self.scope.control.position()
    }

    /// The number of records from [`Input::position`] to the last known end of the partition, or `None` if the source
    /// does not report the end. This makes no request.
    #[must_use]
    pub fn lag(&self) -> Option<u64> {
        let end = self.parts().source.end_offset(self.scope.grant.partition)?;
        Some(end.get().saturating_sub(self.position().get()))
    }

    /// Whether the partition's last two owners were lost within ten minutes, so that one of the next records may crash
    /// the process. Committing each of them alone shows which.
    #[must_use]
    pub const fn follows_lost_owners(&self) -> bool {
        self.follows_lost_owners
    }

    /// The terms of the grant, for a consumer that takes part in second opinions.
    #[doc(hidden)]
    #[must_use]
    pub fn terms(&self) -> Arc<Terms> {
        Arc::clone(&self.scope.terms.lock())
    }

    /// The state of the group's rollout; `None` without a coordinator.
    #[doc(hidden)]
    #[must_use]
    pub fn rollout(&self) -> Option<tokio::sync::watch::Receiver<Rollout>> {
        Some(self.scope.running.coordinator.session()?.rollout())
    }

    /// Reports that the rest of this run waits for a member that selects the next record.
    #[doc(hidden)]
    pub fn await_type(&self, awaited: AwaitedType) {
        *self.scope.awaited_type.lock() = Some(Box::new(awaited));
    }

    /// Reports the handler's activity, so that a partition that loads state is not reported as stalled. It applies
    /// until the next report or record.
    pub fn report(&self, phase: HandlerPhase) {
        self.scope.control.set_loading(matches!(phase, HandlerPhase::Loading(_)));
        let phase = match phase {
            HandlerPhase::Loading(_) => Phase::Resuming,
            HandlerPhase::Running => Phase::Running,
        };
        self.scope.report(phase, None);
    }

    fn is_full(&self, limits: &Limits) -> bool {
        self.buffer.record_count() >= limits.records.max(1)
            || self.buffer.size_bytes() >= limits.bytes
            || !(self.waits || self.buffer.is_empty())
    }

    fn has_room(&mut self) -> bool {
        if self.room == 0 {
            self.room = self.tracker.as_deref().map_or(usize::MAX, Tracker::room_left);
        }
        self.room > 0
    }

    fn count(&mut self) {
        let count = std::mem::take(&mut self.uncounted);
        self.parts().counters.add_records_delivered(count);
    }

    /// Waits until the buffer holds what a batch needs. All that was received stays in `self` when it is dropped.
    pub(super) async fn fill(&mut self, limits: &Limits) {
        self.count();
        if let Some(tracker) = self.tracker.as_deref().filter(|tracker| tracker.room_left() == 0) {
            tracker.room().await;
        }
        while !self.is_full(limits) {
            self.pass_over_gap();
            let received = match self.first_at {
                None => {
                    self.scope.control.set_holds_records(false);
                    self.stream.recv().await
                }
                // A timer that has already expired would still take up to a millisecond.
                Some(first_at) if first_at.elapsed() >= limits.wait => {
                    let Some(received) = self.stream.recv().now_or_never() else { return };
                    received
                }
                Some(first_at) => {
                    tokio::select! {
                        biased;
                        received = self.stream.recv() => received,
                        () = tokio::time::sleep_until(first_at + limits.wait) => return,
                    }
                }
            };
            match received.map(|fetched| self.buffer.take_in(fetched, self.resume)) {
                Some(Ok(())) => {
                    if !self.buffer.is_empty() {
                        self.first_at.get_or_insert_with(Instant::now);
                    }
                }
                Some(Err(error)) if self.scope.note_mismatch(&error) => {
                    return self.journal.interrupt();
                }
                Some(Err(error)) => {
                    return self.scope.lose_source(error.to_string(), &self.journal);
                }
                None => {
                    let error = "the source ended the partition".to_owned();
                    return self.scope.lose_source(error, &self.journal);
                }
            }
        }
    }

    /// Whether nothing may be handed out any more. After a pause of the whole process the lease is over before anyone
    /// could say so: what an old owner does beside its sinks no resource refuses.
    fn has_ended(&self) -> bool {
        if !self.scope.control.has_ended() && self.scope.grant.lease.check().is_err() {
            self.scope.control.end(End::Lost { cause: LostCause::LeaseEnded });
        }
        self.scope.control.has_ended() || self.journal.is_interrupted()
    }

    /// Takes a batch, in one step without a wait, unless the end was told meanwhile.
    fn take(&mut self, limits: &Limits) -> Option<Batch> {
        if self.has_ended() {
            return None;
        }
        let before = self.pass_over_dead_letters();
        let room = Room { records: limits.records.max(1), bytes: limits.bytes, before };
        let records = self.buffer.take(room);
        // What is left has waited already.
        self.first_at = self.first_at.filter(|_| !self.buffer.is_empty());
        let next = records.last()?.next();
        self.waits = true;
        self.note_delivered(&records, next);
        let next = self.pass_over_gap().unwrap_or(next);
        self.count();

        let batch = Batch { records, next };
        self.journal.delivered(batch.first(), batch.len(), next);
        self.ramp.advance();
        Some(batch)
    }

    fn take_one(&mut self) -> Option<Record> {
        if !self.skipped.is_empty() {
            self.pass_over_dead_letters();
        }
        let record = self.buffer.pop()?;
        self.note_delivered(std::slice::from_ref(&record), record.next());
        self.journal.delivered(record.offset, 1, record.next());
        if self.buffer.is_empty() {
            self.first_at = None;
            self.pass_over_gap();
        }
        if self.uncounted >= UNCOUNTED_MAX {
            self.count();
        }
        Some(record)
    }

    fn note_delivered(&mut self, records: &[Record], next: NextOffset) {
        self.scope.control.set_holds_records(true);
        if self.scope.control.is_loading() {
            self.scope.control.set_loading(false);
        }
        if records.first().is_some_and(|first| first.offset < self.done_before) {
            let again = records.iter().take_while(|record| record.offset < self.done_before);
            self.parts().counters.add_handled_twice(again.count());
        }
        if let Some(tracker) = &self.tracker {
            tracker.delivered(records);
        }
        self.scope.control.set_position(next);
        self.room = self.room.saturating_sub(records.len());
        self.uncounted += records.len();
    }

    /// Passes over what lies after the last record and is none, once that was handed out; answers where it ends.
    fn pass_over_gap(&mut self) -> Option<NextOffset> {
        let next = self.buffer.take_passed().filter(|next| *next > self.position())?;
        if let Some(tracker) = &self.tracker {
            tracker.pass(next);
        }
        self.scope.control.set_position(next);
        Some(next)
    }

    /// Passes over the dead letters at the front: the offset moves as if a handler had done them. Answers where the
    /// next one lies.
    fn pass_over_dead_letters(&mut self) -> Option<NextOffset> {
        loop {
            let front = self.buffer.front()?.offset;
            let next = self.skipped.range(front..).next().copied()?;
            if next > front {
                return Some(next);
            }
            let record = self.buffer.pop()?;
            if let Some(tracker) = &self.tracker {
                tracker.delivered(std::slice::from_ref(&record));
                tracker.done(record.partition, record.offset);
            }
            self.scope.control.set_position(record.next());
            self.pass_over_gap();
        }
    }
}

/// Records of one partition, in offset order. A batch is never empty.
#[derive(Clone, Debug)]
pub struct Batch {
    records: Vec<Record>,
    next: NextOffset,
}

impl Batch {
    /// The records.
    #[must_use]
    pub fn records(&self) -> &[Record] {
        &self.records
    }

    /// Iterates over the records.
    pub fn iter(&self) -> std::slice::Iter<'_, Record> {
        self.records.iter()
    }

    /// Offset of the first record.
    #[must_use]
    pub fn first(&self) -> NextOffset {
        self.records.first().map_or(self.next, |record| record.offset)
    }

    /// The offset to commit once all records are processed. It is past any transaction markers and aborted records that
    /// are known to follow the batch.
    #[must_use]
    pub const fn next(&self) -> NextOffset {
        self.next
    }

    /// Number of records, at least 1.
    #[must_use]
    #[allow(clippy::len_without_is_empty, reason = "a batch is never empty")]
    pub fn len(&self) -> usize {
        self.records.len()
    }
}

impl<'a> IntoIterator for &'a Batch {
    type Item = &'a Record;
    type IntoIter = std::slice::Iter<'a, Record>;

    fn into_iter(self) -> Self::IntoIter {
        self.iter()
    }
}

impl IntoIterator for Batch {
    type Item = Record;
    type IntoIter = std::vec::IntoIter<Record>;

    fn into_iter(self) -> Self::IntoIter {
        self.records.into_iter()
    }
}
