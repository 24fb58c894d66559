//! Where records come from.

use std::fmt;
use std::time::Duration;

use bytes::Bytes;
use tenure_model::{NextOffset, OffsetTarget, Partition, ReplicaRacks, TopicId, TopicName};
use tokio::sync::mpsc;

use crate::sink::BoxError;

mod payload;

pub use async_trait::async_trait;
/// For implementations of [`RecordSource`].
pub use payload::{BufferOwner, Payload};

/// One record. A clone copies a key or value that refers to the source's buffers; see [`Payload`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Record {
    /// Its partition.
    pub partition: Partition,
    /// Name of the topic.
    pub topic: TopicName,
    /// Its offset.
    pub offset: NextOffset,
    /// Milliseconds since 1970; absent when the broker has none.
    pub timestamp_ms: Option<i64>,
    /// Key.
    pub key: Option<Payload>,
    /// Value; absent in a tombstone.
    pub value: Option<Payload>,
    /// Headers, in order.
    pub headers: Vec<(String, Option<Bytes>)>,
}

impl Record {
    /// Offset of the record to read after this one.
    #[must_use]
    pub fn next(&self) -> NextOffset {
        NextOffset::new(self.offset.get().saturating_add(1)).unwrap_or(self.offset)
    }

    /// The approximate memory of the record: its key, value and headers, and a fixed overhead. Limits in bytes count this.
    #[must_use]
    pub fn size_bytes(&self) -> usize {
        let length = |payload: &Option<Payload>| payload.as_deref().map_or(0, <[u8]>::len);
        let headers = self.headers.iter();
        let header_bytes: usize =
            headers.map(|(name, value)| Self::header_bytes(name, value.as_deref())).sum();

        size_of::<Self>() + length(&self.key) + length(&self.value) + header_bytes
    }

    /// What one header adds to [`Record::size_bytes`], for a source that has not made the record yet.
    #[doc(hidden)]
    #[must_use]
    pub fn header_bytes(name: &str, value: Option<&[u8]>) -> usize {
        /// The name and the value are allocated separately.
        const ALLOCATOR_BYTES: usize = 2 * 16;

        let length = name.len() + value.map_or(0, <[u8]>::len);
        size_of::<(String, Option<Bytes>)>() + ALLOCATOR_BYTES + length
    }

    /// Name of the effect of this record: `topic id/partition/offset`. The epoch is not in it, or the next owner's
    /// replay would have a new one.
    #[must_use]
    pub fn idempotency_key(&self) -> String {
        format!("{}/{}/{}", self.partition.topic_id, self.partition.index, self.offset)
    }
}

/// A topic as the source sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TopicInfo {
    /// Name.
    pub topic: TopicName,
    /// The ID, which changes if the topic is recreated.
    pub topic_id: TopicId,
    /// Partitions, at least 1.
    pub partition_count: u32,
    /// Where their replicas are, if the source knows. Only members with the label `rack` report it.
    pub racks: ReplicaRacks,
}

/// Where to start a partition whose home has no offset.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ResetPolicy {
    /// At the first record that is still there.
    #[default]
    Earliest,
    /// After the last record.
    Latest,
    /// At the first record whose timestamp is not before this many milliseconds since 1970; after the last record when
    /// there is none.
    Timestamp(i64),
    /// The partition stalls and reports the missing offset, until `tenure offsets reset` sets one.
    Fail,
}

/// Limits of what is read ahead, per partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadAhead {
    /// Records. Default 1000.
    pub records: usize,
    /// The sum of [`Record::size_bytes`]. Default 8 MiB.
    pub bytes: usize,
}

impl Default for ReadAhead {
    fn default() -> Self {
        Self { records: 1000, bytes: 8 * 1024 * 1024 }
    }
}

/// What a stream of records carries.
#[derive(Debug)]
pub enum Fetched {
    /// Records with rising offsets. Never empty.
    Records(Vec<Record>),
    /// Records in the source's own format, which the stream's reader unpacks on its thread.
    Packed(Box<dyn Packed>),
    /// The offsets between the last record and this offset hold only transaction markers, aborted records or compacted
    /// gaps. It is sent at the end of a partition; a gap before a record need not be reported.
    Passed(NextOffset),
    /// The partition cannot continue: out of range, deleted topic, fatal client error. The last item.
    Failed(SourceError),
}

