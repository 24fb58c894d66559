//! What all grants of a consumer share.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tenure_model::{Clock, Epoch, Partition, TopicName};
use tokio::sync::Notify;

use super::home::{AnyHome, LettersAtHome};
use super::hook::AcquireHook;
use super::inspect::Grants;
use super::lifecycle::EventSender;
use super::log_state::TruncationPolicy;
use super::policy::ErrorPolicy;
use super::prepare::Preparations;
use super::subscription::Subscription;
use crate::coordinator::Coordinator;
use crate::counters::Counters;
use crate::letters::LetterStore;
use crate::metrics::Metrics;
use crate::offsets::{CoordinatorOffsets, OffsetMirror};
use crate::partition::{self, ReleaseReason};
use crate::predecessor::Predecessor;
use crate::report::Reporter;
use crate::session::machine::Act;
use crate::sink::RegisterOnly;
use crate::source::{ReadAhead, RecordSource, ResetPolicy};

/// Settings of the run loop, beside those of a partition's life.
#[derive(Clone, Debug)]
pub(crate) struct Settings {
    pub(crate) reset: ResetPolicy,
    /// The topics to which `reset` does not apply, with the reason why their partitions wait for an offset.
    pub(crate) awaiting_offsets: BTreeMap<TopicName, String>,
    pub(crate) read_ahead: ReadAhead,
    pub(crate) topics_interval: Duration,
    pub(crate) on_error: ErrorPolicy,
    pub(crate) on_truncation: TruncationPolicy,
    pub(crate) idle_check_interval: Duration,
}

/// What a consumer is made of.
pub(crate) struct Parts {
    pub(crate) home: Arc<dyn AnyHome>,
    pub(crate) offsets: CoordinatorOffsets,
    pub(crate) counters: Arc<Counters>,
    pub(crate) metrics: Metrics,
    pub(crate) reporter: Reporter,
    pub(crate) also: Vec<Arc<dyn RegisterOnly>>,
    pub(crate) source: Arc<dyn RecordSource>,
    pub(crate) settings: Settings,
    pub(crate) partition: Arc<partition::Settings>,
    pub(crate) hook: Option<AcquireHook>,
    pub(crate) events: Arc<EventSender>,
    pub(crate) grants: Arc<Grants>,
    pub(crate) setup: Arc<Setup>,
    pub(crate) preparations: Preparations,
    pub(crate) predecessor: Option<Arc<dyn Predecessor>>,
    pub(crate) mirror: Option<Arc<dyn OffsetMirror>>,
    pub(crate) letters: Option<LettersAtHome>,
    pub(crate) letter_store: Option<Arc<dyn LetterStore>>,
    pub(crate) waits_for_successors: bool,
}

impl Parts {
    /// The secondary sinks and the home.
    pub(super) fn sinks(&self) -> Vec<&dyn RegisterOnly> {
        let home: &dyn RegisterOnly = &*self.home;
        self.also.iter().map(Arc::as_ref).chain([home]).collect()
    }
}

/// A consumer at work, without its handler.
pub(crate) struct Running {
    pub(crate) parts: Parts,
    pub(crate) coordinator: Arc<dyn Coordinator>,
    pub(crate) clock: Arc<dyn Clock>,
    pub(crate) topics: Arc<Subscription>,
}

/// How often the figures of the [`Reporter`] are passed to the session.
const REPORT_INTERVAL: Duration = Duration::from_secs(1);

impl Running {
    /// Never returns.
    pub(super) async fn report_work(self: Arc<Self>) {
        let mut reported = None;
        loop {
            let report = self.parts.reporter.to_wire();
            if reported.as_ref() != Some(&report) {
                reported = Some(report.clone());
                self.coordinator.act(Act::Work(Box::new(report)));
            }
            if let Some(handlers) = self.parts.reporter.take_handlers() {
                self.coordinator.act(Act::Handlers(handlers));
            }
            if let Some(partitions) = self.parts.reporter.take_waiting_for_turn() {
                self.coordinator.act(Act::WaitingForTurn(partitions));
            }
            tokio::time::sleep(REPORT_INTERVAL).await;
        }
    }

    /// Gives a grant back that no driver has in hand.
    pub(super) fn give_back(
        &self,
        partition: Partition,
        epoch: Epoch,
        reason: ReleaseReason,
        error: &str,
    ) {
        let (next_offset, failure) = (None, error.to_owned().into());
        self.coordinator.act(Act::Release { partition, epoch, next_offset, reason, failure });
    }
}

/// Result of the access checks so far.
#[derive(Debug, Default)]
pub(crate) struct Setup {
    has_passed: AtomicBool,
    is_refused: AtomicBool,
    recheck: Notify,
}

impl Setup {
    /// Whether the checks have passed once. A later outage does not change this.
    pub(super) fn has_passed(&self) -> bool {
        self.has_passed.load(Ordering::SeqCst)
    }

    /// Whether the source and the sinks allow the consumer to be ready.
    pub(super) fn is_ready(&self) -> bool {
        self.has_passed() && !self.is_refused()
    }

    /// Requests another round of checks, so that the coordinator learns of a member that is cut off.
    pub(super) fn recheck(&self) {
        self.recheck.notify_one();
    }

    pub(super) fn pass(&self) {
        self.has_passed.store(true, Ordering::SeqCst);
        self.is_refused.store(false, Ordering::SeqCst);
    }

    /// Whether a server has refused the credentials for a while.
    pub(super) fn is_refused(&self) -> bool {
        self.is_refused.load(Ordering::SeqCst)
    }

    /// Notes a lasting refusal, and returns whether it is new.
    pub(super) fn refuse(&self) -> bool {
        !self.is_refused.swap(true, Ordering::SeqCst)
    }

    pub(super) async fn recheck_requested(&self) {
        self.recheck.notified().await;
    }
}
