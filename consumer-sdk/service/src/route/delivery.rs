//! A record together with the circumstances under which it is handled.

use std::fmt;
use std::ops::Deref;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use parking_lot::Mutex;
use tenure_sdk::grant::Grant;
use tenure_sdk::source::Record;
use tokio::time::timeout;

/// A callback that takes longer is cancelled, because its partition waits for it.
pub const CALLBACK_MAX: Duration = Duration::from_secs(10);

type Callback = BoxFuture<'static, anyhow::Result<()>>;

/// A record on its way through the decoder, the `before` step and the handler.
pub struct Delivery {
    record: Record,
    // The wrappers keep `Message` unwind-safe. No foreign code runs under these locks.
    grant: AssertUnwindSafe<Arc<Grant>>,
    /// `None` until a transaction handles the record, and after the commit.
    callbacks: AssertUnwindSafe<Mutex<Option<Vec<Callback>>>>,
    pub(crate) origin: Origin,
    /// Whether another deferral would exceed the limit of attempts.
    pub(crate) is_last_attempt: bool,
}

/// Where a record was read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Origin {
    Topic,
    /// The dead-letter table, directly or through the table of deferred records.
    Letter,
    /// The table of deferred records, after this many attempts.
    Deferred(u32),
}

impl Origin {
    pub(crate) const fn earlier_attempts(self) -> u32 {
        match self {
            Self::Topic | Self::Letter => 0,
            Self::Deferred(attempts) => attempts,
        }
    }
}

impl Delivery {
    pub(crate) fn new(
        record: Record,
        grant: &Arc<Grant>,
        origin: Origin,
        attempts_max: u32,
    ) -> Arc<Self> {
        Arc::new(Self {
            record,
            grant: AssertUnwindSafe(Arc::clone(grant)),
            callbacks: AssertUnwindSafe(Mutex::default()),
            origin,
            is_last_attempt: origin.earlier_attempts().saturating_add(1) >= attempts_max,
        })
    }

    /// The grant under which the record is handled.
    #[must_use]
    pub fn grant(&self) -> &Arc<Grant> {
        &self.grant
    }

    /// One more than the number of deferrals.
    #[must_use]
    pub const fn attempt(&self) -> u32 {
        self.origin.earlier_attempts().saturating_add(1)
    }

    /// Drops the callbacks of a transaction that rolled back.
    pub(crate) fn begin_transaction(&self) {
        let rolled_back = self.callbacks.lock().replace(Vec::new());
        drop(rolled_back);
    }

    /// Returns false outside of a handler.
    pub(crate) fn add_callback(&self, callback: Callback) -> bool {
        self.callbacks.lock().as_mut().map(|callbacks| callbacks.push(callback)).is_some()
    }

    /// Runs the callbacks of the transaction that has committed.
    pub(crate) async fn run_callbacks(&self) {
        let callbacks = self.callbacks.lock().take();
        for callback in callbacks.unwrap_or_default() {
            let error = match timeout(CALLBACK_MAX, AssertUnwindSafe(callback).catch_unwind()).await
            {
                Ok(Ok(Ok(()))) => continue,
                Ok(Ok(Err(error))) => format!("{error:#}"),
                Ok(Err(_)) => "it panicked".to_owned(),
                Err(_) => format!("it was cancelled after {CALLBACK_MAX:?}"),
            };

            let (topic, partition, offset) = (&self.topic, self.partition.index, self.offset);
            tracing::error!(%topic, %partition, %offset, error, "a commit callback failed, and is not retried");
        }
    }
}

impl Deref for Delivery {
    type Target = Record;

    fn deref(&self) -> &Record {
        &self.record
    }
}

impl fmt::Debug for Delivery {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.record.fmt(f)
    }
}
