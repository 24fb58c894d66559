//! Decides what the relay of one topic does next. Performs no I/O.
//!
//! The relay *claims* rows by giving them a batch number, and then commits them and that number in one Kafka transaction.
//! Kafka therefore knows the last batch that was sent, and the next claim deletes exactly its rows. There is no cursor, so
//! a row that commits late goes into a later batch. Timing affects only availability.

use std::collections::BTreeMap;
use std::time::Duration;

use super::pace::Pace;
use super::standby::{Fence, HEARTBEAT_INTERVAL, Missing, RELEASED, Standby};

const BUSY_POLL: Duration = Duration::from_millis(50);
const IDLE_POLL: Duration = Duration::from_millis(250);
const STANDBY_POLL: Duration = Duration::from_millis(300);
const FAILURE_PAUSE: Duration = Duration::from_secs(1);

/// The longest rest after a slow query. One that takes longer has probably waited, for a lock or in a pooler's queue.
const REST_MAX: Duration = Duration::from_secs(2);

/// A relay that has had no row for this long is idle.
const IDLE_AFTER: Duration = Duration::from_secs(2);

/// How long a relay that shuts down continues to send.
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// After this many failures without a sent batch, a relay stops its heartbeats, so that another process tries.
const FAILURES_MAX: u32 = 3;

/// How often the topic's limits are read, and the longest pause between two retries of refused rows.
const REVIEW_INTERVAL: Duration = Duration::from_secs(60);

/// The first pause before a retry of refused rows, which then doubles. A row is not blamed under older limits.
const REVIEW_SOON: Duration = Duration::from_secs(2);

/// What the driver must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Reads the fence, and whether rows wait.
    Inspect,
    /// Registers the epoch in the database. Fails unless it is the highest.
    Take(u64),
    /// Registers the epoch in Kafka, which ends any open transaction, and then reads the last batch.
    Register(u64),
    /// Reads the limits of the topic.
    Describe,
    Claim(Claim),
    /// Commits the claimed rows and their batch number in Kafka.
    Send(u64),
    Exit,
}

/// The IDs of rows, by the reason why the topic refuses them.
pub(super) type Faults = BTreeMap<String, Vec<i64>>;

/// One fenced transaction, which deletes the rows that were sent and claims the next ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) epoch: u64,
    pub(super) sent: Batch,
    /// Marks these rows of this batch. Each holds back its key.
    pub(super) refused: Option<(u64, Faults)>,
    /// Kafka has taken a row that it had refused, so it may take the others.
    pub(super) clears_errors: bool,
    pub(super) batch: u64,
    pub(super) selection: Selection,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Selection {
    /// The first rows that are neither refused nor held back.
    Ready { limit: u32 },
    /// The next refused row, in a cycle, that is the first of its key and within the topic's limits. It stays marked.
    Refused { after_id: i64 },
    /// No row: the relay gives up its fence.
    Release,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Batch {
    /// `epoch << 32 | count`. Consecutive numbers could be reused after a failover, and delete rows that were not sent.
    pub(super) number: u64,
    /// The ID of its last row, if known. Only spares the database a scan.
    pub(super) last_id: Option<i64>,
}

/// The result of an [`Action`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Inspected {
        fence: Option<Fence>,
        has_rows: bool,
        has_refused: bool,
    },
    Taken,
    Registered {
        sent: u64,
    },
    /// Kafka has this epoch, which is at least as high.
    Superseded(u64),
    Described {
        has_changed: bool,
    },
    Claimed {
        count: u32,
        last_id: Option<i64>,
        is_full: bool,
        /// The claimed rows that are outside of the topic's limits.
        faults: Faults,
    },
    Sent,
    /// Kafka has refused one of the rows.
    Refused(String),
    /// The action may or may not have been applied.
    Failed,
}

/// An action, and the pause before it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Step {
    pub(super) action: Action,
    pub(super) pause: Duration,
    /// A further pause, which a local commit or a shutdown ends early.
    pub(super) wait: Duration,
    pub(super) notice: Option<Notice>,
}

/// What an operator should know.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Notice {
    TakingOver(Missing),
    /// Kafka has a newer epoch than this relay had registered, and no other relay of this database has taken one.
    SharedState,
}

