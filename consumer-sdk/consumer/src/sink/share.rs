//! Shares a [`Budget`] between tasks. Each service may have its own runtime, so nothing here depends on one.

use std::sync::Arc;

use parking_lot::Mutex;
use tenure_model::TopicName;
use tokio::sync::Notify;

use super::budget::{Budget, Purpose, handler_connections};

/// The budget of one pool.
#[derive(Debug, Default)]
pub struct PoolBudget {
    budget: Mutex<Budget>,
    granted: Notify,
}

/// One service's use of a pool.
#[derive(Debug)]
pub struct Share {
    pool: Arc<PoolBudget>,
    service: u64,
}

/// The right to a connection, until it is dropped.
#[derive(Debug)]
pub struct Claim {
    pool: Arc<PoolBudget>,
    number: u64,
}

impl PoolBudget {
    /// Adds a service that uses at most `connections_max` connections.
    pub fn join(self: &Arc<Self>, connections_max: usize) -> Arc<Share> {
        self.join_with(connections_max, handler_connections(connections_max))
    }

    fn join_with(self: &Arc<Self>, connections_max: usize, handler_count: usize) -> Arc<Share> {
        let service = self.change(|budget| budget.join(connections_max, handler_count));
        Arc::new(Share { pool: Arc::clone(self), service })
    }

    fn change<T>(&self, change: impl FnOnce(&mut Budget) -> T) -> T {
        let mut budget = self.budget.lock();
        let result = change(&mut budget);
        let has_granted = budget.grant();
        drop(budget);

        if has_granted {
            self.granted.notify_waiters();
        }
        result
    }
}

impl Share {
    /// The share of a pool's only service.
    #[must_use]
    pub fn alone(connections_max: usize) -> Arc<Self> {
        Arc::<PoolBudget>::default().join(connections_max)
    }

    /// The same if Tenure's queries use other connections than those of the application's pool of `pool_size`.
    #[must_use]
    pub fn without_queries(connections_max: usize, pool_size: usize) -> Arc<Self> {
        // Handlers that hold the whole pool, and also query through it, would wait for each other.
        let count = connections_max.min(pool_size.saturating_sub(1)).max(1);
        Arc::<PoolBudget>::default().join_with(count, count)
    }

    /// Declares that the service has only one topic, so that no connection is kept for others.
    pub fn declare_one_topic(&self) {
        self.pool.change(|budget| budget.declare_one_topic(self.service));
    }

    /// How many calls one topic can have at once.
    #[must_use]
    pub fn calls_max(&self) -> usize {
        self.pool.budget.lock().calls_max(self.service)
    }

    /// Requests a connection, and waits until it is granted.
    pub async fn claim(&self, topic: Option<TopicName>, purpose: Purpose) -> Claim {
        let number = self.pool.change(|budget| budget.request(self.service, topic, purpose));
        let claim = Claim { pool: Arc::clone(&self.pool), number };

        loop {
            let granted = self.pool.granted.notified();
            if self.pool.budget.lock().is_granted(number) {
                return claim;
            }
            granted.await;
        }
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        self.pool.change(|budget| budget.leave(self.service));
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        self.pool.change(|budget| budget.withdraw(self.number));
    }
}
