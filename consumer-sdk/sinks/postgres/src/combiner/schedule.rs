//! Decides which requests share a transaction, and when it starts. Performs no I/O.
//!
//! A transaction holds partitions of one topic. It is *bounded* if it is cancelled after [`SHARED_MAX`]. Transactions of
//! several partitions are, and the others may use only part of the connections, so a connection is free for a healthy topic
//! within that time.
//!
//! | End of a transaction | Result |
//! |---|---|
//! | Failed, or slow | Its partitions write alone until a quick write passes the failed one |
//! | Timed out, several partitions | The same, and the topic's transactions shrink |
//! | Timed out, one partition | The partition waits for an unbounded transaction |
//! | Conflict, also in another process | The topic becomes serial, and its other transactions are interrupted |
//! | Stalled lock | The topic runs without the lock for [`SHARED_MAX`] |
//!
//! A request can ask for its *own* transaction, which is never bounded, interrupted or serial. Its conflict concerns no
//! other request. Every transaction also needs a [`Claim`] on the pool's budget, which protects the other topics.
//!
//! A request with a *deadline* may share a transaction and be serial, but that transaction is never bounded or interrupted
//! either, and is admitted like an own one.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Weak};
use std::time::Duration;

use tenure_model::{Epoch, NextOffset, TopicName};
use tenure_sdk::grant::Resource;
use tenure_sdk::sink::{Claim, Purpose, Share};
use tokio::time::Instant;

use crate::statements::Lock;

/// Longest time for which one partition can delay others. Above PostgreSQL's `deadlock_timeout` of 1 s, so that a deadlock
/// is reported as one.
pub(super) const SHARED_MAX: Duration = Duration::from_secs(2);

/// How long a topic is serial after its first conflict, and at most. Each relapse doubles the time.
const SERIAL_FOR: [Duration; 2] = [Duration::from_secs(30), Duration::from_secs(16 * 60)];

#[derive(Clone, Copy)]
pub(super) struct Limits {
    pub(super) partitions_max: usize,
    pub(super) records_max: usize,
    /// Counts the transactions that are not known to be slow.
    pub(super) parallel_max: usize,
}

/// One partition's request, with a `job` that only the caller reads.
pub(super) struct Request<J> {
    /// `None` shares a transaction with every other request that has none.
    pub(super) topic: Option<TopicName>,
    pub(super) resource: Resource,
    pub(super) position: Position,
    pub(super) record_count: usize,
    /// How long it waits for other partitions.
    pub(super) wait: Duration,
    pub(super) company: Company,
    /// Whether only its caller may cancel it.
    pub(super) has_deadline: bool,
    pub(super) job: J,
}

impl<J> Request<J> {
    pub(super) fn map<K>(self, convert: impl FnOnce(J) -> K) -> Request<K> {
        let Self { topic, resource, position, record_count, wait, company, has_deadline, job } =
            self;
        let job = convert(job);
        Request { topic, resource, position, record_count, wait, company, has_deadline, job }
    }
}

/// Which other requests may run with one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Company {
    /// It may share a transaction.
    Any,
    /// It has its own transaction.
    None,
    /// The same, after a conflict. It waits for the topic's running transactions, and later own ones wait for it.
    NoneInParallel,
}

/// Where a partition is after a write.
type Position = (Epoch, NextOffset);

/// A transaction that may start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Attempt {
    pub(super) id: u64,
    pub(super) lock: Lock,
    pub(super) is_bounded: bool,
    pub(super) is_own: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum End {
    /// With the time that the handler took.
    Committed(Duration),
    Failed(Duration),
    TimedOut,
    /// A deadlock or a serialization failure.
    Conflict,
    /// Another process has announced a conflict of the topic, or has cancelled a statement because of one.
    ConflictElsewhere,
    /// The topic's lock was not available, and its holder does nothing.
    StalledLock,
    /// For a reason that concerns none of its partitions.
    Withdrawn,
}

