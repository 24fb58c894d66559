//! Counts the open letters in a topic, and finds when retention removes the oldest.

use std::collections::{HashMap, VecDeque};
use std::time::Duration;

use tenure_sdk::letters::wire;
use tenure_sdk::model::Partition;
use tenure_sdk::sink::BoxError;
use tenure_sdk::source::ResetPolicy;
use tokio::time::Instant;

use super::LetterTopic;
use super::log::{Log, Span, position};

/// Counting stops at this number of letters, in a table as well.
pub(crate) const COUNT_MAX: u64 = 10_000;

/// How long the topic's retention is trusted.
const RETENTION_AGE_MAX: Duration = Duration::from_secs(60);

/// The precision of a letter's time if the topic is not readable.
const TIME_STEP_MS: u64 = 1000;

/// What earlier counts have found, so that each record is read once.
#[derive(Default)]
pub(crate) struct Counter {
    partitions: HashMap<Partition, Seen>,
    /// The offset and the time of the first open record of each partition, while the topic is not readable.
    first_records: HashMap<Partition, (u64, u64)>,
    retention_ms: Option<(Option<u64>, Instant)>,
}

#[derive(Default)]
struct Seen {
    /// The offset and the time of each open letter before `end`.
    letters: VecDeque<(u64, u64)>,
    /// The offsets that have been read.
    start: u64,
    end: u64,
}

impl Counter {
    /// Returns the count, and the position before which the group has no open letter.
    pub(crate) async fn count(
        &mut self,
        topic: &LetterTopic,
        log: &Log,
        from: &wire::LetterPosition,
        spans: &[Span],
        now_ms: u64,
    ) -> Result<wire::LetterResult, BoxError> {
        let has_records = spans.iter().any(|span| !span.open.is_empty());
        let is_upper_bound = has_records && !log.is_readable().await?;

        let mut count = 0;
        let mut oldest_ms = u64::MAX;
        let mut offsets = Vec::new();
        for span in spans {
            let (own_count, first) = match is_upper_bound {
                true => {
                    (span.open.end - span.open.start, self.first_record(log, span, now_ms).await?)
                }
                false => self.read(log, span).await?,
            };
            count += own_count;
            oldest_ms = oldest_ms.min(first.map_or(u64::MAX, |(_, time_ms)| time_ms));

            // The position stays before removed letters, until an operator has changed it.
            let first_open = first.map_or(span.open.end, |(offset, _)| offset);
            offsets.push(if span.removed_count > 0 {
                span.open.start - span.removed_count
            } else {
                first_open
            });
        }

        let passed = position(spans, offsets);
        let was_replaced = !from.topic_id.is_empty() && from.topic_id != passed.topic_id;

        let retention_ms = if count > 0 { self.retention_ms(topic).await? } else { None };
        let stored = wire::StoredLetters {
            count: if is_upper_bound { count } else { count.min(COUNT_MAX) },
            has_more: !is_upper_bound && count > COUNT_MAX,
            in_topic: true,
            is_upper_bound,
            expires_in_ms: retention_ms
                .map(|ms| oldest_ms.saturating_add(ms).saturating_sub(now_ms)),
            removed: spans.iter().map(|span| span.removed_count).sum(),
            was_replaced,
            ..Default::default()
        };
        Ok(wire::LetterResult {
            stored: Some(stored),
            passed: (!was_replaced && !spans.is_empty()).then_some(passed),
            ..Default::default()
        })
    }

    /// Returns the number of a partition's open letters, and the offset and the time of the first.
    async fn read(
        &mut self,
        log: &Log,
        span: &Span,
    ) -> Result<(u64, Option<(u64, u64)>), BoxError> {
        let seen = self.partitions.entry(span.partition).or_default();

        // The cluster was restored, or the log was truncated.
        if span.open.start < seen.start || span.open.end < seen.end {
            *seen = Seen::default();
        }
        seen.letters.retain(|(offset, _)| *offset >= span.open.start);
        seen.start = span.open.start;
        seen.end = seen.end.max(seen.start);

        let mut reader = log.read(span.partition, seen.end..span.open.end);
        while seen.letters.len() as u64 <= COUNT_MAX && seen.end < span.open.end {
            seen.letters.extend(reader.next().await?.map(|letter| (letter.offset, letter.time_ms)));
            seen.end = reader.unread.start;
        }
        reader.close().await;
        Ok((seen.letters.len() as u64, seen.letters.front().copied()))
    }

    /// Returns the offset and the time of a partition's first open record. A lookup by time needs no right to read.
    async fn first_record(
        &mut self,
        log: &Log,
        span: &Span,
        now_ms: u64,
    ) -> Result<Option<(u64, u64)>, BoxError> {
        let offset = span.open.start;
        let known = self.first_records.get(&span.partition).filter(|(known, _)| *known == offset);
        if span.open.is_empty() || known.is_some() {
            return Ok(known.copied());
        }

        let mut times = 0..now_ms;
        while times.end - times.start > TIME_STEP_MS {
            let middle = times.start.midpoint(times.end);
            let found =
                log.find(span.partition, ResetPolicy::Timestamp(middle.try_into()?)).await?;
            times = if found <= offset { middle..times.end } else { times.start..middle };
        }

        self.first_records.insert(span.partition, (offset, times.start));
        Ok(Some((offset, times.start)))
    }

    async fn retention_ms(&mut self, topic: &LetterTopic) -> Result<Option<u64>, BoxError> {
        if let Some((known, _)) =
            self.retention_ms.filter(|(_, at)| at.elapsed() < RETENTION_AGE_MAX)
        {
            return Ok(known);
        }

        let found = topic.retention_ms().await?;
        self.retention_ms = Some((found, Instant::now()));
        Ok(found)
    }
}
