//! The machine of one grant.

use std::sync::Arc;
use std::time::Duration;

use tenure_model::{NextOffset, OffsetMove, Tick};

use super::end::{End, Failure, LostCause};
use super::failures::{Decision, Failures, RetryPolicy};
use super::fault::{Fault, FaultKind};
use super::ramp::Ramp;
use super::stall::Stall;
use super::step::{
    Continuity, DeadLetter, Delivery, HandlerEnd, Input, Now, Output, PendingReset, Phase, Step,
    StepError,
};
use crate::backoff::{Backoff, Pauses};

/// Pauses between two attempts of a step.
const ATTEMPTS: Backoff = Backoff { first: Duration::from_millis(50), max: Duration::from_secs(2) };

/// How soon a frozen partition is tried again.
const FROZEN: Backoff = Backoff { first: Duration::from_secs(1), max: Duration::from_secs(5) };

/// Pause after [`StepError::Waiting`].
const WAITING: Duration = Duration::from_secs(1);

/// Pause after a failure that would release the partition if a coordinator were reachable.
const CUT_OFF_RETRY: Duration = Duration::from_secs(5);

/// How long an aborted handler is waited for; then it is stuck in code without an `.await`.
const ABORT_GRACE: Duration = Duration::from_millis(200);

/// How a consumer treats its partitions.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Names of the sinks to register at, in order; the home of the offset is the last one.
    pub sinks: Vec<String>,
    /// How long an acquire may take before the partition is given back.
    pub acquire_deadline: Duration,
    /// How long a handler may go on after its partition was lost, before it is aborted.
    pub lost_grace: Duration,
    /// What is done about a handler that fails.
    pub on_error: RetryPolicy,
}

/// One grant, from its first registration to its release.
#[derive(Debug)]
pub struct Machine {
    settings: Arc<Settings>,
    state: State,
    /// How the grant ends; nothing while it goes on.
    end: Option<End>,
    phase: Phase,
    /// What is wrong, as it was last reported.
    error: Option<String>,
    /// When the acquire under way is given up.
    acquire_ends_at: Tick,
    attempts: Pauses,
    frozen: Pauses,
    /// Where the home of the offset is, as it was last read.
    resume: NextOffset,
    /// What is still to be done with the offset before the partition is read.
    reset: Option<PendingReset>,
    is_acquired: bool,
    /// As of the input that is being handled; `Off` until the grant is acquired.
    continuity: Continuity,
    /// Length and reason of a pause before the next run.
    pause: Option<(Duration, String)>,
    failures: Failures,
    stall: Stall,
    /// Why the acquire under way, or the source, has failed.
    step_fault: Option<Fault>,
    /// For the next run.
    ramp: Ramp,
    keeps_failing_records: bool,
    /// Until the driver has logged it.
    retry: Option<Retry>,
}

/// A failure after which the grant continues. The driver logs it, because other partitions may have the same.
#[derive(Debug)]
pub(crate) struct Retry {
    pub(crate) message: &'static str,
    pub(crate) error: String,
    pub(crate) pause: Duration,
    /// The home's offset, as it was last read.
    pub(crate) resume: NextOffset,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum State {
    /// Nothing has begun.
    New,
    /// A step is under way.
    Doing(Step),
    /// No step is under way until then; nothing: until the grant ends.
    Waiting { until: Option<Tick>, next: Next },
    /// The handler finishes what is in hand.
    Draining { until: Tick },
    /// The handler was aborted.
    Aborting { until: Tick },
    /// It is over.
    Released,
}

/// What follows a pause.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Next {
    /// The step that has just failed.
    Retry(Step),
    /// Another one.
    Begin(Step),
}

/// First step of every acquire.
const FIRST: Step = Step::Register { sink: 0 };

impl Machine {
    /// A grant that nothing was done for yet; the first [`Input::Tick`] begins. The same seed gives the same pauses.
    #[must_use]
    pub fn new(settings: Arc<Settings>, seed: u64) -> Self {
        Self {
            failures: Failures::new(settings.on_error, seed.rotate_left(32)),
            settings,
            state: State::New,
            end: None,
            phase: Phase::Registering,
            error: None,
            acquire_ends_at: Tick(0),
            attempts: ATTEMPTS.seeded(seed),
            frozen: FROZEN.seeded(seed.rotate_left(16)),
            resume: NextOffset::ZERO,
            reset: None,
            is_acquired: false,
            continuity: Continuity::Off,
            pause: None,
            stall: Stall::new(seed.rotate_left(48)),
            step_fault: None,
            ramp: Ramp::NONE,
            keeps_failing_records: false,
            retry: None,
        }
    }

