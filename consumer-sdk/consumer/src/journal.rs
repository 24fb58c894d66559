//! What one run of a handler was given, what it committed, and which writes failed.
//!
//! The input and the writers record this themselves, so a handler that discards an error cannot hide it. They reach the
//! journal through the grant's lease.

use std::error::Error;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use tenure_model::NextOffset;
use tokio::sync::Notify;

use crate::failure::{ErrorClass, Failure};
use crate::partition::Delivery;

/// Returns the source's leader epoch for an offset that is about to be committed.
pub(crate) type LeaderEpochs = Box<dyn Fn(NextOffset) -> Option<i32> + Send + Sync>;

/// Compares the grant's epoch with the fence at the home.
pub(crate) type FenceCheck =
    Box<dyn Fn() -> BoxFuture<'static, Result<(), Box<dyn Error + Send + Sync>>> + Send + Sync>;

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
    leader_epochs: OnceLock<LeaderEpochs>,
    fence_check: OnceLock<FenceCheck>,
}

#[derive(Default)]
struct State {
    /// Whether the home's writer records here. If not, secondary sinks set `written`.
    has_home_writer: bool,
    /// End of the last commit.
    written: Option<NextOffset>,
    /// The most severe failure since then.
    failure: Option<Failure>,
    /// End of what was delivered at the last failure.
    failed_end: Option<NextOffset>,
    /// A commit beyond this offset could pass over records that were not written.
    commit_max: Option<NextOffset>,
    /// Fence sequence that precedes a write whose outcome is unknown.
    in_doubt: Option<u64>,
    has_ended: bool,
}

impl State {
    fn is_fenced(&self) -> bool {
        self.failure.as_ref().is_some_and(|failure| failure.class == ErrorClass::Fenced)
    }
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
        // The sink may have recorded the same error before its offset was known.
        if failure.class.is_outage() && next.is_some() {
            state.commit_max = state.commit_max.min(next);
        }

        if state.failure.as_ref().is_none_or(|known| known.severity() < failure.severity()) {
            state.failure = Some(failure);
        }
        state.failed_end = Some(load(&self.batch_end));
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
        if state.commit_max.is_none_or(|max| max <= next) {
            self.clear_failure(&mut state);
        }
    }

    /// Forgets a failure that the writer knows to have been resolved.
    pub(crate) fn resolved(&self) {
        if self.has_failure.load(Ordering::SeqCst) {
            self.clear_failure(&mut self.state.lock());
        }
    }

    fn clear_failure(&self, state: &mut State) {
        if !state.is_fenced() && !self.is_interrupted() {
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
        self.leader_epochs.get()?(next)
    }

    pub(crate) fn fence_check(&self) -> Option<&FenceCheck> {
        self.fence_check.get()
    }
}

/// The consumer's side.
impl Journal {
    /// The journal of the grant's next run.
    pub(crate) fn successor(&self) -> Self {
        let mut state = self.state.lock();
        state.has_ended = true;
        Self {
            state: Mutex::new(State { in_doubt: state.in_doubt, ..State::default() }),
            ..Self::default()
        }
    }

    /// Starts the run, with the home at `resume` and the source open.
    pub(crate) fn start(&self, resume: NextOffset, leader_epochs: LeaderEpochs) {
        self.leader_epochs.get_or_init(|| leader_epochs);
        let mut state = self.state.lock();
        state.written = Some(resume);
        self.clear_failure(&mut state);
    }

    pub(crate) fn set_fence_check(&self, check: FenceCheck) {
        self.fence_check.get_or_init(|| check);
    }

    /// Records a batch of `len` records, before the handler sees it.
    pub(crate) fn delivered(&self, first: NextOffset, len: usize, next: NextOffset) {
        self.previous_batch_end.store(self.batch_end.load(Ordering::Relaxed), Ordering::Relaxed);
        self.batch_first.store(first.get(), Ordering::Relaxed);
        self.batch_len.store(len as u64, Ordering::Relaxed);
        self.batch_end.store(next.get(), Ordering::Relaxed);
    }

    pub(crate) fn last_delivery(&self) -> Option<Delivery> {
        let len = usize::try_from(self.batch_len.load(Ordering::Relaxed)).ok()?;
        Delivery::new(load(&self.batch_first), len, self.handled())
    }

    /// End of the batches after which the handler has taken another.
    pub(crate) fn handled(&self) -> NextOffset {
        load(&self.previous_batch_end)
    }

    pub(crate) fn committed_at_home(&self) -> Option<NextOffset> {
        let state = self.state.lock();
        state.written.filter(|_| state.has_home_writer)
    }

    /// Interrupts a handler that requests more records instead of repeating a failed write.
    pub(crate) fn more_requested(&self) {
        if self.has_failure() {
            let state = self.state.lock();
            if state.is_fenced() || (state.has_home_writer && state.commit_max.is_some()) {
                self.interrupt();
            }
        }
    }

    /// With the offsets at the coordinator: the handler has declared everything before `next` as done.
    pub(crate) fn done(&self, next: NextOffset) {
        let mut state = self.state.lock();
        if state.failed_end <= Some(next) {
            self.clear_failure(&mut state);
        }
    }

    pub(crate) fn has_failure(&self) -> bool {
        self.has_failure.load(Ordering::SeqCst)
    }

    pub(crate) fn failure(&self) -> Option<Failure> {
        self.state.lock().failure.clone()
    }

    /// Ends the run early: the handler restarts at the home's offset.
    pub(crate) fn interrupt(&self) {
        self.is_interrupted.store(true, Ordering::SeqCst);
        self.interrupted.notify_waiters();
    }

    pub(crate) async fn interrupted(&self) {
        let notified = self.interrupted.notified();
        if !self.is_interrupted() {
            notified.await;
        }
    }

    pub(crate) fn is_interrupted(&self) -> bool {
        self.is_interrupted.load(Ordering::SeqCst)
    }
}
