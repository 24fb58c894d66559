//! The steps of one grant: what each of them does with sinks, source, coordinator and handler.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use tenure_model::NextOffset;
use tokio::time::Instant;

use super::errors::{handler_end, panic_text};
use super::hook::AcquireStep;
use super::input::Input as Records;
use super::log_state::MISMATCH;
use super::owned::{AnyHandler, OwnedParts};
use super::policy::{self, Then};
use super::prepare::{Loaded, Preparation, Preparer, Task, load};
use super::scope::Scope;
use super::tools::Tools;
use crate::grant::Grant;
use crate::journal::Journal;
use crate::opinion::Objection;
use crate::partition::{Blame, DeadLetter, HandlerEnd, Input, LostCause, Run, Step, StepError};
use crate::sink::Verified;
use crate::source::Record;

/// Longest single verify; a node that does not answer is left for another in time.
const VERIFY_CALL_MAX: Duration = Duration::from_secs(5);

/// Pause before a partition is reopened whose offset the source has refused.
const MISMATCH_PAUSE: Duration = Duration::from_millis(100);

impl Scope {
    pub(super) async fn take_step(
        self: &Arc<Self>,
        step: Step,
        handler: AnyHandler,
        tools: &mut Tools,
    ) -> Result<Input, StepError> {
        let (parts, grant) = (&self.running.parts, &self.grant);
        self.call_hook(&step, tools).await;
        match step {
            Step::Register { sink } => {
                let registered = match parts.also.get(sink) {
                    Some(sink) => sink.register_only(grant).await.map(drop),
                    None => {
                        (tools.writer, tools.verified, tools.reset) = (None, None, None);
                        let journal = Arc::new(self.journal().successor());
                        *self.journal.lock() = journal;
                        let registered = parts.home.register_any(&self.run_grant()).await;
                        registered.map(|writer| tools.writer = Some(writer))
                    }
                };
                registered?;
                Ok(Input::Registered)
            }
            Step::Verify => {
                let (verified, reset, terms) =
                    self.running.coordinator.verify(grant, VERIFY_CALL_MAX).await?;
                *self.terms.lock() = Arc::new(terms);
                if verified.fence_holds() {
                    return Ok(Input::FenceHolds);
                }
                (tools.verified, tools.reset) = (Some(verified), reset.clone());
                Ok(Input::Verified { reset })
            }
            Step::ReadOffset => {
                // Only a grant that was acquired before skips `Verify`, so the home has an offset.
                let mut verified = *tools.verified.get_or_insert(Verified::new(None, true));
                if tools.reset.is_some() {
                    // An offset that was lost is what an operator may be putting back.
                    verified = verified.of_any_home();
                }
                let next = tools.writer().read_offset(&verified).await?;
                let next = self.succeed(next, tools).await?;
                tools.offset_read = next;
                self.control.set_position(next.unwrap_or(NextOffset::ZERO));
                self.read_leader_epoch(next, &verified).await?;
                Ok(Input::OffsetRead(next))
            }
            Step::FindStart => Ok(Input::StartFound(self.find_start(tools.verified).await?)),
            Step::SetOffset { to, if_absent: true } => {
                let next = tools.writer().set_first_offset(to).await?;
                self.control.set_position(next);
                Ok(Input::OffsetSet(next))
            }
            Step::SetOffset { to, if_absent: false } => {
                self.reset_offset(to, tools).await?;
                Ok(Input::OffsetSet(to))
            }
            Step::FindReset { to, at } => {
                Ok(Input::StartFound(self.find_reset(to, at, tools).await?))
            }
            // In this order: whoever is told where the offset goes relies on it.
            Step::NoteReset { found } => {
                self.go_back_beside(found.to, tools.reset.as_ref()).await?;
                self.advance_reset(Some(found), false, tools).await
            }
            Step::FinishReset { to } => {
                let is_kept = self.is_skipped_record_kept(to).await?;
                self.advance_reset(None, is_kept, tools).await
            }
            Step::Resolve { .. } => {
                tools.writer().look_up().await?;
                Ok(Input::Resolved)
            }
            Step::Open { from } => {
                self.open(from, tools).await?;
                let (source, partition) = (Arc::downgrade(&parts.source), grant.partition);
                let leader_epochs = move |next| source.upgrade()?.leader_epoch(partition, next);
                self.journal().start(from, Box::new(leader_epochs));
                self.journal().set_fence_check(self.fence_check());
                Ok(Input::Opened)
            }
            Step::Run(run) => {
                let how = self.run_handler(handler, run, std::mem::take(tools)).await;
                Ok(Input::HandlerEnded {
                    how,
                    position: self.control.position(),
                    last: self.journal().last_delivery(),
                })
            }
            Step::Settle => {
                let closed = std::mem::take(tools).closed;
                if let Some(tracker) = self.tracker() {
                    tracker.settle().await?;
                }
                if let Some(closed) = closed {
                    closed.await;
                }
                Ok(Input::Settled)
            }
            Step::DeadLetter(blame) => Ok(Input::DeadLetter(self.hand_over(blame, tools).await?)),
        }
    }

