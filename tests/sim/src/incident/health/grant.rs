//! One grant: the SDK's partition machine, and a model of the worker of `Service`.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use tenure_coordinator::parts::verify;
use tenure_model::limits::STREAK_ERROR;
use tenure_model::{NextOffset, Partition};
use tenure_proto::v1;
use tenure_sdk::Backoff;
use tenure_sdk::opinion::{Objection, Outcome, Terms};
use tenure_sdk::partition::{
    Continuity, Delivery, HandlerEnd, Input, Machine, Now, Output, RetryPolicy, Settings, Step,
};
use tenure_sdk::report::times::{HandlerTimes, Spent};
use tenure_sdk::report::totals::Totals;
use tenure_sdk::rollout::{AwaitedType, Rollout, Ruling};
use tenure_sdk::session::Progress;
use tenure_sdk::session::machine::{Act, Granted, Status};

use super::script::{Attempt, Process, Record, STEP_MS, Twist};
use super::truth::Truth;
use super::turn::Turn;
use crate::incident::node::{Node, group};
use crate::incident::tick;

const STREAK_MAX: u32 = 10;
const RETEST_DOUBTS: u32 = 14;

/// What the grants of a process share.
pub(super) struct Shared {
    process: Process,
    pub(super) acts: Vec<Act>,
    pub(super) times: HandlerTimes,
    pub(super) handled: u64,
    pub(super) totals: Totals,
    pub(super) rollout: Rollout,
    /// False for a member of 0.1.6 or earlier.
    pub(super) is_current: bool,
    pub(super) turn: Turn,
    /// Consecutive dead letters, and the offset after them.
    streaks: BTreeMap<Partition, (u32, usize)>,
}

pub(super) struct Grant {
    pub(super) inputs: VecDeque<Input>,
    pub(super) is_released: bool,
    granted: Granted,
    machine: Machine,
    terms: Terms,
    objection: Option<Objection>,
    /// Set while the handler runs.
    singly_before: Option<NextOffset>,
    /// When the handler finished its last record, or had none.
    free_since_ms: u64,
    hangs: bool,
    /// The start of a long call, for which a revocation waits.
    call_since_ms: Option<u64>,
    /// It holds the turn, or waits for it.
    needs_turn: bool,
    is_ending: bool,
    awaited: Option<Box<AwaitedType>>,
}

impl Shared {
    pub(super) fn new(process: Process, is_current: bool) -> Self {
        let (acts, times, totals, rollout, turn, streaks) = Default::default();
        Self { process, acts, times, handled: 0, totals, rollout, is_current, turn, streaks }
    }

    fn count(&mut self, partition: Partition, attempt: Attempt, cost_ms: u64) {
        if !matches!(attempt, Attempt::Unselected | Attempt::Kept) {
            let is_setback = matches!(attempt, Attempt::Rejected | Attempt::Deferred);
            self.totals.add_records(partition, 1, is_setback.into());
        }

        if attempt == Attempt::Handled {
            let spent =
                Spent { records: 1, handler: Duration::from_millis(cost_ms), ..Spent::default() };
            self.times.add(partition, spent);
            self.totals.add_call(partition, spent);
            self.handled += 1;
        }
    }
}

impl Grant {
    pub(super) fn new(granted: Granted, seed: u64, hangs: bool) -> Self {
        let backoff = Backoff { first: Duration::from_millis(100), max: Duration::from_secs(10) };
        let settings = Settings {
            sinks: vec!["sink".to_owned()],
            acquire_deadline: Duration::from_secs(30),
            lost_grace: Duration::from_secs(1),
            on_error: RetryPolicy { retries: u32::MAX, backoff, ..RetryPolicy::default() },
        };

        Self {
            inputs: VecDeque::new(),
            is_released: false,
            machine: Machine::new(Arc::new(settings), seed ^ granted.epoch.get()),
            granted,
            terms: Terms::default(),
            objection: None,
            singly_before: None,
            free_since_ms: 0,
            hangs,
            call_since_ms: None,
            needs_turn: false,
            is_ending: false,
            awaited: None,
        }
    }

