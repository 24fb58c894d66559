//! Turns items into the changes and handler calls of one transaction, and reports them after the commit.

use std::time::Duration;

use futures::future::OptionFuture;
use tenure_sdk::HandlerError;
use tenure_sdk::grant::Grant;
use tenure_sdk::sink::BoxError;
use tenure_sdk::source::Record;
use tenure_stored::Change;

use super::batch::Need;
use super::{Context, Paused};
use crate::home::Transaction;
use crate::home::Work;
use crate::route::Item;
use crate::route::delivery::{Delivery, Origin};
use crate::route::rejection::{Fate, PAUSE_MAX};
use crate::stored::deferred_table::Retry;
use crate::turns::Turn;

/// Pause before a stored record that met an error is retried.
const FAILURE_DELAY: Duration = Duration::from_secs(10);

impl<X: Transaction> Context<'_, X> {
    pub(super) fn need(&self, item: &Item) -> Need {
        match item {
            Item::Accepted(entry) => self.worker.need(&*self.topic.route, entry),
            Item::Settled { fate: Fate::Skipped | Fate::Unselected(_), .. }
                if !item.is_stored() =>
            {
                Need::Offset
            }
            Item::Settled { .. } => Need::Shared,
        }
    }

    /// Makes sure that the deferred ones of `items` can be stored. Returns how many of the items can be written.
    pub(super) async fn prepare_deferrals(&self, items: &[Item]) -> Result<usize, BoxError> {
        let is_deferred = |item: &Item| matches!(item.fate(), Some(Fate::Deferred(..)));
        let Some(first) = items.iter().position(is_deferred) else { return Ok(items.len()) };

        if let Some(deferred) = &self.worker.deferred {
            deferred.require(&self.worker.home).await?;
            return Ok(items.len());
        }
        items[0]
            .fate()
            .and_then(|fate| self.pause_instead(items[0].record(), fate))
            .map_or(Ok(first), Err)
    }

    /// Without a database, a deferral is a pause that counts as an attempt. Returns the error that requests it.
    pub(super) fn pause_instead(&self, record: &Delivery, fate: &Fate) -> Option<BoxError> {
        let (Fate::Deferred(delay, reason), None) = (fate, &self.worker.deferred) else {
            return None;
        };

        record.note_pause();
        let paused =
            Paused { epoch: self.grant.epoch, offset: record.offset, count: record.attempt() - 1 };
        self.worker.paused.lock().insert(self.grant.partition, paused);

        self.worker.monitor.timing.note_postponed(record);
        Some(HandlerError::pause_for((*delay).min(PAUSE_MAX), reason.clone()).into())
    }

    pub(super) fn work(&self, items: &[Item], turn: &mut Turn) -> Work<X> {
        let mut entries = Vec::with_capacity(items.len());
        let mut changes = self.removals(items);
        for item in items {
            match item {
                Item::Accepted(entry) => entries.push(entry.clone()),
                Item::Settled { record, fate } => changes.extend(self.store(record, fate)),
            }
        }

        changes.extend(self.note_retried(items));
        self.worker.work(self.grant, &self.topic.route, entries, changes, turn)
    }

    /// Notes the stored records that the user's code ends, unless they are of a previous topic ID, which no replay reads.
    fn note_retried(&self, items: &[Item]) -> Option<Change> {
        self.worker.deferred.as_ref().filter(|deferred| deferred.can_note_retried())?;

        let Grant { partition, epoch, .. } = *self.grant;
        let ended = items
            .iter()
            .filter(|item| item.is_stored() && matches!(item.fate(), None | Some(Fate::Skipped)))
            .map(Item::record)
            .filter(|record| record.partition == partition);
        let offsets = Vec::from_iter(ended.map(|record| record.offset));
        (!offsets.is_empty()).then_some(Change::NoteRetried { partition, epoch, offsets })
    }

    /// Removes the rows that the records come from, or that an earlier pass over them has left.
    fn removals(&self, items: &[Item]) -> Vec<Change> {
        let Some(deferred) = &self.worker.deferred else { return Vec::new() };
        let decided = items.iter().filter(|item| !matches!(item.fate(), Some(Fate::Unselected(_))));
        let records = decided.map(Item::record);

        if items.first().is_some_and(Item::is_stored) {
            let ids = records.map(|record| record.idempotency_key());
            return vec![Change::TakeDeferred(ids.collect())];
        }

        let replayed = records.take_while(|record| Some(record.offset) <= self.last_letter);
        let replayed = Vec::from_iter(replayed.map(|record| Record::clone(record)));
        if replayed.is_empty() {
            return Vec::new();
        }

        // In this order, a letter that an operator is moving is found in one of the tables.
        let has_letters = self.worker.keeps_letters();
        let letters = has_letters.then(|| Change::ForgetLetters(replayed.clone()));
        let deferred = deferred.is_usable().then_some(Change::ForgetDeferred(replayed));
        letters.into_iter().chain(deferred).collect()
    }

    fn store(&self, delivery: &Delivery, fate: &Fate) -> Option<Change> {
        let record = || Record::clone(delivery);
        let (delay, reason, attempts, has_failed) = match fate {
            Fate::Skipped | Fate::Unselected(_) => return None,
            Fate::Letter(reason) | Fate::NearMiss(reason) if self.worker.keeps_letters() => {
                return Some(Change::Letter { record: record(), reason: reason.clone() });
            }
            Fate::Deferred(delay, reason) => (*delay, reason, delivery.attempt(), false),
            // Without dead letters, a record from the topic has stopped its partition instead.
            Fate::Letter(reason) | Fate::NearMiss(reason) | Fate::Failed(reason) => {
                (FAILURE_DELAY, reason, delivery.origin.earlier_attempts(), true)
            }
        };

        let retry = Retry { delay, reason: reason.clone(), attempts, has_failed };
        Some(Change::Deferral { record: record(), retry })
    }

    /// Reports what a transaction has committed, and runs its callbacks.
    pub(super) async fn after_commit(&self, items: &[Item], turn: &Turn) {
        self.worker.outbox.wake();
        self.note_passed(items);

        let has_callbacks = items.iter().any(|item| item.record().has_callbacks());
        let _alone = OptionFuture::from(has_callbacks.then(|| turn.lock_user_code())).await;
        for item in items.iter().filter(|item| item.fate().is_none()) {
            self.worker.run_callbacks(item.record()).await;
        }
    }

    /// Reports records that need nothing more.
    pub(super) fn note_passed(&self, items: &[Item]) {
        self.worker.monitor.note_absorbed(items, true);
        self.worker.monitor.skips.note(&self.grant.topic, items);
        self.worker.monitor.timing.note_committed(self.grant.partition, items);
        let handled = items.iter().filter(|item| matches!(item, Item::Accepted(_))).count();
        self.worker.monitor.reporter.handled(handled as u64);

        let mut counts = [
            ("tenure_consumer_dead_letters_total", 0),
            ("tenure_consumer_deferrals_total", 0),
            ("tenure_consumer_filtered_records_total", 0),
        ];
        for item in items {
            let (record, fate) = match item {
                Item::Accepted(entry) => {
                    self.worker.unfenced.forget(&entry.record);
                    continue;
                }
                Item::Settled { record, fate } => (record, fate),
            };

            let (topic, partition, offset) = (&record.topic, record.partition.index, record.offset);
            match fate {
                Fate::Letter(reason) | Fate::NearMiss(reason) if self.worker.keeps_letters() => {
                    tracing::warn!(%topic, %partition, %offset, reason, "record became a dead letter");
                    self.worker.monitor.dead_letter(record, reason);
                    self.worker.unfenced.forget(record);
                    counts[0].1 += 1;
                }
                Fate::Letter(error) | Fate::NearMiss(error) | Fate::Failed(error) => {
                    debug_assert_ne!(record.origin, Origin::Topic);
                    tenure_sdk::warn_or_count!(
                        self.worker.group.as_str(), "a deferred record failed, and is retried", error,
                        %topic, %partition, %offset
                    );
                }
                Fate::Deferred(delay, reason) => {
                    tracing::debug!(%topic, %partition, %offset, ?delay, reason, "record was deferred");
                    // A handler that polls defers the same record again and again.
                    if record.origin == Origin::Topic {
                        self.worker.monitor.deferral(reason);
                    }
                    counts[1].1 += 1;
                }
                Fate::Skipped | Fate::Unselected(_) => {
                    self.worker.unfenced.forget(record);
                    counts[2].1 += 1;
                }
            }
        }

        if let Some(deferred) = &self.worker.deferred {
            if counts[1].1 > 0 {
                deferred.note_change();
            }
            if items.first().is_some_and(Item::is_stored) {
                deferred.note_progress(self.grant);
            }
        }
        for (name, count) in counts.into_iter().filter(|(_, count)| *count > 0) {
            metrics::counter!(name, "group" => self.worker.group.to_string()).increment(count);
        }
    }
}