/// How a partition's requests run. Indexes [`Topic::waiting`].
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mode {
    Shared,
    Alone,
    /// Alone, and only unbounded.
    Slow,
    /// [`Company::None`], unless the partition is slow.
    Own,
    /// [`Company::NoneInParallel`].
    Exclusive,
}

const MODES: [Mode; 5] = [Mode::Shared, Mode::Alone, Mode::Slow, Mode::Own, Mode::Exclusive];

struct Waiting<J> {
    request: Request<J>,
    number: u64,
    due: Instant,
}

struct Topic<J> {
    waiting: [VecDeque<Waiting<J>>; MODES.len()],
    /// For each of those queues, the request for a connection while nothing else delays its next transaction.
    claims: [Option<Claim>; MODES.len()],
    records_max: usize,
    /// The end of serial mode after a conflict of this process, and its duration.
    serial: Option<(Instant, Duration)>,
    /// The end of serial mode after a conflict of another. It is not announced, or it would never end.
    follows_until: Option<Instant>,
    unlocked_until: Option<Instant>,
}

/// The next transaction of a queue, which needs only a connection.
struct Candidate {
    topic: Option<TopicName>,
    mode: Mode,
    id: u64,
    request_count: usize,
    is_own: bool,
    is_bounded: bool,
    purpose: Purpose,
}

struct Running {
    claim: Arc<Claim>,
    topic: Option<TopicName>,
    partitions: Vec<(Resource, Position)>,
    record_count: usize,
    mode: Mode,
    is_bounded: bool,
    is_serial: bool,
    is_own: bool,
    /// Whether it is an own transaction, or one of its requests has a deadline.
    is_uninterruptible: bool,
    /// From then on it no longer keeps other transactions from starting, except by its connection.
    overdue_at: Instant,
}

pub(super) struct Scheduler<J> {
    limits: Limits,
    share: Arc<Share>,
    topics: BTreeMap<Option<TopicName>, Topic<J>>,
    running: BTreeMap<u64, Running>,
    /// The partitions that write alone, at least up to a position.
    isolated: BTreeMap<Resource, (Mode, Position)>,
    last_number: u64,
}

impl<J> Scheduler<J> {
    pub(super) fn new(limits: Limits, share: Arc<Share>) -> Self {
        let (topics, running, isolated) = (BTreeMap::new(), BTreeMap::new(), BTreeMap::new());
        Self { limits, share, topics, running, isolated, last_number: 0 }
    }

    pub(super) fn submit(&mut self, request: Request<J>, now: Instant) {
        let mode = match (request.company, self.isolated.get(&request.resource)) {
            (Company::NoneInParallel, _) => Mode::Exclusive,
            (Company::None, Some((Mode::Slow, _))) => Mode::Slow,
            (Company::None, _) => Mode::Own,
            (Company::Any, isolated) => isolated.map_or(Mode::Shared, |(mode, _)| *mode),
        };
        let topic = self.topics.entry(request.topic.clone()).or_insert_with(|| Topic {
            waiting: Default::default(),
            claims: Default::default(),
            records_max: self.limits.records_max,
            serial: None,
            follows_until: None,
            unlocked_until: None,
        });

        self.last_number += 1;
        let (number, due) = (self.last_number, now + request.wait);
        topic.waiting[mode as usize].push_back(Waiting { request, number, due });
    }

