//! What is known about the calls of a handler for one write.

use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use tenure_sdk::sink::{Activity, SinkError};
use tokio::time::Instant;

/// A write can need several transactions, each of which calls the handler once it has locked the fence.
#[derive(Default)]
pub(crate) struct Calls(Mutex<State>);

#[derive(Default)]
struct State {
    count: usize,
    /// Of all partitions in the last call.
    record_count: usize,
    last: LastCall,
    is_database_silent: bool,
    connection_loss: Option<SinkError>,
    /// When the handler of the running call returned its error.
    inspected_since: Option<Instant>,
    is_unfenced: bool,
    has_ended_sharing: bool,
}

#[derive(Default)]
enum LastCall {
    #[default]
    None,
    Running {
        since: Instant,
        activity: Option<Arc<dyn Activity>>,
    },
    /// Its statement may still run at the server.
    Cancelled,
    Failed,
    Succeeded {
        times: Range<Instant>,
        activity: Option<Arc<dyn Activity>>,
        has_callbacks: bool,
    },
}

/// A running call. Dropping it before [`RunningCall::finish`] notes a cancellation.
pub(crate) struct RunningCall<'a>(&'a Calls);

impl Calls {
    pub(crate) fn start(
        &self,
        activity: Option<Arc<dyn Activity>>,
        record_count: usize,
    ) -> RunningCall<'_> {
        let mut state = self.0.lock();
        state.count += 1;
        state.record_count = record_count;
        state.is_database_silent = false;
        state.connection_loss = None;
        state.inspected_since = None;
        state.last = LastCall::Running { since: Instant::now(), activity };
        RunningCall(self)
    }

    /// Gives the running call a new start, because a run has reached its next record.
    pub(crate) fn restart(&self, now: Instant) {
        if let LastCall::Running { since, .. } = &mut self.0.lock().last {
            *since = now;
        }
    }

    /// How many have started.
    pub(crate) fn count(&self) -> usize {
        self.0.lock().count
    }

    /// How many records the last call had, with those of other partitions.
    pub(crate) fn record_count(&self) -> usize {
        self.0.lock().record_count
    }

    /// The start of the call that runs now.
    pub(crate) fn running_since(&self) -> Option<Instant> {
        let LastCall::Running { since, .. } = self.0.lock().last else { return None };
        Some(since)
    }

    /// Whether the last call runs or was cancelled.
    pub(crate) fn is_unfinished(&self) -> bool {
        matches!(self.0.lock().last, LastCall::Running { .. } | LastCall::Cancelled)
    }

    /// When the last call started and returned, if it succeeded.
    pub(crate) fn succeeded(&self) -> Option<Range<Instant>> {
        let LastCall::Succeeded { times, .. } = &self.0.lock().last else { return None };
        Some(times.clone())
    }

    /// The start of the running call, if that may be waiting for the database.
    pub(crate) async fn waiting_since(&self) -> Option<Instant> {
        let (since, activity) = self.running()?;
        may_be_waiting(activity).await.then_some(since)
    }

    /// The end of the last call, if its commit may be waiting for the database.
    pub(crate) async fn committing_since(&self) -> Option<Instant> {
        let (since, activity) = self.committing()?;
        may_be_waiting(activity).await.then_some(since)
    }

    /// Whether the running call waits for a database that did not respond to the last probe either.
    pub(crate) fn is_database_silent(&self) -> bool {
        self.0.lock().is_database_silent
    }

    pub(crate) fn set_database_silent(&self, is_silent: bool) {
        self.0.lock().is_database_silent = is_silent;
    }

    /// Why the connection of the last call did not respond after the handler's error.
    pub(crate) fn take_connection_loss(&self) -> Option<SinkError> {
        self.0.lock().connection_loss.take()
    }

    pub(crate) fn set_connection_loss(&self, loss: SinkError) {
        self.0.lock().connection_loss = Some(loss);
    }

    /// Notes that the handler has failed, so that any statement that it has left is abandoned.
    pub(crate) fn note_inspection(&self) {
        self.0.lock().inspected_since = Some(Instant::now());
    }

    /// Since when the running call has only waited for the inspection of its transaction.
    pub(crate) fn inspected_since(&self) -> Option<Instant> {
        let state = self.0.lock();
        state.inspected_since.filter(|_| matches!(state.last, LastCall::Running { .. }))
    }

    pub(crate) fn note_unfenced(&self) {
        self.0.lock().is_unfenced = true;
    }

    /// Whether rows of any call may have committed outside the fence.
    pub(crate) fn is_unfenced(&self) -> bool {
        self.0.lock().is_unfenced
    }

    pub(crate) fn note_end_of_sharing(&self) {
        self.0.lock().has_ended_sharing = true;
    }

    /// Whether the last call has failed only because its transaction was shared.
    pub(crate) fn has_ended_sharing(&self) -> bool {
        self.0.lock().has_ended_sharing
    }

    fn running(&self) -> Option<(Instant, Option<Arc<dyn Activity>>)> {
        let LastCall::Running { since, activity } = &self.0.lock().last else { return None };
        Some((*since, activity.clone()))
    }

    /// A commit with callbacks returns only after them, so its duration says nothing about the connection.
    fn committing(&self) -> Option<(Instant, Option<Arc<dyn Activity>>)> {
        let LastCall::Succeeded { times, activity, has_callbacks: false } = &self.0.lock().last
        else {
            return None;
        };
        Some((times.end, activity.clone()))
    }
}

async fn may_be_waiting(activity: Option<Arc<dyn Activity>>) -> bool {
    match activity {
        Some(activity) => activity.is_waiting().await,
        None => true,
    }
}

impl RunningCall<'_> {
    pub(crate) fn finish(self, has_succeeded: bool, has_callbacks: bool) {
        let last = &mut self.0.0.lock().last;
        *last = match last {
            LastCall::Running { since, activity } if has_succeeded => LastCall::Succeeded {
                times: *since..Instant::now(),
                activity: activity.take(),
                has_callbacks,
            },
            LastCall::Running { .. }
            | LastCall::None
            | LastCall::Cancelled
            | LastCall::Failed
            | LastCall::Succeeded { .. } => LastCall::Failed,
        };
    }
}

impl Drop for RunningCall<'_> {
    fn drop(&mut self) {
        let last = &mut self.0.0.lock().last;
        if matches!(last, LastCall::Running { .. }) {
            *last = LastCall::Cancelled;
        }
    }
}
