//! Commits a batch with its dead letters and deferred records.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::pending;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, stream};
use tenure_sdk::HandlerError;
use tenure_sdk::model::NextOffset;
use tenure_sdk::repeats;
use tenure_sdk::sink::poll::{Offer, SharedFailure};
use tenure_sdk::sink::{BoxError, ErrorClass, Recorder, Role, SinkError};
use tokio::time::sleep;

use super::blame::{Blame, Facts, Progress, blame};
use super::{Owner, Worker, letters, watchdog};
use crate::calls::Calls;
use crate::home::{Home, Transaction, Work};
use crate::route::Item;
use crate::route::rejection::{Fate, Verdict, describe};
use crate::turns::{Turn, TurnKind};
use crate::unfenced::{self, Consequence, consequence};
use crate::worker::batch::{Cut, Cutter, Need, joinable};
use crate::worker::before::Ending;

/// How long the finished `before` steps of an ending partition wait for a turn.
const ENDING_WAIT_MAX: Duration = Duration::from_secs(3);

/// Why a transaction did not commit.
enum Failure {
    /// One of the records is not to be handled. This is the fate of the first, if it is the only one.
    Settled(Fate),
    /// A stored record has been discarded since it was read.
    Gone,
    /// An outage after the fence was locked, which one of the records may have caused.
    InHandler(BoxError),
    /// It was shared with other partitions, or with other messages of a handler that gets its own from now on.
    Shared,
    Other(BoxError),
}

