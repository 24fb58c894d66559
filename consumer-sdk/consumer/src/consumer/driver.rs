//! Drives the machine of one grant: hands it what happens, and does what it wants.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure_model::{NextOffset, Tick};
use tokio::sync::{Notify, watch};
use tokio::time::Instant;

use super::control::Control;
use super::errors::cause_of;
use super::inspect::Unread;
use super::lifecycle::Lifecycle;
use super::owned::AnyHandler;
use super::parts::Running;
use super::scope::Scope;
use super::tools::{Closed, Tools};
use crate::grant::Grant;
use crate::metrics;
use crate::offsets::{CommitError, Tracker};
use crate::partition::{
    End, Failure, Fault, FaultKind, HandlerEnd, Input, LostCause, Machine, Now, Output, Phase,
    ReleaseReason, Step,
};
use crate::session::Progress;
use crate::session::machine::{Act, Status};
use crate::source::Hindrance;

/// Longest wait for the source to close a partition; the input delivers nothing more already.
const CLOSE_MAX: Duration = Duration::from_secs(2);

/// How often the position goes to the session, and the lease is looked at: its clock may run apart from the runtime's.
const INTERVAL: Duration = Duration::from_millis(500);

/// Replaces [`INTERVAL`] for the idle partitions of a member with more than [`MANY_PARTITIONS`]. Well below the 5 s after
/// which the session reports a lack of progress.
const IDLE_INTERVAL: Duration = Duration::from_secs(2);
const MANY_PARTITIONS: usize = 64;

/// How often the source is asked where a partition ends that is owned and not read.
const END_INTERVAL: Duration = Duration::from_secs(2);

/// Takes a grant from its acquire to its release.
pub(super) async fn serve(
    running: Arc<Running>,
    handler: AnyHandler,
    grant: Grant,
    control: Arc<Control>,
) {
    let mut driver = Driver {
        handler,
        machine: Machine::new(Arc::clone(&running.parts.partition), rand::random()),
        endings: control.endings(),
        tools: Tools::of(running.parts.preparations.take(grant.partition)),
        step: None,
        runs_handler: false,
        closed: None,
        end_offset: None,
        asked_at: None,
        granted_at: Instant::now(),
        draining_since: None,
        report_at: Instant::now(),
        status: Status::default(),
        has_run: false,
        home_check: None,
        home_seen_at: Instant::now(),
        home_fault: None,
        scope: Arc::new(Scope {
            running,
            grant,
            control,
            abort: Notify::new(),
            first_wait: std::sync::Once::new(),
            end_before_wait: std::sync::OnceLock::new(),
            journal: Mutex::default(),
            log: Mutex::default(),
            source_error: Mutex::default(),
            terms: Mutex::default(),
            objection: Mutex::default(),
            awaited_type: Mutex::default(),
        }),
    };
    driver.run().await;
}

struct Driver {
    scope: Arc<Scope>,
    handler: AnyHandler,
    machine: Machine,
    endings: watch::Receiver<Option<End>>,
    /// What the steps hand on to each other, while none is under way.
    tools: Tools,
    step: Option<BoxFuture<'static, (Input, Tools)>>,
    runs_handler: bool,
    /// Nothing while the source may read the partition.
    closed: Option<Closed>,
    /// Where the partition ends, asked for while it is not read.
    end_offset: Option<BoxFuture<'static, Option<NextOffset>>>,
    asked_at: Option<Instant>,
    granted_at: Instant,
    draining_since: Option<Instant>,
    report_at: Instant,
    /// As last reported to the session.
    status: Status,
    has_run: bool,
    home_check: Option<BoxFuture<'static, Option<Fault>>>,
    /// Time of the last commit, or of the last check of the home.
    home_seen_at: Instant,
    /// Result of that check.
    home_fault: Option<Fault>,
}

/// Waits for what is under way; for ever without anything.
async fn under_way<T>(slot: &mut Option<BoxFuture<'static, T>>) -> T {
    let Some(future) = slot else { return std::future::pending().await };
    let answer = future.await;
    *slot = None;
    answer
}

/// All idle partitions report at the same instants, so that the process wakes once.
fn until_idle_report(now: Tick) -> Duration {
    IDLE_INTERVAL - Duration::from_nanos_u128(u128::from(now.0) % IDLE_INTERVAL.as_nanos())
}

async fn failed(tracker: Option<&Tracker>) -> CommitError {
    match tracker {
        Some(tracker) => tracker.failed().await,
        None => std::future::pending().await,
    }
}

