//! A bounded pool of lanes, which replaces those that stall.

use std::future::pending;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure::Settings;
use tenure::backend::{ForeignCallbacks, Run};
use tenure::sdk::sink::{Activity, Claim, IdleLimit, OwnPool, Reconnect, SinkError};
use tenure_sink_postgres::statements::RELEASE_LOCKS;
use tokio::runtime::Handle;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, watch};
use tokio::time::{Instant, sleep};

use crate::call::{Command, Failure, Open, Reply};
use crate::host::Context;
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
    busy_count: AtomicUsize,
    idle_limit: Arc<IdleLimit>,
    reconnect: Arc<Reconnect>,
    permits: Arc<Semaphore>,
    /// A thread cannot be cancelled, so replacements are bounded too.
    replacements: Semaphore,
    /// Has a permit for each of `permits` that no hung call has taken.
    not_lost: Semaphore,
    /// A cancelled call that runs for longer counts as hung.
    deadline: Duration,
    has_lost_threads: watch::Sender<bool>,
}

impl Lanes {
    pub(crate) fn new(context: &Context, settings: &Settings, count: u16) -> Arc<Self> {
        Self::connected(context, settings, count, &Arc::default())
    }

    /// Creates the one lane of a file. A hung call keeps the file's lock, so under a deadline it ends the service instead of
    /// being replaced.
    pub(crate) fn single_writer(context: &Context, settings: &Settings) -> Arc<Self> {
        let lanes = Self::new(context, settings, 1);
        if settings.chosen_deadline().is_some() {
            lanes.replacements.forget_permits(1);
        }
        lanes
    }

    /// Creates a pool that closes a lane when `reconnect` has retired its connection.
    pub(crate) fn connected(
        context: &Context,
        settings: &Settings,
        count: u16,
        reconnect: &Arc<Reconnect>,
    ) -> Arc<Self> {
        Self::limited(context, settings, &Arc::new(Semaphore::new(count.into())), count, reconnect)
    }

    /// As [`Lanes::connected`], with `count` permits that other services may compete for.
    pub(crate) fn limited(
        context: &Context,
        settings: &Settings,
        permits: &Arc<Semaphore>,
        count: u16,
        reconnect: &Arc<Reconnect>,
    ) -> Arc<Self> {
        reconnect.follow(&context.mailbox.pulse);
        Arc::new_cyclic(|lanes| Self {
            mailbox: Arc::clone(&context.mailbox),
            reconnect: Arc::clone(reconnect),
            idle: Mutex::default(),
            busy_count: AtomicUsize::new(0),
            idle_limit: IdleLimit::start(IdleLanes(Weak::clone(lanes))),
            permits: Arc::clone(permits),
            replacements: Semaphore::new(count.into()),
            not_lost: Semaphore::new(count.into()),
            deadline: settings.deadline(),
            has_lost_threads: context.has_lost_threads.clone(),
        })
    }

    pub(crate) async fn acquire(self: &Arc<Self>) -> Lane {
        let permit = Arc::clone(&self.permits).acquire_owned().await.ok();
        self.close_retired();
        self.busy_count.fetch_add(1, Ordering::Relaxed);
        self.idle_limit.note_use();

        let idle = self.idle.lock().pop();
        let started =
            idle.unwrap_or_else(|| Started { id: self.mailbox.new_lane(), at: Instant::now() });
        let (pool, is_new) = (Arc::clone(self), idle.is_none());
        Lane {
            pool,
            started,
            permits: Permits { lane: permit, claim: None },
            is_new,
            needs_rollback: false,
            cleanup: "",
            is_reusable: true,
            running: Running::Other,
            callbacks: Arc::default(),
            run: None,
        }
    }

    fn close_retired(&self) {
        self.close_idle(|lane| self.reconnect.is_retired(lane.at.elapsed()));
    }

    fn close_idle(&self, mut is_affected: impl FnMut(&Started) -> bool) {
        for lane in self.idle.lock().extract_if(.., |lane| is_affected(lane)) {
            drop(self.mailbox.send(lane.id, Command::Close));
        }
    }

    pub(crate) async fn acquire_within(
        self: &Arc<Self>,
        limit: Duration,
    ) -> Result<Lane, SinkError> {
        let cause =
            "no database connection is free: the database is down or slow, or a handler is stalled";
        let lane = self.reconnect.timeout_unless_queued(limit, pin!(self.acquire())).await;
        lane.map_err(|_| SinkError::transient(cause))
    }

    async fn roll_back(self: Arc<Self>, lane: Started, permits: Permits, cleanup: &'static str) {
        let rolled_back = self.mailbox.send(lane.id, Command::RollBack(cleanup));
        match self.reconnect.timeout(CLEANUP_MAX, rolled_back).await {
            Ok(Ok(Ok(_))) => self.idle.lock().push(lane),
            Ok(_) | Err(_) => self.close(lane.id, permits, Running::Other).await,
        }
    }

    async fn close(self: Arc<Self>, id: u64, permits: Permits, running: Running) {
        let mut closed = self.mailbox.send(id, Command::Close);
        if self.reconnect.timeout(CLEANUP_MAX, &mut closed).await.is_ok() {
            return;
        }

        // The call has lost its connection, so only its thread remains in use.
        drop(permits.claim);

        let replacements_left = self.replacements.available_permits();
        // While the database is down, a pool can keep its callers waiting. The outage has its own report.
        if running == Running::Opening {
            tracing::debug!(replacements_left, "a cancelled call still waits for a connection");
        } else {
            tracing::warn!(
                replacements_left,
                "a cancelled call is still running; give blocking calls a timeout"
            );
        }

        let _replacement = tokio::select! {
            replacement = self.replacements.acquire() => replacement,
            _ = &mut closed => return,
            () = self.count_as_lost(running) => return,
        };

        drop(permits.lane);
        drop(closed.await);
    }

