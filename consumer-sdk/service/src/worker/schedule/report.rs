//! Tells the consumer, and thereby the coordinator, what a window holds.

use tenure_sdk::model::NextOffset;
use tenure_sdk::partition::{Fault, FaultKind};
use tenure_sdk::report::{BlockCause, BlockedRecord, WindowState};
use tokio::time::Instant;

use super::Scheduler;
use super::attempt::Culprit;
use crate::home::Transaction;

impl<X: Transaction> Scheduler<'_, '_, X> {
    pub(super) fn report(&mut self, now: Instant) {
        let offset = self.window.offset();
        let finished = self.window.finished();
        let finished_end = finished.end().and_then(|end| NextOffset::new(end).ok());

        let state = WindowState {
            offset,
            finished_count: finished
                .ranges()
                .map(|range| range.end - range.start.max(offset.get()))
                .sum(),
            finished_end: finished_end.unwrap_or(offset),
            unfinished_count: self.window.unfinished_count().try_into().unwrap_or(u32::MAX),
            is_full: self.is_full(),
            blocked: self.window.blocked(now),
        };

        let fault = state.blocked.as_ref().and_then(|blocked| self.fault(blocked));
        let failure_count =
            self.oldest_failure.as_mut().map_or(0, |(.., count)| std::mem::take(count));
        self.feed.report(Some(state), fault, failure_count);
    }

    /// A trial or a skip needs a record before which everything is committed.
    fn fault(&self, blocked: &BlockedRecord) -> Option<Fault> {
        let BlockCause::Failed(error) = &blocked.cause else { return None };
        let (record, culprit, _) =
            self.oldest_failure.filter(|(record, ..)| *record == blocked.offset)?;
        let is_next = !self.is_parallel() || self.committed == record;

        let kind = match culprit {
            Culprit::Record => FaultKind::Handler { record: is_next.then_some(record) },
            Culprit::RecordOrSink if is_next => FaultKind::SinkAt { record },
            Culprit::RecordOrSink | Culprit::Sink => FaultKind::Sink,
        };
        Some(kind.with(error))
    }
}