impl Driver {
    async fn run(&mut self) {
        let mut input = Input::Tick;
        loop {
            // The end of the grant comes before whatever it has brought about.
            let end = self.scope.control.ending().map(Input::End);
            let has_progress = self.runs_handler || matches!(input, Input::HandlerEnded { .. });
            let progress = has_progress.then(|| self.progress());
            for input in end.into_iter().chain(progress).chain([input]) {
                let outputs = self.machine.handle(input, self.now());
                self.log_retry();
                for output in outputs {
                    if let Output::Release { end, failure } = output {
                        // Boxed, or each partition would hold its memory while it runs.
                        return Box::pin(self.release(end, failure)).await;
                    }
                    self.apply(output);
                }
            }
            self.report_status();
            input = self.next_input().await;
        }
    }

    fn log_retry(&mut self) {
        let Some(retry) = self.machine.take_retry() else { return };
        crate::warn_or_count!(
            self.scope.grant.group.as_str(), retry.message, retry.error,
            resume = %retry.resume, pause = ?retry.pause
        );
    }

    fn progress(&self) -> Input {
        let Scope { control, .. } = &*self.scope;
        let committed = self.scope.committed().unwrap_or_else(|| self.scope.journal().handled());
        let is_waiting = self.runs_handler && !control.holds_records();
        Input::Progress { committed, idle_at: is_waiting.then(|| control.position()) }
    }

    /// What is wrong although the handler runs.
    fn running_fault(&self) -> Option<Fault> {
        let scope = &self.scope;
        // The handler is retrying a write on its own.
        if let Some(failure) = scope.journal().failure()
            && failure.class.is_outage()
            && scope.control.holds_records()
        {
            let known = self.machine.fault().map(|fault| fault.kind);
            let named = known.filter(|kind| matches!(kind, FaultKind::SinkAt { .. }));
            return Some(named.unwrap_or(FaultKind::Sink).with(failure.message));
        }

        let trouble = scope.running.parts.source.trouble();
        let fault = trouble.map(|trouble| FaultKind::Source.with(trouble));
        fault
            .or_else(|| self.home_fault.clone())
            .or_else(|| scope.control.window.lock().fault.clone())
    }

    fn report_status(&mut self) {
        let committed = self.scope.committed().or(self.status.committed);
        if committed != self.status.committed {
            (self.home_seen_at, self.home_fault) = (Instant::now(), None);
        }

        let running = if self.runs_handler { self.running_fault() } else { None };
        let fault = running.or_else(|| self.machine.fault().cloned());
        let mut status = self.scope.status(committed, fault);
        status.hindrance = self.scope.running.parts.source.hindrance(self.scope.grant.partition);
        let window_failures = self.scope.control.window.lock().failure_count;
        status.failed_runs = self.machine.failed_runs().saturating_add(window_failures);
        status.awaited_type.clone_from(&self.scope.awaited_type.lock());
        self.send_status(status);
    }

    fn send_status(&mut self, status: Status) {
        if status != self.status {
            if let Some(Fault { kind: FaultKind::Sink | FaultKind::Source, .. }) = status.fault {
                self.scope.running.parts.setup.recheck();
            }
            self.status = status.clone();
            let Grant { partition, epoch, .. } = self.scope.grant;
            self.scope.running.coordinator.act(Act::Status { partition, epoch, status });
        }
    }

    /// Mirrors the offset of a sink home, and checks the home if nothing was committed for a while.
    fn watch_home(&mut self) {
        let scope = &self.scope;
        let committed = scope.committed();
        if let Some(committed) = committed {
            scope.mirror(committed);
        }

        // A handler that holds records notices lost commits when it writes, but those of a window may be paused.
        let has_window = scope.control.window.lock().state.is_some();
        let is_needed = committed.is_none() || has_window || !scope.control.holds_records();
        let is_due = self.home_seen_at.elapsed() >= scope.home_check_interval();
        if is_needed && is_due && self.home_check.is_none() && scope.grant.lease.is_live() {
            self.home_check = Some(Box::pin(Arc::clone(scope).check_home()));
        }
    }

    fn now(&self) -> Now {
        let at = self.scope.running.clock.now();
        let lease = &self.scope.grant.lease;
        Now { at, lease_is_live: lease.check().is_ok(), continuity: lease.continuity() }
    }

