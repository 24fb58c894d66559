//! One open partition.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use tenure_model::{NextOffset, Partition, TopicName};
use tenure_sdk::Backoff;
use tenure_sdk::source::{ReadAhead, RecordStream, SourceError};

use crate::ends::Reading;
use crate::epochs::History;
use crate::ffi::{HEADERS_MAX, Message, Messages};
use crate::load::Load;
use crate::sender::{BoundedSender, Chunk, ChunkLimit, Gone};
use crate::shared_buffer::{Origin, Unread};

/// How long a partition with records to read may bring none before it is assigned anew. That time grows with each new
/// assignment that brought nothing, because control records and open transactions also keep the watermark above the
/// position.
pub(crate) const STALLS: Backoff =
    Backoff { first: Duration::from_secs(10), max: Duration::from_secs(300) };

/// How long a partition whose reader is behind may leave its records in the client; then they are dropped and fetched
/// again once the reader has caught up. Fetching again costs up to `fetch.wait.max.ms` (the broker may hold a request of
/// the other partitions) and reads twice, so it must not happen for each short delay of a reader.
const PAUSED_MAX: Duration = Duration::from_secs(1);

/// Records kept back before no more are taken from the client, as a multiple of the stream's limit.
const HELD_RECORDS_FACTOR: usize = 4;
/// The same as a count, two batches, for streams with a small limit.
const HELD_RECORDS_MIN: usize = 1024;

/// What is to be done with the partition's assignment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Step {
    /// Nothing.
    None,
    /// Take no more from the client: the reader is behind.
    Pause,
    /// Take again.
    Resume,
    /// Stop fetching: the reader is behind for long.
    Unassign,
    /// Fetch again from the position.
    Assign,
    /// Forget the partition: the reader is gone, or has been told the last item.
    Remove,
}

/// What is done with the records that the client fetches.
///
/// | from       | because                     | to         |
/// |------------|-----------------------------|------------|
/// | Fetching   | the reader is behind        | Paused     |
/// | Paused     | the reader has caught up    | Fetching   |
/// | Paused     | [`PAUSED_MAX`] has passed   | Unassigned |
/// | Unassigned | the reader has caught up    | Fetching   |
/// | any        | the budget is spent         | Deferred   |
/// | Deferred   | its turn has come           | Fetching   |
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Flow {
    /// They are taken as they come.
    Fetching,
    /// They wait in the client.
    Paused { since: Instant },
    /// Nothing is fetched.
    Unassigned,
    /// Nothing is fetched until its turn.
    Deferred,
}

/// One open partition. It lives from open to close, so a record that finds none, or another one, goes nowhere.
pub(crate) struct PartitionReader {
    pub(crate) topic: TopicName,
    pub(crate) partition: Partition,
    pub(crate) history: History,
    /// The record to fetch next; all before it were put into the stream or are held.
    pub(crate) next: NextOffset,
    pub(crate) chunk_limit: ChunkLimit,
    /// The last temporary error, and the offset that was being fetched.
    pub(crate) last_error: Option<(NextOffset, String)>,
    flow: Flow,
    sender: Option<BoundedSender>,
    held: VecDeque<Chunk>,
    held_load: Load,
    failure: Option<SourceError>,
    progress_at: Instant,
    /// New assignments since a record came.
    stalls: u32,
    /// The client has found nothing more to read at `next`.
    is_at_end: bool,
    /// `next` lies past the last record that was fetched, and the reader has not been told.
    passed: Option<NextOffset>,
}

impl PartitionReader {
    pub(crate) fn new(
        topic: TopicName,
        partition: Partition,
        from: NextOffset,
        read_ahead: ReadAhead,
        now: Instant,
    ) -> (Self, RecordStream) {
        let (sender, stream) = BoundedSender::new(read_ahead);
        let reader = Self {
            topic,
            partition,
            history: History::default(),
            next: from,
            chunk_limit: sender.chunk_limit(),
            last_error: None,
            flow: Flow::Fetching,
            sender: Some(sender),
            held: VecDeque::new(),
            held_load: Load::default(),
            failure: None,
            progress_at: now,
            stalls: 0,
            is_at_end: false,
            passed: None,
        };
        (reader, stream)
    }

