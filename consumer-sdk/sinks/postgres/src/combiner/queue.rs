//! Runs a [`Scheduler`] in a task of its own.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::OptionFuture;
use tenure_sdk::grant::Grant;
use tenure_sdk::lease::{Lease, LeaseCheck};
use tenure_sdk::sink::{Claim, Share};
use tokio::sync::{mpsc, oneshot};
use tokio::time::{Instant, sleep_until};

use super::schedule::{Attempt, End, Limits, Request, SHARED_MAX, Scheduler};

/// A request of type `Q` that waits for a response of type `R`.
pub(super) struct Job<Q, R> {
    pub(super) grant: Grant,
    pub(super) request: Q,
    outcome: oneshot::Sender<Outcome<Q, R>>,
}

impl<Q, R> Job<Q, R> {
    /// Whether the partition still waits and its lease is live.
    pub(super) fn is_wanted(&self) -> bool {
        !self.outcome.is_closed() && self.grant.lease.check().is_ok()
    }

    pub(super) fn finish(self, outcome: Outcome<Q, R>) {
        drop(self.outcome.send(outcome));
    }
}

pub(super) enum Outcome<Q, R> {
    /// The shared transaction has committed.
    Done(R),
    /// The partition runs its request itself.
    Alone(Ticket<Q, R>),
    /// Nothing was applied.
    Again,
    /// The shared transaction may have committed.
    Unknown(String),
}

/// Permission to run a transaction, until it is dropped.
pub(super) struct Ticket<Q, R> {
    pub(super) attempt: Attempt,
    pub(super) claim: Weak<Claim>,
    /// What the scheduler learns. A handler that panics or is aborted does not set it.
    pub(super) end: End,
    /// Completes if the handler must be cancelled.
    pub(super) interrupted: oneshot::Receiver<()>,
    events: mpsc::WeakUnboundedSender<Event<Q, R>>,
}

impl<Q, R> Drop for Ticket<Q, R> {
    fn drop(&mut self) {
        if let Some(events) = self.events.upgrade() {
            drop(events.send(Event::Finish(self.attempt.id, self.end)));
        }
    }
}

enum Event<Q, R> {
    Submit(Box<Request<Job<Q, R>>>),
    Finish(u64, End),
}

/// Bounded by the number of partitions, each of which waits for its outcome.
pub(super) struct Queue<Q, R>(mpsc::UnboundedSender<Event<Q, R>>);

impl<Q: Send + 'static, R: Send + 'static> Queue<Q, R> {
    /// Calls `run_shared` with each group of two or more jobs, sorted by resource, until the queue is dropped.
    pub(super) fn start<F: Future<Output = ()> + Send + 'static>(
        limits: Limits,
        share: Arc<Share>,
        run_shared: impl Fn(Vec<Job<Q, R>>, Ticket<Q, R>) -> F + Send + 'static,
    ) -> Self {
        let (sender, mut events) = mpsc::unbounded_channel();
        let mut dispatcher = Dispatcher {
            scheduler: Scheduler::new(limits, Arc::clone(&share)),
            interrupts: BTreeMap::new(),
            events: sender.downgrade(),
        };

        tokio::spawn(async move {
            loop {
                let now = Instant::now();
                while let Some((jobs, ticket)) = dispatcher.next(now) {
                    match <[_; 1]>::try_from(jobs) {
                        Ok([only]) => only.finish(Outcome::Alone(ticket)),
                        Err(jobs) if jobs.is_empty() => {}
                        Err(jobs) => drop(tokio::spawn(run_shared(jobs, ticket))),
                    }
                }

                // Another service of the pool can return a connection at any time.
                let granted = share.next_grant();
                if dispatcher.scheduler.has_connection() {
                    continue;
                }

                let (mut received, wake_at) = (Vec::new(), dispatcher.scheduler.wake_at(now));
                tokio::select! {
                    biased;
                    count = events.recv_many(&mut received, usize::MAX) => if count == 0 { return },
                    Some(()) = OptionFuture::from(wake_at.map(sleep_until)) => {}
                    () = granted => {}
                }
                received.into_iter().for_each(|event| dispatcher.note(event));
            }
        });
        Self(sender)
    }

    pub(super) async fn submit(&self, grant: &Grant, request: Request<Q>) -> Outcome<Q, R> {
        let (outcome, received) = oneshot::channel();
        let request = request.map(|request| Job { grant: grant.clone(), request, outcome });
        drop(self.0.send(Event::Submit(Box::new(request))));

        received.await.unwrap_or_else(|_| Outcome::Unknown("the transaction was cancelled".into()))
    }
}

struct Dispatcher<Q, R> {
    scheduler: Scheduler<Job<Q, R>>,
    /// Dropping one interrupts its transaction.
    interrupts: BTreeMap<u64, oneshot::Sender<()>>,
    events: mpsc::WeakUnboundedSender<Event<Q, R>>,
}

impl<Q, R> Dispatcher<Q, R> {
    #[allow(clippy::type_complexity, reason = "a pair")]
    fn next(&mut self, now: Instant) -> Option<(Vec<Job<Q, R>>, Ticket<Q, R>)> {
        let (attempt, mut jobs) = self.scheduler.start(now)?;
        jobs.extract_if(.., |job| !job.is_wanted()).for_each(|job| job.finish(Outcome::Again));
        jobs.sort_by(|one, other| one.grant.resource.cmp(&other.grant.resource));

        let (interrupt, interrupted) = oneshot::channel();
        self.interrupts.insert(attempt.id, interrupt);
        let (end, events) = (End::Failed(Duration::ZERO), self.events.clone());
        let claim = self.scheduler.claim(attempt.id);
        Some((jobs, Ticket { attempt, claim, end, interrupted, events }))
    }

    fn note(&mut self, event: Event<Q, R>) {
        match event {
            Event::Submit(request) => self.scheduler.submit(*request, Instant::now()),
            Event::Finish(id, end) => {
                for id in self.scheduler.finish(id, end, Instant::now()).into_iter().chain([id]) {
                    self.interrupts.remove(&id);
                }
            }
        }
    }
}

/// Stands for a group in calls to the driver. It ends with the shortest lease, and its errors count against no partition.
pub(super) fn shared_grant<Q, R>(jobs: &[Job<Q, R>]) -> Grant {
    let duration = jobs.iter().fold(SHARED_MAX, |shortest, job| job.grant.lease.within(shortest));
    let grant = jobs[0].grant.clone();

    let clock = Arc::clone(grant.lease.clock());
    let ends_at = clock.now().after(duration);
    Grant { lease: Lease::new(clock, ends_at, LeaseCheck::On), ..grant }
}