    pub(super) fn step(&mut self, shared: &mut Shared, node: &Node, truth: &mut Truth) {
        let now = Now { at: tick(truth.now_ms), lease_is_live: true, continuity: Continuity::Off };
        let is_fenced = truth.log(self.granted.partition).fence > Some(self.granted.epoch);
        self.needs_turn = false;
        if self.singly_before.is_some() && !self.hangs && !is_fenced {
            self.work(shared, truth);
        }
        if self.machine.next_wake().is_some_and(|wake| wake <= now.at) {
            self.inputs.push_back(Input::Tick);
        }

        let has_news = !self.inputs.is_empty();
        while let Some(input) = self.inputs.pop_front() {
            for output in self.machine.handle(input, now) {
                self.perform(output, shared, node, truth);
            }
        }
        if !self.needs_turn || self.is_released {
            self.leave_turn(shared, truth.now_ms);
        }
        if has_news || truth.now_ms.is_multiple_of(2_000) {
            self.report(shared, truth);
        }
    }

    /// Cancels its call, or ends its wait.
    pub(super) fn leave_turn(&self, shared: &mut Shared, now_ms: u64) {
        shared.turn.leave(self.granted.partition);
        if self.call_since_ms.is_some() {
            shared.turn.free_since_ms = now_ms;
        }
    }

    pub(super) fn slow_call(&self, now_ms: u64) -> Option<v1::SlowCall> {
        Some(v1::SlowCall {
            topic: self.granted.topic.to_string(),
            partition: self.granted.partition.index.get(),
            offset: 0,
            records: 1,
            running_ms: now_ms - self.call_since_ms?,
        })
    }

    fn perform(&mut self, output: Output, shared: &mut Shared, node: &Node, truth: &mut Truth) {
        let Granted { partition, epoch, .. } = self.granted;
        let position = offset(truth.log(partition).committed);

        match output {
            Output::Begin(Step::Register { .. }) => {
                truth.log(partition).fence = Some(epoch);
                self.inputs.push_back(Input::Registered);
            }
            Output::Begin(Step::Verify) => {
                let response =
                    verify(node.state(), &group(), &self.granted.member, &[(partition, epoch)]);
                let response = response.expect("the group exists");
                self.terms = Terms::from_wire(&response.verdicts[0], &response.selections)
                    .expect("they are well-formed");
                self.inputs.push_back(Input::Verified { reset: None });
            }
            Output::Begin(Step::ReadOffset) => {
                self.inputs.push_back(Input::OffsetRead(Some(position)))
            }
            Output::Begin(Step::Open { .. }) => self.inputs.push_back(Input::Opened),
            Output::Begin(Step::Settle) => self.inputs.push_back(Input::Settled),
            Output::Begin(Step::Run(run)) => {
                self.machine.keep_failing_records(self.terms.has_second_opinion);
                shared.times.begin(partition, epoch, !self.terms.loans.is_empty());
                self.singly_before = Some(run.ramp.suspects_end());
                self.free_since_ms = truth.now_ms;
            }
            Output::Report { phase, error } => {
                shared.acts.push(Act::Phase { partition, epoch, phase, position, error })
            }
            Output::Acquired { resume } => {
                truth.acquired(shared.process, partition);
                shared.acts.push(Act::Acquired {
                    partition,
                    epoch,
                    home_initialised: true,
                    resume,
                });
            }
            Output::End(_) if self.call_since_ms.is_some() => self.is_ending = true,
            Output::End(_) | Output::Abort => self.inputs.push_back(Input::HandlerEnded {
                how: HandlerEnd::Returned,
                position,
                last: None,
            }),
            Output::Release { end, failure } => {
                self.is_released = true;
                self.report(shared, truth);
                shared.acts.push(Act::Release {
                    partition,
                    epoch,
                    next_offset: None,
                    reason: end.reason(),
                    failure,
                });
            }
            other => unreachable!("no incident causes {other:?}"),
        }
    }

