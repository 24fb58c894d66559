//! Admits the transactions of handlers, within the pool's budget and the [`Contention`] of their topic.

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use tenure_model::TopicName;
use tenure_sdk::sink::{Claim, Purpose, Share};
use tokio::sync::{self, watch};
use tokio::time::{Instant, timeout};

use super::contention::Contention;

/// The longest wait for other transactions of the topic, so that a slow one does not stop it.
const WAIT_MAX: Duration = Duration::from_secs(2);

pub(super) struct Tickets {
    pub(super) share: Arc<Share>,
    parallel_max: usize,
    /// By the topic's name, and by whether the transactions are shared.
    topics: Mutex<BTreeMap<(TopicName, bool), Arc<Topic>>>,
}

#[derive(Debug)]
pub(super) struct Topic {
    pub(super) contention: watch::Sender<Contention>,
    /// Keeps the transactions that wait for room in order.
    entering: sync::Mutex<()>,
    retrying: sync::Mutex<()>,
}

/// Permission to run transactions on one connection, until it is dropped. Not part of the public API.
#[derive(Debug)]
pub struct Ticket {
    /// The transaction that a link has begun. Dropping it rolls it back.
    linked: Mutex<Option<Box<dyn Any + Send>>>,
    pub(super) claim: Arc<Claim>,
    pub(super) topic: Arc<Topic>,
}

impl Tickets {
    pub(super) fn new(share: Arc<Share>, parallel_max: usize) -> Self {
        Self { share, parallel_max, topics: Mutex::default() }
    }

    pub(super) async fn take(&self, name: &TopicName, is_shared: bool) -> Arc<Ticket> {
        let claim = Arc::new(self.share.claim(Some(name.clone()), Purpose::Call).await);
        let topic = self.topic(name, is_shared);

        let room = async {
            let first = topic.entering.lock().await;
            let mut contention = topic.contention.subscribe();
            drop(contention.wait_for(|contention| contention.has_room(Instant::now())).await);
            first
        };
        let first = timeout(WAIT_MAX, room).await;
        topic.contention.send_modify(|contention| {
            contention.running_count += 1;
            if first.is_err() {
                contention.widen(Instant::now());
            }
        });
        drop(first);

        Arc::new(Ticket { linked: Mutex::default(), claim, topic })
    }

    fn topic(&self, name: &TopicName, is_shared: bool) -> Arc<Topic> {
        // The transaction of one message takes few locks, so only the budget limits those until they conflict.
        let contention = || match is_shared {
            true => Contention::new(1, self.parallel_max),
            false => Contention::new(usize::MAX, usize::MAX),
        };
        let new = || Topic {
            contention: watch::Sender::new(contention()),
            entering: sync::Mutex::default(),
            retrying: sync::Mutex::default(),
        };

        let mut topics = self.topics.lock().unwrap_or_else(PoisonError::into_inner);
        Arc::clone(topics.entry((name.clone(), is_shared)).or_insert_with(|| Arc::new(new())))
    }
}

impl Topic {
    /// Lets the losers of a conflict retry one after another.
    pub(super) async fn retry_in_order(&self) -> Option<sync::MutexGuard<'_, ()>> {
        timeout(WAIT_MAX, self.retrying.lock()).await.ok()
    }
}

impl Ticket {
    /// Whether the transaction of the partition's next message has begun.
    pub fn is_linked(&self) -> bool {
        self.linked.lock().unwrap_or_else(PoisonError::into_inner).is_some()
    }

    pub(super) fn replace_linked(
        &self,
        linked: Option<Box<dyn Any + Send>>,
    ) -> Option<Box<dyn Any + Send>> {
        std::mem::replace(&mut self.linked.lock().unwrap_or_else(PoisonError::into_inner), linked)
    }
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.topic.contention.send_modify(|contention| contention.running_count -= 1);
    }
}
