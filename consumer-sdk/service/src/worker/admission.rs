//! Decides when a call may start, for a home that has no scheduler of its own.

use std::sync::Arc;

use futures::future::OptionFuture;
use tenure_sdk::model::TopicName;
use tenure_sdk::sink::{CallLimit, Purpose, Share};
use tokio::sync::Semaphore;

/// Lets calls wait for their turn, instead of timing out in a pool of connections or threads.
pub(super) struct Admission {
    pool: Option<Arc<Share>>,
    limits: Vec<(CallLimit, Semaphore)>,
}

impl Admission {
    pub(super) fn new(pool_size: Option<usize>) -> Self {
        Self { pool: pool_size.map(Share::alone), limits: Vec::new() }
    }

    pub(super) fn add(&mut self, limit: CallLimit) {
        let permits = Semaphore::new(limit.count);
        self.limits.push((limit, permits));
    }

    /// Waits until a call of `topic` may start. It counts until the result is dropped.
    pub(super) async fn enter(&self, topic: &TopicName) -> impl Send + use<'_> {
        let mut held = Vec::new();
        for (limit, permits) in &self.limits {
            if (limit.selects)(topic) {
                held.push(permits.acquire().await.expect("the semaphore is never closed"));
            }
        }

        let claim = self.pool.as_ref().map(|pool| pool.claim(Some(topic.clone()), Purpose::Call));
        (held, OptionFuture::from(claim).await)
    }
}
