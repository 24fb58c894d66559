//! Combines the writes of a poll, and repeats a transaction until it has a result.

use std::collections::BTreeMap;
use std::hash::{DefaultHasher, Hash, Hasher};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Once, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::{FutureExt, stream};
use tenure_model::{NextOffset, TopicName};
use tenure_sdk::finished::Marker;
use tenure_sdk::grant::Grant;
use tenure_sdk::lease::Lease;
use tenure_sdk::sink::SinkError;
use tenure_sdk::sink::poll::{Capacity, Job, Joined, Offer, Place, Poll, SharedFailure};
use tokio::time::{Instant, sleep};

use super::runner::{FailedAttempt, RetryCause, Runner, sqlstate};
use super::tickets::{Ticket, Tickets};
use super::{CombinerSettings, Handler, Part};
use crate::driver::Driver;
use crate::sqlstate::SERIALIZATION_FAILURE;
use crate::statements::Move;

/// A write that meets this many conflicts alone reports the last one.
const CONFLICTS_MAX: u32 = 10;

/// A conflict that serial mode does not prevent may be that of one partition.
const SHARED_CONFLICTS_MAX: u32 = 2;

/// A shared transaction that has this many records, or takes this long, shows a backlog.
const BACKLOG_RECORDS: usize = 100;
const BACKLOG_TIME: Duration = Duration::from_millis(50);

pub(super) struct Write<T> {
    pub(super) grant: Grant,
    pub(super) sequence: u64,
    pub(super) next: NextOffset,
    pub(super) part: Part<T>,
}

/// What another partition's transaction has done with a write.
#[derive(Clone)]
enum SharedOutcome {
    NotApplied,
    Committed,
    Unknown(String),
}

pub(super) struct Writes<D: Driver, T> {
    runner: Runner<D, T>,
    pub(super) tickets: Tickets,
    settings: CombinerSettings,
    /// A service has its own.
    polls: Mutex<BTreeMap<TopicName, Arc<Poll<Arc<Ticket>>>>>,
    failure_count: AtomicU64,
    serialization_warning: Once,
}

impl<T> Write<T> {
    const fn to(&self) -> Move<'_> {
        Move { grant: &self.grant, sequence: self.sequence, next: self.next }
    }
}

