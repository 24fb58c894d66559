//! Runs the handler for one partition or for a group.

use std::collections::HashMap;
use std::error::Error;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::FutureExt;
use parking_lot::Mutex;
use tenure_model::{Epoch, NextOffset};
use tenure_sdk::grant::{Grant, Resource};
use tenure_sdk::sink::SinkError;
use tokio::time::{Instant, timeout};

use super::queue::{Capacity, Job, Outcome, Queue, SHARED_MAX, Slot, shared_grant};
use super::{CombinerSettings, Handler, Part};
use crate::driver::Driver;
use crate::statements::Move;

/// A partition whose handler takes longer does not share its next transaction.
const SLOW: Duration = Duration::from_secs(SHARED_MAX.as_secs() / 2);

struct Request<T> {
    part: Arc<Part<T>>,
    sequence: u64,
    next: NextOffset,
}

pub(super) struct Writes<D: Driver, T> {
    runner: Arc<Runner<D, T>>,
    queue: Queue<Request<T>, ()>,
    wait: Duration,
    /// Partitions that failed or were slow. They write separately until a quick write reaches this position.
    isolated: Mutex<HashMap<Resource, (Epoch, NextOffset)>>,
}

impl<D: Driver, T: Send + Sync + 'static> Writes<D, T> {
    pub(super) fn start(
        driver: Arc<D>,
        settings: CombinerSettings,
        handler: Box<Handler<D::Transaction, T>>,
    ) -> Self {
        let CombinerSettings { partitions_max, records_max, wait, parallel_max } = settings;
        let capacity = Capacity::new(partitions_max, records_max, parallel_max);
        let runner = Arc::new(Runner {
            driver,
            handler,
            capacity: Arc::clone(&capacity),
            failure_count: AtomicU64::new(0),
        });

        let shared = Arc::clone(&runner);
        let queue =
            Queue::start(capacity, move |jobs| Arc::clone(&shared).run_shared(jobs).boxed());
        Self { runner, queue, wait, isolated: Mutex::default() }
    }

    pub(super) async fn write(&self, to: Move<'_>, part: Part<T>) -> Result<(), SinkError> {
        let (resource, position) = (&to.grant.resource, (to.grant.epoch, to.next));
        let part = Arc::new(part);
        let slot = match self.share(to, &part).await {
            Outcome::Done(()) => return Ok(()),
            Outcome::Unknown(cause) => {
                self.isolate(resource, position);
                return Err(SinkError::Unknown(cause.into()));
            }
            Outcome::Separate(slot) => self.runner.capacity.separate(slot).await,
        };

        // Set in advance, because a handler that panics or is aborted does not return here.
        let until = self.isolate(resource, position);

        let duration = slot.run(self.runner.run_separate(to, &part).boxed()).await?;
        if duration < SLOW && position >= until {
            self.isolated.lock().remove(resource);
        }
        Ok(())
    }

    async fn share(&self, to: Move<'_>, part: &Arc<Part<T>>) -> Outcome<()> {
        if self.isolated.lock().contains_key(&to.grant.resource) {
            return Outcome::Separate(Slot::default());
        }

        let request = Request { part: Arc::clone(part), sequence: to.sequence, next: to.next };
        let wait = if part.is_urgent { Duration::ZERO } else { self.wait };
        self.queue.submit(to.grant, request, part.record_count, wait).await
    }

    fn isolate(&self, resource: &Resource, position: (Epoch, NextOffset)) -> (Epoch, NextOffset) {
        let mut isolated = self.isolated.lock();
        let until = isolated.entry(resource.clone()).or_insert(position);
        *until = position.max(*until);
        *until
    }
}

struct Runner<D: Driver, T> {
    driver: Arc<D>,
    handler: Box<Handler<D::Transaction, T>>,
    capacity: Arc<Capacity>,
    failure_count: AtomicU64,
}

impl<D: Driver, T: Send + Sync + 'static> Runner<D, T> {
    /// Returns how long the handler took.
    async fn run_separate(&self, to: Move<'_>, part: &Part<T>) -> Result<Duration, SinkError> {
        to.grant.lease.check()?;
        let mut transaction = self.begin(to.grant, &[to]).await?;
        let duration = self.handle(&mut transaction, &[&part.data], part.record_count).await?;

        to.grant.lease.check()?;
        self.commit(to.grant, transaction).await?;
        Ok(duration)
    }

    async fn run_shared(self: Arc<Self>, jobs: Vec<Job<Request<T>, ()>>) {
        let result = self.try_shared(&jobs).await;
        if let Err(error) = &result {
            let total = self.failure_count.fetch_add(1, Ordering::Relaxed) + 1;
            // Logged with decreasing frequency.
            if total.is_power_of_two() {
                tracing::info!(%error, total, "shared transaction failed; its partitions retry separately");
            }
        }

        for job in jobs {
            job.finish(match &result {
                Ok(()) => Outcome::Done(()),
                Err(SinkError::Unknown(cause)) => Outcome::Unknown(cause.to_string()),
                Err(_) => Outcome::Separate(Slot::default()),
            });
        }
    }

    async fn try_shared(&self, jobs: &[Job<Request<T>, ()>]) -> Result<(), SinkError> {
        let (mut moves, mut data, mut record_count) = (Vec::new(), Vec::new(), 0);
        for Job { grant, request, .. } in jobs {
            moves.push(Move { grant, sequence: request.sequence, next: request.next });
            data.push(&request.part.data);
            record_count += request.part.record_count;
        }

        let mut transaction = self.begin(&shared_grant(jobs), &moves).await?;

        // The wait for a connection does not count against the handler.
        let grant = shared_grant(jobs);
        let handled = AssertUnwindSafe(self.handle(&mut transaction, &data, record_count));
        match timeout(grant.lease.remaining(), handled.catch_unwind()).await {
            Ok(Ok(result)) => result?,
            Ok(Err(_panic)) => return Err(SinkError::transient("the handler panicked")),
            Err(elapsed) => {
                self.capacity.timed_out(record_count);
                return Err(SinkError::transient(elapsed));
            }
        };

        grant.lease.check()?;
        if !jobs.iter().all(Job::is_wanted) {
            return Err(SinkError::transient("a partition was lost during the transaction"));
        }
        self.commit(&grant, transaction).await
    }

    async fn begin(&self, grant: &Grant, moves: &[Move<'_>]) -> Result<D::Transaction, SinkError> {
        self.driver.begin_with(grant, &self.driver.statements().begin_many(grant, moves)).await
    }

    async fn handle(
        &self,
        transaction: &mut D::Transaction,
        data: &[&T],
        record_count: usize,
    ) -> Result<Duration, SinkError> {
        let started = Instant::now();
        if let Err(error) = (self.handler)(transaction, data).await {
            if is_deadlock(&*error) {
                self.capacity.deadlocked();
            }
            return Err(SinkError::from_handler(error, |link| self.driver.class_of(link)));
        }

        self.capacity.handled(record_count, started.elapsed());
        Ok(started.elapsed())
    }

    async fn commit(&self, grant: &Grant, transaction: D::Transaction) -> Result<(), SinkError> {
        self.driver.commit_with(grant, transaction, &self.driver.statements().end_many()).await
    }
}

/// Every driver shows the SQLSTATE in `Debug`. A wrong guess only affects parallelism.
fn is_deadlock(error: &(dyn Error + 'static)) -> bool {
    let mut links = std::iter::successors(Some(error), |link| (*link).source());
    links.any(|link| format!("{link:?}").contains("40P01"))
}
