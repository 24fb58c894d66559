//! What one run of a handler was given, what it committed, and which writes failed.
//!
//! The input and the writers record this themselves, so a handler that discards an error cannot hide it. They reach the
//! journal through the grant's lease.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tenure_model::NextOffset;
use tokio::sync::Notify;

use crate::failure::{ErrorClass, Failure};

/// Returns the source's leader epoch for an offset that is about to be committed.
pub(crate) type LeaderEpochs = Box<dyn Fn(NextOffset) -> Option<i32> + Send + Sync>;

#[derive(Default)]
pub(crate) struct Journal {
    // Written for each delivery, so outside the lock.
    batch_first: AtomicU64,
    batch_len: AtomicU64,
    batch_end: AtomicU64,
    previous_batch_end: AtomicU64,

    /// Whether `state` has a failure.
    has_failure: AtomicBool,
    is_interrupted: AtomicBool,
    interrupted: Notify,
    state: Mutex<State>,
    leader_epochs: Option<LeaderEpochs>,
}

#[derive(Default)]
struct State {
    /// Whether the home's writer records here. If not, secondary sinks set `written`.
    has_home_writer: bool,
    /// End of the last commit.
    written: Option<NextOffset>,
    /// The most severe failure since then.
    failure: Option<Failure>,
    /// A commit beyond this offset could pass over records that were not written.
    commit_max: Option<NextOffset>,
    /// Fence sequence that precedes a write whose outcome is unknown.
    in_doubt: Option<u64>,
    has_ended: bool,
}

fn load(offset: &AtomicU64) -> NextOffset {
    NextOffset::new(offset.load(Ordering::Relaxed)).unwrap_or(NextOffset::ZERO)
}

/// The writers' side.
impl Journal {
    pub(crate) fn add_home_writer(&self) {
        self.state.lock().has_home_writer = true;
    }

    /// Records a failed call. `next` is the offset that it was to commit, if known.
    pub(crate) fn failed(&self, failure: Failure, next: Option<NextOffset>) {
        let mut state = self.state.lock();
        let has_input = self.batch_len.load(Ordering::Relaxed) > 0;
        if failure.class.is_outage() && has_input && state.commit_max.is_none() {
            let written = state.written.unwrap_or(NextOffset::ZERO);
            // With several batches in flight, any of them may be the one that failed.
            let is_one_batch = load(&self.previous_batch_end) <= written;
            let end = if is_one_batch { load(&self.batch_end) } else { written };
            state.commit_max = Some(next.unwrap_or(end));
        }

        let severity = |failure: &Failure| (failure.class, failure.is_refused_by_sink);
        if state.failure.as_ref().is_none_or(|known| severity(known) < severity(&failure)) {
            state.failure = Some(failure);
        }
        self.has_failure.store(true, Ordering::SeqCst);
    }

    /// Whether a commit up to `next` is safe. If not, the run is interrupted.
    pub(crate) fn admits(&self, is_home: bool, next: NextOffset) -> bool {
        let state = self.state.lock();
        // A service may keep the writer of a secondary sink for its next run.
        let is_exempt = state.has_ended && !is_home;
        let is_safe = is_exempt || state.commit_max.is_none_or(|max| next <= max);
        if !is_safe {
            self.interrupt();
        }
        is_safe
    }

    pub(crate) fn committed(&self, is_home: bool, next: NextOffset) {
        let mut state = self.state.lock();
        if state.has_home_writer && !is_home {
            return;
        }
        state.written = Some(next);

        let is_fenced = state.failure.as_ref().is_some_and(|it| it.class == ErrorClass::Fenced);
        let is_repeated = state.commit_max.is_none_or(|max| max <= next);
        if is_repeated && !is_fenced && !self.is_interrupted() {
            (state.failure, state.commit_max) = (None, None);
            self.has_failure.store(false, Ordering::SeqCst);
        }
    }

    pub(crate) fn in_doubt(&self) -> Option<u64> {
        self.state.lock().in_doubt
    }

    pub(crate) fn set_in_doubt(&self, sequence: Option<u64>) {
        self.state.lock().in_doubt = sequence;
    }

    pub(crate) fn leader_epoch(&self, next: NextOffset) -> Option<i32> {
        self.leader_epochs.as_ref()?(next)
    }
}

/// The consumer's side.
impl Journal {
    /// Records a batch of `len` records, before the handler sees it.
    #[allow(dead_code, reason = "for the input and the conformance kit")]
    pub(crate) fn delivered(&self, first: NextOffset, len: usize, next: NextOffset) {
        self.previous_batch_end.store(self.batch_end.load(Ordering::Relaxed), Ordering::Relaxed);
        self.batch_first.store(first.get(), Ordering::Relaxed);
        self.batch_len.store(len as u64, Ordering::Relaxed);
        self.batch_end.store(next.get(), Ordering::Relaxed);
    }

    pub(crate) fn failure(&self) -> Option<Failure> {
        self.state.lock().failure.clone()
    }

    /// Ends the run early: the handler restarts at the home's offset.
    pub(crate) fn interrupt(&self) {
        self.is_interrupted.store(true, Ordering::SeqCst);
        self.interrupted.notify_waiters();
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.is_interrupted.load(Ordering::SeqCst)
    }
}
