//! Commits a batch with its dead letters and deferred records.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::future::pending;
use std::sync::Arc;
use std::time::Duration;

use futures::{FutureExt, stream};
use tenure_sdk::HandlerError;
use tenure_sdk::model::NextOffset;
use tenure_sdk::sink::poll::Offer;
use tenure_sdk::sink::{BoxError, Recorder, Role, SinkError};
use tokio::time::sleep;

use super::batch::{Cut, Cutter, Need, joinable};
use super::failure::{Failure, is_rejected, stop};
use super::{Context, Ending, Owner, letters, watchdog};
use crate::home::{Home, Transaction, Work};
use crate::route::Item;
use crate::turns::{Turn, TurnKind};

/// How long the finished `before` steps of an ending partition wait for a turn.
const ENDING_WAIT_MAX: Duration = Duration::from_secs(3);

impl<X: Transaction> Owner<'_, X> {
    /// Writes `items` in as few transactions as their handlers allow.
    ///
    /// `batch_end` is the offset after the last item, if markers or a gap may follow it. An ending partition may leave some items.
    pub(super) async fn commit(
        &mut self,
        items: &mut [Item],
        batch_end: Option<NextOffset>,
        turn: Option<Turn>,
        ending: &Ending<'_>,
    ) -> Result<(), BoxError> {
        // The `before` step of a handler without conditions may have skipped a new type.
        let stepped_count = if self.topic.steps.is_some() { items.len() } else { 0 };
        let mut stepped = items[..stepped_count].iter_mut().enumerate();
        let awaited =
            stepped.find_map(|(at, item)| Some((at, self.new_types.lock().protect(item).err()?)));

        let end = awaited.as_ref().map_or(items.len(), |(at, _)| *at);
        let batch_end = batch_end.filter(|_| awaited.is_none());
        self.commit_all(&mut items[..end], batch_end, turn, ending).await?;
        awaited.map_or(Ok(()), |(_, awaited)| Err(awaited.into()))
    }

    async fn commit_all(
        &mut self,
        mut items: &mut [Item],
        batch_end: Option<NextOffset>,
        mut held: Option<Turn>,
        ending: &Ending<'_>,
    ) -> Result<(), BoxError> {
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
            let Some(mut turn) = turn else { return Ok(()) };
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
            let recorder = Recorder::new(self.grant, Role::Also);
            match written
                .map_err(|error| self.failure_of(error, &items[..count], &calls, &recorder))
            {
                Ok(()) => {}
                Err(Failure::Settled(fate)) => {
                    let is_alone =
                        items[1..count].iter().all(|item| self.need(item) == Need::Offset);
                    if cutter.rejected(if is_alone { 1 } else { count }) {
                        items[0].settle(fate);
                        self.new_types.lock().protect(&mut items[0])?;
                    }
                }
                Err(Failure::InHandler(error)) => {
                    // A call for each record would flood a store that has just failed. The consumer's ramp finds a bad one.
                    let first = &items[0];
                    let next = if run.has_several_calls() { first.record().next() } else { next };
                    let takes_batches = self.topic.route.options().takes_batches;
                    let end = if takes_batches { first.record().next() } else { next };
                    let is_named = cutter.met_outage(count, end) || first.record().is_trial();
                    self.keep(cutter);
                    let named = |error| HandlerError::failed_at(first.record(), error).into();
                    return Err(if is_named { named(error) } else { error });
                }
                Err(Failure::Shared) => cutter.failed_together(count),
                Err(Failure::Gone) => break,
                Err(Failure::Record(error) | Failure::Sink(error) | Failure::Fatal(error)) => {
                    return Err(error);
                }
            }

            // The next owner would repeat a `before` step that has finished.
            let may_stop = self.topic.steps.is_none();
            if items.is_empty() || (ending.clone().now_or_never().is_some() && may_stop) {
                break;
            }
            self.grant.lease.check().map_err(SinkError::from)?;
        }
        Ok(())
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

        let has_steps = self.topic.steps.is_some();
        let joins =
            has_steps && kind == TurnKind::Shared && !self.is_alone && cutter.is_unrestricted();
        let context = &*self.context;
        let turn = async {
            if !joins {
                return context.wait_for_turn(kind).await;
            }

            let size_bytes = items.iter().map(|item| item.record().size_bytes()).sum();
            let offer = Offer { record_count: items.len(), size_bytes, ..Offer::default() };
            context.gather(true, offer, stream::empty()).await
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

    /// Moves the offset over transaction markers and aborted records, which retention would otherwise overtake.
    pub(super) async fn commit_gap(&mut self, next: NextOffset) -> Result<(), BoxError> {
        let mut cutter = self.cutter();
        self.context.worker.write_stored(self.context.grant, self.writer, Vec::new(), next).await?;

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
        let context = Arc::clone(&self.context);
        let Context { worker, grant, .. } = *context;
        let calls = Arc::clone(&work.calls);
        let run = Arc::clone(&work.run);
        let could_share =
            work.entries.first().is_some_and(|entry| work.route.sharing(entry).is_undecided());

        let stops_at_ending = self.topic.steps.is_none();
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

    pub(super) fn cutter(&self) -> Cutter {
        let earlier = self.worker.cutters.lock().get(&self.grant.partition).copied();
        Cutter::at(self.committed, earlier).retesting(self.loans.terms.is_retest)
    }

    pub(super) fn keep(&self, cutter: Cutter) {
        self.worker.cutters.lock().insert(self.grant.partition, cutter);
    }
}
