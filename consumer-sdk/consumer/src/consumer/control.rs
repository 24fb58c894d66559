//! The cell through which the parties of a grant learn that it ends, and how far its handler is.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use parking_lot::Mutex;
use tenure_model::NextOffset;
use tokio::sync::watch;

use crate::partition::{End, Fault};
use crate::report::WindowState;

/// Shared by the run loop, the driver of one grant and its [`Input`](super::Input).
#[derive(Debug, Default)]
pub(crate) struct Control {
    ending: watch::Sender<Option<End>>,
    /// Whether `ending` has an end: asked for each record, so without its lock.
    has_ended: AtomicBool,
    position: AtomicU64,
    /// Position at the last call of [`Control::take_moved`].
    seen_position: AtomicU64,
    /// The handler has taken records and not asked for more since.
    holds_records: AtomicBool,
    /// The handler loads state, and has taken no record since.
    is_loading: AtomicBool,
    pub(super) window: Mutex<WindowReport>,
}

/// What a handler reports that keeps records of several batches, and retries them itself.
#[derive(Debug, Default)]
pub(super) struct WindowReport {
    pub(super) state: Option<WindowState>,
    /// Set while the oldest unfinished record fails.
    pub(super) fault: Option<Fault>,
    /// The failures of such records under this grant.
    pub(super) failure_count: u32,
}

impl Control {
    /// Tells everyone that the grant ends.
    pub(crate) fn end(&self, end: End) {
        self.ending.send_if_modified(|ending| {
            let counts = end.replaces(ending.as_ref());
            if counts {
                *ending = Some(end);
                self.has_ended.store(true, Ordering::SeqCst);
            }
            counts
        });
    }

    /// Whether the grant ends; an end that is being told this moment counts.
    pub(crate) fn has_ended(&self) -> bool {
        self.has_ended.load(Ordering::SeqCst)
    }

    pub(crate) fn ending(&self) -> Option<End> {
        self.ending.borrow().clone()
    }

    /// Follows the end of the grant: it changes when an orderly end turns into a loss.
    pub(super) fn endings(&self) -> watch::Receiver<Option<End>> {
        self.ending.subscribe()
    }

    /// Waits until the grant ends.
    pub(crate) async fn ended(&self) -> End {
        self.wait_for(|_| true).await
    }

    /// Waits until the grant is lost; an orderly end is passed over.
    pub(crate) async fn lost(&self) -> End {
        self.wait_for(|end| !end.may_commit()).await
    }

    async fn wait_for(&self, wanted: impl Fn(&End) -> bool) -> End {
        let mut ending = self.ending.subscribe();
        let ended = ending.wait_for(|end| end.as_ref().is_some_and(&wanted)).await;
        // The sender lives in `self`, so the channel cannot close under the wait.
        let end = ended.expect("the control outlives those who wait on it").clone();
        end.expect("it was waited for")
    }

    pub(crate) fn position(&self) -> NextOffset {
        NextOffset::new(self.position.load(Ordering::Relaxed)).unwrap_or(NextOffset::ZERO)
    }

    /// The position that operators see: no record before it is unfinished.
    pub(crate) fn reported_position(&self) -> NextOffset {
        self.window.lock().state.as_ref().map_or_else(|| self.position(), |window| window.offset)
    }

    /// How many offsets beyond that are finished.
    pub(crate) fn finished_count(&self) -> u64 {
        self.window.lock().state.as_ref().map_or(0, |window| window.finished_count)
    }

    pub(crate) fn set_position(&self, next: NextOffset) {
        self.position.store(next.get(), Ordering::Relaxed);
    }

    /// Whether `offset` has moved, or a record beyond it has finished, since this was last asked.
    pub(crate) fn take_moved(&self, offset: NextOffset) -> bool {
        let progress = offset.get() + self.finished_count();
        self.seen_position.swap(progress, Ordering::Relaxed) != progress
    }

    pub(crate) fn set_holds_records(&self, holds: bool) {
        self.holds_records.store(holds, Ordering::Relaxed);
    }

    pub(crate) fn holds_records(&self) -> bool {
        let window = self.window.lock();
        self.holds_records.load(Ordering::Relaxed)
            || window.state.as_ref().is_some_and(|window| window.unfinished_count > 0)
    }

    pub(crate) fn set_loading(&self, is_loading: bool) {
        self.is_loading.store(is_loading, Ordering::Relaxed);
    }

    pub(crate) fn is_loading(&self) -> bool {
        self.is_loading.load(Ordering::Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use tenure_model::Tick;

    use super::*;
    use crate::partition::LostCause;

    fn check(told: &[End], want: Option<&End>) {
        let control = Control::default();
        told.iter().for_each(|end| control.end(end.clone()));
        assert_eq!(control.ending().as_ref(), want);
    }

    #[test]
    fn first_end_stays_unless_a_loss_follows_an_orderly_one() {
        let (revoked, shutdown) =
            (End::Revoked { deadline: Tick(3) }, End::Shutdown { deadline: Tick(4) });
        let lost = |text: &str| End::Lost { cause: LostCause::Sink(text.to_owned()) };
        check(&[], None);
        check(&[revoked.clone(), shutdown.clone()], Some(&revoked));
        check(&[shutdown.clone(), revoked.clone()], Some(&shutdown));
        check(&[revoked.clone(), lost("a"), lost("b")], Some(&lost("a")));
        check(&[shutdown, lost("a"), revoked], Some(&lost("a")));
    }
}
