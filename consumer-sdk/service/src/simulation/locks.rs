//! PostgreSQL's lock manager: first come, first served, with one deadlock check after a second.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

const DEADLOCK_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) type TransactionId = u64;

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Mode {
    Shared,
    Exclusive,
}

#[derive(Default)]
pub(super) struct Locks {
    /// The holders of each lock, followed by its waiters.
    queues: Mutex<BTreeMap<String, Vec<(TransactionId, Mode)>>>,
    released: Notify,
}

impl Locks {
    /// Fails with a SQLSTATE.
    pub(super) async fn acquire(
        &self,
        id: TransactionId,
        name: &str,
        mode: Mode,
        limit: Duration,
    ) -> Result<(), &'static str> {
        self.queues.lock().entry(name.to_owned()).or_default().push((id, mode));

        let granted = async {
            loop {
                let released = self.released.notified();
                if blockers(self.queues.lock().get(name).map_or(&[], Vec::as_slice), id).is_empty()
                {
                    return Ok(());
                }
                released.await;
            }
        };
        let deadlocked = async {
            sleep(DEADLOCK_TIMEOUT).await;
            if !self.is_in_cycle(id) {
                std::future::pending::<()>().await;
            }
        };

        tokio::select! {
            biased;
            granted = timeout(limit, granted) => granted.unwrap_or(Err("57014")),
            () = deadlocked => Err("40P01"),
        }
    }

    pub(super) fn release_all(&self, id: TransactionId) {
        self.queues.lock().retain(|_, queue| {
            queue.retain(|(other, _)| *other != id);
            !queue.is_empty()
        });
        self.released.notify_waiters();
    }

    pub(super) fn holders(&self, name: &str) -> Vec<TransactionId> {
        let queue = self.queues.lock().get(name).cloned().unwrap_or_default();
        queue.iter().map(|(id, _)| *id).filter(|id| blockers(&queue, *id).is_empty()).collect()
    }

    /// The lock that a transaction waits for.
    pub(super) fn awaited(&self, id: TransactionId) -> Option<String> {
        let queues = self.queues.lock();
        Some(queues.iter().find(|(_, queue)| !blockers(queue, id).is_empty())?.0.clone())
    }

    fn is_in_cycle(&self, id: TransactionId) -> bool {
        let queues = self.queues.lock();
        let (mut reached, mut open) = (BTreeSet::new(), vec![id]);
        while let Some(waiter) = open.pop() {
            let next = queues.values().flat_map(|queue| blockers(queue, waiter));
            open.extend(next.filter(|blocker| reached.insert(*blocker)));
        }
        reached.contains(&id)
    }
}

/// The transactions ahead of the first request of `id` that conflict with it.
fn blockers(queue: &[(TransactionId, Mode)], id: TransactionId) -> Vec<TransactionId> {
    let Some(at) = queue.iter().position(|(other, _)| *other == id) else { return Vec::new() };
    let conflicts = |mode| mode == Mode::Exclusive || queue[at].1 == Mode::Exclusive;
    queue[..at].iter().filter(|(_, mode)| conflicts(*mode)).map(|(other, _)| *other).collect()
}