    async fn next_input(&mut self) -> Input {
        let scope = Arc::clone(&self.scope);
        let watches = self.runs_handler && !scope.control.has_ended();
        let tracker = if watches { scope.tracker() } else { None };
        let left = self.machine.next_wake().map(|wake| wake.since(scope.running.clock.now()));
        let wake_at = left
            .map_or(self.report_at, |left| self.report_at.min(Instant::now() + left.min(INTERVAL)));
        tokio::select! {
            biased;
            // The run loop closes nothing while this task runs.
            _changed = self.endings.changed() => Input::Tick,
            (input, tools) = under_way(&mut self.step) => {
                self.tools = tools;
                if let Input::HandlerEnded { how, .. } = &input {
                    self.runs_handler = false;
                    (self.home_check, self.home_fault) = (None, None);
                    scope.count_end(how);
                }
                input
            }
            error = failed(tracker.as_deref()) => {
                scope.control.end(End::Lost { cause: cause_of(&error) });
                Input::Tick
            }
            fault = under_way(&mut self.home_check) => {
                (self.home_seen_at, self.home_fault) = (Instant::now(), fault);
                Input::Tick
            }
            end_offset = under_way(&mut self.end_offset) => {
                scope.tell_progress(end_offset, false);
                Input::Tick
            }
            () = tokio::time::sleep_until(wake_at) => {
                if self.report_at <= Instant::now() {
                    self.report_at = Instant::now() + INTERVAL;
                    self.report_progress();
                }
                Input::Tick
            }
        }
    }

    fn apply(&mut self, output: Output) {
        let scope = Arc::clone(&self.scope);
        let Scope { running, grant, control, abort, .. } = &*scope;
        let counters = &running.parts.counters;
        let Grant { partition, epoch, .. } = *grant;
        match output {
            Output::Begin(step) => self.begin(step),
            Output::Report { phase, error } => scope.report(phase, error),
            Output::Acquired { resume } => {
                scope.tell_acquired(true);
                counters.add_acquired(1);
                running.parts.metrics.record(metrics::ACQUIRE_SECONDS, self.granted_at.elapsed());
                let Grant { group, topic, handoff, .. } = grant;
                tracing::info!(
                    %group, %topic, partition = %partition.index, %epoch, %handoff,
                    %resume, "partition acquired"
                );
                let topic = topic.clone();
                scope.emit(Lifecycle::Acquired { topic, partition, epoch, resume });
            }
            Output::Frozen => {
                counters.add_frozen(1);
                running.parts.grants.note_unread(grant, Some(Unread::Frozen));
                scope.tell_acquired(false);
            }
            Output::Parked => {
                counters.add_parked(1);
                running.parts.grants.note_unread(grant, Some(Unread::Parked));
            }
            Output::DeadLettered { record } => {
                counters.add_dead_letters(1);
                running.parts.reporter.dead_letter(&grant.topic, partition.index, record, "");
                tracing::warn!(offset = %record, "record became a dead letter");
            }
            Output::End(end) => {
                if !end.may_commit() {
                    grant.lease.stop();
                }
                control.end(end);
                self.draining_since.get_or_insert_with(Instant::now);
                drop(self.close());
            }
            Output::Abort => {
                counters.add_handlers_aborted(1);
                if let Some(committed) = scope.committed() {
                    scope.mirror(committed);
                }
                grant.lease.stop();
                abort.notify_one();
            }
            // The loop ends with it.
            Output::Release { .. } => {}
        }
    }

    fn begin(&mut self, step: Step) {
        let (scope, mut tools) = (Arc::clone(&self.scope), std::mem::take(&mut self.tools));
        if let Step::Run(run) = &step {
            self.machine.keep_failing_records(scope.terms.lock().has_second_opinion);
            let parts = &scope.running.parts;
            parts.counters.add_handler_retries(usize::from(run.is_retry));
            parts.grants.note_unread(&scope.grant, None);
            scope.control.set_loading(parts.preparations.preparer().is_some());
            (self.runs_handler, self.report_at) = (true, Instant::now());
            (self.has_run, self.home_seen_at) = (true, Instant::now());
        } else if let Step::Open { .. } = &step {
            self.closed = None;
        } else if let Step::Settle = &step {
            tools.closed = Some(self.close());
        }
        let handler = Arc::clone(&self.handler);
        self.step = Some(Box::pin(async move {
            let done = scope.take_step(step, handler, &mut tools).await;
            (done.unwrap_or_else(Input::Failed), tools)
        }));
    }