impl<X: Transaction> Owner<'_, X> {
    /// Writes `items` in as few transactions as their handlers allow.
    ///
    /// `batch_end` is the offset after the last item, if markers or a gap may follow it. After `Break`, no later record may commit.
    pub(super) async fn commit(
        &mut self,
        items: &mut [Item],
        batch_end: Option<NextOffset>,
        turn: Option<Turn>,
        ending: &Ending<'_>,
    ) -> Result<ControlFlow<()>, BoxError> {
        // The `before` step of a handler without conditions may have skipped a new type.
        let stepped_count = if self.topic.permits.is_some() { items.len() } else { 0 };
        let mut stepped = items[..stepped_count].iter_mut().enumerate();
        let awaited =
            stepped.find_map(|(at, item)| Some((at, self.new_types.protect(item).err()?)));

        let end = awaited.as_ref().map_or(items.len(), |(at, _)| *at);
        let batch_end = batch_end.filter(|_| awaited.is_none());
        let flow = self.commit_all(&mut items[..end], batch_end, turn, ending).await?;
        awaited.map_or(Ok(flow), |(_, awaited)| Err(awaited.into()))
    }

    async fn commit_all(
        &mut self,
        mut items: &mut [Item],
        batch_end: Option<NextOffset>,
        mut held: Option<Turn>,
        ending: &Ending<'_>,
    ) -> Result<ControlFlow<()>, BoxError> {
        let mut cutter = self.cutter();
        let mut sent_letters = BTreeSet::new();

        while let Some(first) = items.first() {
            if let Some(fate) = first.fate().filter(|_| first.record().is_trial()) {
                self.loans.permit(first.record(), fate)?;
            }

            let count_max = match self.need(first) {
                Need::Run => self.run_max,
                _ if self.topic.shares() => self.topic.shared_records_max(),
                Need::Own | Need::Shared | Need::Offset => usize::MAX,
            };
            let needs = items.iter().take(count_max).map(|item| self.need(item));
            let candidates = &items[..joinable(needs)];
            let streak_max = self.worker.dead_letters_in_a_row;
            let (count, streak) = match cutter.cut(candidates.iter().map(is_rejected), streak_max) {
                Cut::Write { count, streak } => (count, streak),
                Cut::Stop { streak } => {
                    return Err(stop(first, Some(streak), self.worker).into());
                }
                Cut::Doubt => {
                    cutter.doubted();
                    self.keep(cutter);
                    return Err(stop(first, None, self.worker).into());
                }
            };
            let count = self.prepare_deferrals(&items[..count]).await?;
            let next = self.offset_after(items, count, batch_end);

            let turn = self.turn_for(&items[..count], held.take(), &cutter, ending).await;
            let Some(mut turn) = turn else { return Ok(ControlFlow::Break(())) };
            let mut work = self.work(&items[..count], &mut turn);
            if cutter.is_unrestricted() {
                work.following = self.following(first, &items[count..], batch_end);
            }

            let run = Arc::clone(&work.run);
            let calls = Arc::clone(&work.calls);
            let written = self.write(&items[..count], work, next, &mut sent_letters, ending).await;

            self.topic.note_speed(&calls);

            // A run may end at any record, and those before that one are done.
            let unfinished = if written.is_ok() { run.first_uncalled() } else { run.current() };
            let is_done =
                |item: &Item| unfinished.map_or(written.is_ok(), |at| item.record().offset < at);
            let (done, rest) = items.split_at_mut(items[..count].partition_point(is_done));
            items = rest;
            if !done.is_empty() {
                self.committed = unfinished.unwrap_or(next);
                cutter.committed(self.committed, streak);
                if done.iter().any(|item| item.fate().is_none()) {
                    cutter.trust();
                }
                self.keep(cutter);
                self.after_commit(done, &turn).await;
            }

            // Each run passes its records to the handler's thread again, so it takes few more than the last one has handled.
            if run.has_several_calls() {
                let longer = done.len().saturating_mul(2).max(1);
                self.run_max = if unfinished.is_some() { longer } else { longer.max(self.run_max) };
            }
            held = Some(turn).filter(Turn::continues);

            let count = if run.has_several_calls() { 1 } else { count };
            match written.map_err(|error| self.failure_of(error, &items[..count], &calls)) {
                Ok(()) => {}
                Err(Failure::Settled(fate)) => {
                    let is_alone =
                        items[1..count].iter().all(|item| self.need(item) == Need::Offset);
                    if cutter.rejected(if is_alone { 1 } else { count }) {
                        items[0].settle(fate);
                        self.new_types.protect(&mut items[0])?;
                    }
                }
                Err(Failure::InHandler(error)) => {
                    // A call for each record would flood a store that has just failed. The consumer's ramp finds a bad one.
                    let first = &items[0];
                    let next = if run.has_several_calls() { first.record().next() } else { next };
                    let takes_batches = self.topic.route.takes_batches();
                    let end = if takes_batches { first.record().next() } else { next };
                    let is_named = cutter.met_outage(count, end) || first.record().is_trial();
                    self.keep(cutter);
                    let named = |error| HandlerError::failed_at(first.record(), error).into();
                    return Err(if is_named { named(error) } else { error });
                }
                Err(Failure::Shared) => cutter.failed_together(count),
                Err(Failure::Gone) => break,
                Err(Failure::Other(error)) => return Err(error),
            }

            // The next owner would repeat a `before` step that has finished.
            let may_stop = self.topic.permits.is_none();
            if items.is_empty() || (ending.clone().now_or_never().is_some() && may_stop) {
                break;
            }
            self.grant.lease.check().map_err(SinkError::from)?;
        }
        Ok(ControlFlow::Continue(()))
    }

    /// Returns a turn in which `items` may be written, which is `held` if that fits. `None` if the partition ends first.
    async fn turn_for(
        &mut self,
        items: &[Item],
        held: Option<Turn>,
        cutter: &Cutter,
        ending: &Ending<'_>,
    ) -> Option<Turn> {
        let kind = match items.iter().find(|item| item.fate().is_none()).map(|item| self.need(item))
        {
            None => TurnKind::NoCall,
            Some(Need::Own | Need::Run) => TurnKind::Own,
            Some(Need::Shared | Need::Offset) => TurnKind::Shared,
        };

        // The other partitions must not wait while Kafka refuses a letter.
        let sends_letters = self.worker.letter_topic.is_some()
            && items.iter().any(|item| self.need(item) == Need::Shared);
        let fits = |turn: &Turn| turn.kind == kind || (kind == TurnKind::NoCall && !sends_letters);
        if let Some(turn) = held.filter(fits) {
            return Some(turn);
        }

        let has_steps = self.topic.permits.is_some();
        let joins =
            has_steps && kind == TurnKind::Shared && !self.is_alone && cutter.is_unrestricted();
        let turn = async {
            if !joins {
                return self.wait_for_turn(kind).await;
            }

            let size_bytes = items.iter().map(|item| item.record().size_bytes()).sum();
            let offer = Offer { record_count: items.len(), size_bytes, ..Offer::default() };
            self.gather(true, offer, stream::empty()).await
        };
        let ended = async {
            ending.clone().await;
            // The next owner would repeat a `before` step that has finished.
            if has_steps {
                sleep(ENDING_WAIT_MAX).await;
            }
        };

        tokio::select! {
            biased;
            turn = turn.boxed() => Some(turn),
            () = ended => None,
        }
    }

    /// The offset after the first transaction of `rest`, if that can be in one run with the transaction of `first`.
    fn following(
        &self,
        first: &Item,
        rest: &[Item],
        batch_end: Option<NextOffset>,
    ) -> Option<NextOffset> {
        let deadline_if_own = |item: &Item| match item {
            Item::Accepted(entry) if self.need(item) == Need::Own && !item.is_stored() => {
                Some(self.topic.route.deadline(entry))
            }
            Item::Accepted(_) | Item::Settled { .. } => None,
        };
        if deadline_if_own(first)? != deadline_if_own(rest.first()?)? {
            return None;
        }

        let count = joinable(rest.iter().map(|item| self.need(item)));
        Some(self.offset_after(rest, count, batch_end))
    }

    /// The offset that commits with the first `count` of `items`.
    fn offset_after(
        &self,
        items: &[Item],
        count: usize,
        batch_end: Option<NextOffset>,
    ) -> NextOffset {
        let next = batch_end.filter(|_| count == items.len());
        let next = next.or(items[0].is_stored().then_some(self.committed));
        next.unwrap_or_else(|| items[count - 1].record().next())
    }

    fn need(&self, item: &Item) -> Need {
        match item {
            Item::Accepted(entry) => self.worker.need(&*self.topic.route, entry),
            Item::Settled { fate: Fate::Skipped | Fate::Unselected(_), .. }
                if !item.is_stored() =>
            {
                Need::Offset
            }
            Item::Settled { .. } => Need::Shared,
        }
    }

    /// Makes sure that the deferred ones of `items` can be stored. Returns how many of the items can be written.
    async fn prepare_deferrals(&mut self, items: &[Item]) -> Result<usize, BoxError> {
        let first = items.iter().enumerate().find_map(|(at, item)| match item.fate()? {
            Fate::Deferred(delay, reason) => Some((at, *delay, reason)),
            Fate::Letter(_)
            | Fate::Failed(_)
            | Fate::Skipped
            | Fate::Unselected(_)
            | Fate::NearMiss(_) => None,
        });

        match (first, &self.worker.deferred) {
            (None, _) => {}
            (Some(_), Some(deferred)) => deferred.require(&self.worker.home).await?,
            // Without a database, the partition waits.
            (Some((0, delay, reason)), None) => {
                self.worker.monitor.timing.note_postponed(items[0].record());
                return Err(HandlerError::pause_for(delay, reason.clone()).into());
            }
            (Some((at, ..)), None) => return Ok(at),
        }
        Ok(items.len())
    }

    /// Moves the offset over transaction markers and aborted records, which retention would otherwise overtake.
    pub(super) async fn commit_gap(&mut self, next: NextOffset) -> Result<(), BoxError> {
        let mut cutter = self.cutter();
        self.worker.write_stored(self.grant, self.writer, Vec::new(), next).await?;

        self.committed = next;
        cutter.passed(next);
        self.keep(cutter);
        Ok(())
    }

    /// Applies `work`, which has `items`, and moves the offset.
    async fn write(
        &mut self,
        items: &[Item],
        work: Work<X>,
        next: NextOffset,
        sent_letters: &mut BTreeSet<NextOffset>,
        ending: &Ending<'_>,
    ) -> Result<(), SinkError> {
        let Self { worker, grant, .. } = *self;
        let calls = Arc::clone(&work.calls);
        let run = Arc::clone(&work.run);
        let could_share =
            work.entries.first().is_some_and(|entry| work.route.sharing(entry).is_undecided());

        let stops_at_ending = self.topic.permits.is_none();
        let stop_at_ending = async {
            ending.clone().await;
            if stops_at_ending {
                run.stop();
            }
            pending::<Infallible>().await
        };

        let _step = worker.monitor.write(grant, items, &work);
        let write = async {
            // The letters precede the handler, so that a failed send repeats no effect.
            if let Some(topic) = &worker.letter_topic {
                letters::send(topic, &work.changes, sent_letters).await?;
            }
            watchdog::write(&worker.home, grant, self.writer, work, next).await
        };
        let written = tokio::select! {
            biased;
            written = write.boxed() => written,
            never = stop_at_ending => match never {},
        };

        let recorder = Recorder::new(grant, Role::Also);
        recorder.record(written)?;

        // An error that a handler has caught must not count against a later record.
        recorder.forget_failures();
        if let Some(handled) =
            calls.succeeded().filter(|_| could_share && X::Home::ABILITIES.rolls_back)
        {
            worker.monitor.note_own_commit(&handled);
        }
        Ok(())
    }

    /// Decides what the `error` of a write means for its `items`.
    fn failure_of(&self, mut error: SinkError, items: &[Item], calls: &Calls) -> Failure {
        let recorder = Recorder::new(self.grant, Role::Also);
        self.worker.monitor.note_absorbed(items, false);

        let was_shared = SharedFailure::is_cause_of(&error) || calls.has_ended_sharing();
        if was_shared {
            recorder.forget_failures();
            if !calls.is_unfenced() {
                return Failure::Shared;
            }
            error = SinkError::Rejected(unfenced::PROBLEM.into());
        }

        if calls.succeeded().is_some() && may_have_committed(&error) {
            let records = items.iter().map(Item::record);
            let dropped = records.map(|record| record.take_callbacks().abandon(record));
            self.worker.monitor.lost_callbacks(dropped.sum());
        }

        let failure = self.failure(error, items, calls.count() > 0, &recorder);
        if calls.is_unfenced() { self.after_unfenced(&items[0], failure) } else { failure }
    }

    /// Keeps the rows of `item` from multiplying. From its second such attempt on, it is alone in its transaction.
    fn after_unfenced(&self, item: &Item, failure: Failure) -> Failure {
        let record = item.record();
        let count = self.worker.unfenced.count(record).unwrap_or(0);
        let is_final = matches!(failure, Failure::Settled(Fate::Letter(_) | Fate::Skipped));
        let can_become_letter = item.is_stored() && self.worker.keeps_letters();

        let reason =
            format!("in {count} attempts at offset {}, {}", record.offset, unfenced::PROBLEM);
        match consequence(count, is_final, can_become_letter) {
            Consequence::None => failure,
            Consequence::Letter => Failure::Settled(Fate::Letter(reason)),
            Consequence::Park => {
                // A recorded outage would replace the reason.
                Recorder::new(self.grant, Role::Also).forget_failures();
                Failure::Other(HandlerError::pause_for(Duration::MAX, reason).into())
            }
        }
    }

    fn failure(
        &self,
        error: SinkError,
        items: &[Item],
        has_locked: bool,
        recorder: &Recorder,
    ) -> Failure {
        if error.class() == ErrorClass::Fenced {
            let topic = &self.grant.topic;
            let partition = self.grant.partition.index;
            tracing::warn!(%topic, %partition, %error, "late write refused");
        }

        // The recorder keeps the class. It also knows of an outage that the handler has turned into text.
        let cause = match error {
            SinkError::Rejected(cause) | SinkError::Transient { source: cause, .. } => cause,
            SinkError::Misconfigured(_) => error.into(),
            SinkError::Fenced { .. }
            | SinkError::LeaseEnded(_)
            | SinkError::OffsetConflict { .. }
            | SinkError::Unknown(_)
            | SinkError::FenceRegressed { .. } => return Failure::Other(error.into()),
        };
        let verdict = if recorder.has_sink_failure() {
            Verdict::Outage
        } else {
            Verdict::of(&cause, &self.worker.home)
        };

        let last_handled = items.iter().rfind(|item| item.fate().is_none());
        let progress = match (last_handled.is_some(), has_locked) {
            (false, _) => Progress::NoHandler,
            (true, false) => Progress::BeforeFence,
            (true, true) => Progress::AfterFence,
        };
        let is_outage = matches!(verdict, Verdict::Outage);

        match blame(Facts { is_outage, progress, is_stored: items[0].is_stored() }) {
            Blame::Record => match Fate::after(verdict, &cause, items[0].record()) {
                Some(fate) => Failure::Settled(fate),
                // A handler fails once at the start of a batch. The rest of the batch must not run its steps singly.
                None => {
                    let last = last_handled.unwrap_or(&items[0]).record();
                    Failure::Other(HandlerError::failed_up_to(last, cause))
                }
            },
            Blame::Suspects => Failure::InHandler(cause),
            Blame::Operator => {
                tracing::info!(
                    error = describe(&*cause),
                    "deferred records changed during their retry"
                );
                Failure::Gone
            }
            Blame::Environment => Failure::Other(cause),
        }
    }

    pub(super) fn cutter(&self) -> Cutter {
        let earlier = self.worker.cutters.lock().get(&self.grant.partition).copied();
        Cutter::at(self.committed, earlier).retesting(self.loans.terms.is_retest)
    }

    fn keep(&self, cutter: Cutter) {
        self.worker.cutters.lock().insert(self.grant.partition, cutter);
    }
}

