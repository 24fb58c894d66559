//! Gathers the records of several partitions into one batch, as a consumer's poll does.
//!
//! Each partition makes an [`Offer`]. The one that has waited longest leads: it waits until the batch is full or due, and
//! then for whatever admits a call. Offers can arrive and grow until that moment. Each partition of the batch then gets a
//! [`Place`], and the first that is ready makes the call for all of them.

use std::any::Any;
use std::collections::VecDeque;
use std::convert::Infallible;
use std::future::pending;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use futures::future::OptionFuture;
use futures::{Stream, StreamExt};
use tokio::sync::{Mutex, Notify, mpsc, oneshot, watch};
use tokio::time::{Instant, sleep_until};

use super::SinkError;

/// What one partition has ready.
#[derive(Clone, Copy, Debug, Default)]
pub struct Offer {
    /// The number of its records.
    pub record_count: usize,
    /// Their size.
    pub size_bytes: usize,
    /// How long it may wait for a fuller batch.
    pub wait: Duration,
    /// Whether a batch may take only some of the records.
    pub is_divisible: bool,
}

/// The limits of a batch. A first offer that exceeds them is accepted all the same.
#[derive(Clone, Copy, Debug)]
pub struct Capacity {
    /// The number of its records.
    pub record_count: usize,
    /// Their size.
    pub size_bytes: usize,
    /// The number of its partitions.
    pub partition_count: usize,
}

/// The offers of one topic. `T` admits a call, and all partitions of a batch share it.
pub struct Poll<T> {
    capacity: parking_lot::Mutex<Capacity>,
    /// The oldest first. Each partition has at most one.
    waiting: watch::Sender<VecDeque<Waiting<T>>>,
    /// Whether these fill a batch. The partitions wait on `has_room`, which wakes them in order, and not at each change.
    is_full: AtomicBool,
    has_room: Notify,
    leader: Mutex<()>,
    last_id: AtomicU64,
}

struct Waiting<T> {
    id: u64,
    offer: Offer,
    due: Instant,
    accepted: oneshot::Sender<(T, Place)>,
}

/// Removes an offer whose partition has stopped waiting.
struct Withdrawal<'a, T> {
    poll: &'a Poll<T>,
    id: u64,
}

impl<T> Poll<T> {
    /// Creates a poll without offers.
    #[must_use]
    pub fn new(capacity: Capacity) -> Self {
        Self {
            capacity: capacity.into(),
            waiting: watch::Sender::default(),
            is_full: AtomicBool::default(),
            has_room: Notify::new(),
            leader: Mutex::default(),
            last_id: AtomicU64::default(),
        }
    }

    /// Changes how many records the next batches have.
    pub fn limit_records(&self, record_count: usize) {
        self.capacity.lock().record_count = record_count;
    }

    /// How many partitions wait for a batch.
    #[must_use]
    pub fn waiting_count(&self) -> usize {
        self.waiting.borrow().len()
    }

    /// Waits until a batch accepts `offer`. While the batch has room, each item of `larger` replaces that offer.
    pub async fn gather<A: Future<Output = T>>(
        &self,
        offer: Offer,
        larger: impl Stream<Item = Offer>,
        admit: impl Fn() -> A,
    ) -> (T, Place)
    where
        T: Clone,
    {
        let id = self.last_id.fetch_add(1, Ordering::Relaxed);
        let due = Instant::now() + offer.wait;
        let (accepted, acceptance) = oneshot::channel();
        self.change(|all| all.push_back(Waiting { id, offer, due, accepted }));
        let _withdrawal = Withdrawal { poll: self, id };

        tokio::select! {
            biased;
            accepted = acceptance => accepted.expect("only this call withdraws its offer"),
            never = self.grow(id, larger) => match never {},
            never = self.lead(admit) => match never {},
        }
    }

    async fn grow(&self, id: u64, larger: impl Stream<Item = Offer>) -> Infallible {
        let mut larger = pin!(larger);

        loop {
            let room = self.has_room.notified();
            if self.is_full.load(Ordering::SeqCst) {
                room.await;
                continue;
            }

            let Some(offer) = larger.next().await else { return pending().await };

            self.change(|all| {
                if let Some(waiting) = all.iter_mut().find(|waiting| waiting.id == id) {
                    waiting.offer = offer;
                    waiting.due = waiting.due.min(Instant::now() + offer.wait);
                }
            });
        }
    }

