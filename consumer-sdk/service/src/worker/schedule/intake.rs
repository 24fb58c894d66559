//! Refills a window with decoded records, from the topic and from the table of deferred ones.

use std::collections::HashSet;
use std::hash::{BuildHasher, BuildHasherDefault, DefaultHasher};
use std::sync::Arc;
use std::time::Duration;

use tenure_sdk::Limits;
use tenure_sdk::model::NextOffset;
use tenure_sdk::sink::BoxError;
use tenure_sdk::source::Record;

use super::window::{Arrival, Stage};
use super::{Event, Intake, Scheduler};
use crate::home::Transaction;
use crate::route::Item;
use crate::route::delivery::Delivery;
use crate::worker::batch::{Need, divided_limits};
use crate::worker::{Context, Ending};

/// How many records may wait in a window, and their size. A larger batch raises these.
const WAITING_RECORDS: usize = 1000;
const WAITING_BYTES: usize = 8 * 1024 * 1024;

/// While records are ready to start, a window is refilled only when this part of it is free, which keeps batches large.
const REFILL_DIVISOR: usize = 8;

/// Records that wait only for a slot may take this part of a window's bytes. The rest is for those that others hold up.
const READY_DIVISOR: usize = 64;

/// How many due records a window takes at once.
const DUE_RECORDS: usize = 100;

/// The result of a decoder.
pub(super) struct Decoded {
    items: Vec<Item>,
    /// The offset after these records, if they come from the topic.
    position: Option<NextOffset>,
    /// The result of the run, if the records after them cannot enter the window.
    stop: Option<Result<(), BoxError>>,
}

