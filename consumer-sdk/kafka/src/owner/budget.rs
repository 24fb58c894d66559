//! Limits the read-ahead of all partitions together.
//!
//! A fetch returns at least one batch of a producer, however large. So when the budget is spent, partitions with a
//! backlog are deferred: they take turns. The others stay assigned.
//!
//! Records that do not fit are dropped and downloaded again, and a compressed response can expand to more than the whole
//! budget. So while handlers are behind, a fetch asks only for what expands to as much as they take in 10 ms.
//!
//! A quarter of the budget is divided among the streams, which also keeps the handlers' batches small. Everything else
//! waits in the readers, which drop it if their stream is not read and another partition needs the memory.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::{Duration, Instant};

use tenure_model::Partition;

use super::Owner;
use crate::ffi::{Message, Messages};
use crate::load::Load;
use crate::reader::PartitionReader;
use crate::sender::ChunkLimit;

/// A chunk stops counting when it is read, although its handler may take only a part of it.
pub(super) const CHUNK_MAX: ChunkLimit = ChunkLimit { records: 64, bytes: 64 * 1024 };

/// What a partition may buffer although the budget is spent.
const ALLOWANCE_BYTES: usize = 16 * 1024;
/// A partition gives way to those that wait when it has buffered half of its share of the budget, and at least this much.
const TURN_BYTES_MIN: usize = 512 * 1024;
/// The size of a full fetch, and the memory that is reserved for a turn.
const FETCH_BYTES: usize = 2 * 1024 * 1024;
const FETCH_BYTES_MIN: usize = 16 * 1024;
/// How long fetches stay small. A turn that takes longer is limited by the network, not by its handler.
const SHRUNK_MAX: Duration = Duration::from_millis(500);

/// At most one budget is fetched between two recounts, so this also limits the rate.
const RECOUNT_INTERVAL: Duration = Duration::from_millis(10);
/// How long memory stays reserved for a fetch that returns nothing.
const RESERVED_MAX: Duration = Duration::from_secs(2);
/// The records that wait for a stream may be dropped if it is not read for this long.
const UNREAD_MAX: Duration = Duration::from_secs(1);

/// Longest time between two turns, however slowly the budget drains.
const TURN_INTERVAL_MAX: Duration = Duration::from_millis(250);
/// A partition that waits longer for its turn can be reported as stalled.
pub(super) const EXCUSED_MAX: Duration = Duration::from_secs(60);

pub(super) struct Budget {
    limit_bytes: usize,
    /// An upper bound: it falls only at a recount.
    used_bytes: usize,
    /// What the handlers take in a second, as a moving average.
    taken_bytes: usize,
    /// What has arrived since the client's queue was last empty.
    arrived_bytes: usize,
    /// How many times larger than its limit the last full response was in memory.
    expansion: usize,
    /// When a partition was last paused, deferred or admitted.
    pub(super) shrunk_at: Option<Instant>,
    counted_at: Instant,
    admitted_at: Instant,
    /// Deferred partitions in the order of their turns, with the expected memory of their next fetch.
    queue: VecDeque<(Partition, usize)>,
    reserved: BTreeMap<Partition, (Instant, usize)>,
    /// Partitions whose turn ends once the current response is dispatched.
    served: BTreeSet<Partition>,
}

impl Budget {
    pub(super) fn new(limit_bytes: usize) -> Self {
        Self {
            limit_bytes,
            used_bytes: 0,
            taken_bytes: 0,
            arrived_bytes: 0,
            expansion: 1,
            shrunk_at: None,
            counted_at: Instant::now(),
            admitted_at: Instant::now(),
            queue: VecDeque::new(),
            reserved: BTreeMap::new(),
            served: BTreeSet::new(),
        }
    }

    /// What one of `open_count` streams may contain. A single chunk may exceed it.
    pub(super) fn stream_bytes(&self, open_count: usize) -> usize {
        self.limit_bytes / 4 / open_count.max(1)
    }