    /// Returns the next transaction. The topic with the fewest running ones comes first, then the oldest request.
    pub(super) fn start(&mut self, now: Instant) -> Option<(Attempt, Vec<J>)> {
        let (candidate, claim) = self.claim_next(now)?;
        let Candidate { topic: name, mode, id, request_count: count, is_own, is_bounded, .. } =
            candidate;

        let topic = self.topics.get_mut(&name)?;
        let is_uninterruptible = is_own || topic.has_deadline(mode, count);
        let (mut jobs, mut partitions, mut record_count) = (Vec::new(), Vec::new(), 0);
        for Waiting { request, .. } in topic.waiting[mode as usize].drain(..count) {
            jobs.push(request.job);
            partitions.push((request.resource, request.position));
            record_count += request.record_count;
        }

        let (is_serial, overdue_at) = (topic.is_serial(now), now + SHARED_MAX);
        let lock = if is_own { Lock::None } else { topic.lock(now) };
        let running = Running {
            claim: Arc::new(claim),
            topic: name,
            partitions,
            record_count,
            mode,
            is_bounded,
            is_serial,
            is_own,
            is_uninterruptible,
            overdue_at,
        };
        self.running.insert(id, running);
        Some((Attempt { id, lock, is_bounded, is_own }, jobs))
    }

    /// The claim of a running transaction. A driver keeps it until the pool has the connection back.
    pub(super) fn claim(&self, id: u64) -> Weak<Claim> {
        self.running.get(&id).map(|running| Arc::downgrade(&running.claim)).unwrap_or_default()
    }

    /// Whether the budget has granted a connection since the last [`Scheduler::start`].
    pub(super) fn has_connection(&self) -> bool {
        self.topics.values().flat_map(|topic| topic.claims.iter().flatten()).any(Claim::is_granted)
    }

    /// Requests connections for the candidates in their order, up to the first that gets one.
    fn claim_next(&mut self, now: Instant) -> Option<(Candidate, Claim)> {
        let queues =
            self.topics.iter().flat_map(|(name, topic)| MODES.map(|mode| (name, topic, mode)));
        let mut candidates = Vec::from_iter(
            queues.filter_map(|(name, topic, mode)| self.candidate(name, topic, mode, now)),
        );
        candidates.sort_by_cached_key(|next| (self.count(&next.topic, |_| true).1, next.id));

        // A queue that must wait again, as after a conflict, would keep a connection from the others.
        for (name, topic) in &mut self.topics {
            for (mode, claim) in MODES.into_iter().zip(&mut topic.claims) {
                let candidate =
                    || candidates.iter().find(|next| next.mode == mode && next.topic == *name);
                claim.take_if(|claim| {
                    candidate().is_none_or(|next| next.purpose != claim.purpose())
                });
            }
        }

        for candidate in candidates {
            let claim = &mut self.topics.get_mut(&candidate.topic)?.claims[candidate.mode as usize];
            claim.get_or_insert_with(|| {
                self.share.request(candidate.topic.clone(), candidate.purpose)
            });
            if let Some(granted) = claim.take_if(|claim| claim.is_granted()) {
                return Some((candidate, granted));
            }
        }
        None
    }

    /// Notes the end of a transaction, and returns those that must be interrupted.
    pub(super) fn finish(&mut self, id: u64, end: End, now: Instant) -> Vec<u64> {
        let Some(ended) = self.running.remove(&id) else { return Vec::new() };
        let Some(topic) = self.topics.get_mut(&ended.topic) else { return Vec::new() };
        if !ended.is_own {
            topic.learn(&ended, end, self.limits.records_max, now);
        }

        for (resource, position) in &ended.partitions {
            let until =
                self.isolated.get(resource).map_or(*position, |known| known.1.max(*position));
            match next_mode(&ended, end, *position >= until) {
                Mode::Shared | Mode::Own | Mode::Exclusive => self.isolated.remove(resource),
                mode @ (Mode::Alone | Mode::Slow) => {
                    self.isolated.insert(resource.clone(), (mode, until))
                }
            };
        }

        // The server resolves one deadlock per second, and these would run into the next.
        let is_conflict = matches!(end, End::Conflict | End::ConflictElsewhere) && !ended.is_own;
        let is_rival = |other: &Running| {
            is_conflict
                && other.topic == ended.topic
                && !other.is_serial
                && !other.is_uninterruptible
        };
        self.running.iter().filter(|(_, other)| is_rival(other)).map(|(id, _)| *id).collect()
    }