impl<'a, X: Transaction> Scheduler<'a, '_, X> {
    /// The records and bytes that the window may hold.
    fn capacity(&self) -> Limits {
        let Context { worker, topic, .. } = self.context;
        let full = Limits {
            records: WAITING_RECORDS.max(worker.limits.records),
            bytes: WAITING_BYTES.max(worker.limits.bytes),
            wait: Duration::ZERO,
        };

        let waiting = divided_limits(full, worker.busy.current());
        let slot_count: usize =
            topic.steps.iter().chain(&topic.calls).map(|slots| slots.count).sum();
        Limits { records: waiting.records.saturating_add(slot_count), ..waiting }
    }

    /// Whether no record arrives until another finishes.
    pub(super) fn is_full(&self) -> bool {
        let capacity = self.capacity();
        let (record_count, size_bytes) = self.window.size();

        // An earlier owner's ranges fill the metadata, and only further records can merge them.
        let is_metadata_full = self.is_metadata_full && self.window.unfinished_count() > 0;
        record_count >= capacity.records || size_bytes >= capacity.bytes || is_metadata_full
    }

    fn may_read(&self) -> bool {
        matches!(self.intake, Intake::Open) && !self.is_decoding && self.ending_since.is_none()
    }

    /// The limits of the next batch from the topic; `None` if none is wanted now.
    pub(super) fn room(&self) -> Option<Limits> {
        let offset = self.window.offset();
        let has_passed_markers = self.window.finished().end() <= Some(self.window.position().get());
        if !self.may_read()
            || self.is_full()
            || (has_passed_markers && !self.context.topic.is_scheduled())
        {
            return None;
        }

        // Slow calls occupy all slots. Further records would start no sooner, and would leave the budget of the source.
        let capacity = self.capacity();
        let ready_bytes = self.window.ready_bytes();
        let ready_bytes_max = capacity.bytes / READY_DIVISOR;
        if ready_bytes > ready_bytes_max / 2 {
            return None;
        }

        let (record_count, size_bytes) = self.window.size();
        let room = Limits {
            records: capacity.records - record_count,
            bytes: (capacity.bytes - size_bytes).min(ready_bytes_max - ready_bytes),
            ..capacity
        };

        // A commit that fails again discards the steps behind it, and a witness must not get beyond its record.
        let count_max = match self.context.loans.terms.awaits_trial(offset) {
            true => Some(1),
            false => self.feed.suspects_max(offset).filter(|_| !self.is_parallel()),
        };
        match count_max {
            Some(count) => (self.window.unfinished_count() == 0)
                .then(|| Limits { records: count.min(room.records), ..room }),
            None => (room.records >= capacity.records / REFILL_DIVISOR || !self.window.has_ready())
                .then_some(room),
        }
    }

    /// Decodes the records from the topic that no earlier owner has finished.
    pub(super) fn receive(&mut self, records: Option<Vec<Record>>) {
        let Some(mut records) = records else {
            self.intake = Intake::Closed(Ok(()));
            return;
        };
        let grant = self.context.grant;
        let mut position = self.feed.position();

        let is_replaced = |record: &Record| {
            self.markers.is_replaced(record.offset, || grant.leader_epoch(record.next()))
        };
        if let Some(at) = records.iter().position(is_replaced) {
            position = records[at].offset;
            records.truncate(at);
            self.intake = Intake::Truncated(position);
            tracing::warn!(
                topic = %grant.topic, partition = %grant.partition.index, offset = %position,
                "the log was truncated below finished records; no later one is read until the earlier ones are finished"
            );
        }

        // A record that waits for long must not keep a buffer of the Kafka client, so it is copied.
        let unfinished =
            records.iter().filter(|record| !self.window.finished().contains(record.offset.get()));
        let deliveries = self.context.deliveries(unfinished.cloned());
        self.decode(deliveries, Some(position));
    }

    pub(super) fn decode(&mut self, records: Vec<Arc<Delivery>>, position: Option<NextOffset>) {
        let decoded = decode(self.context, self.ending.clone(), records, position);
        self.is_decoding = true;
        self.running.push(Box::pin(async { Event::Decoded(decoded.await) }));
    }

    /// Reads the due records that are not in the window yet.
    pub(super) fn start_due(&mut self) {
        let is_on_trial = self.context.loans.terms.awaits_trial(self.window.offset());
        // Records that the window holds back keep those of their keys waiting, but cannot fill it.
        let has_room =
            self.window.stored().len() < self.capacity().records && !self.has_ready_stored();
        if !self.has_due || !self.may_read() || is_on_trial || !has_room {
            return;
        }

        let known = HashSet::<_>::from_iter(
            self.window.stored().map(|item| item.record().idempotency_key()),
        );
        let limits = Limits { records: known.len() + DUE_RECORDS, ..self.capacity() };
        let position = self.window.position();
        let context = self.context;
        let ending = self.ending.clone();

        self.has_due = false;
        self.is_decoding = true;
        self.running.push(Box::pin(async move {
            Event::Decoded(match context.read_due(position, &limits).await {
                Ok(mut records) => {
                    records.retain(|record| !known.contains(&record.idempotency_key()));
                    decode(context, ending, records, None).await
                }
                Err(error) => Decoded { items: Vec::new(), position: None, stop: Some(Err(error)) },
            })
        }));
    }

    /// Whether enough due records are in the window to keep its slots busy, so that the topic gets its turn.
    fn has_ready_stored(&self) -> bool {
        self.window.stored().len() >= DUE_RECORDS
            && (self.window.has_ready() || !self.is_parallel())
    }

    pub(super) fn admit(&mut self, Decoded { items, position, stop }: Decoded) {
        let partition = self.context.grant.partition;
        let mut passed = Vec::new();
        self.is_decoding = false;

        for item in items {
            let record = item.record();
            let is_stored = item.is_stored();

            // After a reset, the row of an earlier pass is deleted when its record comes again from the topic.
            if is_stored && record.partition == partition && !self.window.is_finished(record.offset)
            {
                continue;
            }
            self.has_due |=
                is_stored && self.context.worker.deferred.is_some() && self.feed.retries();

            let needs_nothing = self.is_parallel()
                && self.context.need(&item) == Need::Offset
                && Some(record.offset) > self.context.last_letter;
            let stage = match &item {
                Item::Accepted(_) if self.context.topic.steps.is_some() => Stage::Step,
                _ if self.is_parallel() && !needs_nothing => Stage::Call,
                Item::Accepted(_) | Item::Settled { .. } => Stage::Commit,
            };

            let key = record
                .key
                .as_deref()
                .map(|key| BuildHasherDefault::<DefaultHasher>::default().hash_one(key));
            let offset = record.offset;
            let size_bytes = record.size_bytes();
            let id = self.window.push(Arrival { item, key, offset, is_stored, size_bytes, stage });
            passed.extend(needs_nothing.then_some(id));
        }

        position.into_iter().for_each(|position| self.window.pass(position));
        let passed = Vec::from_iter(passed.into_iter().map(|id| self.window.finish(id).item));
        self.context.note_passed(&passed);

        // The feed is now beyond records that have not entered the window. An open intake would pass them as a gap.
        if let Some(result) = stop {
            self.intake = Intake::Closed(result);
        }
    }
}

/// Decodes up to the first record that cannot enter a window. `position` is the offset after records from the topic.
async fn decode<X: Transaction>(
    context: &Context<'_, X>,
    ending: Ending<'_>,
    records: Vec<Arc<Delivery>>,
    position: Option<NextOffset>,
) -> Decoded {
    let offsets = Vec::from_iter(records.iter().map(|record| record.offset));
    let decoded = async {
        // The decoder of parallel keys needs no turn, and so no connection.
        match context.topic.calls.is_some() || records.is_empty() {
            true => context.decode(records).await,
            false => context.decode_in_turn(records, None).await.1,
        }
    };
    let (mut items, mut stop) = tokio::select! {
        biased;
        (items, error) = decoded => (items, error.map(Err)),
        () = ending => (Vec::new(), Some(Ok(()))),
    };

    // Without a database, the decoder must run again after the pause.
    let pause_at = |(at, item): (usize, &Item)| {
        Some((at, context.pause_instead(item.record(), item.fate()?)?))
    };
    if let Some((at, pause)) = items.iter().enumerate().find_map(pause_at) {
        items.truncate(at);
        stop = Some(Err(pause));
    }

    let position = position.map(|position| offsets.get(items.len()).copied().unwrap_or(position));
    Decoded { items, position, stop }
}
