//! Applies the pool's budget for a home that has no scheduler of its own.

use std::sync::Arc;

use tenure_sdk::model::TopicName;
use tenure_sdk::sink::{Claim, Purpose, Share};

/// Lets transactions wait for their turn instead of timing out in the pool.
pub(super) struct Admission(Arc<Share>);

impl Admission {
    pub(super) fn new(pool_size: usize) -> Self {
        Self(Share::alone(pool_size))
    }

    /// Waits until a transaction of `topic` may start.
    pub(super) async fn enter(&self, topic: &TopicName) -> Claim {
        self.0.claim(Some(topic.clone()), Purpose::Call).await
    }
}