    /// Sets whether the coordinator tries a failing record on another member, so that a release would only disturb that.
    pub const fn keep_failing_records(&mut self, keeps: bool) {
        self.keeps_failing_records = keeps;
    }

    /// Handles one input.
    pub fn handle(&mut self, input: Input, now: Now) -> Vec<Output> {
        let Now { at: now, lease_is_live, continuity } = now;
        self.continuity = if self.is_acquired { continuity } else { Continuity::Off };
        let mut out = Vec::new();
        if !lease_is_live {
            // Before the input: an answer that comes after the end of the lease begins nothing.
            self.end(End::Lost { cause: LostCause::LeaseEnded }, now, &mut out);
        }
        match (self.state.clone(), input) {
            (_, Input::End(end)) => self.end(end, now, &mut out),
            (State::Doing(Step::Run(_)), Input::HandlerEnded { how, position, last }) => {
                self.handler_ended(how, position, last, now, &mut out);
            }
            (State::Doing(Step::Run(_)), Input::Progress { committed, idle_at }) => {
                self.stall.progress(committed, idle_at, now);
            }
            (State::Draining { .. }, Input::HandlerEnded { how, .. }) => {
                self.drained(how, &mut out);
            }
            (State::Aborting { .. }, Input::HandlerEnded { .. }) => self.aborted(&mut out),
            (State::Doing(step), Input::Failed(error)) => self.failed(step, error, now, &mut out),
            (State::Doing(step), answer) => self.answered(&step, answer, now, &mut out),
            // The time alone, or an answer to a step that was given up.
            _ => {}
        }
        self.wake(now, &mut out);
        out
    }

    /// When the machine wants an [`Input::Tick`] at the latest; nothing: not before another input.
    #[must_use]
    pub fn next_wake(&self) -> Option<Tick> {
        match &self.state {
            State::New => Some(Tick(0)),
            State::Doing(step) => step.is_of_acquire().then_some(self.acquire_ends_at),
            State::Waiting { until, .. } => *until,
            State::Draining { until } | State::Aborting { until } => Some(*until),
            State::Released => None,
        }
    }

    /// Where the grant is, and what is wrong, with its handler at `position`.
    #[must_use]
    pub fn report(&self, position: NextOffset, now: Tick) -> (Phase, Option<&str>) {
        let error = if let State::Doing(Step::Run(_)) = &self.state {
            self.failures.shown(position, now)
        } else {
            self.error.as_deref()
        };
        (self.phase, error)
    }

    /// What keeps the grant from making progress. After the release: what did at the end.
    #[must_use]
    pub fn fault(&self) -> Option<&Fault> {
        self.step_fault.as_ref().or(self.stall.fault())
    }

    /// The number of runs that have failed at a record, or may have.
    #[must_use]
    pub const fn failed_runs(&self) -> u32 {
        self.stall.failed_runs
    }

    /// Returns the retry that the last input has caused.
    pub(crate) fn take_retry(&mut self) -> Option<Retry> {
        self.retry.take()
    }

    fn note_retry(&mut self, message: &'static str, error: &str, pause: Duration) {
        self.retry = Some(Retry { message, error: error.to_owned(), pause, resume: self.resume });
    }

    fn wake(&mut self, now: Tick, out: &mut Vec<Output>) {
        match self.state.clone() {
            State::New => {
                self.say(Phase::Registering, None, out);
                self.begin(FIRST, now, out);
            }
            State::Doing(step) if step.is_of_acquire() && self.acquire_ends_at <= now => {
                let within = self.settings.acquire_deadline;
                let timeout = format!("{}: no response within {within:?}", self.name_of(&step));
                // The error of an earlier attempt names the cause.
                let earlier = self.error.take().filter(|_| self.phase != Phase::Frozen);
                let error = earlier.unwrap_or(timeout);
                self.step_failed(&step, &error);
                let failure = self.failure_of(&step, error.clone());
                self.release(LostCause::Acquire(error), failure, out);
            }
            State::Waiting { until: Some(until), next } if until <= now => match next {
                Next::Retry(step) => self.do_step(step, out),
                Next::Begin(step) => self.begin(step, now, out),
            },
            State::Draining { until } if until <= now => {
                out.push(Output::Abort);
                self.state = State::Aborting { until: now.after(ABORT_GRACE) };
            }
            State::Aborting { until } if until <= now => self.aborted(out),
            State::Doing(_)
            | State::Waiting { .. }
            | State::Draining { .. }
            | State::Aborting { .. }
            | State::Released => {}
        }
    }