impl Fetched {
    /// Returns the records, unpacking them if necessary. Only [`Fetched::Passed`] has none.
    ///
    /// # Errors
    ///
    /// Why the partition cannot continue.
    pub fn into_records(self) -> Result<Vec<Record>, SourceError> {
        match self {
            Self::Records(records) => Ok(records),
            Self::Packed(packed) => Ok(packed.unpack()),
            Self::Passed(_) => Ok(Vec::new()),
            Self::Failed(error) => Err(error),
        }
    }
}

/// Records that a source has fetched but not yet unpacked.
///
/// The reader unpacks them, so only the thread that processes the bytes touches them, and a slow reader does not delay
/// the others.
pub trait Packed: fmt::Debug + Send {
    /// Returns at least one record, in offset order. Must not block.
    fn unpack(self: Box<Self>) -> Vec<Record>;
}

/// Records of one partition, in order. Bounded: a reader that stops makes the source pause this partition alone.
pub type RecordStream = mpsc::Receiver<Fetched>;

/// The error of a call to a source.
#[derive(Debug, thiserror::Error)]
pub enum SourceError {
    /// The topic or partition does not exist, or not any more.
    #[error("{topic}/{index} does not exist at the source")]
    UnknownPartition {
        /// Topic.
        topic: TopicName,
        /// Index in it.
        index: u32,
    },
    /// The topic under this name has another id: it was deleted and created again.
    #[error("topic {topic} has id {found} now, not {wanted}: it was created again")]
    OtherTopicId {
        /// Topic.
        topic: TopicName,
        /// The requested ID.
        wanted: TopicId,
        /// Id found.
        found: TopicId,
    },
    /// The offset is outside what the source still has. Never reset silently.
    #[error("offset {wanted} of {topic}/{index} is out of range: `tenure offsets reset` moves it")]
    OutOfRange {
        /// Topic.
        topic: TopicName,
        /// Index in it.
        index: u32,
        /// The requested offset.
        wanted: NextOffset,
    },
    /// The log was truncated, for example by the election of a lagging replica. Records that were read are gone, and
    /// others may have their offsets. This is never ignored silently.
    #[error(
        "the log of {topic}/{index} was cut back: records before offset {wanted}, which were read, are gone; look at what \
         they did, then move the offset with `tenure offsets reset`"
    )]
    Truncated {
        /// Topic.
        topic: TopicName,
        /// Index in it.
        index: u32,
        /// Offset that was to be read next.
        wanted: NextOffset,
    },
    /// The source is unreachable, or has another temporary error.
    #[error("source failed for now: {0}")]
    Transient(#[source] BoxError),
    /// A permanent error.
    #[error("source failed: {0}")]
    Fatal(#[source] BoxError),
}

/// Why an open partition delivers nothing, although the source is reachable.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Hindrance {
    /// The source cannot serve the partition, so its end is unknown.
    Unavailable {
        /// For operators.
        reason: String,
    },
    /// Records are withheld until a producer's transaction ends.
    OpenTransaction {
        /// The first withheld offset.
        from: NextOffset,
        /// The end of the partition, including the withheld records.
        end: NextOffset,
    },
}