impl<D: Driver, T: Send + Sync + 'static> Writes<D, T> {
    pub(super) fn new(
        driver: Arc<D>,
        settings: CombinerSettings,
        handler: Box<Handler<D::Transaction, T>>,
    ) -> Self {
        Self {
            tickets: Tickets::new(driver.share(), settings.parallel_max.into()),
            runner: Runner::new(driver, handler),
            settings,
            polls: Mutex::default(),
            failure_count: AtomicU64::new(0),
            serialization_warning: Once::new(),
        }
    }

    /// Runs a write that has its ticket. If it shares a transaction that fails, the error is a [`SharedFailure`].
    pub(super) async fn write_admitted(
        &self,
        write: Arc<Write<T>>,
        ticket: &Ticket,
        place: Option<Place>,
    ) -> Result<(), SinkError> {
        let joined = match place {
            Some(place) => place.join(write, SharedOutcome::NotApplied).await,
            None => Joined::Alone(write),
        };

        let outcome = match joined {
            Joined::Alone(write) => return self.run_alone(&write, ticket).await,
            Joined::Calls(write, others) => self.run_together(&write, &others, ticket).await,
            Joined::Served(outcome) => outcome,
        };
        match outcome {
            SharedOutcome::Committed => Ok(()),
            SharedOutcome::NotApplied => Err(SinkError::transient(SharedFailure)),
            SharedOutcome::Unknown(cause) => Err(SinkError::Unknown(cause.into())),
        }
    }

    /// Runs the write of a `Consumer`: with those of other partitions, and after a failure alone.
    pub(super) async fn write(&self, write: Arc<Write<T>>) -> Result<(), SinkError> {
        let Write { grant, part, .. } = &*write;
        let admit = || self.tickets.take(&grant.topic, !part.is_own);

        if !part.is_own {
            let wait = if part.is_urgent { Duration::ZERO } else { self.settings.wait };
            let offer = Offer { record_count: part.record_count, wait, ..Offer::default() };
            let poll = self.poll(&grant.topic);
            let (ticket, place) = poll.gather(offer, stream::empty(), admit).await;

            let written = self.write_admitted(Arc::clone(&write), &ticket, Some(place)).await;
            if !written.as_ref().is_err_and(SharedFailure::is_cause_of) {
                return written;
            }
        }
        self.run_alone(&write, &*admit().await).await
    }

    fn poll(&self, topic: &TopicName) -> Arc<Poll<Arc<Ticket>>> {
        let capacity = Capacity {
            record_count: self.settings.records_max,
            size_bytes: usize::MAX,
            partition_count: self.settings.partitions_max,
        };
        let mut polls = self.polls.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(polls.entry(topic.clone()).or_insert_with(|| Arc::new(Poll::new(capacity))))
    }

    async fn run_alone(&self, write: &Write<T>, ticket: &Ticket) -> Result<(), SinkError> {
        let Write { grant, part, .. } = write;
        let check = || Ok(grant.lease.check()?);
        let moves = [write.to()];
        let parts = [part];

        let attempt = |conflict_count| {
            if part.is_own {
                // The topic's other partitions wait for a write that is repeated after a conflict.
                self.runner.run_own(write.to(), part, ticket, conflict_count == 0).boxed()
            } else {
                self.runner.run_shared(grant, &moves, &parts, ticket, check, || {}).boxed()
            }
        };
        self.repeat(&[write], ticket, check, attempt).await
    }

    /// Runs the transaction of a parallel key, which moves no offset. `last` are statements that follow its handler.
    pub(super) async fn run_marked(
        &self,
        write: &Write<T>,
        marker: &Marker,
        last: &str,
        ticket: &Ticket,
    ) -> Result<(), SinkError> {
        let Write { grant, part, .. } = write;
        let check = || Ok(grant.lease.check()?);
        let attempt = |_| self.runner.run_marked(grant, marker, part, last, ticket).boxed();
        self.repeat(&[write], ticket, check, attempt).await
    }

    async fn run_together(
        &self,
        own: &Write<T>,
        others: &[Job<Arc<Write<T>>, SharedOutcome>],
        ticket: &Ticket,
    ) -> SharedOutcome {
        let mut writes = Vec::from_iter(others.iter().map(|job| &*job.request).chain([own]));
        writes.sort_by(|one, other| one.grant.resource.cmp(&other.grant.resource));
        let moves = Vec::from_iter(writes.iter().map(|write| write.to()));
        let parts = Vec::from_iter(writes.iter().map(|write| &write.part));

        // Two writes of one resource would both pass the comparison of its sequence.
        if writes.windows(2).any(|pair| pair[0].grant.resource == pair[1].grant.resource) {
            return SharedOutcome::NotApplied;
        }

        let check = || {
            let is_wanted = others.iter().all(|job| !job.outcome.is_closed())
                && writes.iter().all(|write| write.grant.lease.check().is_ok());
            is_wanted.then_some(()).ok_or_else(|| SinkError::transient("a partition was lost"))
        };
        let report = |outcome: &SharedOutcome| {
            others.iter().for_each(|job| drop(job.outcome.send_replace(outcome.clone())));
        };
        let before_commit = || report(&SharedOutcome::Unknown("the commit was cancelled".into()));

        // The errors of this grant count against no partition.
        let grant = Grant { lease: Lease::endless(), ..own.grant.clone() };
        let attempt = |_| {
            self.runner.run_shared(&grant, &moves, &parts, ticket, check, before_commit).boxed()
        };
        let outcome = match self.repeat(&writes, ticket, check, attempt).await {
            Ok(()) => SharedOutcome::Committed,
            Err(SinkError::Unknown(cause)) => SharedOutcome::Unknown(cause.to_string()),
            Err(error) => {
                let total = self.failure_count.fetch_add(1, Ordering::Relaxed) + 1;
                // Logged with decreasing frequency.
                if total.is_power_of_two() {
                    tracing::info!(%error, total, "shared transaction failed; its partitions retry");
                }
                SharedOutcome::NotApplied
            }
        };

        report(&outcome);
        outcome
    }

    /// Makes attempts until one has a result. Each gets the number of conflicts so far.
    async fn repeat<'a>(
        &self,
        writes: &[&Write<T>],
        ticket: &Ticket,
        check: impl Fn() -> Result<(), SinkError>,
        attempt: impl Fn(u32) -> BoxFuture<'a, Result<(), FailedAttempt>>,
    ) -> Result<(), SinkError> {
        let write = writes[0];
        let record_count: usize = writes.iter().map(|write| write.part.record_count).sum();
        let conflicts_max = if writes.len() == 1 { CONFLICTS_MAX } else { SHARED_CONFLICTS_MAX };
        let contention = &ticket.topic.contention;
        let mut conflict_count = 0;
        let mut in_order = None;

        loop {
            check()?;
            let started = Instant::now();
            let Err(FailedAttempt { error, retry }) = attempt(conflict_count).await else {
                let has_backlog = write.part.is_own
                    || record_count >= BACKLOG_RECORDS
                    || started.elapsed() >= BACKLOG_TIME;
                contention.send_if_modified(|topic| topic.note_commit(has_backlog, Instant::now()));
                return Ok(());
            };

            let now = Instant::now();
            match retry {
                None => return Err(error),
                Some(RetryCause::Unrelated) => {}
                Some(RetryCause::StalledLock) => {
                    contention.send_modify(|topic| topic.note_stalled_lock(now));
                }
                Some(RetryCause::Conflict) => {
                    contention.send_modify(|topic| topic.note_conflict(now - started, now));
                    conflict_count += 1;
                    if conflict_count == conflicts_max {
                        return Err(error);
                    }

                    if in_order.is_none() {
                        in_order = ticket.topic.retry_in_order().await;
                    }
                    self.after_conflict(write, &error, conflict_count).await;
                }
            }
        }
    }

    async fn after_conflict(&self, write: &Write<T>, error: &SinkError, conflict_count: u32) {
        let topic = &write.grant.topic;
        if !write.part.is_own {
            tracing::info!(%topic, %error, "transactions conflict; running them serially");
        } else if sqlstate::<D>(error) == Some(SERIALIZATION_FAILURE) {
            self.serialization_warning.call_once(|| {
                tracing::warn!(
                    %topic,
                    "a transaction met a serialization failure (40001) and is retried; further ones are not logged"
                );
            });
            sleep(conflict_pause(write.to(), conflict_count)).await;
        }
    }
}

/// A pause of up to 2 ms after the first conflict, and up to twice as long after each further one.
///
/// It differs between writes, so that two rivals do not meet again.
fn conflict_pause(to: Move<'_>, conflict_count: u32) -> Duration {
    let mut hasher = DefaultHasher::new();
    (to.grant.resource.as_str(), to.sequence, conflict_count).hash(&mut hasher);

    Duration::from_micros(hasher.finish() % (1000 << conflict_count))
}
