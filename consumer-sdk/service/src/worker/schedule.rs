//! Runs a partition whose records overlap: with parallel keys, with `before` steps, or with both.
//!
//! The [`Window`] decides, and this loop starts what it allows: reading and decoding, steps, calls, and one write of the
//! offset at a time. That write is a checkpoint for parallel keys, and otherwise the commit of the leading records.

mod attempt;
pub(crate) mod feed;
mod intake;
mod markers;
mod report;
pub(crate) mod slots;
mod window;
mod writes;

use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, OptionFuture};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use parking_lot::Mutex;
use tenure_sdk::HandlerError;
use tenure_sdk::finished::{Marker, StoredMarkers};
use tenure_sdk::model::NextOffset;
use tenure_sdk::sink::{BoxError, describe};
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep_until};

use self::attempt::{Attempts, Culprit, Outcome};
use self::feed::Feed;
use self::intake::Decoded;
use self::markers::Markers;
use self::slots::Share;
use self::window::{Id, Stage, Window};
use self::writes::Written;
use super::{Context, Ending, Owner};
use crate::gauge::Entered;
use crate::home::{Home, Transaction};
use crate::route::Item;
use crate::route::delivery::Delivery;
use crate::route::rejection::PAUSE_MAX;

/// The time between two checkpoints, and between two reports.
const TICK: Duration = Duration::from_millis(200);

/// The same for an idle partition, which only checks whether it has passed a transaction marker.
const IDLE_TICK: Duration = Duration::from_secs(2);

/// How long an ending partition starts the calls that others have overtaken, so that it leaves no markers.
const CALL_DRAIN_TIME: Duration = Duration::from_millis(500);

/// How long the calls in transactions may continue after an error that ends the run.
const FAILED_DRAIN_TIME: Duration = Duration::from_secs(1);

/// A record that finds the database unusable this often ends the run, so that the consumer handles the outage.
const SINK_FAILURES_MAX: u32 = 3;

/// What has ended.
enum Event<'a, 'w, X: Transaction> {
    Decoded(Decoded),
    Attempt(Id, Outcome),
    Written(&'a mut Owner<'w, X>, Result<Written, BoxError>),
}

/// Whether further records arrive.
enum Intake {
    Open,
    /// The run ends with this result, once the window has done what it can without a retry.
    Closed(Result<(), BoxError>),
    /// Other records have replaced finished ones from this offset on. The earlier ones are finished first.
    Truncated(NextOffset),
}

struct Scheduler<'a, 'w, X: Transaction> {
    context: &'a Context<'a, X>,
    attempts: &'a Attempts<'a, X>,
    feed: &'a mut dyn Feed,
    ending: Ending<'a>,
    window: Window<Item>,
    markers: Markers,
    /// The slots of steps, and those of calls.
    shares: [Option<Share<'a>>; 2],
    running: FuturesUnordered<BoxFuture<'a, Event<'a, 'w, X>>>,
    /// `None` during a write of the offset.
    owner: Option<&'a mut Owner<'w, X>>,
    committed: NextOffset,
    intake: Intake,
    is_decoding: bool,
    /// Whether stored records may be due.
    has_due: bool,
    attempt_count: usize,
    /// How many further attempts run alone, each with its write, so that the offset shows a record that crashes the process.
    alone_count: usize,
    /// When the partition began to end, or the run failed.
    ending_since: Option<Instant>,
    /// Set once nothing more may start or commit.
    failure: Option<BoxError>,
    is_write_due: bool,
    /// Since when the records of a batch handler have waited for the steps of others.
    batch_since: Option<Instant>,
    /// Whether the ranges nearly fill the metadata of an offset at the coordinator.
    is_metadata_full: bool,
    /// The last failure of the oldest record, and how many there were since the last report.
    oldest_failure: Option<(NextOffset, Culprit, u32)>,
    busy: Option<Entered<'a>>,
}

impl<X: Transaction> Owner<'_, X> {
    /// Handles the records of `feed` and `stored` in a window, until the partition or the feed ends.
    ///
    /// A handler without parallel keys and steps uses one only to pass `markers`, and returns when they are gone.
    pub(crate) async fn schedule(
        &mut self,
        feed: &mut dyn Feed,
        stored: Vec<Arc<Delivery>>,
        markers: StoredMarkers,
        due: Option<&Notify>,
        ending: &Ending<'_>,
    ) -> Result<(), BoxError> {
        let mut markers = Markers::new(markers);
        if !markers.is_empty() {
            markers.note_log_end(feed.find_end().await);
        }

        let context = Arc::clone(&self.context);
        let attempts = Attempts {
            context: &context,
            cutter: Mutex::new(self.cutter()),
            is_cancelled: watch::Sender::new(false),
            owner_checked_at: Mutex::default(),
        };
        let turn = Arc::default();
        let slots = [&context.topic.steps, &context.topic.calls];

        let mut scheduler = Scheduler {
            context: &context,
            attempts: &attempts,
            alone_count: if feed.follows_lost_owners() { context.worker.limits.records } else { 0 },
            feed,
            ending: ending.clone().boxed().shared(),
            window: Window::new(self.committed, markers.finished()),
            markers,
            shares: slots.map(|slots| slots.as_ref().map(|slots| slots.share(&turn))),
            running: FuturesUnordered::new(),
            committed: self.committed,
            owner: Some(self),
            intake: Intake::Open,
            is_decoding: false,
            has_due: false,
            attempt_count: 0,
            ending_since: None,
            failure: None,
            is_write_due: false,
            batch_since: None,
            is_metadata_full: false,
            oldest_failure: None,
            busy: None,
        };
        if !stored.is_empty() {
            scheduler.decode(stored, None);
        }
        scheduler.run(&turn, due).await
    }
}

