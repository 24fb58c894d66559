//! Decides what the relay of one topic does next. Performs no I/O.
//!
//! The relay *claims* rows by giving them a batch number, and then commits them and that number in one Kafka transaction.
//! Kafka therefore knows the last batch that was sent, and the next claim deletes exactly its rows. There is no cursor, so
//! a row that commits late goes into a later batch. Timing affects only availability.

use std::time::Duration;

/// The most rows in a batch. A Kafka transaction has a fixed cost, so this bounds the rate of a topic.
pub(super) const BATCH_RECORDS: u32 = 4000;

/// The holder of a fence whose relay has shut down.
pub(super) const RELEASED: &str = "released";

const BUSY_POLL: Duration = Duration::from_millis(50);
const IDLE_POLL: Duration = Duration::from_millis(250);
const STANDBY_POLL: Duration = Duration::from_secs(1);

/// A relay that has had no row for this long is idle.
const IDLE_AFTER: Duration = Duration::from_secs(2);

/// A standby takes over once rows have waited this long without a claim.
const TAKEOVER_AFTER: Duration = Duration::from_secs(10);

/// How long a relay that shuts down continues to send.
const FLUSH_MAX: Duration = Duration::from_secs(2);

/// What the driver must do.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Action {
    /// Reads the fence, and whether a row is ready.
    Inspect,
    /// Registers the epoch in the database. Fails unless it is the highest.
    Take(u64),
    /// Registers the epoch in Kafka, which ends any open transaction, and then reads the last batch.
    Register(u64),
    Claim(Claim),
    /// Commits the claimed rows and their batch number in Kafka.
    Send(u64),
    Exit,
}

/// One fenced transaction, which deletes the rows that were sent and claims the next ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub(super) epoch: u64,
    pub(super) sent: Batch,
    /// Marks the only row of this batch, which holds back its key.
    pub(super) refused: Option<(Batch, String)>,
    pub(super) batch: u64,
    /// With 0, the relay gives up its fence instead.
    pub(super) limit: u32,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct Batch {
    /// `epoch << 32 | count`. Consecutive numbers could be reused after a failover, and delete rows that were not sent.
    pub(super) number: u64,
    /// The ID of its last row, if known. Only spares the database a scan.
    pub(super) last_id: Option<i64>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Fence {
    pub(super) epoch: u64,
    pub(super) holder: String,
    pub(super) sequence: u64,
}

/// The result of an [`Action`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Inspected {
        fence: Option<Fence>,
        has_rows: bool,
    },
    Taken,
    Registered {
        sent: u64,
    },
    /// Kafka has this epoch, which is at least as high.
    Superseded(u64),
    Claimed {
        count: u32,
        last_id: Option<i64>,
        is_full: bool,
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
}

/// | Outcome | Next action |
/// |---|---|
/// | Inspected: this relay is active | `Claim` if there are rows |
/// | Inspected: no relay, this one after a failure, or a stalled one | `Take` |
/// | Inspected: another relay | `Inspect` |
/// | Taken | `Register` |
/// | Registered, sent | `Claim` |
/// | Claimed | `Send`, or without rows `Inspect` |
/// | Refused, superseded, failed | `Inspect`. The epoch ends, so the next one reads from Kafka what was sent |
#[derive(Debug)]
pub(super) struct Relay {
    holder: String,
    /// The highest epoch that this relay has used or has seen in Kafka.
    epoch: u64,
    /// The last batch in Kafka, while the epoch is registered there.
    sent: Option<Batch>,
    claimed: Batch,
    claimed_count: u32,
    /// Shrinks to find a row that Kafka refuses.
    limit: u32,
    refused: Option<(Batch, String)>,
    /// The holder and sequence of another relay, and since when rows have waited for it.
    watched: Option<(String, u64, Duration)>,
    /// When the last rows were claimed.
    busy_at: Duration,
    /// No claim starts before this, so that a slow query uses at most half of the time.
    rests_until: Duration,
    stops_at: Option<Duration>,
    is_releasing: bool,
}