    async fn lead<A: Future<Output = T>>(&self, admit: impl Fn() -> A) -> Infallible
    where
        T: Clone,
    {
        let _leader = self.leader.lock().await;
        loop {
            self.until_due().await;
            let admitted = admit().await;
            self.accept(&admitted);
        }
    }

    async fn until_due(&self) {
        let mut waiting = self.waiting.subscribe();
        loop {
            let due = waiting.borrow_and_update().iter().map(|waiting| waiting.due).min();
            if self.is_full.load(Ordering::SeqCst) || due.is_some_and(|due| due <= Instant::now()) {
                return;
            }

            tokio::select! {
                biased;
                _ = waiting.changed() => {}
                Some(()) = OptionFuture::from(due.map(sleep_until)) => {}
            }
        }
    }

    /// Gives each partition of the next batch its place.
    fn accept(&self, admitted: &T)
    where
        T: Clone,
    {
        let mut batch = Vec::new();
        self.change(|all| {
            let (record_counts, _) =
                divide(all.iter().map(|each| each.offer), *self.capacity.lock());
            batch.extend(all.drain(..record_counts.len()).zip(record_counts));
        });

        let (sender, receiver) = mpsc::unbounded_channel();
        let receiver = Arc::new(parking_lot::Mutex::new(Some(receiver)));
        for (waiting, record_count) in batch {
            let place =
                Place { record_count, sender: sender.clone(), receiver: Arc::clone(&receiver) };
            drop(waiting.accepted.send((admitted.clone(), place)));
        }
    }

    fn change(&self, change: impl FnOnce(&mut VecDeque<Waiting<T>>)) {
        self.waiting.send_modify(|all| {
            change(all);

            let (_, is_full) = divide(all.iter().map(|each| each.offer), *self.capacity.lock());
            if self.is_full.swap(is_full, Ordering::SeqCst) && !is_full {
                self.has_room.notify_waiters();
            }
        });
    }
}

impl<T> Drop for Withdrawal<'_, T> {
    fn drop(&mut self) {
        self.poll.change(|all| all.retain(|waiting| waiting.id != self.id));
    }
}

/// Returns how many records a batch takes from each of the leading offers, and whether it is full then.
fn divide(offers: impl Iterator<Item = Offer>, mut room: Capacity) -> (Vec<usize>, bool) {
    let mut record_counts = Vec::new();

    for offer in offers {
        let fits = offer.size_bytes <= room.size_bytes
            && (offer.is_divisible || offer.record_count <= room.record_count);
        if !fits && !record_counts.is_empty() {
            return (record_counts, true);
        }

        record_counts.push(offer.record_count.min(room.record_count));
        room.record_count = room.record_count.saturating_sub(offer.record_count);
        room.size_bytes = room.size_bytes.saturating_sub(offer.size_bytes);
        if room.record_count == 0
            || room.size_bytes == 0
            || record_counts.len() == room.partition_count
        {
            return (record_counts, true);
        }
    }
    (record_counts, false)
}

/// One partition's part in a batch. The call waits until every place has been joined or dropped.
#[derive(Debug)]
pub struct Place {
    /// How many of the offered records the batch takes.
    pub record_count: usize,
    sender: mpsc::UnboundedSender<AnyJob>,
    /// The first partition that joins takes it.
    receiver: Arc<parking_lot::Mutex<Option<mpsc::UnboundedReceiver<AnyJob>>>>,
}

type AnyJob = Box<dyn Any + Send>;

/// The request of a partition that has joined a batch.
pub struct Job<Q, R> {
    /// What it wants done.
    pub request: Q,
    /// The partition gets the last value, when the job is dropped.
    pub outcome: watch::Sender<R>,
}

/// What a partition does in its batch.
pub enum Joined<Q, R> {
    /// No other partition has joined.
    Alone(Q),
    /// It makes the call for its own request, and for those of the others.
    Calls(Q, Vec<Job<Q, R>>),
    /// Another partition has made the call, with this outcome.
    Served(R),
}

