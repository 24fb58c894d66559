//! Runs one task on a thread of its own.

use std::os::fd::RawFd;
use std::panic::AssertUnwindSafe;
use std::sync::{Arc, OnceLock};
use std::time::Duration;
use std::{io, thread};

use futures::FutureExt;
use tenure::backend::Status;
use tenure::testing::Report;
use tenure::{DeadLetter, RetryReport};
use tokio::sync::watch;

use crate::call::Call;
use crate::mailbox::{Inbox, Mailbox};

/// How long an ended task waits for Kafka calls that still block.
const BLOCKING_MAX: Duration = Duration::from_secs(1);

/// How a task ended. Exhaustive, because a binding must convert all of it.
pub enum Outcome {
    /// It ended without a result, or was stopped.
    Done,
    /// The dead letters.
    Letters(Vec<DeadLetter>),
    /// All dead letters were retried.
    Retried(RetryReport),
    /// The drill ran; the report may have problems.
    Drilled(Report),
    /// The service has left its group, because the other language stalled. See [`Plan::leave_when_stalled`](crate::Plan::leave_when_stalled).
    Stalled,
    /// The error and its causes.
    Failed(String),
}

/// A running task. Dropping it stops the task.
pub struct Host {
    mailbox: Arc<Mailbox>,
    stop: watch::Sender<bool>,
    outcome: Arc<OnceLock<Outcome>>,
    status: Arc<OnceLock<Status>>,
}

#[derive(Clone)]
pub(crate) struct Context {
    pub(crate) mailbox: Arc<Mailbox>,
    /// Set by a task that runs a service.
    pub(crate) status: Arc<OnceLock<Status>>,
    stop: watch::Receiver<bool>,
    /// Stops the task as [`Host::stop`] does.
    pub(crate) stalled: watch::Sender<bool>,
    /// Does the same, when all threads of some kind are lost to hung calls.
    pub(crate) has_lost_threads: watch::Sender<bool>,
}

impl Context {
    pub(crate) async fn stopped(&self) {
        let (mut stop, mut stalled) = (self.stop.clone(), self.stalled.subscribe());
        let mut has_lost_threads = self.has_lost_threads.subscribe();
        tokio::select! {
            _ = has_lost_threads.wait_for(|has_lost| *has_lost) => {}
            _ = stop.wait_for(|is_stopped| *is_stopped) => {}
            _ = stalled.wait_for(|is_stalled| *is_stalled) => {}
        }
    }
}

impl Host {
    pub(crate) fn spawn(
        task: impl AsyncFnOnce(Context) -> anyhow::Result<Outcome> + Send + 'static,
    ) -> io::Result<Self> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        let (mailbox, outcome) = (Arc::new(Mailbox::new()?), Arc::new(OnceLock::new()));
        let (stop, stopped) = watch::channel(false);
        let status = Arc::default();
        let context = Context {
            mailbox: Arc::clone(&mailbox),
            status: Arc::clone(&status),
            stop: stopped,
            stalled: watch::Sender::new(false),
            has_lost_threads: watch::Sender::new(false),
        };
        let host = Self { mailbox, stop, outcome: Arc::clone(&outcome), status };

        thread::Builder::new().name("tenure".into()).spawn(move || {
            let ended = runtime.block_on(AssertUnwindSafe(task(context.clone())).catch_unwind());
            runtime.shutdown_timeout(BLOCKING_MAX);

            outcome.get_or_init(|| match ended {
                Ok(Ok(outcome)) => outcome,
                Ok(Err(error)) => Outcome::Failed(format!("{error:#}")),
                Err(_) => Outcome::Failed("Tenure panicked; see standard error".into()),
            });
            context.mailbox.signal();
        })?;
        Ok(host)
    }

    /// A socket that is readable when there are calls or an outcome. Only [`Host::take`] reads it.
    #[must_use]
    pub fn descriptor(&self) -> RawFd {
        self.mailbox.descriptor()
    }

    /// Blocks until there are calls or an outcome, for at most `timeout`. Replaces waiting on the descriptor.
    pub fn wait(&self, timeout: Duration) {
        self.mailbox.wait(timeout);
    }

    /// Returns the queued calls without blocking. Call it several times a second, to show that the language runs.
    #[must_use]
    pub fn take(&self) -> Vec<Call> {
        self.mailbox.take()
    }

    /// Redirects the later calls of `lane`.
    #[must_use]
    pub fn inbox(&self, lane: u64) -> Inbox {
        Inbox::open(&self.mailbox, lane)
    }

    /// Requests a graceful stop. Calls continue until there is an outcome.
    pub fn stop(&self) {
        self.stop.send_replace(true);
    }

    /// Whether the task is a service that has passed its startup checks.
    #[must_use]
    pub fn has_started(&self) -> bool {
        self.status.get().is_some_and(Status::has_started)
    }

    /// Whether the task is a service that still runs and is ready.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.outcome().is_none() && self.status.get().is_some_and(Status::is_ready)
    }

    /// As [`Status::rollout_halt`].
    #[must_use]
    pub fn rollout_halt(&self) -> Option<String> {
        self.status.get()?.rollout_halt()
    }

    /// `None` while the task runs. Afterwards the binding closes the remaining lanes.
    #[must_use]
    pub fn outcome(&self) -> Option<&Outcome> {
        self.outcome.get()
    }
}