    /// Index in its topic, as librdkafka counts.
    pub(crate) fn index(&self) -> i32 {
        // Indexes are far below 2^31 (limits of the model).
        i32::try_from(self.partition.index.get()).unwrap_or(i32::MAX)
    }

    /// Whether records are fetched for it.
    pub(crate) fn is_assigned(&self) -> bool {
        !matches!(self.flow, Flow::Unassigned | Flow::Deferred) && self.failure.is_none()
    }

    /// Whether its reader is told, or about to be told, that it cannot go on.
    pub(crate) fn has_failed(&self) -> bool {
        self.failure.is_some()
    }

    /// Whether what is fetched for it is taken at once.
    pub(crate) fn is_fetching(&self) -> bool {
        self.flow == Flow::Fetching && self.failure.is_none()
    }

    /// Whether it needs a visit although nothing was fetched for it.
    pub(crate) fn is_waiting(&self) -> bool {
        !matches!(self.flow, Flow::Fetching | Flow::Deferred)
            || !self.held.is_empty()
            || self.passed.is_some()
            || self.failure.is_some()
    }

    pub(crate) fn is_caught_up(&self) -> bool {
        self.is_at_end && self.is_fetching()
    }

    pub(crate) fn is_paused(&self) -> bool {
        matches!(self.flow, Flow::Paused { .. })
    }

    pub(crate) fn is_deferred(&self) -> bool {
        self.flow == Flow::Deferred
    }

    pub(crate) fn defer(&mut self) {
        (self.flow, self.is_at_end) = (Flow::Deferred, false);
    }

    pub(crate) fn limit_stream(&mut self, share_bytes: usize) {
        if let Some(sender) = &mut self.sender {
            sender.share_bytes = share_bytes;
        }
    }

    /// Drops the records that are not in the stream yet, and moves the position back to them. The caller must defer
    /// the partition if anything was dropped.
    pub(crate) fn evict(&mut self) -> Option<Load> {
        let sent_to = self.sender.as_ref()?.sent_to?;
        if self.held.is_empty() || self.has_failed() {
            return None;
        }

        self.held.clear();
        (self.next, self.passed, self.is_at_end) = (sent_to, None, false);
        Some(std::mem::take(&mut self.held_load))
    }

    /// What is in the stream or held for it.
    pub(crate) fn buffered(&mut self) -> Load {
        let mut load = self.sender.as_mut().map(BoundedSender::load).unwrap_or_default();
        load.add(self.held_load);
        load
    }

    /// How long the stream has not been read, as of the last call of [`PartitionReader::buffered`].
    pub(crate) fn unread_for(&self, now: Instant) -> Duration {
        self.sender.as_ref().map_or(Duration::MAX, |sender| now.duration_since(sender.read_at))
    }

    /// Takes records, those that are still to come. Offsets may jump: compaction and transactions leave gaps.
    ///
    /// Fails after it has taken those before a record that would lose its headers.
    pub(crate) fn accept(
        &mut self,
        mut messages: Messages,
        with_headers: bool,
        unread: &mut Unread,
        now: Instant,
    ) -> Result<(), SourceError> {
        let mut next = self.next.signed();
        messages.retain(|message| {
            let is_wanted = message.offset() >= next;
            if is_wanted {
                next = message.offset().saturating_add(1);
            }
            is_wanted
        });
        let unreadable = messages.cut_at_unreadable_headers();

        self.record_epochs(&messages);
        while let Some((load, last)) = measure(&messages, self.chunk_limit) {
            let Ok(next) = NextOffset::from_signed(last.saturating_add(1)) else { break };
            let rest = messages.split_off(load.records);
            let origin =
                Origin { topic: self.topic.clone(), partition: self.partition, with_headers };
            let buffer = unread.buffer(origin, load, messages);
            messages = rest;
            self.hold(Chunk { buffer, load, next }, now);
        }

        let Some(offset) = unreadable else { return Ok(()) };
        let text = format!(
            "cannot read {}/{}: the record at offset {offset} has more than {HEADERS_MAX} headers, which \
             librdkafka cannot parse; copy it with Kafka's Java client, then run `tenure offsets skip`",
            self.topic, self.partition.index
        );
        Err(SourceError::Fatal(text.into()))
    }