    fn report(&self, shared: &mut Shared, truth: &mut Truth) {
        let Granted { partition, epoch, .. } = self.granted;
        let log = truth.log(partition);
        let position = offset(log.committed);
        let end = offset(log.records.len());

        let mut status = Status::new(Some(position), self.machine.fault().cloned());
        status.objection = self.objection.clone().map(Box::new);
        status.awaited_type.clone_from(&self.awaited);
        status.failed_runs = if shared.is_current { self.machine.failed_runs() } else { 0 };
        let taken_count = usize::from(truth.script.takes_turns && self.call_since_ms.is_some());
        let taken = offset(truth.log(partition).committed + taken_count);
        let progress =
            Progress { position: taken, end_offset: Some(end), is_idle: position == end };
        shared.acts.push(Act::Status { partition, epoch, status });
        shared.acts.push(Act::Progress { partition, epoch, progress });
    }

    /// Attempts the records for which the handler has had time.
    fn work(&mut self, shared: &mut Shared, truth: &mut Truth) {
        let partition = self.granted.partition;
        loop {
            let log = &truth.logs[&partition];
            let first = log.committed;
            let Some(&record) = log.records.get(first) else { return };
            let mut start_ms = self.free_since_ms.max(record.arrival_ms - STEP_MS);

            let takes_turn = truth.script.takes_turns && self.awaited.is_none();
            if takes_turn {
                self.needs_turn = true;
                if !shared.turn.take(partition, truth.now_ms) {
                    return;
                }
                start_ms = start_ms.max(shared.turn.free_since_ms);
            }

            let priced_at_ms = if takes_turn { start_ms } else { truth.now_ms };
            let cost_ms = match &truth.script.rollout {
                Some(_) if self.awaited.is_some() => truth.now_ms - start_ms,
                Some(rollout) => rollout.cost_ms(shared.process, record, start_ms),
                None => truth.script.cost_ms(shared.process, record, priced_at_ms),
            };

            let is_running = start_ms + cost_ms > truth.now_ms;
            let was_running = self.call_since_ms.is_some();
            self.call_since_ms = (is_running && truth.script.reports_calls()).then_some(start_ms);
            if is_running {
                return;
            }
            self.free_since_ms = start_ms + cost_ms;

            // Calls that fit into one step keep the turn, because each grant works only once in a step.
            if takes_turn {
                self.needs_turn = false;
                shared.turn.free_since_ms = self.free_since_ms;
            }
            if was_running {
                shared.turn.leave(partition);
            }

            let is_batch = truth.script.twist == Twist::Batches
                && self.singly_before <= Some(offset(first))
                && !self.terms.awaits_trial(offset(first));
            let count = if is_batch { log.records.len() - first } else { 1 };
            let attempt = match self.attempt(record, first, shared, truth) {
                Ok(Attempt::Unselected) => self.rule(record, first, shared, truth),
                Ok(attempt) => Some(attempt),
                Err(end) => return self.end_run(end, first, count),
            };

            if let Some(attempt) = attempt {
                truth.commit(shared.process, partition, attempt);
                shared.count(partition, attempt, cost_ms);
                self.inputs.retain(|input| !matches!(input, Input::Progress { .. }));
                self.inputs
                    .push_back(Input::Progress { committed: offset(first + 1), idle_at: None });
            }
            if self.is_ending {
                return self.end_run(HandlerEnd::Returned, truth.log(partition).committed, 0);
            }
            if attempt.is_none() {
                return;
            }
        }
    }

