//! The system that consumed a group's topics before Tenure.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use tenure_model::{NextOffset, Partition};

use crate::grant::Grant;
use crate::offsets::{MirroredOffset, OffsetMirror};
use crate::sink::BoxError;

/// Consumers outside Tenure whose work a group continues, such as a Kafka consumer group. See
/// [`ConsumerBuilder::succeeds`](crate::consumer::ConsumerBuilder::succeeds).
///
/// Every acquire calls [`final_offset`](Self::final_offset), moves the home forward to that offset, and calls
/// [`take_over`](Self::take_over).
#[async_trait]
pub trait Predecessor: Send + Sync + 'static {
    /// Returns the offset at which the predecessor stopped, or `None` to leave the home at `home`.
    ///
    /// # Errors
    ///
    /// Why the partition has to wait. `tenure why` shows it, and the call is repeated.
    async fn final_offset(
        &self,
        grant: &Grant,
        home: Option<NextOffset>,
    ) -> Result<Option<NextOffset>, BoxError>;

    /// Records that the final offset has been applied, so that it does not undo a later reset.
    ///
    /// # Errors
    ///
    /// As [`Predecessor::final_offset`].
    async fn take_over(&self, _grant: &Grant, _home: Option<NextOffset>) -> Result<(), BoxError> {
        Ok(())
    }

    /// Whether the partition was taken over and the predecessor has not returned since. Does not block.
    fn is_taken_over(&self, _partition: Partition) -> bool {
        true
    }

    /// Completes with the reason once the partition is no longer taken over.
    async fn returned(&self, _partition: Partition) -> String {
        std::future::pending().await
    }
}

/// Keeps a mirror from overwriting offsets that the predecessor has committed.
pub(crate) struct GuardedMirror {
    pub(crate) mirror: Arc<dyn OffsetMirror>,
    pub(crate) predecessor: Arc<dyn Predecessor>,
}

impl OffsetMirror for GuardedMirror {
    fn note(&self, offset: MirroredOffset) {
        if self.predecessor.is_taken_over(offset.partition) {
            self.mirror.note(offset);
        }
    }

    fn flush(&self, deadline: Duration) -> BoxFuture<'_, ()> {
        self.mirror.flush(deadline)
    }
}