    fn record_epochs(&self, messages: &[Message]) {
        let (Some(first), Some(last)) = (messages.first(), messages.last()) else { return };
        let record = |message: &Message| {
            self.history.record(message.offset().saturating_add(1), message.leader_epoch())
        };

        if first.leader_epoch() == last.leader_epoch() {
            record(first);
            record(last);
        } else {
            messages.iter().for_each(record);
        }
    }

    fn hold(&mut self, chunk: Chunk, now: Instant) {
        self.next = chunk.next;
        self.is_at_end = false;
        // A record says as much.
        self.passed = None;
        self.progress_at = now;
        self.stalls = 0;
        self.held_load.add(chunk.load);
        self.held.push_back(chunk);
    }

    /// The client has read all that can be read before `offset`, which is the end for now. What lies between the last
    /// record and it are markers of transactions, aborted records, or what compaction has left empty.
    pub(crate) fn read_to(&mut self, offset: i64) {
        let Ok(offset) = NextOffset::from_signed(offset) else { return };
        if self.has_failed() || offset < self.next {
            return;
        }
        self.is_at_end = true;
        if offset > self.next {
            self.next = offset;
            self.passed = Some(offset);
        }
    }

    /// One past the last record that can be read, with `high` as the last known watermark. Records of a transaction that
    /// is still open cannot be read yet.
    pub(crate) fn end(&self, high: Option<i64>) -> Option<NextOffset> {
        let high = NextOffset::from_signed(high?).ok()?;
        Some(if self.is_at_end { self.next } else { high.max(self.next) })
    }

    pub(crate) fn reading(&self, high: Option<i64>) -> Reading {
        let error = self.last_error.as_ref().filter(|(at, _)| *at == self.next);
        Reading {
            topic: self.topic.clone(),
            next: self.next,
            end: self.end(high),
            high: high.and_then(|high| NextOffset::from_signed(high).ok()),
            is_fetching: self.is_fetching(),
            error: error.map(|(_, error)| error.clone()),
        }
    }

    /// Ends the partition with `error`, once the reader has room for what was fetched before. The first error counts.
    pub(crate) fn fail(&mut self, error: SourceError) {
        self.failure.get_or_insert(error);
    }

    /// Gives the reader what it has room for.
    pub(crate) fn flush(&mut self, now: Instant) -> Step {
        let Some(sender) = self.sender.as_mut() else { return Step::Remove };
        match sender.push(&mut self.held) {
            Ok(moved) => self.held_load.subtract(moved),
            Err(Gone) => return Step::Remove,
        }
        if self.held.is_empty()
            && let Some(next) = self.passed
            && sender.pass(next)
        {
            self.passed = None;
        }
        if self.failure.is_some() {
            return self.tell_failure();
        }
        let limit = sender.limit();
        let records_max = limit.records.saturating_mul(HELD_RECORDS_FACTOR).max(HELD_RECORDS_MIN);
        let held = self.held_load;
        let is_behind = held.records >= records_max || held.bytes >= limit.bytes;
        let has_caught_up = held.records <= records_max / 2 && held.bytes <= limit.bytes / 2;
        let (flow, step) = match self.flow {
            Flow::Fetching if is_behind => (Flow::Paused { since: now }, Step::Pause),
            Flow::Paused { .. } if has_caught_up => (Flow::Fetching, Step::Resume),
            Flow::Paused { since } if now.duration_since(since) >= PAUSED_MAX => {
                (Flow::Unassigned, Step::Unassign)
            }
            Flow::Unassigned if has_caught_up => (Flow::Fetching, Step::Assign),
            same @ (Flow::Fetching | Flow::Paused { .. } | Flow::Unassigned | Flow::Deferred) => {
                (same, Step::None)
            }
        };
        self.flow = flow;
        step
    }