    /// What becomes of an unselected record; `None` while it waits.
    fn rule(
        &mut self,
        record: Record,
        at: usize,
        shared: &Shared,
        truth: &Truth,
    ) -> Option<Attempt> {
        let selections = &shared.rollout.types.selections;
        let matches = |id| Some(selections[&id].contains(record.kind));
        let adds = |from, to| selections[&to].chars().any(|kind| !selections[&from].contains(kind));
        let can_keep = truth.script.rollout.is_some_and(|rollout| rollout.keeps_letters);

        self.awaited = None;
        match shared.rollout.types.rule(matches, adds, can_keep) {
            Ruling::Pass => Some(Attempt::Unselected),
            Ruling::KeepAdded(_) | Ruling::KeepDropped(_) => Some(Attempt::Kept),
            Ruling::Wait(selections) => {
                let conditions = record.kind.to_string();
                self.awaited =
                    Some(Box::new(AwaitedType { offset: at as u64, selections, conditions }));
                None
            }
        }
    }

    /// Returns what commits, or else how the handler's run ends.
    fn attempt(
        &mut self,
        record: Record,
        at: usize,
        shared: &mut Shared,
        truth: &mut Truth,
    ) -> Result<Attempt, HandlerEnd> {
        let attempt = truth.attempt(shared.process, record);
        self.objection = self.objection_to(attempt, offset(at));
        if let Some(objection) = &self.objection {
            return Err(objection.to_end());
        }

        let known = shared.streaks.get(&record.partition).filter(|(_, next)| *next == at);
        let is_doubted = self.terms.is_retest && self.machine.failed_runs() < RETEST_DOUBTS;
        let first_streak = if is_doubted { STREAK_MAX } else { 0 };
        let streak = known.map_or(first_streak, |(streak, _)| *streak);

        let is_sampled = shared.is_current && shared.rollout.samples(self.granted.epoch);

        let error = "failed".to_owned();
        let end = match attempt {
            Attempt::Failed => HandlerEnd::Failed { error, record: None },
            Attempt::Rejected | Attempt::Deferred if is_sampled => {
                HandlerEnd::Failed { error, record: Some(offset(at)) }
            }
            Attempt::Rejected if streak >= STREAK_MAX => {
                let error = format!("stopped after {streak} {STREAK_ERROR}");
                HandlerEnd::Failed { error, record: Some(offset(at)) }
            }
            Attempt::DatabaseError => {
                HandlerEnd::Outage { error, record: Some(offset(at)), retry_after: None }
            }
            Attempt::Paused => HandlerEnd::Paused { length: Duration::from_secs(3), reason: error },
            Attempt::Handled
            | Attempt::Rejected
            | Attempt::Deferred
            | Attempt::Skipped
            | Attempt::Unselected
            | Attempt::Kept => {
                let streak = if attempt == Attempt::Rejected { streak + 1 } else { 0 };
                shared.streaks.insert(record.partition, (streak, at + 1));
                return Ok(attempt);
            }
        };
        truth.failed(shared.process, record.partition);
        Err(end)
    }

    fn objection_to(&self, attempt: Attempt, record: NextOffset) -> Option<Objection> {
        let trial = self.terms.trial_of(record);
        let selecting = self.terms.loans.iter().find(|loan| loan.selection.is_some());
        match attempt {
            Attempt::Unselected => Some(trial.or(selecting)?.object(record, Outcome::Ignored, "")),
            Attempt::Skipped => Some(trial?.object(record, Outcome::Ignored, "")),
            Attempt::Deferred => Some(trial?.object(record, Outcome::Postponed, "")),
            Attempt::Rejected => Some(trial?.object(record, Outcome::Rejected, "")),
            _ => None,
        }
    }

    fn end_run(&mut self, end: HandlerEnd, first: usize, count: usize) {
        let last = Delivery::new(offset(first), count, offset(first));
        let after = self.terms.objection_after(&end, last, Some(offset(first)));
        self.objection = self.objection.take().or(after);
        self.singly_before = None;

        let how = self.objection.as_ref().map_or(end, Objection::to_end);
        self.inputs.push_back(Input::HandlerEnded { how, position: offset(first + count), last });
    }
}

fn offset(value: usize) -> NextOffset {
    NextOffset::new(value as u64).expect("a run is short")
}