impl Place {
    /// Adds `request` to the batch. `unserved` is its outcome until the calling partition sets another.
    pub async fn join<Q, R>(self, request: Q, unserved: R) -> Joined<Q, R>
    where
        Q: Send + 'static,
        R: Clone + Send + Sync + 'static,
    {
        let Self { sender, receiver, .. } = self;
        let first = receiver.lock().take();

        let Some(mut receiver) = first else {
            let (outcome, mut last) = watch::channel(unserved);
            drop(sender.send(Box::new(Job { request, outcome })));
            drop(sender);

            while last.changed().await.is_ok() {}
            return Joined::Served(last.borrow().clone());
        };
        drop(sender);

        let mut others = Vec::new();
        while let Some(job) = receiver.recv().await {
            others.push(*job.downcast().expect("the requests of a poll have one type"));
        }
        if others.is_empty() { Joined::Alone(request) } else { Joined::Calls(request, others) }
    }
}

/// The error of each partition in a call that has failed. It counts against none of them, because each retries alone.
#[derive(Debug, thiserror::Error)]
#[error("a call with the records of several partitions has failed")]
pub struct SharedFailure;

impl SharedFailure {
    /// Whether `error` is such a failure.
    #[must_use]
    pub fn is_cause_of(error: &SinkError) -> bool {
        matches!(error, SinkError::Transient { source, .. } if source.is::<Self>())
    }
}

#[cfg(test)]
mod tests {
    use futures::future::{join, join_all, ready};
    use futures::stream;
    use tokio::time::{sleep, timeout};

    use super::*;

    const WAIT: Duration = Duration::from_secs(5);
    const CAPACITY: Capacity = Capacity { record_count: 100, size_bytes: 1000, partition_count: 3 };

    fn offer(record_count: usize) -> Offer {
        Offer { record_count, size_bytes: record_count, wait: WAIT, is_divisible: true }
    }

    #[test]
    fn batch_ends_at_its_first_limit() {
        let large = Offer { size_bytes: 1001, ..offer(2) };
        let whole = Offer { is_divisible: false, ..offer(60) };

        for (offers, expected) in [
            (vec![offer(30), offer(30)], (vec![30, 30], false)),
            (vec![offer(60), offer(60), offer(1)], (vec![60, 40], true)),
            (vec![offer(60), whole], (vec![60], true)),
            (vec![offer(1); 4], (vec![1, 1, 1], true)),
            (vec![offer(1), large], (vec![1], true)),
            (vec![large, offer(1)], (vec![2], true)),
        ] {
            assert_eq!(divide(offers.into_iter(), CAPACITY), expected);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn offers_grow_until_the_batch_is_full_or_due() {
        for (larger, expected, waited) in [(80, 70, WAIT / 5), (20, 20, WAIT)] {
            let poll = Poll::new(CAPACITY);
            let started = Instant::now();
            let later = stream::once(sleep(WAIT / 5)).map(|()| offer(larger));

            let first = poll.gather(offer(30), stream::empty(), || ready(()));
            let (((), first), ((), second)) =
                join(first, poll.gather(offer(10), later, || ready(()))).await;

            assert_eq!([first.record_count, second.record_count], [30, expected]);
            assert_eq!(started.elapsed(), waited);
        }
    }

    #[tokio::test(start_paused = true)]
    async fn next_partition_leads_when_the_first_stops_waiting() {
        let poll = Poll::new(CAPACITY);
        let gather = |count| poll.gather(offer(count), stream::empty(), || sleep(WAIT));

        let (first, ((), second)) = join(timeout(WAIT / 2, gather(100)), gather(7)).await;

        assert!(first.is_err());
        assert_eq!(second.record_count, 7);
    }

    #[tokio::test(start_paused = true)]
    async fn first_partition_calls_for_those_that_have_joined() {
        let poll = Poll::new(CAPACITY);
        let gather = || poll.gather(offer(1), stream::empty(), || ready(()));
        let mut places = join_all([gather(), gather(), gather()]).await.into_iter();
        let mut place = || places.next().unwrap().1;
        let (first, second) = (place(), place());
        drop(place());

        let call = async {
            let Joined::Calls("first", others) = first.join("first", 0).await else { panic!() };
            assert_eq!(Vec::from_iter(others.iter().map(|job| job.request)), ["second"]);
            others[0].outcome.send_replace(7);
        };
        let ((), served) = join(call, second.join("second", 0)).await;

        assert!(matches!(served, Joined::Served(7)));
    }
}
