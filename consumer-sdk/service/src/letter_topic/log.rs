//! Reads the letters of one group from their topic.

use std::ops::Range;
use std::time::Duration;

use futures::future::try_join_all;
use tenure_kafka::KafkaSource;
use tenure_sdk::letters::wire;
use tenure_sdk::model::{GroupId, NextOffset, Partition, PartitionIndex, TopicName};
use tenure_sdk::sink::BoxError;
use tenure_sdk::source::{
    Fetched, ReadAhead, Record, RecordSource, RecordStream, ResetPolicy, SourceError,
};
use tokio::time::timeout;

use super::letter::Letter;

/// How long a partition that has further records may deliver none.
const FETCH_MAX: Duration = Duration::from_secs(15);

pub(crate) struct Log {
    pub(crate) source: KafkaSource,
    pub(crate) topic: TopicName,
    pub(crate) group: GroupId,
}

/// One partition of the topic, as Kafka has just described it.
pub(crate) struct Span {
    pub(crate) partition: Partition,
    /// The offsets that may have open letters.
    pub(crate) open: Range<u64>,
    /// The number of such offsets that Kafka has removed.
    pub(crate) removed_count: u64,
}

/// The letters of a range of offsets.
pub(crate) struct Reader<'a> {
    log: &'a Log,
    partition: Partition,
    /// The offsets that have not been returned or passed.
    pub(crate) unread: Range<u64>,
    stream: Option<RecordStream>,
    fetched: std::vec::IntoIter<Record>,
}

impl Log {
    /// Describes each partition, given the group's `position`. That of another topic ID counts for nothing.
    ///
    /// A topic that does not exist has no partitions.
    pub(crate) async fn survey(
        &self,
        position: &wire::LetterPosition,
    ) -> Result<Vec<Span>, BoxError> {
        let found = self.source.topics(std::slice::from_ref(&self.topic)).await?.pop();
        let Some(found) = found else { return Ok(Vec::new()) };
        let offsets = if position.topic_id == found.topic_id.to_string() {
            &position.offsets[..]
        } else {
            &[]
        };

        let span = async |index: PartitionIndex| {
            let partition = Partition { topic_id: found.topic_id, index };
            let start = self.find(partition, ResetPolicy::Earliest).await?;
            let end = self.find(partition, ResetPolicy::Latest).await?;

            // The position is beyond the end after a truncation, and would hide the next letters.
            let position =
                offsets.get(index.get() as usize).map_or(start, |offset| end.min(*offset));
            Ok(Span {
                partition,
                open: position.max(start)..end,
                removed_count: start.saturating_sub(position),
            })
        };
        try_join_all((0..found.partition_count).filter_map(PartitionIndex::new).map(span)).await
    }

    /// Whether the ACLs allow reading the topic.
    pub(crate) async fn is_readable(&self) -> Result<bool, SourceError> {
        match self.source.check_access(&self.topic).await {
            Err(SourceError::Fatal(_)) => Ok(false),
            checked => checked.map(|()| true),
        }
    }

    pub(crate) async fn find(
        &self,
        partition: Partition,
        policy: ResetPolicy,
    ) -> Result<u64, SourceError> {
        Ok(self.source.start(&self.topic, partition, policy).await?.get())
    }

    pub(crate) fn read(&self, partition: Partition, unread: Range<u64>) -> Reader<'_> {
        Reader { log: self, partition, unread, stream: None, fetched: Vec::new().into_iter() }
    }
}

impl Reader<'_> {
    /// Returns the next letter of the group, or `None` at the end of the range.
    pub(crate) async fn next(&mut self) -> Result<Option<Letter>, BoxError> {
        while !self.unread.is_empty() {
            let Some(record) = self.fetched.next() else {
                self.fetch().await?;
                continue;
            };

            let is_in_range = record.offset.get() < self.unread.end;
            self.unread.start = record.next().get().min(self.unread.end);
            if let Some(letter) = Letter::parse(record, &self.log.group).filter(|_| is_in_range) {
                return Ok(Some(letter));
            }
        }

        self.close().await;
        Ok(None)
    }

    /// Stops the fetches of a range that is not read to its end.
    pub(crate) async fn close(&mut self) {
        if self.stream.take().is_some() {
            self.log.source.close(self.partition).await;
        }
    }

    async fn fetch(&mut self) -> Result<(), BoxError> {
        let Log { source, topic, .. } = self.log;
        let stream = match &mut self.stream {
            Some(stream) => stream,
            // A reader that has failed or was cancelled has left the partition open.
            None => {
                source.close(self.partition).await;
                let first = NextOffset::new(self.unread.start)?;
                self.stream
                    .insert(source.open(topic, self.partition, first, ReadAhead::default()).await?)
            }
        };

        match timeout(FETCH_MAX, stream.recv()).await {
            Ok(Some(Fetched::Passed(offset))) => {
                self.unread.start = offset.get().clamp(self.unread.start, self.unread.end)
            }
            Ok(Some(fetched)) => self.fetched = fetched.into_records()?.into_iter(),
            Ok(None) | Err(_) => {
                return Err(format!(
                    "Kafka delivers no records of {topic}/{}",
                    self.partition.index
                )
                .into());
            }
        }
        Ok(())
    }
}

/// The position with these `offsets`, one for each of `spans`.
pub(crate) fn position(spans: &[Span], offsets: Vec<u64>) -> wire::LetterPosition {
    let topic_id =
        spans.first().map(|span| span.partition.topic_id.to_string()).unwrap_or_default();
    wire::LetterPosition { topic_id, offsets }
}