impl Relay {
    /// The first action is [`Action::Inspect`].
    pub(super) fn new(holder: String) -> Self {
        Self {
            holder,
            epoch: 0,
            sent: None,
            claimed: Batch::default(),
            claimed_count: 0,
            limit: BATCH_RECORDS,
            refused: None,
            watched: None,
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

    /// Makes the relay send what is committed, hand over and exit.
    pub(super) fn stop(&mut self, now: Duration) {
        self.stops_at.get_or_insert(now + FLUSH_MAX);
    }

    /// The last action `took` so long and ended `now`.
    pub(super) fn next(&mut self, outcome: Outcome, took: Duration, now: Duration) -> Step {
        if self.is_releasing {
            return at_once(Action::Exit);
        }

        match outcome {
            Outcome::Inspected { fence, has_rows } => self.inspected(fence, has_rows, took, now),
            Outcome::Taken => at_once(Action::Register(self.epoch)),
            Outcome::Registered { sent } => {
                self.claimed = Batch { number: self.epoch << 32, last_id: None };
                self.claim(Batch { number: sent, last_id: None }, now)
            }
            Outcome::Claimed { count, last_id, is_full } => {
                (self.claimed.last_id, self.claimed_count, self.refused) = (last_id, count, None);
                self.rests_until = if is_full { now } else { now + took };
                if count == 0 {
                    return self.idle(took, now);
                }
                self.busy_at = now;
                at_once(Action::Send(self.claimed.number))
            }
            Outcome::Sent => {
                self.limit = (self.limit * 2).min(BATCH_RECORDS);
                self.claim(self.claimed, now)
            }
            Outcome::Refused(error) => {
                self.limit = (self.claimed_count / 2).max(1);
                self.refused = (self.claimed_count == 1).then_some((self.claimed, error));
                self.stand_by(Duration::ZERO)
            }
            Outcome::Superseded(epoch) => {
                self.epoch = self.epoch.max(epoch);
                self.stand_by(Duration::ZERO)
            }
            Outcome::Failed => self.stand_by(STANDBY_POLL),
        }
    }

    fn inspected(
        &mut self,
        fence: Option<Fence>,
        has_rows: bool,
        took: Duration,
        now: Duration,
    ) -> Step {
        let Some(fence) = fence else { return self.take(0, has_rows) };
        let is_own = fence.holder == self.holder;
        let is_free = is_own || fence.holder == RELEASED || self.has_stalled(&fence, has_rows, now);

        match self.sent {
            Some(sent) if is_own && fence.epoch == self.epoch && has_rows => self.claim(sent, now),
            Some(_) if is_own && fence.epoch == self.epoch => self.idle(took, now),
            _ if is_free => self.take(fence.epoch, has_rows),
            _ => self.stand_by(STANDBY_POLL.max(took)),
        }
    }

    /// A holder that only takes new epochs makes no progress.
    fn has_stalled(&mut self, fence: &Fence, has_rows: bool, now: Duration) -> bool {
        let is_same = |(holder, sequence, _): &(String, u64, Duration)| {
            *holder == fence.holder && *sequence == fence.sequence
        };
        let since = self.watched.take().filter(is_same).map_or(now, |(.., since)| since);

        self.watched = has_rows.then(|| (fence.holder.clone(), fence.sequence, since));
        has_rows && now >= since + TAKEOVER_AFTER
    }

    fn take(&mut self, current: u64, has_rows: bool) -> Step {
        if self.stops_at.is_some() && !has_rows {
            return at_once(Action::Exit);
        }
        (self.epoch, self.sent, self.watched) = (self.epoch.max(current) + 1, None, None);
        at_once(Action::Take(self.epoch))
    }

    fn claim(&mut self, sent: Batch, now: Duration) -> Step {
        if self.claimed.number & u64::from(u32::MAX) == u64::from(u32::MAX) {
            return self.stand_by(Duration::ZERO);
        }

        self.is_releasing |= self.stops_at.is_some_and(|stops_at| now >= stops_at);
        self.sent = Some(sent);
        self.claimed = Batch { number: self.claimed.number + 1, last_id: None };
        let claim = Claim {
            epoch: self.epoch,
            sent,
            refused: self.refused.clone(),
            batch: self.claimed.number,
            limit: if self.is_releasing { 0 } else { self.limit },
        };
        let pause = self.rests_until.saturating_sub(now);
        Step { action: Action::Claim(claim), pause, wait: Duration::ZERO }
    }

    fn idle(&mut self, took: Duration, now: Duration) -> Step {
        if let Some(sent) = self.sent.filter(|_| self.stops_at.is_some()) {
            self.is_releasing = true;
            return self.claim(sent, now);
        }

        let poll = if now < self.busy_at + IDLE_AFTER { BUSY_POLL } else { IDLE_POLL };
        Step { action: Action::Inspect, pause: took, wait: poll.saturating_sub(took) }
    }

    fn stand_by(&mut self, pause: Duration) -> Step {
        self.sent = None;
        let action = if self.stops_at.is_some() { Action::Exit } else { Action::Inspect };
        Step { action, pause, wait: Duration::ZERO }
    }
}

const fn at_once(action: Action) -> Step {
    Step { action, pause: Duration::ZERO, wait: Duration::ZERO }
}