    /// Asks the source to close the partition, once, and does not wait for it.
    fn close(&mut self) -> Closed {
        let scope = &self.scope;
        let close = || {
            let (source, partition) =
                (Arc::clone(&scope.running.parts.source), scope.grant.partition);
            let close = tokio::spawn(async move { source.close(partition).await });
            let closed = async move {
                if tokio::time::timeout(CLOSE_MAX, close).await.is_err() {
                    tracing::warn!("source did not close the partition in time");
                }
            };
            closed.boxed().shared()
        };
        self.closed.get_or_insert_with(close).clone()
    }

    /// Tells how far the handler is; while the partition stands still, how much there is to read.
    fn report_progress(&mut self) {
        let scope = Arc::clone(&self.scope);
        let Scope { running, grant, control, .. } = &*scope;
        let (source, position) = (&running.parts.source, control.position());
        let (phase, error) = self.machine.report(position, running.clock.now());
        let is_in_transition = match phase {
            Phase::Running | Phase::Parked | Phase::Frozen => false,
            Phase::Registering | Phase::Verifying | Phase::Resuming | Phase::Draining => true,
        };
        // A transition can last as long as an outage, and the heartbeats repeat the last end meanwhile.
        let needs_end =
            self.asked_at.map_or(!is_in_transition, |last| last.elapsed() >= END_INTERVAL);

        if self.runs_handler && !is_in_transition {
            self.asked_at = Some(Instant::now());
            let fault = self.status.fault.as_ref().map(|fault| fault.message.as_str());
            scope.report(phase, error.or(fault).map(str::to_owned));
            let (end_offset, has_none) = match source.hindrance(grant.partition) {
                Some(Hindrance::OpenTransaction { end, .. }) => (Some(end), false),
                Some(Hindrance::Unavailable { .. }) => (None, false),
                // The last known end is no evidence that nothing waits.
                None if source.trouble().is_some() => (None, false),
                None => {
                    let end = source.end_offset(grant.partition);
                    let is_read = end.is_none_or(|end| end <= position);
                    (end, is_read || source.is_deferred(grant.partition))
                }
            };
            let is_idle = has_none && !control.holds_records() && self.machine.fault().is_none();
            scope.tell_progress(end_offset, is_idle);
            if is_idle && running.parts.grants.count() > MANY_PARTITIONS {
                self.report_at = Instant::now() + until_idle_report(running.clock.now());
            }
            if scope.tracker().is_none() {
                self.watch_home();
            }
        } else if needs_end && self.end_offset.is_none() {
            self.asked_at = Some(Instant::now());
            let scope = Arc::clone(&scope);
            self.end_offset = Some(Box::pin(async move {
                let Grant { topic, partition, .. } = &scope.grant;
                scope.running.parts.source.find_end(topic, *partition).await
            }));
        }
    }

    /// Reports what goes with the release: the final offset, the fault, and a write that a sink refused.
    fn report_end(&mut self, end: &End, failure: &Failure, next_offset: Option<NextOffset>) {
        let scope = Arc::clone(&self.scope);
        let committed = next_offset.or_else(|| scope.committed()).or(self.status.committed);
        let truncation = committed.and_then(|committed| scope.pending_truncation(committed));
        let fault = truncation.or_else(|| self.machine.fault().cloned());

        let mut status = scope.status(committed, fault);
        status.objection = scope.objection.lock().take();
        // An aborted or failed handler may have left a commit in flight.
        status.is_final = end.may_commit()
            && failure.error.is_empty()
            && scope.committed().is_some()
            && scope.journal().in_doubt().is_none();
        self.send_status(status);

        let recorded = scope.journal().failure().filter(|failure| failure.is_refused_by_sink);
        let seen_epoch = match (end, recorded) {
            (End::Lost { cause: LostCause::FencedBySink { current } }, _) => *current,
            (_, Some(failure)) => failure.seen_epoch,
            (_, None) => return,
        };
        let Grant { partition, epoch, .. } = scope.grant;
        scope.running.parts.counters.add_refused_by_sink(1);
        scope.running.coordinator.act(Act::RefusedWrite { partition, epoch, seen_epoch });
    }

