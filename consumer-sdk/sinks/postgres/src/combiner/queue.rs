//! Groups the requests of many partitions and limits how many groups run at once.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tenure_sdk::grant::Grant;
use tenure_sdk::lease::{Lease, LeaseCheck};
use tokio::sync::{OwnedSemaphorePermit, Semaphore, mpsc, oneshot};
use tokio::time::{Instant, sleep_until, timeout};

/// Longest time for which one partition can delay others. Above PostgreSQL's `deadlock_timeout` of 1 s, so that a deadlock
/// is reported as one.
pub(super) const SHARED_MAX: Duration = Duration::from_secs(2);

/// How long transactions run one at a time after a deadlock. Partitions that share keys would deadlock again.
const SERIAL_FOR: Duration = Duration::from_secs(30);

/// Parallelism grows from here while groups wait for a slot. Partitions that share keys then deadlock in a pair, which the
/// server resolves in one `deadlock_timeout`; a pile-up of many takes that long for each.
const PARALLEL_FIRST: u32 = 2;

/// Permits of all slots together. A slot takes the share that the current parallelism gives it.
const PERMITS: u32 = 1 << 24;

/// A request of type `Q` that waits for a response of type `R`.
pub(super) struct Job<Q, R> {
    pub(super) grant: Grant,
    pub(super) request: Q,
    record_count: usize,
    wait: Duration,
    due: Instant,
    outcome: oneshot::Sender<Outcome<R>>,
}

impl<Q, R> Job<Q, R> {
    /// Whether the partition still waits and its lease is live.
    pub(super) fn is_wanted(&self) -> bool {
        !self.outcome.is_closed() && self.grant.lease.check().is_ok()
    }

    pub(super) fn finish(self, outcome: Outcome<R>) {
        drop(self.outcome.send(outcome));
    }
}

pub(super) enum Outcome<R> {
    /// The shared transaction has committed.
    Done(R),
    /// Nothing was applied: the partition runs its request itself.
    Separate(Slot),
    /// The shared transaction may have committed.
    Unknown(String),
}

/// Permission to run a transaction. The default takes no capacity from other partitions.
#[derive(Default)]
pub(super) struct Slot(Option<OwnedSemaphorePermit>);

impl Slot {
    /// Runs `work`, and frees the slot early if that is slow.
    pub(super) async fn run<F: Future>(self, work: F) -> F::Output {
        let mut work = pin!(work);
        if let Ok(output) = timeout(SHARED_MAX, &mut work).await {
            return output;
        }

        drop(self.0);
        work.await
    }
}

/// The size and number of groups, which adapt to the handler.
pub(super) struct Capacity {
    partitions_max: usize,
    records_max: usize,
    /// Current limit of a group; below `records_max` after a timeout.
    records: AtomicUsize,
    slot_count: u16,
    parallel: AtomicU32,
    slots: Arc<Semaphore>,
    /// Keeps retries from exhausting the pool, which registrations need too.
    separate_slots: Arc<Semaphore>,
    serial_until: Mutex<Instant>,
}

impl Capacity {
    pub(super) fn new(partitions_max: usize, records_max: usize, slot_count: u16) -> Arc<Self> {
        Arc::new(Self {
            partitions_max,
            records_max,
            records: AtomicUsize::new(records_max),
            slot_count,
            parallel: AtomicU32::new(PARALLEL_FIRST),
            slots: Arc::new(Semaphore::new(PERMITS as usize)),
            separate_slots: Arc::new(Semaphore::new((usize::from(slot_count) * 3 / 4).max(1))),
            serial_until: Mutex::new(Instant::now()),
        })
    }

    /// A separate attempt waits for shared ones only after a deadlock.
    pub(super) async fn separate(&self, given: Slot) -> Slot {
        if given.0.is_some() {
            return given;
        }

        let permit = Arc::clone(&self.separate_slots).acquire_owned().await;
        if self.is_serial() { self.slot().await } else { Slot(permit.ok()) }
    }

    pub(super) fn deadlocked(&self) {
        if !self.is_serial() {
            tracing::info!(duration = ?SERIAL_FOR, "deadlock detected; running one transaction at a time");
        }
        *self.serial_until.lock() = Instant::now() + SERIAL_FOR;
    }

    pub(super) fn timed_out(&self, record_count: usize) {
        self.records.fetch_min(record_count.div_ceil(2).max(1), Ordering::Relaxed);
    }

    pub(super) fn handled(&self, record_count: usize, duration: Duration) {
        if duration < SHARED_MAX / 4 {
            let doubled = record_count.saturating_mul(2).min(self.records_max);
            self.records.fetch_max(doubled, Ordering::Relaxed);
        }
    }

    fn is_serial(&self) -> bool {
        Instant::now() < *self.serial_until.lock()
    }

    fn is_idle(&self) -> bool {
        self.slots.available_permits() == PERMITS as usize
    }

