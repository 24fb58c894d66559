//! A bounded pool of lanes, which replaces those that stall.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tenure::sdk::sink::{Reconnect, SinkError};
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tokio::time::{Instant, timeout};

use crate::call::{Command, Failure, Open, Reply};
use crate::mailbox::Mailbox;

/// A lane that takes longer to roll back or to close is stalled.
const CLEANUP_MAX: Duration = Duration::from_secs(2);

/// A lane that exists.
#[derive(Clone, Copy)]
struct Started {
    id: u64,
    at: Instant,
}

pub(crate) struct Lanes {
    mailbox: Arc<Mailbox>,
    /// The last one is reused first, so a quiet service opens few connections.
    idle: Mutex<Vec<Started>>,
    reconnect: Arc<Reconnect>,
    permits: Arc<Semaphore>,
    /// A thread cannot be cancelled, so replacements are bounded too.
    replacements: Semaphore,
}

impl Lanes {
    pub(crate) fn new(mailbox: &Arc<Mailbox>, count: u16) -> Arc<Self> {
        Self::connected(mailbox, count, &Arc::default())
    }

    /// Creates a pool that reuses no lane from before a silence of the database.
    pub(crate) fn connected(
        mailbox: &Arc<Mailbox>,
        count: u16,
        reconnect: &Arc<Reconnect>,
    ) -> Arc<Self> {
        Arc::new(Self {
            mailbox: Arc::clone(mailbox),
            reconnect: Arc::clone(reconnect),
            idle: Mutex::default(),
            permits: Arc::new(Semaphore::new(count.into())),
            replacements: Semaphore::new(count.into()),
        })
    }

    pub(crate) async fn acquire(self: &Arc<Self>) -> Lane {
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok();
        self.close_idle(|lane| self.reconnect.was_silent_within(lane.at.elapsed()));

        let idle = self.idle.lock().pop();
        let started =
            idle.unwrap_or_else(|| Started { id: self.mailbox.new_lane(), at: Instant::now() });
        let (pool, is_new) = (Arc::clone(self), idle.is_none());
        Lane { pool, started, permit, is_new, needs_rollback: false, is_reusable: true }
    }

    fn close_idle(&self, is_affected: impl Fn(&Started) -> bool) {
        for lane in self.idle.lock().extract_if(.., |lane| is_affected(lane)) {
            drop(self.mailbox.send(lane.id, Command::Close));
        }
    }

    pub(crate) async fn acquire_within(
        self: &Arc<Self>,
        limit: Duration,
    ) -> Result<Lane, SinkError> {
        let cause =
            "all database connections are in use; if this persists, look for a stalled handler";
        timeout(limit, self.acquire()).await.map_err(|_| SinkError::transient(cause))
    }

    async fn roll_back(self: Arc<Self>, lane: Started, permit: Option<OwnedSemaphorePermit>) {
        match timeout(CLEANUP_MAX, self.mailbox.send(lane.id, Command::RollBack)).await {
            Ok(Ok(Ok(_))) => self.idle.lock().push(lane),
            Ok(_) | Err(_) => self.close(lane.id, permit).await,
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
    started: Started,
    permit: Option<OwnedSemaphorePermit>,
    is_new: bool,
    needs_rollback: bool,
    /// False during a command, and after the connection has failed.
    is_reusable: bool,
}

impl Lane {
    /// Whether this is the first use of the lane, which therefore has yet to connect.
    pub(crate) const fn is_new(&self) -> bool {
        self.is_new
    }

    pub(crate) async fn call(&mut self, command: Command) -> Result<Reply, Failure> {
        self.call_within(None, command).await
    }

    pub(crate) async fn call_within(
        &mut self,
        open: Option<Arc<Open>>,
        command: Command,
    ) -> Result<Reply, Failure> {
        let commits = matches!(command, Command::Run(_) | Command::Commit(..));
        self.needs_rollback |= matches!(command, Command::Run(_) | Command::Begin(_));

        self.is_reusable = false;
        let response = self.pool.mailbox.send_within(self.started.id, open, command).await;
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
        self.pool.close_idle(|_| true);
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        // The binding closes all lanes when the runtime has ended.
        let Ok(runtime) = Handle::try_current() else { return };
        let (pool, permit) = (Arc::clone(&self.pool), self.permit.take());

        if !self.is_reusable {
            runtime.spawn(pool.close(self.started.id, permit));
        } else if self.needs_rollback {
            runtime.spawn(pool.roll_back(self.started, permit));
        } else {
            pool.idle.lock().push(self.started);
        }
    }
}