    /// Counts a lane that has no replacement, once its call is hung. Never returns.
    async fn count_as_lost(&self, running: Running) {
        // A lane that connects to the database returns when the outage ends.
        let Running::UserCode { since } = running else { return pending().await };
        sleep(self.deadline.saturating_sub(since.elapsed())).await;

        let _lost = self.not_lost.acquire().await;
        if self.not_lost.available_permits() == 0 {
            self.has_lost_threads.send_replace(true);
        }
        pending().await
    }
}

/// Exclusive use of a lane. Dropping it rolls back, and interrupts a running command.
pub(crate) struct Lane {
    pool: Arc<Lanes>,
    started: Started,
    permits: Permits,
    is_new: bool,
    needs_rollback: bool,
    /// The SQL that follows the rollback.
    cleanup: &'static str,
    /// False during a command, and after the connection has failed.
    is_reusable: bool,
    running: Running,
    callbacks: Arc<ForeignCallbacks>,
    run: Option<Arc<Run>>,
}

/// The kind of a lane's running command.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Running {
    /// The first command of a transaction, which may have to wait for a connection.
    Opening,
    /// A decoder, a `before` step or a handler.
    UserCode { since: Instant },
    /// Another command, or none.
    Other,
}

impl Running {
    fn of(command: &Command) -> Self {
        if matches!(command, Command::Run(_) | Command::Begin(_)) {
            Self::Opening
        } else if matches!(command, Command::Decode(..) | Command::Before(..) | Command::Handle(..))
        {
            Self::UserCode { since: Instant::now() }
        } else {
            Self::Other
        }
    }
}

/// What a lane keeps until it has returned its connection.
#[derive(Default)]
struct Permits {
    lane: Option<OwnedSemaphorePermit>,
    claim: Option<Arc<Claim>>,
}

/// Queries a busy lane.
struct LaneActivity {
    mailbox: Arc<Mailbox>,
    id: u64,
}

impl Lane {
    /// Whether this is the first use of the lane, which therefore has yet to connect.
    pub(crate) const fn is_new(&self) -> bool {
        self.is_new
    }

    pub(crate) fn keep(&mut self, claim: Option<Arc<Claim>>) {
        self.permits.claim = claim;
    }

    /// Makes each call of a handler start through `run`.
    pub(crate) fn in_run(mut self, run: Option<Arc<Run>>) -> Self {
        self.run = run;
        self
    }

    pub(crate) fn activity(&self) -> Arc<dyn Activity> {
        Arc::new(LaneActivity { mailbox: Arc::clone(&self.pool.mailbox), id: self.started.id })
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
        if open.as_ref().is_some_and(|open| open.watch.releases_locks()) {
            self.cleanup = RELEASE_LOCKS;
        }

        self.is_reusable = false;
        self.running = Running::of(&command);
        let callbacks = Some(Arc::clone(&self.callbacks));
        let response = self
            .pool
            .mailbox
            .send_within(self.started.id, open, callbacks, self.run.clone(), command)
            .await;
        let response = response.map_err(|_| Failure::new("the call was interrupted"))?;
        self.running = Running::Other;
        self.is_reusable = true;

        let mut reply = response?;
        if commits {
            self.needs_rollback = false;
            self.callbacks.set_pending(0);
        }
        reply.callbacks = Some(Arc::clone(&self.callbacks));
        Ok(reply)
    }

    /// Closes this lane after its use.
    pub(crate) const fn disconnect(&mut self) {
        self.is_reusable = false;
    }
}

struct IdleLanes(Weak<Lanes>);

impl OwnPool for IdleLanes {
    fn busy_count(&self) -> usize {
        self.0.upgrade().map_or(0, |lanes| lanes.busy_count.load(Ordering::Relaxed))
    }

    fn idle_count(&self) -> usize {
        self.0.upgrade().map_or(0, |lanes| lanes.idle.lock().len())
    }

    fn close_idle(&self, count: usize) {
        let mut closing = 0..count;
        if let Some(lanes) = self.0.upgrade() {
            lanes.close_idle(|_| closing.next().is_some());
        }
    }

    fn close_retired(&self) {
        if let Some(lanes) = self.0.upgrade() {
            lanes.close_retired();
        }
    }

    /// Handlers and Tenure's own statements have separate lanes.
    fn kept_count(&self) -> usize {
        1
    }
}

impl Activity for LaneActivity {
    fn is_waiting(&self) -> BoxFuture<'_, bool> {
        let response = self.mailbox.send(self.id, Command::IsWaiting);
        Box::pin(async { matches!(response.await, Ok(Ok(reply)) if !reply.rows.is_empty()) })
    }
}

impl Drop for Lane {
    fn drop(&mut self) {
        self.pool.busy_count.fetch_sub(1, Ordering::Relaxed);

        // The binding closes all lanes when the runtime has ended.
        let Ok(runtime) = Handle::try_current() else { return };
        let pool = Arc::clone(&self.pool);
        let permits = std::mem::take(&mut self.permits);

        if !self.is_reusable {
            runtime.spawn(pool.close(self.started.id, permits, self.running));
        } else if self.needs_rollback {
            runtime.spawn(pool.roll_back(self.started, permits, self.cleanup));
        } else {
            pool.idle.lock().push(self.started);
        }
    }
}