    /// The next time at which [`Scheduler::start`] may succeed without another event.
    pub(super) fn wake_at(&self, now: Instant) -> Option<Instant> {
        let due = self.topics.values().flat_map(|topic| {
            topic.waiting[Mode::Shared as usize]
                .iter()
                .take(self.limits.partitions_max)
                .map(|next| next.due)
        });
        let overdue = self.running.values().map(|running| running.overdue_at);
        due.chain(overdue).filter(|at| *at > now).min()
    }

    /// The next transaction of a queue; `None` if there is none, or if it must wait for other transactions.
    fn candidate(
        &self,
        name: &Option<TopicName>,
        topic: &Topic<J>,
        mode: Mode,
        now: Instant,
    ) -> Option<Candidate> {
        let first = topic.waiting[mode as usize].front()?;
        let is_own = first.request.company != Company::Any;
        let count = topic.ready_count(mode, self.limits.partitions_max, now)?;
        let recent = |counts: fn(&Running) -> bool| {
            self.count(name, |running| now < running.overdue_at && counts(running))
        };

        let must_wait = match (mode, is_own) {
            (Mode::Exclusive, _) => recent(|_| true).1 > 0,
            (_, true) => {
                !topic.waiting[Mode::Exclusive as usize].is_empty()
                    || recent(|running| running.mode == Mode::Exclusive).1 > 0
            }
            (_, false) => topic.is_serial(now) && recent(|running| !running.is_own).1 > 0,
        };
        if must_wait {
            return None;
        }

        let connections = self.share.handler_count();
        let unbounded_max = (connections - connections.div_ceil(4)).max(1);
        let is_bounded =
            !has_room(self.count(name, |running| running.may_last(now)), unbounded_max);
        let call = Candidate {
            topic: name.clone(),
            mode,
            id: first.number,
            request_count: count,
            is_own,
            is_bounded: false,
            purpose: Purpose::Call,
        };

        match mode {
            Mode::Slow => (!is_bounded).then_some(call),
            Mode::Shared | Mode::Alone => {
                let (quick, own_quick) =
                    recent(|running| running.mode != Mode::Slow && !running.is_own);
                if quick >= self.limits.parallel_max && own_quick > 0 {
                    None
                } else if topic.has_deadline(mode, count) {
                    Some(call)
                } else {
                    let purpose = if own_quick == 0 { Purpose::ShortCall } else { Purpose::Call };
                    Some(Candidate { is_bounded: is_bounded || count > 1, purpose, ..call })
                }
            }
            Mode::Own | Mode::Exclusive => Some(call),
        }
    }

    /// Counts running transactions: all, and those of one topic.
    fn count(
        &self,
        topic: &Option<TopicName>,
        counts: impl Fn(&Running) -> bool,
    ) -> (usize, usize) {
        let counted = self.running.values().filter(|running| counts(running));
        counted.fold((0, 0), |(all, own), running| {
            (all + 1, own + usize::from(running.topic == *topic))
        })
    }
}

impl Running {
    /// Whether it counts as unbounded. Uninterruptible transactions are expected to be quick, or a backlog of them would
    /// keep a slow partition from ever running.
    fn may_last(&self, now: Instant) -> bool {
        let is_quick = self.is_uninterruptible && self.mode != Mode::Slow && now < self.overdue_at;
        !self.is_bounded && !is_quick
    }
}

/// The last unit of a budget goes only to a topic that has none.
const fn has_room((used, own): (usize, usize), budget: usize) -> bool {
    used + 1 < budget || (used < budget && own == 0)
}

