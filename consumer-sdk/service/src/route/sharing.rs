//! Whether the messages of a handler share transactions.

use std::sync::atomic::{AtomicBool, Ordering};

use tenure_sdk::model::TopicName;

use crate::settings::Settings;

/// Whether one handler's messages share transactions.
///
/// | Option | Result |
/// |---|---|
/// | `true`, or the handler takes batches | They do, unless an `on` handler uses MySQL's connection |
/// | `false` | They never do |
/// | None | They do from the handler's first queued write on, or if [`Settings::transaction_per_message`] is off |
#[derive(Debug)]
pub struct Sharing {
    is_shared: AtomicBool,
    is_forbidden: AtomicBool,
    takes_batches: bool,
}

impl Sharing {
    /// Combines a handler's option with the service's default.
    #[must_use]
    pub fn new(option: Option<bool>, takes_batches: bool, settings: &Settings) -> Self {
        let is_shared = takes_batches || option.unwrap_or(!settings.transaction_per_message);
        Self {
            is_shared: AtomicBool::new(is_shared),
            is_forbidden: AtomicBool::new(option == Some(false)),
            takes_batches,
        }
    }

    /// Whether the next messages may share a call or a transaction.
    #[must_use]
    pub fn is_shared(&self) -> bool {
        self.is_shared.load(Ordering::Relaxed)
    }

    pub(crate) const fn takes_batches(&self) -> bool {
        self.takes_batches
    }

    /// Whether the handler has a transaction for each message only because it has not asked for anything else.
    pub(crate) fn is_undecided(&self) -> bool {
        !self.is_forbidden.load(Ordering::Relaxed) && !self.is_shared()
    }

    /// The handler has asked for the driver's connection, through which it could commit the rows of other messages.
    pub(crate) fn forbid(&self, topic: &TopicName) {
        self.is_forbidden.store(true, Ordering::Relaxed);
        if self.is_shared.swap(false, Ordering::Relaxed) {
            tracing::warn!(
                %topic,
                "a handler uses connection(), so each of its messages gets its own transaction from now on; to share transactions, use execute and fetch_all, or a batch handler"
            );
        }
    }

    /// The handler has queued a write.
    pub(crate) fn note_queue(&self, topic: &TopicName) {
        if self.is_undecided() && !self.is_shared.swap(true, Ordering::Relaxed) {
            tracing::info!(
                %topic,
                "a handler queues writes, so its messages share transactions from now on; its option share_transactions can forbid that"
            );
        }
    }
}
