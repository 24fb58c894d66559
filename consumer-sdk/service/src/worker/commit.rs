//! Commits a batch with its dead letters and deferred records.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tenure_sdk::HandlerError;
use tenure_sdk::model::NextOffset;
use tenure_sdk::repeats;
use tenure_sdk::sink::{BoxError, ErrorClass, Recorder, Role, SinkError};

use super::blame::{Blame, Facts, Progress, blame};
use super::{Owner, Series, Worker, watchdog};
use crate::home::{Home, Transaction, Work};
use crate::route::Item;
use crate::route::rejection::{Fate, Verdict, describe};
use crate::unfenced::{self, Consequence, consequence};
use crate::worker::batch::{Cut, Cutter, Need, joinable};
use crate::worker::before::Ending;

/// Why a transaction did not commit.
enum Failure {
    /// One of the records is not to be handled. This is the fate of the first, if it is the only one.
    Settled(Fate),
    /// A stored record has been discarded since it was read.
    Gone,
    /// An outage after the fence was locked, which one of the records may have caused.
    InHandler(BoxError),
    /// A handler needs a transaction for each message, and gets one from now on.
    Shared,
    /// The partition ended before the transaction got its turn.
    Ended,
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
        ending: &Ending<'_>,
    ) -> Result<ControlFlow<()>, BoxError> {
        // The `before` step of a handler without conditions may have skipped a new type.
        let stepped_count = if self.topic.permits.is_some() { items.len() } else { 0 };
        let mut stepped = items[..stepped_count].iter_mut().enumerate();
        let awaited =
            stepped.find_map(|(at, item)| Some((at, self.new_types.protect(item).err()?)));

        let end = awaited.as_ref().map_or(items.len(), |(at, _)| *at);
        let batch_end = batch_end.filter(|_| awaited.is_none());
        let flow = self.commit_all(&mut items[..end], batch_end, ending).await?;
        awaited.map_or(Ok(flow), |(_, awaited)| Err(awaited.into()))
    }

    async fn commit_all(
        &mut self,
        mut items: &mut [Item],
        batch_end: Option<NextOffset>,
        ending: &Ending<'_>,
    ) -> Result<ControlFlow<()>, BoxError> {
        let mut cutter = self.cutter();
        let mut series = Series::default();

        while let Some(first) = items.first() {
            if let Some(fate) = first.fate().filter(|_| first.record().is_trial()) {
                self.loans.permit(first.record(), fate)?;
            }

            let candidates = &items[..joinable(items.iter().map(|item| self.need(item)))];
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

            let mut work = self.work(&items[..count], self.is_urgent || count < items.len());
            if cutter.is_unrestricted() {
                work.following = self.following(first, &items[count..], batch_end);
            }

            match self.write(&items[..count], work, next, &mut series, ending).await {
                Ok(()) => {
                    cutter.committed(next, streak);
                    if items[..count].iter().any(|item| item.fate().is_none()) {
                        cutter.trust();
                    }
                    self.keep(cutter);
                    self.after_commit(&items[..count]).await;
                    items = &mut items[count..];
                }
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
                    let takes_batches = self.topic.route.takes_batches();
                    let end = if takes_batches { first.record().next() } else { next };
                    let is_named = cutter.met_outage(count, end) || first.record().is_trial();
                    self.keep(cutter);
                    let named = |error| HandlerError::failed_at(first.record(), error).into();
                    return Err(if is_named { named(error) } else { error });
                }
                Err(Failure::Shared) => {}
                Err(Failure::Ended) => return Ok(ControlFlow::Break(())),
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
            Item::Accepted(entry) if self.worker.needs_own(&*self.topic.route, entry) => Need::Own,
            Item::Settled { fate: Fate::Skipped | Fate::Unselected(_), .. }
                if !item.is_stored() =>
            {
                Need::Offset
            }
            Item::Accepted(_) | Item::Settled { .. } => Need::Shared,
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
        let work = self.work(&[], self.is_urgent);
        self.worker.write(self.grant, self.writer, work, next, &mut Series::default()).await?;

        self.committed = next;
        cutter.passed(next);
        self.keep(cutter);
        Ok(())
    }

    async fn write(
        &mut self,
        items: &[Item],
        work: Work<X>,
        next: NextOffset,
        series: &mut Series,
        ending: &Ending<'_>,
    ) -> Result<(), Failure> {
        let calls = Arc::clone(&work.calls);
        let could_share =
            work.entries.first().is_some_and(|entry| work.route.sharing(entry).is_undecided());

        let runs = Arc::clone(&series.runs);
        let left_waiting = async {
            ending.clone().await;
            runs.close();
            watchdog::left_waiting(&calls).await;
        };

        let _step = self.worker.monitor.write(self.grant, items, &calls);
        let written = tokio::select! {
            biased;
            written = self.worker.write(self.grant, self.writer, work, next, series).boxed() => written,
            () = left_waiting => return Err(Failure::Ended),
        };

        self.worker.monitor.note_absorbed(items, written.is_ok());
        let recorder = Recorder::new(self.grant, Role::Also);
        let Err(error) = recorder.record(written) else {
            // An error that a handler has caught must not count against a later record.
            recorder.forget_failures();
            if let Some(handled) =
                calls.succeeded().filter(|_| could_share && X::Home::ABILITIES.rolls_back)
            {
                self.worker.monitor.note_own_commit(&handled);
            }
            self.committed = next;
            return Ok(());
        };

        if calls.has_ended_sharing() && !calls.is_unfenced() {
            recorder.forget_failures();
            return Err(Failure::Shared);
        }

        if calls.succeeded().is_some() && may_have_committed(&error) {
            let records = items.iter().map(Item::record);
            let dropped = records.map(|record| record.take_callbacks().abandon(record));
            self.worker.monitor.lost_callbacks(dropped.sum());
        }

        let failure = self.failure(error, items, calls.count() > 0, &recorder);
        Err(if calls.is_unfenced() { self.after_unfenced(&items[0], failure) } else { failure })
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

    fn cutter(&self) -> Cutter {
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