    async fn call_hook(&self, step: &Step, tools: &mut Tools) {
        let step = AcquireStep::of(step).filter(|step| tools.hooked != Some(*step));
        if let (Some(step), Some(hook)) = (step, &self.running.parts.hook) {
            tools.hooked = Some(step);
            hook(step, self.grant.clone()).await;
        }
    }

    async fn run_handler(
        self: &Arc<Self>,
        handler: AnyHandler,
        run: Run,
        mut tools: Tools,
    ) -> HandlerEnd {
        *self.objection.lock() = None;
        let (scope, state) = (Arc::clone(self), tools.state.take());
        let mut owned = self.owned(run, tools);
        // The calls themselves are inside the task, so that their panics are contained too.
        let mut task = Task(tokio::spawn(async move {
            if let Some(preparer) = scope.running.parts.preparations.preparer() {
                let loaded = tokio::select! {
                    biased;
                    _end = scope.control.ended() => return Ok(()),
                    loaded = scope.load(preparer, state, owned.resume) => loaded,
                };
                scope.control.set_loading(false);
                owned.loaded = Some(loaded.map_err(|error| format!("prepare: {error}"))?);
            }
            handler(owned).await
        }));
        let journal = self.journal();
        let result = tokio::select! {
            biased;
            result = &mut task.0 => result,
            end = self.predecessor_returned() => {
                task.0.abort();
                let _aborted = (&mut task.0).await;
                return end;
            }
            () = self.overdue(&journal) => {
                task.0.abort();
                // Whatever it comes to: it did not end in time.
                let _ended = (&mut task.0).await;
                Ok(Ok(()))
            }
        };

        *self.awaited_type.lock() = None;
        let raised = result.as_ref().ok().and_then(|returned| returned.as_ref().err());
        let raised = raised.and_then(|error| error.downcast_ref::<Objection>()).cloned();
        let end = handler_end(result, journal.failure(), &self.running.parts.sinks());
        if let Some(error) = self.source_error.lock().take()
            && !matches!(end, HandlerEnd::Lost { .. })
        {
            return HandlerEnd::Lost { cause: LostCause::Source(error.clone()), error };
        }
        if self.log.lock().mismatch.is_some() && !matches!(end, HandlerEnd::Lost { .. }) {
            let reason = MISMATCH.to_owned();
            return HandlerEnd::Paused { length: MISMATCH_PAUSE, reason };
        }
        self.object(end, raised, &journal)
    }

    /// Turns the end of a run into a release if the terms of a loan require that.
    fn object(&self, end: HandlerEnd, raised: Option<Objection>, journal: &Journal) -> HandlerEnd {
        let after =
            self.terms.lock().objection_after(&end, journal.last_delivery(), self.committed());
        let Some(objection) = raised.or(after) else { return end };
        self.objection.lock().insert(Box::new(objection)).to_end()
    }

    /// Waits until the handler must be aborted.
    async fn overdue(&self, journal: &Journal) {
        let ignores_interruption = async {
            journal.interrupted().await;
            tokio::time::sleep(self.running.parts.partition.lost_grace).await;
        };
        tokio::select! {
            biased;
            () = self.abort.notified() => {}
            () = ignores_interruption => {}
        }
    }