    async fn slot(&self) -> Slot {
        let acquire = |share| Arc::clone(&self.slots).acquire_many_owned(share);
        let parallel =
            self.parallel.load(Ordering::Relaxed).max(PARALLEL_FIRST).min(self.slot_count.into());

        if !self.is_serial() {
            let share = PERMITS / parallel;
            let is_full = self.slots.available_permits() < share as usize;
            self.parallel.store(
                parallel + u32::from(is_full) - u32::from(self.is_idle()),
                Ordering::Relaxed,
            );

            let permit = acquire(share).await;
            // The victim of a deadlock may have freed this slot.
            if !self.is_serial() {
                return Slot(permit.ok());
            }
        }

        self.parallel.store(PARALLEL_FIRST, Ordering::Relaxed);
        Slot(acquire(PERMITS).await.ok())
    }
}

/// Bounded by the number of partitions, each of which waits for its outcome.
pub(super) struct Queue<Q, R>(mpsc::UnboundedSender<Job<Q, R>>);

impl<Q: Send + 'static, R: Send + 'static> Queue<Q, R> {
    /// Calls `run_shared` with each group of two or more jobs, sorted by resource, until the queue is dropped.
    pub(super) fn start<F: Future<Output = ()> + Send + 'static>(
        capacity: Arc<Capacity>,
        run_shared: impl Fn(Vec<Job<Q, R>>) -> F + Send + 'static,
    ) -> Self {
        let (sender, receiver) = mpsc::unbounded_channel();
        let mut groups = Groups { receiver, capacity, jobs: Vec::new(), overflow: None };

        tokio::spawn(async move {
            while let Some((jobs, slot)) = groups.next().await {
                match <[_; 1]>::try_from(jobs) {
                    Ok([only]) => only.finish(Outcome::Separate(slot)),
                    Err(jobs) if jobs.is_empty() => {}
                    Err(jobs) => drop(tokio::spawn(slot.run(run_shared(jobs)))),
                }
            }
        });
        Self(sender)
    }

    pub(super) async fn submit(
        &self,
        grant: &Grant,
        request: Q,
        record_count: usize,
        wait: Duration,
    ) -> Outcome<R> {
        let (outcome, received) = oneshot::channel();
        let due = Instant::now() + wait;
        drop(self.0.send(Job { grant: grant.clone(), request, record_count, wait, due, outcome }));

        received.await.unwrap_or_else(|_| Outcome::Unknown("the transaction was cancelled".into()))
    }
}

struct Groups<Q, R> {
    receiver: mpsc::UnboundedReceiver<Job<Q, R>>,
    capacity: Arc<Capacity>,
    jobs: Vec<Job<Q, R>>,
    /// The job that did not fit, and starts the next group.
    overflow: Option<Job<Q, R>>,
}

impl<Q, R> Groups<Q, R> {
    async fn next(&mut self) -> Option<(Vec<Job<Q, R>>, Slot)> {
        let first = match self.overflow.take() {
            Some(job) => job,
            None => self.receiver.recv().await?,
        };
        self.gather(first).await;

        let slot = self.capacity.slot().await;
        while self.room() > 0
            && let Ok(job) = self.receiver.try_recv()
        {
            self.add(job);
        }

        for job in self.jobs.extract_if(.., |job| !job.is_wanted()) {
            job.finish(Outcome::Separate(Slot::default()));
        }
        self.jobs.sort_by(|one, other| one.grant.resource.cmp(&other.grant.resource));
        Some((std::mem::take(&mut self.jobs), slot))
    }

    /// Adds jobs until the group is full or due. The wait restarts when the preceding transaction ends, so that its
    /// partitions can join.
    async fn gather(&mut self, first: Job<Q, R>) {
        let (mut due, wait) = (first.due, first.wait);
        self.jobs.push(first);

        let slots = Arc::clone(&self.capacity.slots);
        let mut is_preceded = !self.capacity.is_idle();
        while self.room() > 0 && Instant::now() < due {
            tokio::select! {
                Some(job) = self.receiver.recv() => {
                    due = due.min(job.due);
                    self.add(job);
                }
                _all = slots.acquire_many(PERMITS), if is_preceded => {
                    (due, is_preceded) = (Instant::now() + wait, false);
                }
                () = sleep_until(due) => {}
            }
        }
    }

    /// Number of records that the group can still take.
    fn room(&self) -> usize {
        if self.overflow.is_some() || self.jobs.len() >= self.capacity.partitions_max {
            return 0;
        }

        let taken = self.jobs.iter().map(|job| job.record_count).sum();
        self.capacity.records.load(Ordering::Relaxed).saturating_sub(taken)
    }

    fn add(&mut self, job: Job<Q, R>) {
        // Two writes of one resource would both pass the comparison of its sequence.
        let is_repeated = self.jobs.iter().any(|other| other.grant.resource == job.grant.resource);
        if is_repeated || job.record_count > self.room() {
            self.overflow = Some(job);
        } else {
            self.jobs.push(job);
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
