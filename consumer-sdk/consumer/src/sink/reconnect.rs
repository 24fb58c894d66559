//! The life cycle of a pool's connections, for every driver.
//!
//! What ends one connection has usually affected the others, each of which would cost another attempt. So these events
//! *retire* all that are open: each finishes its transaction and is not used again, and the pool is renewed once.
//!
//! | Event | Noted by |
//! |---|---|
//! | A connection does not respond, and no pooler's queue explains that | [`Reconnect::note_silence`] |
//! | A connection is found closed, or leads to a standby | [`Reconnect::note_loss`] |
//! | The file with the user name changes | [`Reconnect::follow_user`] |
//! | Tenure's own statement is refused, and the user can change | [`Reconnect::note_refusal`] |
//!
//! [`IdleLimit`](super::IdleLimit) closes the connections that are no longer needed.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio::time::error::Elapsed;

use super::pooler::PoolerQueue;
use super::{Login, SinkError, timeout_while};

/// How often the file with the user name is read.
const USER_INTERVAL: Duration = Duration::from_secs(1);

/// The longest wait for the response to a ping.
const PING_MAX: Duration = Duration::from_secs(2);

const SILENT: &str = "the database has stopped responding: it is down or unreachable, or a pooler has no free server connection";

/// What a sink knows about its connections.
#[derive(Debug, Default)]
pub struct Reconnect {
    /// Connections from before this time are not used again.
    retired_at: Mutex<Option<Instant>>,
    silent_at: Mutex<Option<Instant>>,
    silences: Notify,
    probed_at: Mutex<Option<Instant>>,
    /// Whether the pool's host or credentials may be outdated.
    is_due: AtomicBool,
    renewing: tokio::sync::Mutex<()>,
    /// When the pool last had no connection although the database may have worked.
    exhausted_at: Mutex<Option<Instant>>,
    /// Rises several times a second while the driver's language runs. Unset for a driver in Rust.
    pulse: OnceLock<Arc<AtomicU64>>,
    has_changing_user: AtomicBool,
    /// Set behind a pooler.
    queue: OnceLock<Mutex<PoolerQueue>>,
}

/// A request's place in a pooler's queue, until this is dropped.
struct Place<'a> {
    queue: &'a Mutex<PoolerQueue>,
    number: u64,
}

impl Drop for Place<'_> {
    fn drop(&mut self) {
        self.queue.lock().leave(self.number);
    }
}

impl Reconnect {
    /// Makes [`Reconnect::timeout`] count only the time in which `pulse` rises.
    pub fn follow(&self, pulse: &Arc<AtomicU64>) {
        self.pulse.get_or_init(|| Arc::clone(pulse));
    }