impl<'a, 'w, X: Transaction> Scheduler<'a, 'w, X> {
    async fn run(&mut self, turn: &Notify, due: Option<&Notify>) -> Result<(), BoxError> {
        let mut timer = Box::pin(sleep_until(Instant::now()));
        let mut tick_at = Instant::now();
        let mut ending = self.ending.clone();

        loop {
            let now = Instant::now();
            if tick_at <= now {
                self.tick(now);
                tick_at = now + if self.is_idle() { IDLE_TICK } else { TICK };
            }
            self.start_what_may(now);
            if let Some(result) = self.result() {
                return result;
            }

            if !self.is_idle() {
                tick_at = tick_at.min(now + TICK);
            }
            let wake_at = self.window.next_wake(now).map_or(tick_at, |at| at.min(tick_at));
            if timer.deadline() != wake_at || timer.is_elapsed() {
                timer.as_mut().reset(wake_at);
            }

            let room = self.room();
            let refill = OptionFuture::from(room.map(|limits| self.feed.refill(limits)));
            tokio::select! {
                biased;
                () = &mut ending, if self.ending_since.is_none() => self.ending_since = Some(Instant::now()),
                Some(event) = self.running.next() => self.apply(event),
                Some(records) = refill => self.receive(records),
                Some(()) = OptionFuture::from(due.map(Notify::notified)), if !self.has_due => self.has_due = true,
                () = turn.notified() => {}
                () = &mut timer => {}
            }
        }
    }

    fn is_parallel(&self) -> bool {
        self.context.topic.calls.is_some()
    }

    fn is_idle(&self) -> bool {
        self.busy.is_none() && self.running.is_empty() && !self.is_behind()
    }

    fn tick(&mut self, now: Instant) {
        if matches!(self.intake, Intake::Open) && !self.is_decoding {
            let position = self.feed.position();
            self.window.pass(position);
            if self.markers.is_cut(position) {
                self.intake = Intake::Truncated(position);
            }
        }

        self.is_write_due = true;
        self.report(now);
    }

    fn start_what_may(&mut self, now: Instant) {
        if let Some(since) = self.ending_since {
            self.wind_down(now - since);
        }
        self.window.wake(now);

        // The write comes first, so that a record which runs alone waits for it.
        self.start_write(now);
        self.start_due();
        self.start_attempts(Stage::Call, now);
        self.start_attempts(Stage::Step, now);

        let has_records = self.window.size().0 > 0;
        self.busy = has_records
            .then(|| self.busy.take().unwrap_or_else(|| self.context.worker.busy.enter()));
    }

    /// Limits what starts, once the partition has been ending for `elapsed`.
    fn wind_down(&mut self, elapsed: Duration) {
        // The next owner would repeat the finished steps behind an unfinished one, but no call that has its marker.
        let drain_time =
            if self.is_parallel() { CALL_DRAIN_TIME } else { self.context.worker.step_drain_time };
        if elapsed >= drain_time || self.failure.is_some() {
            self.window.close();
        }
        self.window.drain();

        // A step or a call without a transaction finishes in any case, so that it does not overlap its own repetition.
        if self.failure.is_some() && elapsed >= FAILED_DRAIN_TIME && X::Home::ABILITIES.rolls_back {
            self.attempts.is_cancelled.send_replace(true);
        }
    }

    fn start_attempts(&mut self, stage: Stage, now: Instant) {
        let attempts = self.attempts;
        let Some(share) = &self.shares[stage as usize] else { return };

        loop {
            let is_busy = self.attempt_count > 0 || self.owner.is_none();
            let next = self.window.next(stage, now).filter(|_| !is_busy || self.alone_count == 0);
            let Some(id) = next else { return share.withdraw() };
            let Some(slot) = share.take() else { return };

            let item = self.window.start(id, now).clone();
            let attempt = match stage {
                Stage::Call => attempts.call(item, self.marker(id)).boxed(),
                Stage::Step | Stage::Commit => attempts.step(item).boxed(),
            };
            self.running.push(Box::pin(async move {
                let outcome = attempt.await;
                drop(slot);
                Event::Attempt(id, outcome)
            }));

            self.attempt_count += 1;
            self.alone_count = self.alone_count.saturating_sub(1);
        }
    }