    /// Begins a step, with a deadline of its own where an acquire begins or goes on after a pause.
    fn begin(&mut self, step: Step, now: Tick, out: &mut Vec<Output>) {
        if step == FIRST || matches!(self.state, State::Waiting { .. }) {
            self.acquire_ends_at = now.after(self.settings.acquire_deadline);
        }
        self.attempts.reset();

        // A frozen partition is reported as frozen until a retry has another result.
        if let Some(phase) = step.phase()
            && self.phase != Phase::Frozen
            && (phase != self.phase || self.error.is_some())
        {
            self.say(phase, None, out);
        }
        self.do_step(step, out);
    }

    fn do_step(&mut self, step: Step, out: &mut Vec<Output>) {
        self.state = State::Doing(step.clone());
        out.push(Output::Begin(step));
    }

    fn say(&mut self, phase: Phase, error: Option<String>, out: &mut Vec<Output>) {
        self.phase = phase;
        self.error.clone_from(&error);
        out.push(Output::Report { phase, error });
    }

    /// Waits with an error shown; without `pause` until the grant ends.
    fn stand_still(
        &mut self,
        phase: Phase,
        pause: Option<Duration>,
        error: String,
        next: Step,
        now: Tick,
        out: &mut Vec<Output>,
    ) {
        self.say(phase, Some(error), out);
        let until = pause.map(|pause| now.after(pause));
        self.state = State::Waiting { until, next: Next::Begin(next) };
    }

    /// The order of an acquire, and what follows each step after it.
    fn answered(&mut self, step: &Step, answer: Input, now: Tick, out: &mut Vec<Output>) {
        match (step, answer) {
            (Step::Register { sink }, Input::Registered) => {
                let sink = sink + 1;
                let is_last = sink >= self.settings.sinks.len();
                let is_verified = self.continuity != Continuity::Off && self.reset.is_none();
                let next = match (is_last, is_verified) {
                    (false, _) => Step::Register { sink },
                    (true, false) => Step::Verify,
                    (true, true) => Step::ReadOffset,
                };
                self.begin(next, now, out);
            }
            (Step::Verify, Input::Verified { reset }) => {
                self.reset = reset;
                self.begin(Step::ReadOffset, now, out);
            }
            (Step::Verify, Input::FenceHolds) => {
                self.release(LostCause::FenceHolds, String::new(), out);
            }
            (Step::ReadOffset, Input::OffsetRead(at)) if self.reset.is_some() => {
                self.go_on_with_reset(at, now, out);
            }
            (Step::FindReset { at, .. }, Input::StartFound(to)) => {
                let found = OffsetMove { from: *at, to };
                self.begin(Step::NoteReset { found }, now, out);
            }
            (Step::NoteReset { found }, Input::ResetNoted) => {
                if let Some(reset) = &mut self.reset {
                    reset.found = Some(found.to);
                }
                self.go_on_with_reset(found.from, now, out);
            }
            (Step::SetOffset { if_absent: false, .. }, Input::OffsetSet(to)) => {
                self.begin(Step::FinishReset { to }, now, out);
            }
            (Step::FinishReset { to }, Input::ResetNoted) => {
                self.reset = None;
                self.offset_known(*to, now, out);
            }
            (Step::ReadOffset, Input::OffsetRead(Some(next))) => self.offset_known(next, now, out),
            (Step::ReadOffset, Input::OffsetRead(None)) => self.begin(Step::FindStart, now, out),
            (Step::FindStart, Input::StartFound(to)) => {
                self.begin(Step::SetOffset { to, if_absent: true }, now, out);
            }
            (Step::SetOffset { .. }, Input::OffsetSet(next)) => self.offset_known(next, now, out),
            (Step::Resolve { to, if_absent }, Input::Resolved) => {
                self.begin(Step::SetOffset { to: *to, if_absent: *if_absent }, now, out);
            }
            (Step::Open { .. }, Input::Opened) => {
                self.acquired(out);
                match self.failures.blame(self.resume) {
                    Some(blame) => self.begin(Step::DeadLetter(blame), now, out),
                    None => self.run(now, out),
                }
            }
            (Step::Settle, Input::Settled) => match self.pause.take() {
                Some((Duration::MAX, reason)) => self.park(&reason, now, out),
                Some((length, reason)) => {
                    self.stand_still(Phase::Running, Some(length), reason, FIRST, now, out);
                }
                None => self.begin(FIRST, now, out),
            },
            (Step::DeadLetter(blame), Input::DeadLetter(letter)) => {
                self.letter_answered(Step::DeadLetter(blame.clone()), letter, now, out);
            }
            // An answer to another step.
            _ => {}
        }
    }