/// | Outcome | Next action |
/// |---|---|
/// | Inspected: this relay is active | `Claim` if there are rows, or `Describe` if that is due |
/// | Inspected: no relay, this one after a failure, or a dead or stalled one | `Take` |
/// | Inspected: another relay | `Inspect` |
/// | Taken | `Register` |
/// | Registered, sent, described | `Claim`, or `Describe` if that is due |
/// | Claimed | `Send`; without rows `Inspect`; with faults as after a send, and the next claim marks them |
/// | Refused, superseded, failed, described with other limits | `Inspect`. The epoch ends, so the next one reads from Kafka what was sent |
#[derive(Debug)]
pub(super) struct Relay {
    holder: String,
    /// The last action.
    action: Action,
    /// The highest epoch that this relay has used or has seen in Kafka.
    epoch: u64,
    /// `None` unless this relay has the fence, as far as it knows.
    term: Option<Term>,
    /// The last batch in Kafka, while the epoch is registered there.
    sent: Option<Batch>,
    claimed: Batch,
    claimed_count: u32,
    pace: Pace,
    refusals: Refusals,
    standby: Standby,
    /// When the limits of the topic were last read.
    described_at: Duration,
    /// When the last rows were claimed.
    busy_at: Duration,
    /// No claim starts before this, so that a slow query uses at most half of the time.
    rests_until: Duration,
    stops_at: Option<Duration>,
    is_releasing: bool,
}

/// The time for which a relay has the fence, under any number of epochs.
#[derive(Debug, Default)]
struct Term {
    has_registered: bool,
    /// Another relay has registered in Kafka since this one did.
    is_superseded: bool,
    cannot_register: bool,
    failure_count: u32,
    is_idle: bool,
}

/// What the relay knows about refused rows.
#[derive(Debug, Default)]
struct Refusals {
    has_rows: bool,
    /// For the next claim.
    unmarked: Option<(u64, Faults)>,
    /// The next claim has at most this many rows, so that new faults cannot keep the others from being sent.
    faultless_count: Option<u32>,
    clears_errors: bool,
    retries_at: Duration,
    retry_pause: Duration,
    is_retry_due: bool,
    /// Whether the last claim was a retry.
    is_retrying: bool,
    retried_id: i64,
}

impl Relay {
    /// The first action is [`Action::Inspect`].
    pub(super) fn new(holder: String) -> Self {
        Self {
            holder,
            action: Action::Inspect,
            epoch: 0,
            term: None,
            sent: None,
            claimed: Batch::default(),
            claimed_count: 0,
            pace: Pace::new(),
            refusals: Refusals::default(),
            standby: Standby::default(),
            described_at: Duration::ZERO,
            busy_at: Duration::ZERO,
            rests_until: Duration::ZERO,
            stops_at: None,
            is_releasing: false,
        }
    }

    /// Whether the relay needs its Kafka producer.
    pub(super) const fn is_active(&self) -> bool {
        self.sent.is_some()
    }

    /// Whether the driver must send heartbeats until the next outcome. A standby expects none while no row waits.
    pub(super) fn sends_heartbeats(&self) -> bool {
        self.term.as_ref().is_some_and(|term| {
            !term.is_idle && !term.cannot_register && term.failure_count < FAILURES_MAX
        })
    }

    /// Makes the relay send what is committed, hand over and exit.
    pub(super) fn stop(&mut self, now: Duration) {
        self.stops_at.get_or_insert(now + FLUSH_MAX);
    }

    /// The last action `took` so long and ended `now`.
    pub(super) fn next(&mut self, outcome: Outcome, took: Duration, now: Duration) -> Step {
        if self.is_releasing {
            return at_once(Action::Exit);
        }
        if let Some(term) = &mut self.term {
            term.note(&self.action, &outcome, took);
        }

        let step = match outcome {
            Outcome::Inspected { fence, has_rows, has_refused } => {
                self.refusals.note_rows(has_refused, now);
                self.inspected(fence, has_rows, took, now)
            }
            Outcome::Taken => {
                self.term.get_or_insert_default();
                at_once(Action::Register(self.epoch))
            }
            Outcome::Registered { sent } => {
                self.claimed = Batch { number: self.epoch << 32, last_id: None };
                self.proceed(Batch { number: sent, last_id: None }, now)
            }
            Outcome::Superseded(epoch) => {
                self.epoch = self.epoch.max(epoch);
                self.stand_by(Duration::ZERO)
            }
            Outcome::Described { has_changed } => self.described(has_changed, now),
            Outcome::Claimed { count, last_id, is_full, faults } => {
                (self.claimed.last_id, self.claimed_count) = (last_id, count);
                self.rests_until = if is_full { now } else { now + rest_after(took) };
                self.rows_claimed(faults, took, now)
            }
            Outcome::Sent => {
                if self.refusals.is_retrying {
                    self.refusals.clears_errors = true;
                    self.refusals.retry_soon(now);
                } else {
                    self.pace.sent(self.claimed_count, took);
                }
                self.proceed(self.claimed, now)
            }
            Outcome::Refused(error) => self.refused(error),
            Outcome::Failed => self.failed(took),
        };
        self.action = step.action.clone();
        step
    }

