//! A bounded pool of lanes, which replaces those that stall.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure::sdk::sink::SinkError;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::timeout;

use crate::call::{Command, Failure, Reply};
use crate::mailbox::Mailbox;

/// A lane that takes longer to roll back or to close is stalled.
const CLEANUP_MAX: Duration = Duration::from_secs(2);

pub(crate) struct Lanes {
    mailbox: Arc<Mailbox>,
    /// The last one is reused first, so a quiet service opens few connections.
    idle: Mutex<Vec<u64>>,
    permits: Arc<Semaphore>,
    /// A thread cannot be cancelled, so replacements are bounded too.
    replacements: Semaphore,
}

impl Lanes {
    pub(crate) fn new(mailbox: &Arc<Mailbox>, count: u16) -> Arc<Self> {
        Arc::new(Self {
            mailbox: Arc::clone(mailbox),
            idle: Mutex::default(),
            permits: Arc::new(Semaphore::new(count.into())),
            replacements: Semaphore::new(count.into()),
        })
    }

    pub(crate) async fn acquire(self: &Arc<Self>) -> Lane {
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok();
        let id = self.idle.lock().pop().unwrap_or_else(|| self.mailbox.new_lane());
        Lane { pool: Arc::clone(self), id, permit, needs_rollback: false, is_reusable: true }
    }

    pub(crate) async fn acquire_within(
        self: &Arc<Self>,
        limit: Duration,
    ) -> Result<Lane, SinkError> {
        let cause =
            "all database connections are in use; if this persists, look for a stalled handler";
        timeout(limit, self.acquire()).await.map_err(|_| SinkError::transient(cause))
    }

    async fn roll_back(self: Arc<Self>, id: u64, permit: Option<OwnedSemaphorePermit>) {
        match timeout(CLEANUP_MAX, self.mailbox.send(id, Command::RollBack)).await {
            Ok(Ok(Ok(_))) => self.idle.lock().push(id),
            Ok(_) | Err(_) => self.close(id, permit).await,
        }
    }

    async fn close(self: Arc<Self>, id: u64, permit: Option<OwnedSemaphorePermit>) {
        let mut closed = self.mailbox.send(id, Command::Close);
        if timeout(CLEANUP_MAX, &mut closed).await.is_ok() {
            return;
        }

        let replacements_left = self.replacements.available_permits();
        tracing::warn!(
            replacements_left,
            "a cancelled call is still running; give blocking calls a timeout"
        );
        let _replacement = tokio::select! {
            replacement = self.replacements.acquire() => replacement,
            _ = &mut closed => return,
        };

        drop(permit);
        drop(closed.await);
    }
}

/// Exclusive use of a lane. Dropping it rolls back, and interrupts a running command.
pub(crate) struct Lane {
    pool: Arc<Lanes>,
    id: u64,
    permit: Option<OwnedSemaphorePermit>,
    needs_rollback: bool,
    /// False during a command, and after the connection has failed.
    is_reusable: bool,
}

impl Lane {
    pub(crate) async fn call(&mut self, command: Command) -> Result<Reply, Failure> {
        let commits = matches!(command, Command::Run(_) | Command::Commit(_));
        self.needs_rollback |= matches!(command, Command::Run(_) | Command::Begin(_));

        self.is_reusable = false;
        let response = self.pool.mailbox.send(self.id, command).await;
        let response = response.map_err(|_| Failure::new("the call was interrupted"))?;
        self.is_reusable = true;

        if commits && response.is_ok() {
            self.needs_rollback = false;
        }
        response
    }

    /// Closes this lane after its use, and the idle ones, whose connections have probably failed too.
    pub(crate) fn disconnect(&mut self) {
        self.is_reusable = false;
        for id in self.pool.idle.lock().drain(..) {
            drop(self.pool.mailbox.send(id, Command::Close));
        }
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        // The binding closes all lanes when the runtime has ended.
        let Ok(runtime) = Handle::try_current() else { return };
        let (pool, permit) = (Arc::clone(&self.pool), self.permit.take());

        if !self.is_reusable {
            runtime.spawn(pool.close(self.id, permit));
        } else if self.needs_rollback {
            runtime.spawn(pool.roll_back(self.id, permit));
        } else {
            pool.idle.lock().push(self.id);
        }
    }
}