    /// What is next for an operator's reset, with the home `at` an offset, or without one.
    fn go_on_with_reset(&mut self, at: Option<NextOffset>, now: Tick, out: &mut Vec<Output>) {
        let Some(PendingReset { to, found, .. }) = &self.reset else { return };
        let next = match *found {
            None => Step::FindReset { to: *to, at },
            Some(to) if at == Some(to) => Step::FinishReset { to },
            Some(to) => Step::SetOffset { to, if_absent: false },
        };
        self.begin(next, now, out);
    }

    fn acquired(&mut self, out: &mut Vec<Output>) {
        self.frozen.reset();
        self.step_fault = None;
        if !std::mem::replace(&mut self.is_acquired, true) {
            out.push(Output::Acquired { resume: self.resume });
        }
    }

    fn run(&mut self, now: Tick, out: &mut Vec<Output>) {
        let run = self.failures.run(self.resume, std::mem::replace(&mut self.ramp, Ramp::NONE));
        self.stall.run_started(self.resume, now);
        let error = self.failures.shown(self.resume, now).map(str::to_owned);
        self.say(Phase::Running, error, out);
        self.do_step(Step::Run(run), out);
    }

    /// The home is at `resume`: only now it is known how far a failed handler came.
    fn offset_known(&mut self, resume: NextOffset, now: Tick, out: &mut Vec<Output>) {
        if resume < self.resume {
            self.failures.rewound();
        }
        (self.resume, self.step_fault) = (resume, None);
        if let Some(record) = self.failures.bad_record(resume) {
            self.stall.blame(record);
        }

        let open = Step::Open { from: resume };
        match self.failures.decide(resume) {
            Decision::Open => self.begin(open, now, out),
            Decision::LetterTaken(record) => {
                self.stall.end();
                out.push(Output::DeadLettered { record });
                self.begin(open, now, out);
            }
            Decision::Wait { pause, error } => {
                self.note_retry("the attempt failed, trying again", &error, pause);
                self.failures.show(error.clone(), now.after(pause));
                self.stand_still(Phase::Running, Some(pause), error, open, now, out);
            }
            Decision::Release { error } => {
                self.release(LostCause::Handler(error.clone()), error, out);
            }
            Decision::Park { error } => self.park(&error, now, out),
        }
    }

    fn park(&mut self, error: &str, now: Tick, out: &mut Vec<Output>) {
        let error = format!("parked: {error}");
        tracing::warn!(resume = %self.resume, error, "partition is parked until it is resumed or moved");
        out.push(Output::Parked);
        self.stand_still(Phase::Parked, None, error, FIRST, now, out);
    }

    fn letter_answered(
        &mut self,
        step: Step,
        letter: DeadLetter,
        now: Tick,
        out: &mut Vec<Output>,
    ) {
        match letter {
            DeadLetter::Put { record, error } => match self.failures.letter_put(record, error) {
                Some(Decision::Wait { pause, error }) => {
                    self.stand_still(Phase::Running, Some(pause), error, step, now, out);
                }
                Some(_taken) => {
                    self.stall.end();
                    out.push(Output::DeadLettered { record });
                    self.run(now, out);
                }
                None => self.begin(Step::Settle, now, out),
            },
            DeadLetter::NotFirst if self.failures.leads_up(self.resume) => {
                self.failures.take_error();
                self.run(now, out);
            }
            DeadLetter::NotFirst | DeadLetter::NoRecord => {
                let error = self.failures.take_error();
                self.release(LostCause::Handler(error.clone()), error, out);
            }
        }
    }