    /// What the handler is to get beside the partition: loaded early, or now.
    async fn load(
        &self,
        preparer: &Preparer,
        early: Option<Task<Result<Loaded, String>>>,
        resume: NextOffset,
    ) -> Result<Loaded, String> {
        if let Some(early) = early {
            match early.loaded().await {
                Ok(loaded) => return Ok(loaded),
                Err(error) => {
                    tracing::warn!(error, "early preparation failed, preparing now");
                }
            }
        }
        let Grant { topic, partition, .. } = self.grant.clone();
        load(preparer, Preparation::late(topic, partition, resume)).await
    }

    fn owned(self: &Arc<Self>, run: Run, tools: Tools) -> OwnedParts {
        let Run { resume, skipped, is_retry: _, ramp } = run;
        let Tools { writer, stream, buffer, verified, reset, .. } = tools;
        self.control.window.lock().state = None;
        self.control.window.lock().fault = None;

        let input = Records {
            scope: Arc::clone(self),
            stream: stream.expect("the source is opened before the handler runs"),
            first_at: (!buffer.is_empty()).then(Instant::now),
            waits: false,
            buffer,
            skipped,
            ramp,
            follows_lost_owners: verified.is_some_and(|verified| verified.follows_lost_owners()),
            follows_reset: reset.is_some(),
            journal: self.journal(),
            tracker: self.tracker(),
            resume,
            done_before: self.running.parts.offsets.done_before(self.grant.partition),
            room: 0,
            uncounted: 0,
        };
        let writer = writer.expect("the home is registered at before the handler runs");
        OwnedParts { grant: self.run_grant(), resume, input, writer, loaded: None }
    }

    /// Hands the failing record to whoever takes dead letters.
    async fn hand_over(&self, blame: Blame, tools: &mut Tools) -> Result<DeadLetter, StepError> {
        let parts = &self.running.parts;
        let within = parts.partition.acquire_deadline;
        let found = tokio::time::timeout(within, self.failing_record(&blame, tools)).await;
        let Ok(Some(record)) = found else { return Ok(DeadLetter::NoRecord) };
        let offset = record.offset;
        let is_first = tools.buffer.front().is_some_and(|first| first.offset == offset);
        let Blame { error, attempts, .. } = blame;
        let letter = policy::DeadLetter { record, error, attempts, grant: self.grant.clone() };
        // The call itself is inside, so that its panic is contained too.
        let put = AssertUnwindSafe(async {
            match (&parts.settings.on_error.then, &parts.letters) {
                (Then::DeadLetter(sink), _) => sink.put(letter).await.map(|()| true),
                (_, Some(_)) if !is_first => Ok(false),
                (_, Some(put)) => put(letter, tools.writer()).await.map(|()| true),
                (_, None) => Err("nothing takes dead letters: this is a bug".into()),
            }
        });
        let error = match put.catch_unwind().await {
            Ok(Ok(true)) => None,
            Ok(Ok(false)) => return Ok(DeadLetter::NotFirst),
            Ok(Err(error)) => match handler_end(Ok(Err(error)), None, &[]) {
                HandlerEnd::Lost { cause, error } => return Err(StepError::Lost { cause, error }),
                HandlerEnd::Failed { error, .. }
                | HandlerEnd::Outage { error, .. }
                | HandlerEnd::Paused { reason: error, .. } => Some(error),
                HandlerEnd::Returned => None,
            },
            Err(panic) => Some(panic_text(&*panic)),
        };
        Ok(DeadLetter::Put { record: offset, error })
    }

    /// Reads on until the record to blame; nothing once it cannot come any more.
    async fn failing_record(&self, blame: &Blame, tools: &mut Tools) -> Option<Record> {
        let (resume, stream) = (self.control.position(), tools.stream.as_mut()?);
        let is_it = |record: &&Record| match blame.record {
            Some(offset) => record.offset == offset,
            None => record.offset < blame.before && !blame.skipped.contains(&record.offset),
        };
        loop {
            if let Some(record) = tools.buffer.iter().find(is_it) {
                return Some(record.clone());
            }
            if tools.buffer.end().unwrap_or(resume) >= blame.before {
                return None;
            }
            tools.buffer.take_in(stream.recv().await?, resume).ok()?;
        }
    }
}
