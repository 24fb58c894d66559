//! A record together with the circumstances under which it is handled.

use std::fmt;
use std::ops::Deref;
use std::panic::AssertUnwindSafe;
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, OnceLock};

use parking_lot::Mutex;
use tenure_sdk::grant::Grant;
use tenure_sdk::source::Record;

use super::callbacks::{Callback, Callbacks, ForeignCallbacks};
use crate::json::Document;

/// A record on its way through the decoder, the `before` step and the handler.
pub struct Delivery {
    record: Record,
    document: OnceLock<Box<Document>>,
    // The wrappers keep `Message` unwind-safe. No foreign code runs under these locks.
    grant: AssertUnwindSafe<Arc<Grant>>,
    /// `None` until a transaction handles the record, and after the commit.
    callbacks: AssertUnwindSafe<Mutex<Option<Callbacks>>>,
    pub(crate) origin: Origin,
    attempts_max: u32,
    /// The deferrals of a service without a database, which does not store the record.
    pause_count: AtomicU32,
    is_trial: bool,
    is_sampled: AtomicBool,
    /// Whether the current transaction has passed the record to its handler.
    is_called: AtomicBool,
    /// Whether a language binding has found that this call ended the transaction.
    is_unfenced: AtomicBool,
    absorbed: AssertUnwindSafe<Mutex<Option<String>>>,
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
        Self::with_trial(record, grant, origin, attempts_max, false)
    }

    pub(crate) fn with_trial(
        record: Record,
        grant: &Arc<Grant>,
        origin: Origin,
        attempts_max: u32,
        is_trial: bool,
    ) -> Arc<Self> {
        Arc::new(Self {
            record,
            document: OnceLock::new(),
            grant: AssertUnwindSafe(Arc::clone(grant)),
            callbacks: AssertUnwindSafe(Mutex::default()),
            origin,
            attempts_max,
            pause_count: AtomicU32::new(0),
            is_trial,
            is_sampled: AtomicBool::new(false),
            is_called: AtomicBool::new(false),
            is_unfenced: AtomicBool::new(false),
            absorbed: AssertUnwindSafe(Mutex::default()),
        })
    }

    /// The record's value, which all conditions share.
    pub(crate) fn document(&self) -> &Document {
        self.document.get_or_init(|| Box::new(Document::of(&self.record)))
    }

    /// The grant under which the record is handled.
    #[must_use]
    pub fn grant(&self) -> &Arc<Grant> {
        &self.grant
    }

    /// Whether the record keeps failing on another member, and has one attempt here. No error handler may absorb a failure.
    #[must_use]
    pub const fn is_trial(&self) -> bool {
        self.is_trial
    }

    /// Whether a failure of the record is to be tried on another member. No error handler may absorb it.
    #[must_use]
    pub fn is_sampled(&self) -> bool {
        self.is_sampled.load(Ordering::Relaxed)
    }

    pub(crate) fn set_sampled(&self, is_sampled: bool) {
        self.is_sampled.store(is_sampled, Ordering::Relaxed);
    }

    /// One more than the number of deferrals.
    #[must_use]
    pub fn attempt(&self) -> u32 {
        let pause_count = self.pause_count.load(Ordering::Relaxed);
        self.origin.earlier_attempts().saturating_add(pause_count).saturating_add(1)
    }

    /// Whether another deferral would exceed the limit of attempts.
    pub(crate) fn is_last_attempt(&self) -> bool {
        self.attempt() >= self.attempts_max
    }

    /// Counts a deferral that stores nothing.
    pub(crate) fn note_pause(&self) {
        self.pause_count.fetch_add(1, Ordering::Relaxed);
    }

    /// Counts those of an earlier run of the partition.
    pub(crate) fn set_pause_count(&self, count: u32) {
        self.pause_count.store(count, Ordering::Relaxed);
    }

    /// Drops the callbacks of a transaction that rolled back.
    pub(crate) fn begin_transaction(&self) {
        let rolled_back = self.callbacks.lock().replace(Callbacks::default());
        drop(rolled_back);

        self.is_called.store(false, Ordering::Relaxed);
        self.is_unfenced.store(false, Ordering::Relaxed);
    }

    /// Notes that the record is passed to its handler.
    pub fn note_call(&self) {
        self.is_called.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_called(&self) -> bool {
        self.is_called.load(Ordering::Relaxed)
    }

    /// Notes that the record's handler has ended the transaction, and that rows may have committed. The call must fail.
    pub fn note_unfenced(&self) {
        self.is_unfenced.store(true, Ordering::Relaxed);
    }

    pub(crate) fn is_unfenced(&self) -> bool {
        self.is_unfenced.load(Ordering::Relaxed)
    }

    /// Notes that the record's handler has failed with `error`, and that an error handler has recovered or backs off.
    pub fn note_absorbed(&self, error: String) {
        *self.absorbed.lock() = Some(error);
    }

    pub(crate) fn take_absorbed(&self) -> Option<String> {
        self.absorbed.lock().take()
    }

    /// Returns false outside of a handler.
    pub(crate) fn add_callback(&self, callback: Callback) -> bool {
        self.callbacks.lock().as_mut().map(|callbacks| callbacks.own.push(callback)).is_some()
    }

    /// Makes this record account for the callbacks that its transaction has in another language.
    pub fn track_callbacks(&self, foreign: Arc<ForeignCallbacks>) {
        if let Some(callbacks) = &mut *self.callbacks.lock() {
            callbacks.foreign = Some(foreign);
        }
    }

    pub(crate) fn has_callbacks(&self) -> bool {
        self.callbacks.lock().as_ref().is_some_and(Callbacks::are_pending)
    }

    /// Returns the callbacks of the transaction that has ended.
    pub(crate) fn take_callbacks(&self) -> Callbacks {
        self.callbacks.lock().take().unwrap_or_default()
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