    fn failed(&mut self, step: Step, error: StepError, now: Tick, out: &mut Vec<Output>) {
        let name = self.name_of(&step);
        let (error, retry_after, next) = match (error, &step) {
            (StepError::Frozen { error }, _) => return self.freeze(&error, now, out),
            (StepError::Waiting { reason }, _) => {
                self.step_fault = None;
                return self.stand_still(Phase::Resuming, Some(WAITING), reason, FIRST, now, out);
            }
            (StepError::Diverged { error, at }, _) => return self.stop(error, at, now, out),
            (StepError::Lost { cause, error }, _) => {
                let failure = self.failure_of(&step, format!("{name}: {error}"));
                if let LostCause::Acquire(_) = cause {
                    self.step_failed(&step, &failure.error);
                }
                return self.release(cause, failure, out);
            }
            // Nothing may follow a write in doubt but the look at what became of it.
            (StepError::Unknown { error }, Step::SetOffset { to, if_absent }) => {
                (error, None, Step::Resolve { to: *to, if_absent: *if_absent })
            }
            (StepError::Unknown { error }, _) => (error, None, step),
            (StepError::Transient { error, retry_after }, _) => (error, retry_after, step),
        };
        let error = format!("{name}: {error}");
        self.step_failed(&next, &error);
        let until = now.after(self.attempts.pause_after(retry_after));
        if next.is_of_acquire() && self.acquire_ends_at <= until {
            let failure = self.failure_of(&next, error.clone());
            return self.release(LostCause::Acquire(error), failure, out);
        }
        self.say(next.phase().unwrap_or(self.phase), Some(error), out);
        self.state = State::Waiting { until: Some(until), next: Next::Retry(next) };
    }

    fn step_failed(&mut self, step: &Step, error: &str) {
        let kind = step.fault_kind();
        self.step_fault = kind.map(|kind| kind.with(error));
        if kind == Some(FaultKind::Sink) {
            // The same outage may have failed the handler, with an error that has no class.
            self.failures.take_error();
        }
    }

    /// Stops reading for the rest of the grant: a log that refills would hide the truncation from a retry.
    fn stop(&mut self, error: String, at: Option<NextOffset>, now: Tick, out: &mut Vec<Output>) {
        tracing::error!(error, "partition stopped");
        self.step_fault = Some(FaultKind::LogDiverged { at }.with(&error));
        out.push(Output::Frozen);
        self.stand_still(Phase::Frozen, None, error, FIRST, now, out);
    }

    /// What no other owner could read either stands still here, visibly, and is tried again now and then.
    fn freeze(&mut self, error: &str, now: Tick, out: &mut Vec<Output>) {
        let error = format!("frozen: {error}");
        if self.frozen.is_fresh() {
            tracing::error!(error, "partition has stopped");
            out.push(Output::Frozen);
        }
        self.step_fault = None;
        self.stall.end();
        let pause = self.frozen.pause();
        self.stand_still(Phase::Frozen, Some(pause), error, FIRST, now, out);
    }

    fn handler_ended(
        &mut self,
        how: HandlerEnd,
        position: NextOffset,
        last: Option<Delivery>,
        now: Tick,
        out: &mut Vec<Output>,
    ) {
        match how {
            HandlerEnd::Returned => {
                let error = "handler returned early: its input had not ended".to_owned();
                self.stall.handler_failed(&error, position);
                self.release(LostCause::Handler(error.clone()), error, out);
            }
            HandlerEnd::Lost { cause, error } => self.release(cause, error, out),
            HandlerEnd::Paused { length, reason } => {
                self.stall.end();
                self.pause = Some((length, reason));
                self.begin(Step::Settle, now, out);
            }
            HandlerEnd::Outage { error, record, retry_after } => {
                let lasted = self.stall.sink_failed(&error, record, position, now);
                let is_kept = self.keeps_failing_records && record.is_some();
                // A sink that requests a pause is reachable, and another owner would not observe the pause.
                if lasted >= self.settings.acquire_deadline && retry_after.is_none() && !is_kept {
                    return self.release(LostCause::Sink(error.clone()), error, out);
                }

                let pause = self.stall.pause(retry_after);
                self.note_retry("sink failed, retrying", &error, pause);
                self.ramp = last.map_or(Ramp::NONE, |last| Ramp::after(last.len));
                self.pause = Some((pause, error));
                self.begin(Step::Settle, now, out);
            }
            HandlerEnd::Failed { error, record } => {
                self.stall.handler_failed(&error, position);
                if self.failures.note(error.clone(), record, last, position) {
                    return self.release(LostCause::Handler(error.clone()), error, out);
                }
                self.error = Some(error);
                // Only the home knows how far the handler came, and it needs a new writer anyway.
                self.begin(Step::Settle, now, out);
            }
        }
    }