    fn marker(&self, id: Id) -> Marker {
        let arrival = self.window.get(id);
        Marker {
            offset: arrival.offset,
            is_stored: arrival.is_stored,
            leader_epoch: self.context.grant.leader_epoch(arrival.item.record().next()),
            sequence: self.markers.sequence,
            previous: self.markers.previous(arrival.key),
        }
    }

    fn apply(&mut self, event: Event<'a, 'w, X>) {
        match event {
            Event::Decoded(decoded) => self.admit(decoded),
            Event::Attempt(id, outcome) => self.end_attempt(id, outcome),
            Event::Written(owner, written) => self.end_write(owner, written),
        }
    }

    fn end_attempt(&mut self, id: Id, outcome: Outcome) {
        self.attempt_count -= 1;
        self.is_write_due |= self.alone_count > 0;

        match outcome {
            Outcome::Stepped(item) => {
                let stage = if self.is_parallel() { Stage::Call } else { Stage::Commit };
                self.window.advance(id, item, stage);

                // With parallel keys, the steps may work while all calls fail.
                if stage == Stage::Commit {
                    self.window.note_success();
                }
            }
            Outcome::Finished => {
                let finished = self.window.finish(id);
                self.window.note_success();
                if !finished.is_stored {
                    self.markers.note_call(finished.offset, finished.key);
                }
            }
            Outcome::Cancelled => {}
            Outcome::Failed(culprit, error) => self.hold(id, culprit, error),
            Outcome::Fatal(error) => self.fail(error),
        }
    }

    /// Holds the key of a record that has failed or paused.
    fn hold(&mut self, id: Id, culprit: Culprit, error: BoxError) {
        let Context { worker, grant, .. } = self.context;
        let record = self.window.get(id).item.record();
        let offset = record.offset;
        let text = describe(&*error);
        let now = Instant::now();

        // A witness has one attempt at the record on trial, and returns the partition after it.
        if record.is_trial() || !self.feed.retries() {
            return self.fail(error);
        }

        if let Some(pause) = HandlerError::pause_of(&*error) {
            let reason = worker.monitor.reported(&text).unwrap_or_default().to_owned();
            return self.window.pause(id, now + pause.min(PAUSE_MAX), reason);
        }

        tenure_sdk::warn_or_count!(
            grant.group.as_str(), "a record failed, and its key waits for the retry", text,
            topic = %grant.topic, partition = %grant.partition.index, %offset
        );
        let failure_count = self.window.fail(id, text, now);

        if offset == self.window.offset() {
            let earlier_count = self.oldest_failure.map_or(0, |(.., count)| count);
            self.oldest_failure =
                Some((offset, culprit, earlier_count + u32::from(culprit != Culprit::Sink)));
        }
        if culprit == Culprit::Sink
            && failure_count >= SINK_FAILURES_MAX
            && X::Home::ABILITIES.rolls_back
        {
            self.fail(error);
        }
    }

    /// Ends the run with its first error.
    fn fail(&mut self, error: BoxError) {
        self.failure.get_or_insert(error);
        self.ending_since.get_or_insert_with(Instant::now);
    }

    /// The result of the run, once it is over.
    fn result(&mut self) -> Option<Result<(), BoxError>> {
        let is_waiting = self.window.has_ready() || self.is_behind() && self.failure.is_none();
        if !self.running.is_empty() || is_waiting {
            return None;
        }

        let has_passed_markers = !self.context.topic.is_scheduled()
            && self.markers.is_empty()
            && self.window.size().0 == 0;
        let result = match (self.failure.take(), &mut self.intake) {
            (Some(error), _) => Err(error),
            (None, Intake::Closed(result)) => std::mem::replace(result, Ok(())),
            (None, _) if self.ending_since.is_some() => Ok(()),
            (None, Intake::Open) if has_passed_markers => {
                self.feed.report(None, None, 0);
                return Some(Ok(()));
            }
            (None, Intake::Truncated(at)) if self.window.unfinished_count() == 0 => {
                let at = *at;
                return self.judge_truncation(at);
            }
            (None, Intake::Open | Intake::Truncated(_)) => return None,
        };

        self.report(Instant::now());
        Some(result)
    }

    /// Everything before `at` is committed, and the finished records beyond it are no longer in the log.
    fn judge_truncation(&mut self, at: NextOffset) -> Option<Result<(), BoxError>> {
        // The consumer stops the partition.
        if !self.feed.accepts_truncation(at) {
            return Some(Ok(()));
        }

        let reason = format!("the log was truncated: continuing at offset {at}");
        self.intake = Intake::Closed(Err(HandlerError::pause_for(Duration::ZERO, reason).into()));
        self.window.forget_finished();
        self.start_write(Instant::now());
        None
    }
}
