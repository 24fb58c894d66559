//! Divides a user's connection pool among the services that use it, and the rest of the application.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};

use anyhow::{Result, ensure};
use parking_lot::Mutex;
use tenure::backend::pool_share;
use tenure::sdk::model::TopicName;
use tokio::sync::{Notify, Semaphore};

/// The pools that services use, by the number that the binding has given them.
static POOLS: Mutex<BTreeMap<u64, Weak<Pool>>> = Mutex::new(BTreeMap::new());

/// Returns how many connections of a pool of `size` the services use together: up to `wanted`, or else half.
///
/// # Errors
///
/// If the pool has fewer than two.
pub fn share_of_pool(wanted: Option<u16>, size: u16, default_max: u16) -> Result<u16> {
    ensure!(
        size >= 2,
        "the pool must allow at least 2 connections, because Tenure keeps one: enlarge the pool"
    );
    Ok(pool_share(wanted, size, default_max))
}

/// Each service has its own runtime, so nothing here may depend on one.
struct Pool {
    /// The turn to use the one reserved connection, which the binding keeps.
    reserved: Arc<Semaphore>,
    budget: Mutex<Budget>,
    changed: Notify,
}

/// One service's use of a pool.
pub(crate) struct Share {
    pool: Arc<Pool>,
    service: u64,
}

/// A request for a handler's connection, and once that is granted, the right to it.
pub(crate) struct Claim {
    pool: Arc<Pool>,
    number: u64,
}

impl Share {
    /// Adds a service that runs at most `handler_count` handlers at once. Without a `pool`, it is the only one.
    pub(crate) fn join(pool: Option<u64>, handler_count: usize) -> Self {
        let pool = pool.map_or_else(Pool::new, Pool::find);
        let service = pool.change(|budget| budget.join(handler_count));
        Self { pool, service }
    }

    pub(crate) fn reserved(&self) -> &Arc<Semaphore> {
        &self.pool.reserved
    }

