//! Moves the offset of a window: with checkpoints, or by committing its leading records in order.

use std::time::Duration;

use tenure_sdk::finished::Checkpoint;
use tenure_sdk::model::limits::METADATA_BYTES_MAX;
use tenure_sdk::sink::BoxError;
use tokio::time::Instant;

use super::window::Id;
use super::{Event, Intake, Scheduler};
use crate::home::{Home, Transaction};
use crate::worker::Owner;

/// How long the finished records of a batch handler wait for the steps of others.
const BATCH_WAIT_MAX: Duration = Duration::from_secs(1);

/// Reading stops at this size of an offset's metadata, because the records in the window can still add ranges.
const METADATA_BYTES_FULL: usize = METADATA_BYTES_MAX * 3 / 4;

/// A write that has committed.
pub(super) enum Written {
    /// With the new sequence of the fence.
    Checkpoint(Checkpoint, u64),
    /// These records, or those of them that precede the committed offset if the partition is ending.
    Records(Vec<Id>),
}

impl<'a, 'w, X: Transaction> Scheduler<'a, 'w, X> {
    /// Whether the home lacks something that the window knows.
    pub(super) fn is_behind(&self) -> bool {
        self.needs_checkpoint() || self.needs_gap() || !self.window.committable(1).is_empty()
    }

    /// Records that commit in order move the offset themselves, and a checkpoint only deletes the markers that they have passed.
    fn needs_checkpoint(&self) -> bool {
        let has_moved = self.is_parallel() && self.window.offset() > self.committed;
        has_moved || self.markers.differ_from(self.window.finished())
    }

    /// Whether only transaction markers or finished records follow the last commit, which retention would otherwise overtake.
    fn needs_gap(&self) -> bool {
        !self.is_parallel()
            && X::Home::ABILITIES.stores_records
            && self.window.unfinished_count() == 0
            && self.window.offset() > self.committed
    }

    pub(super) fn start_write(&mut self, now: Instant) {
        if self.owner.is_none() || self.failure.is_some() {
            return;
        }

        let is_closing = self.ending_since.is_some() || !matches!(self.intake, Intake::Open);
        let is_last = is_closing && self.running.is_empty();
        let ids = self.committable(now, is_last);
        if !ids.is_empty() {
            return self.start_commit(ids);
        }

        if !std::mem::take(&mut self.is_write_due) && !is_last {
            return;
        }
        if self.needs_checkpoint() {
            self.start_checkpoint();
        } else if self.needs_gap() {
            self.start_commit(Vec::new());
        }
    }

    /// The records that commit now.
    fn committable(&mut self, now: Instant, is_last: bool) -> Vec<Id> {
        let count_max = if self.alone_count > 0 { 1 } else { self.context.worker.limits.records };
        if self.is_parallel() || self.window.committable(1).is_empty() {
            return Vec::new();
        }

        let has_waited = now - *self.batch_since.get_or_insert(now) >= BATCH_WAIT_MAX;
        let may_grow = self.attempt_count > 0 || self.window.has_ready();
        let may_wait =
            self.context.topic.route.options().takes_batches && may_grow && !has_waited && !is_last;

        let ids = self.window.committable(count_max);
        if may_wait && ids.len() < count_max {
            return Vec::new();
        }
        self.batch_since = None;
        ids
    }

    /// Commits `ids` in order. Without any, it only moves the offset.
    fn start_commit(&mut self, ids: Vec<Id>) {
        let Some(owner) = self.owner.take() else { return };
        let mut items = Vec::from_iter(ids.iter().map(|id| self.window.get(*id).item.clone()));
        let is_stored = items.first().is_some_and(|item| item.is_stored());
        let next = if is_stored { self.committed } else { self.window.offset_after(ids.len()) };
        let ending = self.ending.clone();

        let has_suspects =
            self.alone_count > 0 || self.feed.suspects_max(self.window.offset()).is_some();
        owner.decide_isolation(
            is_stored || has_suspects || owner.loans.terms.awaits_trial(self.committed),
        );

        self.running.push(Box::pin(async move {
            let committed = match items.is_empty() {
                true => owner.commit_gap(next).await,
                false => owner.commit(&mut items, Some(next), None, &ending).await,
            };
            Event::Written(owner, committed.map(|()| Written::Records(ids)))
        }));
    }

    fn start_checkpoint(&mut self) {
        let Some(owner) = self.owner.take() else { return };
        let context = self.context;

        let finished = self.window.finished().clone();
        let leader_epoch = context.grant.leader_epoch(self.window.position());
        let has_read_end = finished.end() <= Some(self.window.position().get());
        let checkpoint = self.markers.begin_checkpoint(
            self.window.offset(),
            finished,
            leader_epoch.filter(|_| has_read_end),
        );

        self.is_metadata_full = !X::Home::ABILITIES.stores_records
            && checkpoint.finished.to_metadata().len() >= METADATA_BYTES_FULL;

        self.running.push(Box::pin(async move {
            let written =
                context.worker.home.checkpoint(owner.writer, context.grant, &checkpoint).await;
            let written = written.map(|sequence| Written::Checkpoint(checkpoint, sequence));
            Event::Written(owner, written.map_err(BoxError::from))
        }));
    }

    pub(super) fn end_write(
        &mut self,
        owner: &'a mut Owner<'w, X>,
        written: Result<Written, BoxError>,
    ) {
        match written {
            Ok(Written::Checkpoint(checkpoint, sequence)) => {
                self.markers.end_checkpoint(&checkpoint, sequence);

                // The dead letters in a row also count after a restart of the partition.
                let mut cutter =
                    if self.is_parallel() { *self.attempts.cutter.lock() } else { owner.cutter() };
                cutter.passed(checkpoint.next);
                owner.committed = checkpoint.next;
                owner.keep(cutter);
            }
            Ok(Written::Records(ids)) => self.finish_committed(&ids, owner),
            Err(error) => self.fail(error),
        }

        self.committed = owner.committed;
        self.owner = Some(owner);
    }

    fn finish_committed(&mut self, ids: &[Id], owner: &Owner<'_, X>) {
        for id in ids {
            let arrival = self.window.get(*id);

            // A partition that is ending has had no turn for the rest.
            if !arrival.is_stored && arrival.offset >= owner.committed {
                return self.window.abandon();
            }
            self.window.finish(*id);
        }
    }
}