    /// The grant ends, or its orderly end turns into a loss.
    fn end(&mut self, end: End, now: Tick, out: &mut Vec<Output>) {
        if !end.replaces(self.end.as_ref()) {
            return;
        }
        match self.state {
            State::Doing(Step::Run(_)) => {}
            // What its deadline ends is no loss.
            State::Draining { until } if now < until => {}
            State::New | State::Doing(_) | State::Waiting { .. } => {
                let error = self.error.take().unwrap_or_else(|| text_of(&end));
                self.finish(end, error, out);
                return;
            }
            State::Draining { .. } | State::Aborting { .. } | State::Released => return,
        }
        let until = end.deadline().unwrap_or_else(|| now.after(self.settings.lost_grace));
        if end.may_commit() {
            self.say(Phase::Draining, None, out);
        }
        out.push(Output::End(end.clone()));
        self.end = Some(end);
        self.state = State::Draining { until };
    }

    fn drained(&mut self, how: HandlerEnd, out: &mut Vec<Output>) {
        let Some(end) = self.end.clone() else { return };
        let (end, error) = match how {
            HandlerEnd::Returned => (end.clone(), text_of(&end)),
            HandlerEnd::Failed { error, .. }
            | HandlerEnd::Outage { error, .. }
            | HandlerEnd::Paused { reason: error, .. } => (end, error),
            HandlerEnd::Lost { cause, error } => (End::Lost { cause }, error),
        };
        self.finish(end, error, out);
    }

    fn aborted(&mut self, out: &mut Vec<Output>) {
        if let Some(end) = self.end.clone() {
            self.finish(end, "handler did not return in time: aborted".to_owned(), out);
        }
    }

    fn release(&mut self, cause: LostCause, failure: impl Into<Failure>, out: &mut Vec<Output>) {
        let (end, failure) = (End::Lost { cause }, failure.into());
        if self.continuity != Continuity::CutOff || !end.reason().is_failure() {
            return self.finish(end, failure, out);
        }

        self.note_retry(
            "no coordinator can move the partition, retrying",
            &failure.error,
            CUT_OFF_RETRY,
        );
        if let End::Lost { cause: LostCause::Source(error) } = &end {
            self.step_fault = Some(FaultKind::Source.with(error));
        }
        self.failures.take_error();
        self.pause = Some((CUT_OFF_RETRY, failure.error));
        self.do_step(Step::Settle, out);
    }

    fn finish(&mut self, end: End, failure: impl Into<Failure>, out: &mut Vec<Output>) {
        self.state = State::Released;
        if let End::Lost { cause: LostCause::Source(error) } = &end {
            self.step_fault = Some(FaultKind::Source.with(error));
        }
        let failure = Failure { seen_epoch: end.seen_epoch(), ..failure.into() };
        out.push(Output::Release { end, failure });
    }

    fn failure_of(&self, step: &Step, error: String) -> Failure {
        let sink = if let Step::Register { sink } = step {
            self.settings.sinks.get(*sink).cloned()
        } else {
            None
        };
        Failure { error, sink, seen_epoch: None }
    }

    fn name_of(&self, step: &Step) -> String {
        let name = match step {
            Step::Register { sink } => {
                let name = self.settings.sinks.get(*sink).map_or("", String::as_str);
                return format!("sink {name}");
            }
            Step::Verify => "verify",
            Step::ReadOffset => "read the offset",
            Step::FindStart | Step::Open { .. } => "source",
            Step::SetOffset { .. } | Step::Resolve { .. } => "set the offset",
            Step::FindReset { .. } | Step::NoteReset { .. } | Step::FinishReset { .. } => {
                "reset the offset"
            }
            Step::Run(_) => "handler",
            Step::Settle => "commit",
            Step::DeadLetter(_) => "dead letter",
        };
        name.to_owned()
    }
}

/// What is said of an end that nothing else is known about.
fn text_of(end: &End) -> String {
    match end {
        End::Revoked { .. } | End::Shutdown { .. } => String::new(),
        End::Lost { cause } => cause.to_string(),
    }
}