    /// Waits until a handler of `topic` may borrow a connection.
    pub(crate) async fn claim(&self, topic: &TopicName) -> Claim {
        let number = self.pool.change(|budget| budget.request(self.service, topic.clone()));
        let claim = Claim { pool: Arc::clone(&self.pool), number };
        loop {
            let changed = self.pool.changed.notified();
            if self.pool.budget.lock().is_granted(number) {
                return claim;
            }
            changed.await;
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

impl Pool {
    fn new() -> Arc<Self> {
        let reserved = Arc::new(Semaphore::new(1));
        Arc::new(Self { reserved, budget: Mutex::default(), changed: Notify::new() })
    }

    fn find(number: u64) -> Arc<Self> {
        let mut pools = POOLS.lock();
        pools.retain(|_, pool| pool.strong_count() > 0);

        let pool = pools.get(&number).and_then(Weak::upgrade).unwrap_or_else(Self::new);
        pools.insert(number, Arc::downgrade(&pool));
        pool
    }

    fn change<T>(&self, change: impl FnOnce(&mut Budget) -> T) -> T {
        let mut budget = self.budget.lock();
        let result = change(&mut budget);
        if budget.grant() {
            self.changed.notify_waiters();
        }
        result
    }
}

/// Decides which handlers have a connection. Performs no I/O.
///
/// A call cannot be cancelled before its deadline, so the only protection from a blocked one is what it was not given.
///
/// | Services | A request waits, although a connection is free, if |
/// |---|---|
/// | Any number | Its service has as many as its own limit |
/// | One | Its topic has a connection, and only one is free |
/// | Several | Its service has a connection, and only one is free |
/// | Several | Its topic has as many as are free |
#[derive(Default)]
struct Budget {
    /// The limit of each service. The largest is that of all together.
    limits: BTreeMap<u64, usize>,
    /// By their numbers, and thus by age.
    waiting: BTreeMap<u64, Holder>,
    granted: BTreeMap<u64, Holder>,
    last_number: u64,
}

#[derive(PartialEq, Eq)]
struct Holder {
    service: u64,
    topic: TopicName,
}

impl Budget {
    fn join(&mut self, limit: usize) -> u64 {
        self.last_number += 1;
        self.limits.insert(self.last_number, limit);
        self.last_number
    }

    fn leave(&mut self, service: u64) {
        self.limits.remove(&service);
    }

    fn request(&mut self, service: u64, topic: TopicName) -> u64 {
        self.last_number += 1;
        self.waiting.insert(self.last_number, Holder { service, topic });
        self.last_number
    }

    fn withdraw(&mut self, number: u64) {
        self.waiting.remove(&number);
        self.granted.remove(&number);
    }

    fn is_granted(&self, number: u64) -> bool {
        self.granted.contains_key(&number)
    }

    /// Grants all requests that it can. Returns whether there was one.
    fn grant(&mut self) -> bool {
        let count = self.granted.len();
        while let Some((number, holder)) =
            self.next().and_then(|next| self.waiting.remove_entry(&next))
        {
            self.granted.insert(number, holder);
        }
        self.granted.len() > count
    }

    /// The service with the fewest connections comes first, then the oldest request.
    fn next(&self) -> Option<u64> {
        let free = self.limits.values().max()?.checked_sub(self.granted.len())?;
        let admitted = self.waiting.iter().filter_map(|(number, holder)| {
            let of_service =
                self.granted.values().filter(|other| other.service == holder.service).count();
            let of_topic = self.granted.values().filter(|other| *other == holder).count();
            let is_below_limit = of_service < *self.limits.get(&holder.service)?;

            let leaves_enough = if self.limits.len() == 1 {
                of_topic == 0 || free > 1
            } else {
                of_service == 0 || (free > 1 && of_topic < free)
            };
            (free > 0 && is_below_limit && leaves_enough).then_some((of_service, *number))
        });
        admitted.min().map(|(_, number)| number)
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn topic(name: &str) -> TopicName {
        TopicName::new(name).unwrap()
    }

    fn take_all(share: &Share, name: &str) -> Vec<Claim> {
        std::iter::from_fn(|| share.claim(&topic(name)).now_or_never()).collect()
    }

    #[test]
    fn only_service_leaves_one_connection_to_its_other_topics() {
        let share = Share::join(None, 4);
        let held = ["a", "b", "c"].map(|name| take_all(&share, name));
        assert_eq!(held.each_ref().map(Vec::len), [3, 1, 0]);
    }

    #[test]
    fn blocked_services_leave_a_connection_to_the_others() {
        let shares = [(); 4].map(|()| Share::join(Some(1), 4));
        let held = shares.each_ref().map(|share| take_all(share, "a"));
        assert_eq!(held.each_ref().map(Vec::len), [2, 1, 1, 0]);
        drop(held);

        let held = ["a", "b", "c"].map(|name| take_all(&shares[0], name));
        assert_eq!(held.each_ref().map(Vec::len), [2, 1, 0]);
        assert_eq!(take_all(&shares[1], "a").len(), 1);
    }

    #[test]
    fn budget_is_the_largest_limit_and_each_service_keeps_its_own() {
        let small = Share::join(Some(2), 1);
        let large = Share::join(Some(2), 9);
        let held = [take_all(&small, "a"), take_all(&large, "a")];
        assert_eq!(held.each_ref().map(Vec::len), [1, 4]);
        assert!(Arc::ptr_eq(small.reserved(), large.reserved()));
    }

    #[test]
    fn returned_connection_goes_to_the_service_with_the_fewest() {
        let mut budget = Budget::default();
        let [busy, other, quiet] = [(); 3].map(|()| budget.join(2));
        let numbers = [busy, other, busy, quiet].map(|service| {
            let number = budget.request(service, topic("a"));
            budget.grant();
            number
        });

        budget.withdraw(numbers[1]);
        budget.grant();
        assert_eq!(numbers.map(|number| budget.is_granted(number)), [true, false, false, true]);
    }

    #[test]
    fn share_is_half_of_the_pool_unless_it_is_set() {
        let shares = [(None, 10), (None, 3), (None, 100), (Some(8), 10), (Some(11), 10)];
        assert_eq!(
            shares.map(|(wanted, size)| share_of_pool(wanted, size, 16).unwrap()),
            [5, 2, 16, 8, 10]
        );
        assert!(share_of_pool(None, 1, 16).is_err());
    }
}