    /// The limit of the next fetch response, before its decompression.
    pub(super) fn fetch_bytes(&self) -> usize {
        if self.shrunk_at.is_some_and(|at| at.elapsed() < SHRUNK_MAX) {
            (self.taken_bytes / 100 / self.expansion).clamp(FETCH_BYTES_MIN, FETCH_BYTES)
        } else {
            FETCH_BYTES
        }
    }

    /// librdkafka does not report the size of a response, so this assumes that a large one has reached its limit.
    fn end_response(&mut self) {
        let arrived_bytes = std::mem::take(&mut self.arrived_bytes);
        let fetch_bytes = self.fetch_bytes();
        if arrived_bytes >= fetch_bytes / 2 {
            self.expansion = (arrived_bytes / fetch_bytes).max(1);
        }
    }

    fn recount(&mut self, used_bytes: usize, now: Instant) {
        let elapsed_ms = usize::try_from((now - self.counted_at).as_millis()).unwrap_or(usize::MAX);
        let earlier_bytes = self.taken_bytes / 1000 * 1000_usize.saturating_sub(elapsed_ms);

        self.taken_bytes = earlier_bytes + self.used_bytes.saturating_sub(used_bytes);
        self.used_bytes = used_bytes;
        self.counted_at = now;
    }

    /// Counts the leading messages that fit and drops the rest. Returns whether any was dropped.
    pub(super) fn trim(
        &mut self,
        partition: Partition,
        mut buffered: Load,
        run: &mut Messages,
        open_count: usize,
    ) -> bool {
        self.arrived_bytes += run.iter().map(Message::size_bytes).sum::<usize>();

        // A turn without a reservation gets only the allowance.
        let is_overdrawn = self.reserved.remove(&partition).is_some_and(|(_, bytes)| bytes == 0);
        let limit_bytes = if is_overdrawn { 0 } else { self.limit_bytes };

        for (count, message) in run.iter().enumerate() {
            if self.used_bytes >= limit_bytes && buffered.bytes >= ALLOWANCE_BYTES {
                drop(run.split_off(count));
                return true;
            }
            let load = Load { records: 1, bytes: message.size_bytes() };
            buffered.add(load);
            self.used_bytes += load.bytes;
        }

        let turn_bytes = (self.limit_bytes / 2 / open_count).max(TURN_BYTES_MIN);
        if !self.queue.is_empty() && buffered.bytes >= turn_bytes {
            self.served.insert(partition);
        }
        false
    }

    pub(super) fn forget(&mut self, partition: Partition) {
        self.queue.retain(|(waiting, _)| *waiting != partition);
        self.served.remove(&partition);
    }
}

/// The window of a source with a budget. The records of handlers that keep up are read within it, and are not copied.
pub(super) const fn window_bytes(limit_bytes: usize) -> usize {
    limit_bytes / 4
}

/// Whether a deferred partition has used up enough of its last turn.
fn needs_turn(reader: &mut PartitionReader, stream_bytes: usize) -> bool {
    !reader.is_waiting() && reader.buffered().bytes <= stream_bytes / 2
}

impl Owner {
    pub(super) fn shrink_fetches(&mut self) {
        if let Some(budget) = &mut self.budget {
            budget.shrunk_at = Some(Instant::now());
            self.adapt_fetches();
        }
    }

    /// Defers a paused partition if much waits for it in the client, whose own limits do not count headers.
    pub(super) fn limit_paused(&mut self, partition: Partition) {
        let (Some(budget), Some(client)) = (&self.budget, &self.client) else { return };
        let Some(reader) = self.readers.get_mut(&partition).filter(|it| it.is_paused()) else {
            return;
        };

        let queued_bytes = client.queued_count(partition) * reader.buffered().record_bytes();
        if queued_bytes > budget.limit_bytes / 4 {
            self.defer(partition);
        }
    }

