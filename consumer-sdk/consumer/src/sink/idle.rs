//! Closes the connections that a pool has not needed for a minute.
//!
//! It counts concurrent uses instead of timing each connection, because a pool that hands them out in turn keeps all of
//! them in use with one query every few seconds.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, sleep};

const IDLE_MAX: Duration = Duration::from_secs(60);
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// A pool whose connections Tenure has opened.
pub trait OwnPool: Send + Sync + 'static {
    /// How many connections are in use.
    fn busy_count(&self) -> usize;

    /// How many are open and not in use.
    fn idle_count(&self) -> usize;

    /// Closes up to `count` of those, without waiting.
    fn close_idle(&self, count: usize);

    /// Closes the idle connections that are [retired](super::Reconnect::is_retired).
    ///
    /// A pool that hands out its connections in turn finds them at its next use, and needs no implementation.
    fn close_retired(&self) {}

    /// How many stay open. By default, one for a write and one for the probe that notices its silence.
    fn kept_count(&self) -> usize {
        2
    }
}

/// Shrinks a pool, until this is dropped.
pub struct IdleLimit {
    pool: Box<dyn OwnPool>,
    demand: Mutex<Demand>,
}

impl IdleLimit {
    /// Starts a task on the current runtime.
    pub fn start(pool: impl OwnPool) -> Arc<Self> {
        let limit = Arc::new(Self { pool: Box::new(pool), demand: Mutex::default() });
        let weak = Arc::downgrade(&limit);
        tokio::spawn(async move {
            while weak.upgrade().inspect(|limit| limit.shrink()).is_some() {
                sleep(CHECK_INTERVAL).await;
            }
        });
        limit
    }

    /// Notes that a connection has just been taken.
    pub fn note_use(&self) {
        let busy_count = self.pool.busy_count();
        self.demand.lock().note(busy_count, Instant::now());
    }

    fn shrink(&self) {
        self.pool.close_retired();

        self.note_use();
        let needed = self.demand.lock().peak(Instant::now()).max(self.pool.kept_count());

        let open_count = self.pool.busy_count() + self.pool.idle_count();
        self.pool.close_idle(open_count.saturating_sub(needed));
    }
}

impl fmt::Debug for IdleLimit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("IdleLimit").finish_non_exhaustive()
    }
}

/// For each number of connections, when that many were last in use.
#[derive(Default)]
struct Demand(Vec<Instant>);

impl Demand {
    fn note(&mut self, busy_count: usize, now: Instant) {
        self.0.resize(self.0.len().max(busy_count + 1), now);
        self.0[busy_count] = now;
    }

    fn peak(&self, now: Instant) -> usize {
        self.0.iter().rposition(|at| now - *at < IDLE_MAX).unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The numbers of busy and of idle connections.
    type Counts = Arc<Mutex<[usize; 2]>>;

    impl OwnPool for Counts {
        fn busy_count(&self) -> usize {
            self.lock()[0]
        }

        fn idle_count(&self) -> usize {
            self.lock()[1]
        }

        fn close_idle(&self, count: usize) {
            self.lock()[1] -= count;
        }
    }

    #[tokio::test(start_paused = true)]
    async fn pool_shrinks_to_the_peak_of_the_last_minute() {
        let pool = Counts::new(Mutex::new([0, 12]));
        let limit = IdleLimit::start(Arc::clone(&pool));

        for (burst, expected) in [(12, 12), (5, 5), (1, 2)] {
            let open_count = pool.idle_count();
            *pool.lock() = [burst, open_count - burst];
            limit.note_use();
            *pool.lock() = [0, open_count];

            sleep(Duration::from_secs(58)).await;
            assert_eq!(pool.idle_count(), expected);
        }
    }
}
