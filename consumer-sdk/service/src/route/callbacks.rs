//! The commit callbacks of a record.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{BoxFuture, FutureExt};
use tenure_sdk::source::Record;
use tokio::time::timeout;

/// A callback that takes longer is cancelled, because its partition waits for it.
pub const CALLBACK_MAX: Duration = Duration::from_secs(10);

pub(crate) type Callback = BoxFuture<'static, anyhow::Result<()>>;

/// What the handler has registered in the last transaction.
#[derive(Default)]
pub(crate) struct Callbacks {
    pub(crate) own: Vec<Callback>,
    pub(super) foreign: Option<Arc<ForeignCallbacks>>,
}

/// Counts the callbacks of one transaction in another language, which runs them when it receives the commit's response.
#[derive(Debug, Default)]
pub struct ForeignCallbacks {
    pending: AtomicUsize,
    failed: AtomicUsize,
}

impl ForeignCallbacks {
    /// Sets the number of those that wait for the commit.
    pub fn set_pending(&self, count: usize) {
        self.pending.store(count, Ordering::Relaxed);
    }

    /// Counts one that has failed. The other language logs it.
    pub fn note_failure(&self) {
        self.failed.fetch_add(1, Ordering::Relaxed);
    }
}

impl Callbacks {
    /// Whether any waits for the commit.
    pub(crate) fn are_pending(&self) -> bool {
        let foreign = self.foreign.as_ref().map(|foreign| foreign.pending.load(Ordering::Relaxed));
        !self.own.is_empty() || foreign.is_some_and(|count| count > 0)
    }

    /// Runs them after the commit of `record`. Logs those that are lost, and passes their number to `note_lost`.
    pub(crate) async fn run(self, record: &Record, note_lost: impl Fn(usize) + Sync) {
        let topic = &record.topic;
        let partition = record.partition.index;
        let offset = record.offset;

        // The commit's response was lost, and Rust has looked up the outcome.
        if let Some(foreign) = self.foreign {
            let count = foreign.pending.swap(0, Ordering::Relaxed);
            if count > 0 {
                tracing::error!(%topic, %partition, %offset, count, "commit callbacks are lost, because the response to their commit was lost");
            }

            let failed_count = foreign.failed.swap(0, Ordering::Relaxed);
            if failed_count > 0 {
                tracing::error!(%topic, %partition, %offset, count = failed_count, "commit callbacks of this record have failed");
            }
            note_lost(count + failed_count);
        }

        let mut unfinished =
            UnfinishedCallbacks { record, count: self.own.len(), note_lost: &note_lost };
        for callback in self.own {
            let ended = timeout(CALLBACK_MAX, AssertUnwindSafe(callback).catch_unwind()).await;
            unfinished.count -= 1;

            let error = match ended {
                Ok(Ok(Ok(()))) => continue,
                Ok(Ok(Err(error))) => format!("{error:#}"),
                Ok(Err(_)) => "it panicked".to_owned(),
                Err(_) => format!("it was cancelled after {CALLBACK_MAX:?}"),
            };
            tracing::error!(%topic, %partition, %offset, error, "a commit callback failed, and is not retried");
            note_lost(1);
        }
    }

    /// Drops them after a commit of `record` whose outcome is unknown. Logs that, and returns their number.
    pub(crate) fn abandon(self, record: &Record) -> usize {
        let foreign = self.foreign.map_or(0, |foreign| foreign.pending.swap(0, Ordering::Relaxed));
        let count = self.own.len() + foreign;
        if count > 0 {
            tracing::warn!(
                topic = %record.topic, partition = %record.partition.index, offset = %record.offset, count,
                "commit callbacks were dropped, and are lost if the commit was applied; its outcome is unknown"
            );
        }
        count
    }
}

/// Reports the callbacks that are dropped with their partition, as at the end of a shutdown.
struct UnfinishedCallbacks<'a> {
    record: &'a Record,
    count: usize,
    note_lost: &'a (dyn Fn(usize) + Sync),
}

impl Drop for UnfinishedCallbacks<'_> {
    fn drop(&mut self) {
        let Self { record, count, note_lost } = *self;
        if count > 0 {
            tracing::error!(
                topic = %record.topic, partition = %record.partition.index, offset = %record.offset, count,
                "commit callbacks are lost, because their partition has ended before they finished"
            );
            note_lost(count);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::future::{pending, ready};

    use tenure_sdk::model::NextOffset;

    use super::*;
    use crate::home::placeholder;

    #[tokio::test(start_paused = true)]
    async fn callbacks_that_are_dropped_with_their_partition_are_counted() {
        let grant = placeholder();
        let record = Record {
            partition: grant.partition,
            topic: grant.topic,
            offset: NextOffset::ZERO,
            timestamp_ms: None,
            key: None,
            value: None,
            headers: Vec::new(),
        };
        let own = vec![ready(Ok(())).boxed(), pending().boxed(), ready(Ok(())).boxed()];
        let lost_count = AtomicUsize::new(0);
        let note_lost = |count| _ = lost_count.fetch_add(count, Ordering::Relaxed);

        let run = Callbacks { own, foreign: None }.run(&record, note_lost);

        assert!(run.now_or_never().is_none());
        assert_eq!(lost_count.into_inner(), 2);
    }
}
