//! Copies of committed offsets, for tools that look elsewhere.

use std::time::Duration;

use futures::future::BoxFuture;
use tenure_model::{Epoch, NextOffset, Partition, TopicName};

/// Where committed offsets are copied to, so that lag exporters and the broker's own tools keep working.
///
/// A copy is never read back, because it lags, may be lost and is not fenced. It includes the epoch, so that a reader
/// can recognize a stale copy.
pub trait OffsetMirror: Send + Sync + 'static {
    /// Notes an offset. Returns at once; a later one of the same partition replaces it.
    fn note(&self, offset: MirroredOffset);

    /// Writes the pending offsets, for at most `deadline`. Called once, at shutdown.
    fn flush(&self, deadline: Duration) -> BoxFuture<'_, ()>;
}

/// An offset to copy.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MirroredOffset {
    /// Name of the topic.
    pub topic: TopicName,
    /// The partition.
    pub partition: Partition,
    /// Epoch under which it was committed.
    pub epoch: Epoch,
    /// The committed offset.
    pub next_offset: NextOffset,
}