    /// Stops fetching a partition until its next turn.
    pub(super) fn defer(&mut self, partition: Partition) {
        let (Some(budget), Some(reader)) = (&mut self.budget, self.readers.get_mut(&partition))
        else {
            return;
        };

        let high = self.client.as_ref().and_then(|client| client.high(reader));
        let lag = high.and_then(|high| usize::try_from(high - reader.next.signed()).ok());
        let record_bytes = reader.buffered().record_bytes();
        let expected_bytes = lag.unwrap_or(usize::MAX).saturating_mul(record_bytes);

        budget.forget(partition);
        budget.queue.push_back((partition, expected_bytes.clamp(1, FETCH_BYTES)));
        reader.defer();
        self.shrink_fetches();
        self.unassign(partition);
    }

    pub(super) fn end_turns(&mut self) {
        let Some(budget) = &mut self.budget else { return };
        budget.end_response();

        for partition in std::mem::take(&mut budget.served) {
            self.defer(partition);
        }
    }

    /// Recounts what is buffered, and assigns the deferred partitions that fit.
    pub(super) fn start_turns(&mut self) {
        let (Some(budget), Some(_)) = (&mut self.budget, &self.client) else { return };
        // The rest is for the partitions that stay assigned.
        let target_bytes = budget.limit_bytes - budget.limit_bytes / 4;
        let is_needed = !budget.queue.is_empty() || budget.used_bytes >= target_bytes;
        if !is_needed || budget.counted_at.elapsed() < RECOUNT_INTERVAL {
            return;
        }

        let now = Instant::now();
        let stream_bytes = budget.stream_bytes(self.readers.len());
        budget.recount(self.readers.values_mut().map(|reader| reader.buffered().bytes).sum(), now);

        let is_wanted = budget.queue.iter().any(|(partition, _)| {
            self.readers.get_mut(partition).is_some_and(|reader| needs_turn(reader, stream_bytes))
        });
        if is_wanted {
            self.evict_down_to(target_bytes.saturating_sub(FETCH_BYTES), now);
        }
        self.admit(target_bytes, stream_bytes, now);
    }

    /// Drops the waiting records of streams that are not read, until at most `target_bytes` are used.
    fn evict_down_to(&mut self, target_bytes: usize, now: Instant) {
        let Some(budget) = &mut self.budget else { return };
        let mut to_defer = Vec::new();
        for (partition, reader) in &mut self.readers {
            if budget.used_bytes > target_bytes
                && reader.unread_for(now) >= UNREAD_MAX
                && let Some(dropped) = reader.evict()
            {
                budget.used_bytes -= dropped.bytes;
                to_defer.push(*partition);
            }
        }
        to_defer.into_iter().for_each(|partition| self.defer(partition));
    }

    fn admit(&mut self, target_bytes: usize, stream_bytes: usize, now: Instant) {
        let Some(budget) = &mut self.budget else { return };
        budget.reserved.retain(|_, (since, _)| now - *since < RESERVED_MAX);
        let reserved_bytes: usize = budget.reserved.values().map(|(_, bytes)| bytes).sum();
        let mut planned_bytes = budget.used_bytes + reserved_bytes;
        let mut admitted = Vec::new();

        budget.queue.retain(|&(partition, bytes)| {
            let fits = planned_bytes <= target_bytes;
            let is_ready = (fits || now - budget.admitted_at >= TURN_INTERVAL_MAX)
                && self.readers.get_mut(&partition).is_some_and(|reader| {
                    needs_turn(reader, stream_bytes) && (fits || reader.buffered().records == 0)
                });
            if is_ready {
                planned_bytes += bytes;
                budget.reserved.insert(partition, (now, if fits { bytes } else { 0 }));
                budget.admitted_at = now;
                budget.shrunk_at = Some(now);
                admitted.push(partition);
            }
            !is_ready
        });
        self.assign_open(&admitted);
    }
}
