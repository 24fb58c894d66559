//! Consecutive calls of a handler for single messages, within one turn of their partition.
//!
//! With a database, each call is a write of its own, and the run only decides whether the next follows at once. Without
//! one, a single write passes many records to the handler's thread, which starts each call through [`Run::start_call`].

use std::sync::Arc;

use parking_lot::Mutex;
use tenure_sdk::lease::Lease;
use tenure_sdk::model::NextOffset;
use tokio::time::Instant;

use crate::calls::Calls;

/// The progress of one write. It holds no record, so a thread that hangs keeps none of the Kafka client's buffers.
pub struct Run {
    /// The records that get a call each. Empty if the write is one call or one transaction.
    offsets: Vec<NextOffset>,
    /// No further call starts from then on.
    ends_at: Instant,
    lease: Lease,
    calls: Arc<Calls>,
    progress: Mutex<Progress>,
}

#[derive(Clone, Copy, Default)]
struct Progress {
    started_count: usize,
    last_start: Option<Instant>,
    is_stopped: bool,
}

impl Run {
    pub(crate) fn new(
        offsets: Vec<NextOffset>,
        ends_at: Instant,
        lease: Lease,
        calls: Arc<Calls>,
    ) -> Self {
        Self { offsets, ends_at, lease, calls, progress: Mutex::default() }
    }

    /// Starts the call of the next record, with a deadline of its own. The previous call has succeeded.
    ///
    /// Returns false if the run has ended. The remaining records then come again, and the handler must not get them.
    #[must_use]
    pub fn start_call(&self) -> bool {
        let now = Instant::now();
        let mut progress = self.progress.lock();
        if self.is_over(&progress, now) {
            return false;
        }

        progress.started_count += 1;
        progress.last_start = Some(now);
        self.calls.restart(now);
        true
    }

    /// Whether no further call can start.
    #[must_use]
    pub fn has_ended(&self) -> bool {
        self.is_over(&self.progress.lock(), Instant::now())
    }

    fn is_over(&self, progress: &Progress, now: Instant) -> bool {
        let is_late = progress.started_count > 0 && now >= self.ends_at;
        progress.is_stopped || is_late || self.lease.check().is_err()
    }

    /// Ends the run after its current call.
    pub fn stop(&self) {
        self.progress.lock().is_stopped = true;
    }

    /// How many calls have started.
    #[must_use]
    pub fn started_count(&self) -> usize {
        self.progress.lock().started_count
    }

    /// Whether the partition may make another call in this turn.
    pub(crate) fn may_continue(&self) -> bool {
        !self.progress.lock().is_stopped && Instant::now() < self.ends_at
    }

    pub(crate) const fn has_several_calls(&self) -> bool {
        !self.offsets.is_empty()
    }

    pub(crate) fn last_start(&self) -> Option<Instant> {
        self.progress.lock().last_start
    }

    /// The record whose call is running or has failed.
    pub(crate) fn current(&self) -> Option<NextOffset> {
        self.offsets.get(self.started_count().saturating_sub(1)).copied()
    }

    /// The first record that has had no call.
    pub(crate) fn first_uncalled(&self) -> Option<NextOffset> {
        self.offsets.get(self.started_count()).copied()
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    fn offset(number: u64) -> Option<NextOffset> {
        NextOffset::new(number).ok()
    }

    fn run(lease: &Lease) -> Run {
        let offsets = [3, 4, 7].map(|number| offset(number).unwrap());
        let ends_at = Instant::now() + Duration::from_millis(50);
        Run::new(offsets.into(), ends_at, lease.clone(), Arc::default())
    }

    #[tokio::test(start_paused = true)]
    async fn late_run_still_makes_its_first_call() {
        let run = run(&Lease::endless());
        tokio::time::sleep(Duration::from_millis(50)).await;

        assert_eq!([run.start_call(), run.start_call()], [true, false]);
        assert_eq!([run.current(), run.first_uncalled()], [offset(3), offset(4)]);
    }

    #[tokio::test(start_paused = true)]
    async fn no_call_starts_after_a_stop_or_after_the_lease() {
        let ends: [fn(&Run, &Lease); 2] = [|run, _| run.stop(), |_, lease| lease.stop()];
        for end in ends {
            let lease = crate::home::placeholder().lease;
            let run = run(&lease);
            assert!(run.start_call() && run.start_call());

            end(&run, &lease);

            assert!(!run.start_call());
            assert_eq!([run.current(), run.first_uncalled()], [offset(4), offset(7)]);
        }
    }
}
