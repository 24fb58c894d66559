//! Waits for a partition's turn, and takes the records that it handles in that turn.
//!
//! The records stay in the input until then, so a partition that waits holds no decoded value, and can move at once.

use std::time::Duration;

use futures::{Stream, stream};
use tenure_sdk::Limits;
use tenure_sdk::consumer::{Batch, Input};
use tenure_sdk::sink::poll::{Capacity, Offer, Poll};

use super::batch::divided_limits;
use super::{Context, Ending, Owner};
use crate::home::Transaction;
use crate::turns::{Admission, Turn, TurnKind};

/// Each partition of a PostgreSQL transaction takes one entry of the server's lock table, which has 64 for each connection.
const LOCKED_PARTITIONS_MAX: usize = 256;

/// The limits of one poll, on a home that may lock a fence for each partition.
pub(super) const fn capacity(limits: Limits, locks_fences: bool) -> Capacity {
    Capacity {
        record_count: limits.records,
        size_bytes: limits.bytes,
        partition_count: if locks_fences { LOCKED_PARTITIONS_MAX } else { usize::MAX },
    }
}

impl<X: Transaction> Owner<'_, X> {
    /// Returns the next batch of an input that has `ready` records and bytes. `None` if the partition ends first.
    pub(super) async fn fetch(
        &mut self,
        input: &mut Input,
        ready: (usize, usize),
        ending: &Ending<'_>,
    ) -> Option<(Batch, Turn)> {
        let is_on_trial = self.loans.terms.awaits_trial(self.committed);
        self.decide_isolation(is_on_trial || input.has_suspects());

        let limits = self.limits_at(input, is_on_trial);
        let larger = stream::unfold((&mut *input, ready.0), |(input, known)| async move {
            if known >= limits.records {
                return None;
            }

            let ready = input.ready_beyond(known).await?;
            Some((offer(ready, limits), (input, ready.0)))
        });
        let turn = tokio::select! {
            biased;
            () = ending.clone() => return None,
            turn = self.first_turn(offer(ready, limits), larger) => turn,
        };

        // Other partitions may have begun to compete meanwhile.
        let limits = self.limits_at(input, is_on_trial);
        let records = turn.record_count_max().min(limits.records);
        let batch = input.next_batch(&Limits { records, wait: Duration::ZERO, ..limits }).await?;
        Some((batch, turn))
    }

    /// Keeps the next batch out of the topic's polls if one of its records may fail.
    pub(crate) fn decide_isolation(&mut self, has_suspects: bool) {
        self.is_alone = has_suspects || !self.cutter().is_unrestricted();
    }

    fn limits_at(&self, input: &mut Input, is_on_trial: bool) -> Limits {
        let limits = input.limits_here(&self.limits());
        if is_on_trial { Limits { records: 1, ..limits } } else { limits }
    }

    /// The limits of the partition's next batch, unless a failure narrows them.
    pub(crate) fn limits(&self) -> Limits {
        let competitor_count = if !self.topic.shares() {
            self.worker.busy.current()
        } else if self.topic.waits_for_batches {
            0
        } else {
            // With a call for each record, a round of full batches would take minutes.
            self.worker.poll_of(&self.grant.topic).map_or(0, |poll| poll.waiting_count())
        };
        let limits = divided_limits(self.worker.limits, competitor_count);

        // A handler of single messages gains nothing from a fuller batch.
        let wait = if self.topic.waits_for_batches { limits.wait } else { Duration::ZERO };
        Limits { wait, ..limits }
    }

    /// Waits for the turn in which the records of `offer` are decoded. `larger` has those that arrive meanwhile.
    pub(crate) async fn first_turn(
        &mut self,
        offer: Offer,
        larger: impl Stream<Item = Offer>,
    ) -> Turn {
        if !self.topic.shares() {
            return self.wait_for_turn(TurnKind::Own).await;
        }

        self.gather(!self.is_alone, offer, larger).await
    }
}

impl<X: Transaction> Context<'_, X> {
    /// Waits for a turn that no other partition shares.
    pub(super) async fn wait_for_turn(&self, kind: TurnKind) -> Turn {
        let _step = self.worker.monitor.wait(self.grant, Duration::ZERO);
        Turn::new(self.worker.admit(&self.grant.topic, kind).await, kind, None)
    }

    /// Waits until a batch takes the records of `offer`. If the partition `joins`, that is the poll of its topic.
    pub(super) async fn gather(
        &self,
        joins: bool,
        offer: Offer,
        larger: impl Stream<Item = Offer>,
    ) -> Turn {
        let worker = self.worker;
        let topic = &self.grant.topic;
        let shared = joins.then(|| self.worker.poll_of(topic)).flatten();
        let private = Poll::<Admission>::new(capacity(self.worker.limits, false));

        let _step = self.worker.monitor.wait(self.grant, offer.wait);
        let admit = || worker.admit(topic, TurnKind::Shared);
        let poll = shared.as_deref().unwrap_or(&private);
        poll.limit_records(self.topic.shared_records_max().min(worker.limits.records));
        let (admission, place) = poll.gather(offer, larger, admit).await;
        Turn::new(admission, TurnKind::Shared, Some(place))
    }
}

/// What a partition offers of its ready records. One that may take no more does not wait for the others.
pub(crate) fn offer((record_count, size_bytes): (usize, usize), limits: Limits) -> Offer {
    Offer {
        record_count: record_count.min(limits.records),
        size_bytes,
        wait: if record_count < limits.records { limits.wait } else { Duration::ZERO },
        is_divisible: true,
    }
}
