//! Tells all users of a pool that its connections have gone silent.
//!
//! A firewall or a frozen server affects every open connection at once. After the first timeout, none of them is used again.

use std::io;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio::time::error::Elapsed;

use super::{SinkError, timeout_while};

/// The longest wait for the response to a ping.
const PING_MAX: Duration = Duration::from_secs(2);

const SILENT: &str = "the open connections to the database have stopped responding, or a pooler has no free server connection";

/// What a sink knows about its connections.
#[derive(Debug, Default)]
pub struct Reconnect {
    /// Connections from before this time are not used again.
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
        let read = || self.pulse.get().map(|pulse| pulse.load(Ordering::Relaxed));
        let mut last = read();
        let has_run = || {
            let earlier = std::mem::replace(&mut last, read());
            last.is_none() || last != earlier
        };
        timeout_while(limit, has_run, call).await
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
        self.request();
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

    /// Fails for a connection of this `age` if it is older than the last silence.
    pub fn check_age(&self, age: Duration) -> io::Result<()> {
        if self.was_silent_within(age) { Err(io::Error::other(SILENT)) } else { Ok(()) }
    }

    /// Checks an idle connection before its use.
    pub async fn check_idle<E: From<io::Error>>(
        &self,
        age: Duration,
        ping: impl Future<Output = Result<(), E>>,
    ) -> Result<(), E> {
        self.check_age(age)?;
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