/// Whether a commit that was sent may have been applied. A successor's epoch also refuses the lookup of its outcome.
const fn may_have_committed(error: &SinkError) -> bool {
    match error {
        SinkError::Unknown(_)
        | SinkError::Fenced { .. }
        | SinkError::OffsetConflict { .. }
        | SinkError::FenceRegressed { .. } => true,
        SinkError::LeaseEnded(_)
        | SinkError::Transient { .. }
        | SinkError::Rejected(_)
        | SinkError::Misconfigured(_) => false,
    }
}

/// `None` for a record that does not concern the streak of dead letters.
fn is_rejected(item: &Item) -> Option<bool> {
    match item.fate() {
        _ if item.is_stored() => None,
        None => Some(false),
        Some(Fate::Letter(_)) => Some(true),
        Some(
            Fate::Deferred(..)
            | Fate::Failed(_)
            | Fate::Skipped
            | Fate::Unselected(_)
            | Fate::NearMiss(_),
        ) => None,
    }
}

/// `streak` is `None` for a rejection during a retest.
fn stop<X: Transaction>(item: &Item, streak: Option<u32>, worker: &Worker<X>) -> HandlerError {
    let monitor = &worker.monitor;
    let reason = if let Some(Fate::Letter(reason)) = item.fate() { reason } else { "" };
    let reason = monitor.reported(reason).unwrap_or_else(|| {
        if repeats::is_new(monitor.group.as_str(), "record was rejected", reason) {
            tracing::warn!(offset = %item.record().offset, reason, "record was rejected");
        }
        "see the service's log"
    });

    let message = match streak {
        None => format!(
            "rejected by a member that has failed before, so it waits for a second opinion: {reason}"
        ),
        Some(0) if !X::Home::ABILITIES.stores_records => format!(
            "rejected, and the service keeps no dead letters; set TENURE_DEAD_LETTER_TOPIC: {reason}"
        ),
        Some(0) => format!("rejected, and the service keeps no dead letters: {reason}"),
        Some(streak) => format!(
            "stopped after {streak} dead letters in a row; fix the cause or raise TENURE_DEAD_LETTERS_IN_A_ROW: {reason}"
        ),
    };
    HandlerError::failed_at(item.record(), message)
}