    fn inspected(
        &mut self,
        fence: Option<Fence>,
        has_rows: bool,
        took: Duration,
        now: Duration,
    ) -> Step {
        let Some(fence) = fence else {
            self.term = None;
            return self.take(0, has_rows, now);
        };
        if fence.holder != self.holder {
            return self.watch(&fence, has_rows, took, now);
        }

        if let Some(sent) = self.sent.filter(|_| fence.epoch == self.epoch) {
            let has_work = has_rows || self.must_describe(now);
            return if has_work { self.proceed(sent, now) } else { self.idle(took, now) };
        }

        let is_shared =
            self.term.as_mut().is_some_and(|term| std::mem::take(&mut term.is_superseded));
        let notice = is_shared.then_some(Notice::SharedState);
        Step { notice, ..self.take(fence.epoch, has_rows, now) }
    }

    /// The fence has another holder.
    fn watch(&mut self, fence: &Fence, has_rows: bool, took: Duration, now: Duration) -> Step {
        if self.term.take().is_some() {
            self.standby.displaced(now);
        }
        if fence.holder == RELEASED {
            return self.take(fence.epoch, has_rows, now);
        }
        if !has_rows && !self.refusals.has_rows {
            self.standby.reset();
            return self.stand_by(STANDBY_POLL.max(rest_after(took)));
        }

        // A slow query shows the state at its start.
        let (deadline, missing) = self.standby.watch(fence, now);
        if now < deadline + took {
            let poll = STANDBY_POLL.min(deadline.saturating_sub(now));
            return self.stand_by(poll.max(rest_after(took)));
        }
        Step { notice: Some(Notice::TakingOver(missing)), ..self.take(fence.epoch, has_rows, now) }
    }

    fn take(&mut self, current: u64, has_rows: bool, now: Duration) -> Step {
        if self.stops_at.is_some() && !has_rows {
            return at_once(Action::Exit);
        }
        if self.term.is_none() {
            self.refusals.retry_soon(now);
        }

        self.standby.reset();
        (self.epoch, self.sent) = (self.epoch.max(current) + 1, None);
        at_once(Action::Take(self.epoch))
    }

    fn described(&mut self, has_changed: bool, now: Duration) -> Step {
        self.described_at = now;
        if let Some(sent) = self.sent.filter(|_| !has_changed) {
            return self.claim(sent, now);
        }

        // The producer has the old limits.
        self.refusals.unmarked = None;
        self.refusals.is_retry_due = self.refusals.has_rows;
        self.pace = Pace::new();
        self.stand_by(Duration::ZERO)
    }

    fn rows_claimed(&mut self, faults: Faults, took: Duration, now: Duration) -> Step {
        self.refusals.note_claim(self.claimed.last_id, now);
        let is_retrying = self.refusals.is_retrying;
        if self.claimed_count == 0 && !is_retrying {
            return self.idle(took, now);
        }
        if self.claimed_count > 0 && faults.is_empty() {
            self.busy_at = now;
            return at_once(Action::Send(self.claimed.number));
        }

        if !is_retrying {
            let fault_count = u32::try_from(faults.values().flatten().count()).unwrap_or(u32::MAX);
            let others = self.claimed_count.saturating_sub(fault_count);
            self.refusals.faultless_count = Some(others).filter(|count| *count > 0);
            self.refusals.unmarked = Some((self.claimed.number, faults));
        }
        self.proceed(self.sent.expect("only an active relay claims"), now)
    }

    fn refused(&mut self, error: String) -> Step {
        if !self.refusals.is_retrying {
            self.pace.refused(self.claimed_count);
            let only_id = self.claimed.last_id.filter(|_| self.claimed_count == 1);
            let faults = Faults::from_iter(only_id.map(|id| (error, vec![id])));
            self.refusals.unmarked = Some((self.claimed.number, faults));
        }
        self.stand_by(Duration::ZERO)
    }

    fn failed(&mut self, took: Duration) -> Step {
        match self.action {
            Action::Send(_) if !self.refusals.is_retrying => {
                self.pace.failed(self.claimed_count, took);
            }
            Action::Claim(_) => self.pace.claim_failed(took),
            Action::Send(_)
            | Action::Inspect
            | Action::Take(_)
            | Action::Register(_)
            | Action::Describe
            | Action::Exit => {}
        }
        self.stand_by(FAILURE_PAUSE)
    }