/// Source of records, read by explicit offsets. It never decides who owns what.
#[async_trait]
pub trait RecordSource: Send + Sync + 'static {
    /// Looks up topics, and omits those that do not exist. A failed lookup must return an error instead of omitting a
    /// topic.
    ///
    /// # Errors
    ///
    /// [`SourceError::Transient`] or [`SourceError::Fatal`].
    async fn topics(&self, names: &[TopicName]) -> Result<Vec<TopicInfo>, SourceError>;

    /// Names of all topics that there are, for subscriptions by pattern; without those that the source keeps for
    /// itself.
    ///
    /// # Errors
    ///
    /// [`SourceError::Transient`]; [`SourceError::Fatal`] from a source that lists none, which is the default.
    async fn topic_names(&self) -> Result<Vec<TopicName>, SourceError> {
        Err(SourceError::Fatal("this source lists no topics: name them".into()))
    }

    /// Checks that the consumer may read a topic. It is not ready until this has succeeded once for each of its topics.
    /// The default checks nothing.
    ///
    /// # Errors
    ///
    /// Any [`SourceError`]. `tenure why` shows its message, which should name the cause and the fix.
    async fn check_access(&self, _topic: &TopicName) -> Result<(), SourceError> {
        Ok(())
    }

    /// First (`Earliest`), next (`Latest`) or timed (`Timestamp`) offset of a partition at this moment.
    ///
    /// # Errors
    ///
    /// Any [`SourceError`]. The caller handles [`ResetPolicy::Fail`] itself, and never passes it.
    async fn start(
        &self,
        topic: &TopicName,
        partition: Partition,
        policy: ResetPolicy,
    ) -> Result<NextOffset, SourceError>;

    /// The last known end of an open partition, one past its last record, or `None` if it is unknown. Must be cheap and
    /// make no request. Default `None`.
    fn end_offset(&self, _partition: Partition) -> Option<NextOffset> {
        None
    }

    /// Whether the source holds back an open partition's records while it serves others. Such a partition is not reported as
    /// stalled. Must not block. Default `false`.
    fn is_deferred(&self, _partition: Partition) -> bool {
        false
    }

    /// What currently prevents reading, such as an unresponsive broker. It is shown as the error of running partitions.
    /// Must make no request. Default `None`.
    fn trouble(&self) -> Option<String> {
        None
    }

    /// Why an open partition delivers nothing, apart from [`RecordSource::trouble`]. Must not block. Default `None`.
    fn hindrance(&self, _partition: Partition) -> Option<Hindrance> {
        None
    }

    /// The end of a partition that is not open, or `None` if it is unknown. The default looks up
    /// [`ResetPolicy::Latest`].
    async fn find_end(&self, topic: &TopicName, partition: Partition) -> Option<NextOffset> {
        self.start(topic, partition, ResetPolicy::Latest).await.ok()
    }

    /// Starts to read a partition at `from`. It must not be open already.
    ///
    /// # Errors
    ///
    /// Any [`SourceError`].
    async fn open(
        &self,
        topic: &TopicName,
        partition: Partition,
        from: NextOffset,
        read_ahead: ReadAhead,
    ) -> Result<RecordStream, SourceError>;

    /// As [`RecordSource::open`], and validates that the record before `from` has `leader_epoch`. The default ignores it.
    ///
    /// # Errors
    ///
    /// Any [`SourceError`]. [`SourceError::Truncated`] may also arrive on the stream, before the first record.
    async fn open_at_epoch(
        &self,
        topic: &TopicName,
        partition: Partition,
        from: NextOffset,
        _leader_epoch: Option<i32>,
        read_ahead: ReadAhead,
    ) -> Result<RecordStream, SourceError> {
        self.open(topic, partition, from, read_ahead).await
    }

    /// Leader epoch of the record before `next`, for any offset read since the partition was last opened. Does not block.
    fn leader_epoch(&self, _partition: Partition, _next: NextOffset) -> Option<i32> {
        None
    }

    /// After [`SourceError::Truncated`]: the first offset at which the log differs from what was read. Does not block.
    fn divergence(&self, _partition: Partition) -> Option<NextOffset> {
        None
    }

    /// Stops reading a partition. Nothing is added to its stream after this returns. The partition need not be open.
    async fn close(&self, partition: Partition);

    /// Shuts the source down. Returns within `deadline` even if the broker is unreachable.
    async fn shutdown(&self, deadline: Duration);
}

/// Resolves an operator's target to an offset in the current log, regardless of the partition's position. For
/// [`OffsetTarget::Past`], it returns the given offset unchanged.
///
/// # Errors
///
/// Any [`SourceError`].
pub async fn find_offset(
    source: &dyn RecordSource,
    topic: &TopicName,
    partition: Partition,
    to: OffsetTarget,
) -> Result<NextOffset, SourceError> {
    let start = |policy| source.start(topic, partition, policy);
    match to {
        OffsetTarget::Earliest => start(ResetPolicy::Earliest).await,
        OffsetTarget::Latest => start(ResetPolicy::Latest).await,
        OffsetTarget::Since(time) => {
            start(ResetPolicy::Timestamp(i64::try_from(time.0).unwrap_or(i64::MAX))).await
        }
        OffsetTarget::At(wanted) | OffsetTarget::BackTo(wanted) => {
            // First: a source that cannot be reached is not one without an end.
            let earliest = start(ResetPolicy::Earliest).await?;
            // Without an end it says by itself what it does not have.
            let end = source.find_end(topic, partition).await;
            Ok(end.map_or(wanted, |end| wanted.min(end).max(earliest)))
        }
        OffsetTarget::Past(record) => Ok(record),
    }
}
