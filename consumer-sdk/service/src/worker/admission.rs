//! Shares a pool among topics, for a home that has no scheduler of its own.

use std::collections::HashMap;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_sdk::model::TopicName;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, SemaphorePermit};

/// Lets transactions wait for their turn instead of timing out in the pool.
pub(super) struct Admission {
    all: Semaphore,
    topic_max: usize,
    topics: Mutex<HashMap<TopicName, Arc<Semaphore>>>,
}

/// A running transaction, until this is dropped.
pub(super) struct Admitted<'a> {
    _of_topic: Option<OwnedSemaphorePermit>,
    _of_all: Option<SemaphorePermit<'a>>,
}

impl Admission {
    /// Leaves connections for registrations, and one topic leaves a seventh of the rest to the others.
    pub(super) fn new(pool_size: usize) -> Self {
        let count = tenure_sink_postgres::handler_connections(pool_size);
        let topic_max = (count - count.div_ceil(7)).max(1);
        Self { all: Semaphore::new(count), topic_max, topics: Mutex::default() }
    }

    /// Waits until a transaction of `topic` may start.
    pub(super) async fn enter(&self, topic: &TopicName) -> Admitted<'_> {
        let new = || Arc::new(Semaphore::new(self.topic_max));
        let of_topic = Arc::clone(self.topics.lock().entry(topic.clone()).or_insert_with(new));

        Admitted {
            _of_topic: of_topic.acquire_owned().await.ok(),
            _of_all: self.all.acquire().await.ok(),
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn blocked_topic_leaves_connections_to_another_and_to_registrations() {
        let admission = Admission::new(16);
        let take_all = |topic: &str| {
            let topic = topic.parse().unwrap();
            Vec::from_iter(std::iter::from_fn(|| admission.enter(&topic).now_or_never()))
        };

        let taken = ["a", "b", "c"].map(take_all);
        assert_eq!(taken.each_ref().map(Vec::len), [12, 2, 0]);
    }
}
