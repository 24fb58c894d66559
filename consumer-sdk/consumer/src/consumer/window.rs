//! The input of a handler that keeps records of several batches, and retries them itself. For `Service` only.

use std::sync::Arc;

use futures::future::BoxFuture;
use tenure_model::NextOffset;

use super::input::{Batch, Input, Limits};
use super::log_state::{Mismatch, TruncationPolicy};
use crate::grant::Grant;
use crate::partition::Fault;
use crate::report::WindowState;

#[doc(hidden)]
impl Input {
    /// As [`Input::next_batch`], while earlier records may still be written. No earlier failure narrows `limits`.
    pub async fn refill(&mut self, limits: &Limits) -> Option<Batch> {
        self.next_within(|_| *limits).await
    }

    /// Asks the source for the end of the partition. `None` if it is unknown.
    pub fn find_end(&self) -> BoxFuture<'static, Option<NextOffset>> {
        let source = Arc::clone(&self.scope.running.parts.source);
        let Grant { topic, partition, .. } = self.scope.grant.clone();
        Box::pin(async move { source.find_end(&topic, partition).await })
    }

    /// While a record from `offset` on may have ended an earlier run, how many records a batch there may have.
    #[must_use]
    pub fn suspects_max(&self, offset: NextOffset) -> Option<usize> {
        (offset < self.ramp.suspects_end()).then(|| self.ramp.records(offset))
    }

    /// Leaves an offset at the coordinator to [`OffsetWriter::checkpoint`](crate::OffsetWriter::checkpoint), so that the
    /// records behind an unfinished one take no memory. Call it before the first batch.
    pub fn stop_tracking(&mut self) {
        self.tracker = None;
    }

    /// Reports the window. `fault` is that of its oldest record, which has failed `failure_count` times since the last report.
    pub fn report_window(
        &self,
        state: Option<WindowState>,
        fault: Option<Fault>,
        failure_count: u32,
    ) {
        let mut window = self.scope.control.window.lock();
        window.state = state;
        window.fault = fault;
        window.failure_count = window.failure_count.saturating_add(failure_count);
    }

    /// Returns whether the handler may continue, although finished records are gone from the committed offset `at` on.
    /// Otherwise the run ends, and the partition stops until an operator resets it.
    #[must_use]
    pub fn accepts_truncation(&self, at: NextOffset) -> bool {
        let policy = self.scope.running.parts.settings.on_truncation;
        let is_accepted =
            policy == TruncationPolicy::Rewind || (self.follows_reset && at == self.resume);

        if !is_accepted {
            self.scope.log.lock().mismatch = Some(Mismatch::Replaced { at });
            self.journal.interrupt();
        }
        is_accepted
    }
}