    /// Continues after the batch `sent`.
    fn proceed(&mut self, sent: Batch, now: Duration) -> Step {
        if !self.must_describe(now) {
            return self.claim(sent, now);
        }

        (self.sent, self.described_at) = (Some(sent), now);
        self.refusals.start_due_retry(now);
        at_once(Action::Describe)
    }

    fn must_describe(&self, now: Duration) -> bool {
        let age_max = if self.refusals.unmarked.is_some() { REVIEW_SOON } else { REVIEW_INTERVAL };
        self.stops_at.is_none() && (now >= self.described_at + age_max || self.refusals.is_due(now))
    }

    fn claim(&mut self, sent: Batch, now: Duration) -> Step {
        if self.claimed.number & u64::from(u32::MAX) == u64::from(u32::MAX) {
            return self.stand_by(Duration::ZERO);
        }

        self.is_releasing |= self.stops_at.is_some_and(|stops_at| now >= stops_at);
        self.sent = Some(sent);
        self.claimed = Batch { number: self.claimed.number + 1, last_id: None };
        let selection = self.refusals.select(self.pace.limit());
        let claim = Claim {
            epoch: self.epoch,
            sent,
            refused: self.refusals.unmarked.clone(),
            clears_errors: self.refusals.clears_errors,
            batch: self.claimed.number,
            selection: if self.is_releasing { Selection::Release } else { selection },
        };
        Step { pause: self.rests_until.saturating_sub(now), ..at_once(Action::Claim(claim)) }
    }

    fn idle(&mut self, took: Duration, now: Duration) -> Step {
        if let Some(sent) = self.sent.filter(|_| self.stops_at.is_some()) {
            self.is_releasing = true;
            return self.claim(sent, now);
        }

        let poll = if now < self.busy_at + IDLE_AFTER { BUSY_POLL } else { IDLE_POLL };
        Step {
            pause: rest_after(took),
            wait: poll.saturating_sub(took),
            ..at_once(Action::Inspect)
        }
    }

    fn stand_by(&mut self, pause: Duration) -> Step {
        self.sent = None;
        let action = if self.stops_at.is_some() { Action::Exit } else { Action::Inspect };
        Step { pause, ..at_once(action) }
    }
}

impl Term {
    fn note(&mut self, action: &Action, outcome: &Outcome, took: Duration) {
        self.is_idle = took < HEARTBEAT_INTERVAL
            && matches!(outcome, Outcome::Inspected { has_rows: false, has_refused: false, .. });

        if let Action::Register(_) = action {
            self.cannot_register = *outcome == Outcome::Failed;
            self.is_superseded = self.has_registered && matches!(outcome, Outcome::Superseded(_));
            self.has_registered |= matches!(outcome, Outcome::Registered { .. });
        }

        if *outcome == Outcome::Failed {
            self.failure_count = self.failure_count.saturating_add(1);
        } else if matches!(outcome, Outcome::Sent | Outcome::Claimed { count: 0, .. }) {
            self.failure_count = 0;
        }
    }
}

impl Refusals {
    fn note_rows(&mut self, has_rows: bool, now: Duration) {
        if has_rows && !self.has_rows {
            self.retry_soon(now);
        }
        self.has_rows = has_rows;
    }

    fn note_claim(&mut self, last_id: Option<i64>, now: Duration) {
        if self.unmarked.take().is_some_and(|(_, faults)| !faults.is_empty()) {
            self.note_rows(true, now);
        }
        if self.is_retrying {
            self.retried_id = last_id.unwrap_or(0);
        }
        (self.faultless_count, self.clears_errors) = (None, false);
    }

    fn retry_soon(&mut self, now: Duration) {
        (self.retries_at, self.retry_pause) = (now + REVIEW_SOON, REVIEW_SOON);
    }

    fn is_due(&self, now: Duration) -> bool {
        self.has_rows && now >= self.retries_at
    }

    fn start_due_retry(&mut self, now: Duration) {
        if self.is_due(now) {
            self.retry_pause = (self.retry_pause * 2).min(REVIEW_INTERVAL);
            (self.retries_at, self.is_retry_due) = (now + self.retry_pause, true);
        }
    }

    fn select(&mut self, limit: u32) -> Selection {
        self.is_retrying = std::mem::take(&mut self.is_retry_due);
        if self.is_retrying {
            Selection::Refused { after_id: self.retried_id }
        } else {
            Selection::Ready { limit: self.faultless_count.map_or(limit, |count| count.min(limit)) }
        }
    }
}

/// Keeps expensive polls from using more than half of the time.
fn rest_after(took: Duration) -> Duration {
    took.min(REST_MAX)
}

const fn at_once(action: Action) -> Step {
    Step { action, pause: Duration::ZERO, wait: Duration::ZERO, notice: None }
}