    fn tell_failure(&mut self) -> Step {
        if !self.held.is_empty() || self.passed.is_some() {
            return Step::None;
        }
        if let (Some(error), Some(sender)) = (self.failure.take(), self.sender.take())
            && sender.fail(error).is_err()
        {
            tracing::debug!(topic = %self.topic, partition = %self.partition.index, "reader left before the failure");
        }
        Step::Remove
    }

    /// Whether the reader has dropped its stream.
    pub(crate) fn is_gone(&self) -> bool {
        self.sender.as_ref().is_none_or(BoundedSender::is_gone)
    }

    /// Whether there are records to read (`high` is the last known watermark) and none has come for too long.
    pub(crate) fn is_stalled(&mut self, high: Option<i64>, now: Instant) -> bool {
        if !self.is_fetching() || high.is_some_and(|high| high <= self.next.signed()) {
            self.progress_at = now;
            return false;
        }
        if now.duration_since(self.progress_at) < STALLS.length(self.stalls) {
            return false;
        }
        self.progress_at = now;
        self.stalls += 1;
        true
    }

    /// It is assigned now, led into the fan-in; the time of a stall counts from here.
    pub(crate) fn assigned_now(&mut self, now: Instant) {
        self.progress_at = now;
        self.flow = Flow::Fetching;
    }
}

/// What the first of `messages` that fit one chunk amount to, and the offset of their last; nothing without messages.
fn measure(messages: &[Message], limit: ChunkLimit) -> Option<(Load, i64)> {
    let (mut load, mut last) = (Load::default(), None);
    for message in messages {
        let size = Load { records: 1, bytes: message.size_bytes() };
        let is_full = load.records == limit.records || load.bytes + size.bytes > limit.bytes;
        if is_full && load.records > 0 {
            break;
        }
        load.add(size);
        last = Some(message.offset());
    }
    last.map(|last| (load, last))
}

#[cfg(test)]
mod tests {
    use tenure_model::{PartitionIndex, TopicId};

    use tenure_sdk::source::Fetched;

    use super::*;
    use crate::sender::tests::chunks;

    fn reader(limit: ReadAhead, now: Instant) -> (PartitionReader, RecordStream) {
        let topic = TopicName::new("t").unwrap();
        let index = PartitionIndex::new(0).unwrap();
        let partition = Partition { topic_id: TopicId::of_name(&topic), index };
        PartitionReader::new(topic, partition, NextOffset::ZERO, limit, now)
    }

    #[test]
    fn end_is_the_watermark_unless_the_client_has_found_nothing_more() {
        let start = Instant::now();
        let (mut reader, _stream) = reader(ReadAhead::default(), start);
        let end = |reader: &PartitionReader, high| reader.end(high).map(NextOffset::get);
        assert_eq!(end(&reader, None), None, "no fetch was ever answered");
        assert_eq!(end(&reader, Some(4)), Some(4));
        hold(&mut reader, 0, 3, 1, start);
        assert_eq!(end(&reader, Some(2)), Some(3), "the watermark is of an earlier fetch");
        reader.read_to(4);
        assert_eq!(end(&reader, Some(9)), Some(4), "a transaction is open");
        hold(&mut reader, 5, 1, 1, start);
        assert_eq!(end(&reader, Some(9)), Some(9), "it is not known whether there is more");
    }

