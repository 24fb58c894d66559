//! Shares the concurrency of a topic's `before` step among its partitions.

use tokio::sync::{Mutex, Notify, Semaphore, SemaphorePermit};

use crate::gauge::{Entered, Gauge};

/// A partition takes another permit only while it holds less than this many times the free ones. One partition thus
/// leaves a quarter to the others, however long its steps take.
const HELD_PER_FREE: usize = 3;

pub(crate) struct Permits {
    pub(crate) count: usize,
    free: Semaphore,
    released: Notify,
    /// The topic's partitions in this process.
    pub(crate) partitions: Gauge,
}

/// One partition's use of the permits.
pub(crate) struct Share<'a> {
    permits: &'a Permits,
    held: Gauge,
    is_only: bool,
    /// Lets one step wait at a time, so that partitions take turns.
    turn: Mutex<()>,
}

pub(crate) struct Permit<'a> {
    held: Option<(SemaphorePermit<'a>, Entered<'a>)>,
    released: &'a Notify,
}

impl Permits {
    pub(crate) fn new(count: usize) -> Self {
        let free = Semaphore::new(count.min(Semaphore::MAX_PERMITS));
        Self { count, free, released: Notify::new(), partitions: Gauge::default() }
    }

    /// `is_only` is whether the topic has no other partition that this process could get.
    pub(crate) fn share(&self, is_only: bool) -> Share<'_> {
        Share { permits: self, is_only, held: Gauge::default(), turn: Mutex::new(()) }
    }
}

impl Share<'_> {
    pub(crate) async fn acquire(&self) -> Permit<'_> {
        let Permits { free, released, partitions, .. } = self.permits;
        let _turn = self.turn.lock().await;
        loop {
            let next_release = released.notified();
            if self.is_only
                || may_queue(self.held.current(), free.available_permits(), partitions.current())
            {
                break;
            }
            next_release.await;
        }

        let permit = free.acquire().await.expect("the semaphore is never closed");
        Permit { held: Some((permit, self.held.enter())), released }
    }
}

impl Drop for Permit<'_> {
    fn drop(&mut self) {
        self.held = None;
        self.released.notify_waiters();
    }
}

const fn may_queue(held: usize, free: usize, partition_count: usize) -> bool {
    // The last permit goes to a partition that has none, which may not have started yet.
    held == 0 || (free > 1 && (partition_count <= 1 || held < free.saturating_mul(HELD_PER_FREE)))
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn take_all<'a>(share: &'a Share<'_>) -> Vec<Permit<'a>> {
        std::iter::from_fn(|| share.acquire().now_or_never()).collect()
    }

    #[test]
    fn partition_leaves_a_quarter_of_the_free_permits_unless_it_is_the_only_one() {
        let permits = Permits::new(16);
        let shares = [(); 3].map(|()| permits.share(false));
        let _first = permits.partitions.enter();
        assert_eq!(take_all(&permits.share(true)).len(), 16);
        assert_eq!(take_all(&shares[0]).len(), 15);

        let _second = permits.partitions.enter();
        let held = shares.each_ref().map(take_all);
        assert_eq!(held.each_ref().map(Vec::len), [12, 3, 1]);
    }
}