    /// Gives the grant back at its final offset. After this, nothing of it is written by this process.
    async fn release(&mut self, end: End, failure: Failure) {
        let error = failure.error.clone();
        let scope = Arc::clone(&self.scope);
        let Scope { running, grant, control, .. } = &*scope;
        let (parts, reason) = (&running.parts, end.reason());
        let Grant { partition, epoch, .. } = *grant;
        if self.runs_handler {
            tracing::warn!(
                "handler is stuck in code without an await: it is left behind, its writes are refused"
            );
        }
        // Tasks that the handler left behind get no more records.
        control.end(End::Lost { cause: LostCause::Handler(error.clone()) });
        let closed = self.close();
        let tracker = scope.tracker().filter(|_| reason.carries_offset());
        if let Some(tracker) = &tracker {
            scope.flush_metadata(tracker, end.deadline()).await;
        }
        self.home_check = None;
        if self.has_run && parts.mirror.is_some() && grant.lease.is_live() {
            scope.mirror_last(end.deadline()).await;
        }
        grant.lease.stop();
        // From here on nothing more becomes done: the release carries the last word.
        parts.offsets.forget(partition, epoch);
        let next_offset = tracker.and_then(|tracker| tracker.low_water());
        self.report_end(&end, &failure, next_offset);
        if reason == ReleaseReason::Revoked {
            parts.counters.add_handoffs(1);
            if let Some(since) = self.draining_since {
                parts.metrics.record(metrics::DRAIN_SECONDS, since.elapsed());
            }
        }
        let Grant { group, topic, handoff, .. } = grant;
        if reason.is_failure() {
            crate::warn_or_count!(
                group.as_str(), "partition released", error,
                %group, %topic, partition = %partition.index, %epoch, %handoff, ?reason
            );
        } else {
            let logged = Some(error.as_str()).filter(|error| !error.is_empty());
            tracing::info!(
                %group, %topic, partition = %partition.index, %epoch, %handoff, ?reason,
                error = logged, "partition released"
            );
        }
        scope.emit(Lifecycle::Released { partition, epoch, reason, error });
        running.coordinator.act(Act::Release { partition, epoch, next_offset, reason, failure });
        // Nothing waits for this but the next grant of the partition here: the input has delivered its last.
        closed.await;
    }
}

impl Scope {
    fn tell_progress(&self, end_offset: Option<NextOffset>, is_idle: bool) {
        let (position, is_loading) = (self.control.reported_position(), self.control.is_loading());
        let goes_on =
            self.control.take_moved(self.committed().unwrap_or(position)) || is_idle || is_loading;
        self.running.parts.grants.note_progress(&self.grant, goes_on, end_offset);
        if !is_loading {
            let Grant { partition, epoch, .. } = self.grant;
            let progress = Progress { position, end_offset, is_idle };
            self.running.coordinator.act(Act::Progress { partition, epoch, progress });
        }
    }

    /// Nobody needs to look for another owner.
    pub(super) fn tell_acquired(&self, home_initialised: bool) {
        let (Grant { partition, epoch, .. }, resume) = (&self.grant, self.control.position());
        let (partition, epoch) = (*partition, *epoch);
        let act = Act::Acquired { partition, epoch, home_initialised, resume };
        self.running.coordinator.act(act);
    }

    fn emit(&self, event: Lifecycle) {
        self.running.parts.events.emit(event);
    }

    fn count_end(&self, how: &HandlerEnd) {
        let is_failure = match how {
            HandlerEnd::Failed { .. } => true,
            HandlerEnd::Returned => !self.control.has_ended(),
            HandlerEnd::Outage { .. } | HandlerEnd::Paused { .. } | HandlerEnd::Lost { .. } => {
                false
            }
        };
        self.running.parts.counters.add_handler_failures(usize::from(is_failure));
        self.running
            .parts
            .counters
            .add_sink_outages(usize::from(matches!(how, HandlerEnd::Outage { .. })));
    }

    /// Mirrors the final offset. With the offsets at the coordinator, that takes a commit ahead of the release.
    async fn mirror_last(&self, deadline: Option<Tick>) {
        let mirror = async {
            if let Some(tracker) = self.tracker() {
                tracker.flush().await?;
            }
            self.mirror_home().await
        };

        let left = deadline.map_or(CLOSE_MAX, |deadline| deadline.since(self.running.clock.now()));
        if !matches!(tokio::time::timeout(left.min(CLOSE_MAX), mirror).await, Ok(Ok(()))) {
            tracing::warn!("the final offset was not mirrored");
        }
    }

    /// Has the last offset committed where metadata goes with it.
    async fn flush_metadata(&self, tracker: &Tracker, deadline: Option<Tick>) {
        let left = deadline.map_or(CLOSE_MAX, |deadline| deadline.since(self.running.clock.now()));
        let flush = tokio::time::timeout(left.min(CLOSE_MAX), tracker.flush_metadata());
        if !matches!(flush.await, Ok(Ok(()))) {
            tracing::warn!(
                "the last metadata is not committed: the partition is released without it"
            );
        }
    }
}