/// How a partition of the `ended` transaction runs next. `has_caught_up` if it has passed its last failed write.
fn next_mode(ended: &Running, end: End, has_caught_up: bool) -> Mode {
    let is_alone = ended.partitions.len() == 1;
    match end {
        End::TimedOut if is_alone => Mode::Slow,
        End::Committed(took) | End::Failed(took) if is_alone && took >= SHARED_MAX => Mode::Slow,
        // One of the partitions may have delayed the others.
        End::Committed(took) if took >= SHARED_MAX => Mode::Alone,
        End::Committed(took) if !is_alone || (has_caught_up && took < SHARED_MAX / 2) => {
            Mode::Shared
        }
        // A conflict that serial mode does not prevent may be one partition's.
        End::Conflict if ended.is_serial && !is_alone => Mode::Alone,
        End::Committed(_) | End::Failed(_) | End::TimedOut => Mode::Alone,
        End::Conflict | End::ConflictElsewhere | End::StalledLock | End::Withdrawn => ended.mode,
    }
}

impl<J> Topic<J> {
    /// How many leading requests form a transaction now. Shared ones wait until it is full or one of them is due.
    fn ready_count(&self, mode: Mode, partitions_max: usize, now: Instant) -> Option<usize> {
        if mode != Mode::Shared {
            return Some(1);
        }

        let waiting = &self.waiting[mode as usize];
        let (mut record_count, mut is_due) = (0, false);
        for (count, Waiting { request, due, .. }) in waiting.iter().enumerate() {
            // Two writes of one resource would both pass the comparison of its sequence.
            let is_repeated =
                waiting.range(..count).any(|other| other.request.resource == request.resource);
            record_count += request.record_count;
            if count > 0 && (is_repeated || record_count > self.records_max) {
                return Some(count);
            }
            if count + 1 == partitions_max || record_count >= self.records_max {
                return Some(count + 1);
            }
            is_due |= *due <= now;
        }
        is_due.then_some(waiting.len())
    }

    fn has_deadline(&self, mode: Mode, count: usize) -> bool {
        self.waiting[mode as usize].iter().take(count).any(|waiting| waiting.request.has_deadline)
    }

    fn learn(&mut self, ended: &Running, end: End, records_max: usize, now: Instant) {
        match end {
            End::Committed(took) if took < SHARED_MAX / 4 => {
                self.records_max =
                    ended.record_count.saturating_mul(2).clamp(self.records_max, records_max);
            }
            End::TimedOut if ended.partitions.len() > 1 => {
                self.records_max = ended.record_count.div_ceil(2).clamp(1, self.records_max);
            }
            End::Conflict => self.serial = Some(self.serial_after_conflict(now)),
            End::ConflictElsewhere => self.follows_until = Some(now + SERIAL_FOR[0]),
            End::StalledLock => self.unlocked_until = Some(now + SHARED_MAX),
            End::Committed(_) | End::TimedOut | End::Failed(_) | End::Withdrawn => {}
        }

        // The wait restarts once, so that the partitions of the ended transaction can join.
        for waiting in
            self.waiting[Mode::Shared as usize].iter_mut().filter(|waiting| now < waiting.due)
        {
            waiting.due = waiting.due.max(now + std::mem::take(&mut waiting.request.wait));
        }
    }

    fn serial_after_conflict(&self, now: Instant) -> (Instant, Duration) {
        let duration = match self.serial {
            Some((until, duration)) if now < until => duration,
            Some((until, duration)) if now < until + duration => (duration * 2).min(SERIAL_FOR[1]),
            Some(_) | None => SERIAL_FOR[0],
        };
        (now + duration, duration)
    }

    fn has_conflicts(&self, now: Instant) -> bool {
        self.serial.is_some_and(|(until, _)| now < until)
    }

    fn is_serial(&self, now: Instant) -> bool {
        self.has_conflicts(now) || self.follows_until > Some(now)
    }

    fn lock(&self, now: Instant) -> Lock {
        if self.unlocked_until > Some(now) {
            Lock::None
        } else if self.has_conflicts(now) {
            Lock::Announcing
        } else if self.is_serial(now) {
            Lock::Serial
        } else {
            Lock::Parallel
        }
    }
}

#[cfg(test)]
#[path = "schedule_tests.rs"]
mod tests;