    #[test]
    fn reader_is_told_of_a_tail_without_records_after_the_records_before_it() {
        let start = Instant::now();
        let (mut reader, mut stream) = reader(ReadAhead { records: 2, bytes: 100 }, start);
        let mut check = |reader: &mut PartitionReader, want: &[&str]| {
            for want in want {
                reader.flush(start);
                let got = match stream.try_recv() {
                    Ok(Fetched::Passed(next)) => format!("passed {next}"),
                    Ok(fetched) => fetched.into_records().unwrap()[0].offset.to_string(),
                    Err(_) => "nothing".to_owned(),
                };
                assert_eq!(got, *want);
            }
        };
        hold(&mut reader, 0, 3, 1, start);
        reader.read_to(5);
        assert_eq!(reader.next.get(), 5, "what is assigned anew starts there");
        check(&mut reader, &["0", "1", "2", "passed 5", "nothing"]);
        reader.read_to(5);
        reader.read_to(4);
        assert!(!reader.is_waiting());
        check(&mut reader, &["nothing"]);
        reader.read_to(7);
        hold(&mut reader, 8, 1, 1, start);
        check(&mut reader, &["8", "nothing"]);
        for next in [10, 12, 14, 16] {
            reader.read_to(next);
            reader.flush(start);
        }
        assert!(reader.is_waiting(), "the stream is full");
        check(&mut reader, &["passed 10", "passed 12", "passed 16", "nothing"]);
    }

    /// Takes records one by one.
    fn hold(reader: &mut PartitionReader, first: u64, count: u64, size_bytes: usize, now: Instant) {
        for chunk in chunks(first, count, 1, size_bytes) {
            reader.hold(chunk, now);
        }
    }

    #[test]
    fn stall_is_seen_only_with_records_to_read_and_ever_more_rarely_until_one_comes() {
        let start = Instant::now();
        let (mut reader, _stream) = reader(ReadAhead::default(), start);
        let at = |seconds| start + Duration::from_secs(seconds);
        assert!(!reader.is_stalled(Some(0), at(100)), "nothing to read");
        assert!(!reader.is_stalled(Some(5), at(109)), "not yet");
        assert!(reader.is_stalled(Some(5), at(110)));
        assert!(!reader.is_stalled(Some(5), at(129)), "twice as long the second time");
        assert!(reader.is_stalled(Some(5), at(130)));
        hold(&mut reader, 3, 1, 1, at(131));
        assert!(!reader.is_stalled(Some(5), at(140)), "a record came");
        assert!(reader.is_stalled(None, at(141)), "no fetch was ever answered");
        reader.flow = Flow::Unassigned;
        assert!(!reader.is_stalled(Some(5), at(1000)), "parked on purpose");
    }

    #[test]
    fn reader_that_is_behind_keeps_its_records_in_the_client_and_is_parked_only_when_that_lasts() {
        let start = Instant::now();
        let (mut reader, mut stream) = reader(ReadAhead { records: 1000, bytes: 100 }, start);
        hold(&mut reader, 0, 20, 10, start);
        assert_eq!(reader.flush(start), Step::Pause);
        assert!(reader.is_assigned() && !reader.is_fetching());
        assert_eq!(reader.flush(start), Step::None, "the reader has taken nothing");
        let mut read = || while stream.try_recv().is_ok() {};
        read();
        assert_eq!(reader.flush(start), Step::Resume);
        hold(&mut reader, 20, 10, 10, start);
        assert_eq!(reader.flush(start), Step::Pause);
        let later = start + PAUSED_MAX;
        assert_eq!(reader.flush(later), Step::Unassign);
        assert!(!reader.is_assigned());
        assert_eq!(reader.flush(later), Step::None);
        read();
        assert_eq!(reader.flush(later), Step::Assign);
    }

    #[test]
    fn failure_comes_after_all_records_that_were_fetched_before() {
        let now = Instant::now();
        let (mut reader, mut stream) = reader(ReadAhead { records: 2, bytes: 100 }, now);
        hold(&mut reader, 0, 3, 10, now);
        reader.fail(SourceError::Transient("x".into()));
        assert!(reader.has_failed());
        assert_eq!(reader.flush(now), Step::None);
        let mut offsets = Vec::new();
        let mut last = Step::None;
        while let Ok(item) = stream.try_recv() {
            match item.into_records() {
                Ok(records) => offsets.extend(records.iter().map(|r| r.offset.get())),
                Err(_) => offsets.push(u64::MAX),
            }
            if last == Step::None {
                last = reader.flush(now);
            }
        }
        assert_eq!(offsets, [0, 1, 2, u64::MAX]);
        assert_eq!(last, Step::Remove);
    }
}