    /// Waits for a response of the database. The time in which the driver cannot run, as under a held GIL, does not count.
    pub async fn timeout<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = T> + Unpin,
    ) -> Result<T, Elapsed> {
        timeout_while(limit, self.has_run(), call).await
    }

    /// As [`Reconnect::timeout`], for a call that may wait for transactions in a pooler's queue. That time does not count.
    pub async fn timeout_unless_queued<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = T> + Unpin,
    ) -> Result<T, Elapsed> {
        let mut has_run = self.has_run();
        let is_queued =
            || self.queue.get().is_some_and(|queue| queue.lock().explains_delay(Instant::now()));
        timeout_while(limit, move || has_run() && !is_queued(), call).await
    }

    /// Waits for a connection of a pool, whose login may have to pass through a pooler's queue.
    pub async fn checkout<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = T> + Unpin,
    ) -> Result<T, Elapsed> {
        let _place = self.enter_queue();
        self.timeout_unless_queued(limit, call).await
    }

    /// Waits for the response to the first statement of a transaction, for which a pooler needs a server connection.
    pub async fn first_response<T>(
        &self,
        limit: Duration,
        call: impl Future<Output = T> + Unpin,
    ) -> Result<T, Elapsed> {
        let place = self.enter_queue();
        let response = self.timeout_unless_queued(limit, call).await?;

        if let Some(place) = &place {
            place.queue.lock().serve(place.number, Instant::now());
        }
        Ok(response)
    }

    fn enter_queue(&self) -> Option<Place<'_>> {
        let queue = self.queue.get()?;
        Some(Place { queue, number: queue.lock().enter(Instant::now()) })
    }

    /// Returns a check of whether the driver's language has run since the last check.
    fn has_run(&self) -> impl FnMut() -> bool {
        let read = || self.pulse.get().map(|pulse| pulse.load(Ordering::Relaxed));
        let mut last = read();
        move || {
            let earlier = std::mem::replace(&mut last, read());
            last.is_none() || last != earlier
        }
    }

    /// Notes that the connections lead to a pooler.
    pub fn note_pooler(&self) {
        self.queue.get_or_init(Mutex::default);
    }

    /// Whether the connections are known to lead to a pooler.
    pub fn has_pooler(&self) -> bool {
        self.queue.get().is_some()
    }

    /// Whether a transaction has been in a pooler's queue for `period`.
    pub fn has_queued_for(&self, period: Duration) -> bool {
        self.queue.get().is_some_and(|queue| queue.lock().has_queued_for(period, Instant::now()))
    }

    /// Retires the connections whenever the file with the user name changes. Starts a task on the current runtime.
    pub fn follow_user(self: &Arc<Self>, login: &Login) {
        self.has_changing_user.store(login.has_user(), Ordering::Relaxed);
        let Some(mut user) = login.user_in_file() else { return };
        let weak = Arc::downgrade(self);
        let login = login.clone();

        tokio::spawn(async move {
            while let Some(reconnect) = weak.upgrade() {
                if let Some(next) = login.user_in_file().filter(|next| *next != user) {
                    user = next;
                    login.expire().await;
                    reconnect.retire();
                    tracing::info!("the database user has changed; replacing the connections");
                }
                drop(reconnect);
                tokio::time::sleep(USER_INTERVAL).await;
            }
        });
    }

    /// Notes the error of one of Tenure's own statements. The session of a revoked user stays open, without privileges.
    pub fn note_refusal(&self, error: &SinkError) {
        // The open connections are all that works while logins fail.
        let is_refusal = matches!(error, SinkError::Misconfigured(text) if !text.starts_with(super::LOGIN_FAILED));
        if is_refusal && self.has_changing_user.load(Ordering::Relaxed) {
            self.retire();
        }
    }

    /// Notes that a connection which was taken `age` ago has been closed, or leads to a standby.
    pub fn note_loss(&self, age: Duration) {
        // After a restart, each running transaction reports the same loss.
        if !self.is_retired(age) {
            self.retire();
        }
    }

    /// Whether a connection of this `age` must not begin another transaction.
    pub fn is_retired(&self, age: Duration) -> bool {
        self.retired_at.lock().is_some_and(|at| at.elapsed() < age)
    }

    fn retire(&self) {
        self.request();
        *self.retired_at.lock() = Some(Instant::now());
    }

    /// Notes that all connections of the pool were in use for too long, and returns the error for that.
    #[must_use]
    pub fn note_exhaustion(&self) -> SinkError {
        *self.exhausted_at.lock() = Some(Instant::now());
        SinkError::transient(
            "all connections of the pool are in use; enlarge the pool, or find the code that holds them",
        )
    }

    /// Whether an exhausted pool was noted within the last `period`.
    pub fn was_exhausted_within(&self, period: Duration) -> bool {
        self.exhausted_at.lock().is_some_and(|at| at.elapsed() < period)
    }

    /// Notes that a connection did not respond. Each of the others would probably cost another timeout.
    pub fn note_silence(&self) {
        *self.silent_at.lock() = Some(Instant::now());
        self.retire();
        self.silences.notify_waiters();
    }

    /// Whether a silence was noted within the last `period`.
    pub fn was_silent_within(&self, period: Duration) -> bool {
        self.silent_at.lock().is_some_and(|at| at.elapsed() < period)
    }

    /// Gives up a call that is safe to repeat when any connection goes silent.
    pub async fn unless_silent<T>(
        &self,
        call: impl Future<Output = Result<T, SinkError>>,
    ) -> Result<T, SinkError> {
        self.until_silence(call).await.unwrap_or_else(|| Err(SinkError::transient(SILENT)))
    }

    /// As [`Reconnect::unless_silent`], for a call that may have been applied.
    pub async fn commit_unless_silent<T>(
        &self,
        call: impl Future<Output = Result<T, SinkError>>,
    ) -> Result<T, SinkError> {
        self.until_silence(call).await.unwrap_or_else(|| Err(SinkError::Unknown(SILENT.into())))
    }

    async fn until_silence<T>(&self, call: impl Future<Output = T>) -> Option<T> {
        tokio::select! {
            biased;
            result = call => Some(result),
            () = self.silences.notified() => None,
        }
    }

    /// Returns true for one caller in each `interval`.
    pub fn may_probe(&self, interval: Duration) -> bool {
        let mut probed_at = self.probed_at.lock();
        let is_due = probed_at.is_none_or(|at| at.elapsed() >= interval);
        if is_due {
            *probed_at = Some(Instant::now());
        }
        is_due
    }

    /// Notes a silence if `result` is the timeout of [`answer_within`](super::answer_within).
    pub fn observe<T>(&self, result: Result<T, SinkError>) -> Result<T, SinkError> {
        if result.as_ref().is_err_and(is_timeout) {
            self.note_silence();
        }
        result
    }

    /// Makes the next [`Reconnect::renew_if_due`] run.
    pub fn request(&self) {
        self.is_due.store(true, Ordering::SeqCst);
    }

    /// Runs `renew` if it was requested. Other callers wait for its end.
    pub async fn renew_if_due(
        &self,
        renew: impl Future<Output = Result<(), SinkError>>,
    ) -> Result<(), SinkError> {
        let _turn = self.renewing.lock().await;
        if !self.is_due.load(Ordering::SeqCst) {
            return Ok(());
        }

        // Cleared afterwards, so that the next caller repeats a renewal that is cancelled.
        let renewed = renew.await;
        self.is_due.store(false, Ordering::SeqCst);
        renewed
    }

    /// Fails for a connection of this `age` if it is retired.
    pub fn check_age(&self, age: Duration) -> io::Result<()> {
        if self.is_retired(age) {
            Err(io::Error::other("the connection is being replaced"))
        } else {
            Ok(())
        }
    }

    /// Checks an idle connection before its use.
    pub async fn check_idle<E: From<io::Error>>(
        &self,
        age: Duration,
        ping: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        self.check_age(age)?;
        // The ping would wait in the pooler's queue, and the transaction once more.
        if self.has_pooler() {
            return Ok(());
        }

        tokio::time::timeout(PING_MAX, ping).await.map_err(|elapsed| {
            self.note_silence();
            io::Error::from(elapsed)
        })?
    }
}

/// Whether [`answer_within`](super::answer_within) has given up on a call.
#[must_use]
pub fn is_timeout(error: &SinkError) -> bool {
    matches!(error, SinkError::Transient { source, .. } if source.is::<tokio::time::error::Elapsed>())
}
