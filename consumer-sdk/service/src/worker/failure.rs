//! Decides what the failure of a write means for its records.

use std::time::Duration;

use tenure_sdk::model::limits::STREAK_ERROR;
use tenure_sdk::sink::poll::SharedFailure;
use tenure_sdk::sink::{BoxError, ErrorClass, Recorder, SinkError};
use tenure_sdk::{HandlerError, repeats};

use super::blame::{Blame, Facts, Progress, blame};
use super::{Context, Worker};
use crate::calls::Calls;
use crate::home::{Home, Transaction};
use crate::route::Item;
use crate::route::rejection::{Fate, Verdict, describe, foreign};
use crate::unfenced::{self, Consequence, consequence};

/// Why a transaction did not commit.
pub(super) enum Failure {
    /// One of the records is not to be handled. This is the fate of the first, if it is the only one.
    Settled(Fate),
    /// A stored record has been discarded since it was read.
    Gone,
    /// An outage after the fence was locked, which one of the records may have caused.
    InHandler(BoxError),
    /// It was shared with other partitions, or with other messages of a handler that gets its own from now on.
    Shared,
    /// The handler has failed, or has requested a pause.
    Record(BoxError),
    /// An outage that no record has caused.
    Sink(BoxError),
    /// The grant is over, the home is not where its writer expects it, or the partition must be parked.
    Fatal(BoxError),
}

impl<X: Transaction> Context<'_, X> {
    /// Decides what the `error` of a write means for its `items`.
    pub(super) fn failure_of(
        &self,
        mut error: SinkError,
        items: &[Item],
        calls: &Calls,
        recorder: &Recorder,
    ) -> Failure {
        self.worker.monitor.note_absorbed(items, false);

        let was_shared = SharedFailure::is_cause_of(&error) || calls.has_ended_sharing();
        if was_shared {
            recorder.forget_failures();
            if !calls.is_unfenced() {
                return Failure::Shared;
            }
            error = SinkError::Rejected(unfenced::PROBLEM.into());
        }

        if calls.succeeded().is_some() && may_have_committed(&error) {
            let records = items.iter().map(Item::record);
            let dropped = records.map(|record| record.take_callbacks().abandon(record));
            self.worker.monitor.lost_callbacks(dropped.sum());
        }

        let failure = self.failure(error, items, calls.count() > 0, recorder);
        if calls.is_unfenced() {
            self.after_unfenced(&items[0], failure, recorder)
        } else {
            failure
        }
    }

    /// Keeps the rows of `item` from multiplying. From its second such attempt on, it is alone in its transaction.
    fn after_unfenced(&self, item: &Item, failure: Failure, recorder: &Recorder) -> Failure {
        let record = item.record();
        let count = self.worker.unfenced.count(record).unwrap_or(0);
        let is_final = matches!(failure, Failure::Settled(Fate::Letter(_) | Fate::Skipped));
        let can_become_letter = item.is_stored() && self.worker.keeps_letters();

        let reason =
            format!("in {count} attempts at offset {}, {}", record.offset, unfenced::PROBLEM);
        match consequence(count, is_final, can_become_letter) {
            Consequence::None => failure,
            Consequence::Letter => Failure::Settled(Fate::Letter(reason)),
            Consequence::Park => {
                // A recorded outage would replace the reason.
                recorder.forget_failures();
                Failure::Fatal(HandlerError::pause_for(Duration::MAX, reason).into())
            }
        }
    }

    fn failure(
        &self,
        error: SinkError,
        items: &[Item],
        has_locked: bool,
        recorder: &Recorder,
    ) -> Failure {
        if error.class() == ErrorClass::Fenced {
            let topic = &self.grant.topic;
            let partition = self.grant.partition.index;
            tracing::warn!(%topic, %partition, %error, "late write refused");
        }

        // The recorder keeps the class. It also knows of an outage that the handler has turned into text.
        let cause = match error {
            SinkError::Rejected(cause) => foreign::of_refusal(cause, &self.worker.home),
            SinkError::Transient { source, .. } => source,
            SinkError::Misconfigured(_) => error.into(),
            SinkError::Unknown(_) => return Failure::Sink(error.into()),
            SinkError::Fenced { .. }
            | SinkError::LeaseEnded(_)
            | SinkError::OffsetConflict { .. }
            | SinkError::FenceRegressed { .. } => return Failure::Fatal(error.into()),
        };
        let verdict = if recorder.has_sink_failure() {
            Verdict::Outage
        } else {
            Verdict::of(&cause, &self.worker.home)
        };

        let last_handled = items.iter().rfind(|item| item.fate().is_none());
        let progress = match (last_handled.is_some(), has_locked) {
            (false, _) => Progress::NoHandler,
            (true, false) => Progress::BeforeFence,
            (true, true) => Progress::AfterFence,
        };
        let is_outage = matches!(verdict, Verdict::Outage);

        match blame(Facts { is_outage, progress, is_stored: items[0].is_stored() }) {
            Blame::Record => match Fate::after(verdict, &cause, items[0].record()) {
                Some(fate) => Failure::Settled(fate),
                // A handler fails once at the start of a batch. The rest of the batch must not run its steps singly.
                None => {
                    let last = last_handled.unwrap_or(&items[0]).record();
                    Failure::Record(HandlerError::failed_up_to(last, cause))
                }
            },
            Blame::Suspects => Failure::InHandler(cause),
            Blame::Operator => {
                tracing::info!(
                    error = describe(&*cause),
                    "deferred records changed during their retry"
                );
                Failure::Gone
            }
            // The partition's journal does not have the class of a parallel key's failure.
            Blame::Environment if self.topic.calls.is_some() => {
                Failure::Sink(SinkError::transient(cause).into())
            }
            Blame::Environment => Failure::Sink(cause),
        }
    }
}

/// Whether a commit that was sent may have been applied. A successor's epoch also refuses the lookup of its outcome.
const fn may_have_committed(error: &SinkError) -> bool {
    match error {
        SinkError::Unknown(_)
        | SinkError::Fenced { .. }
        | SinkError::OffsetConflict { .. }
        | SinkError::FenceRegressed { .. } => true,
        SinkError::LeaseEnded(_)
        | SinkError::Transient { .. }
        | SinkError::Rejected(_)
        | SinkError::Misconfigured(_) => false,
    }
}

/// `None` for a record that does not concern the streak of dead letters.
pub(super) fn is_rejected(item: &Item) -> Option<bool> {
    match item.fate() {
        _ if item.is_stored() => None,
        None => Some(false),
        Some(Fate::Letter(_)) => Some(true),
        Some(
            Fate::Deferred(..)
            | Fate::Failed(_)
            | Fate::Skipped
            | Fate::Unselected(_)
            | Fate::NearMiss(_),
        ) => None,
    }
}

/// `streak` is `None` for a rejection during a retest.
pub(super) fn stop<X: Transaction>(
    item: &Item,
    streak: Option<u32>,
    worker: &Worker<X>,
) -> HandlerError {
    let monitor = &worker.monitor;
    let reason = if let Some(Fate::Letter(reason)) = item.fate() { reason } else { "" };
    let reason = monitor.reported(reason).unwrap_or_else(|| {
        if repeats::is_new(monitor.group.as_str(), "record was rejected", reason) {
            tracing::warn!(offset = %item.record().offset, reason, "record was rejected");
        }
        "see the service's log"
    });

    let message = match streak {
        None => format!(
            "rejected by a member that has failed before, so it waits for a second opinion: {reason}"
        ),
        Some(0) if !X::Home::ABILITIES.stores_records => format!(
            "rejected, and the service keeps no dead letters; set TENURE_DEAD_LETTER_TOPIC: {reason}"
        ),
        Some(0) => format!("rejected, and the service keeps no dead letters: {reason}"),
        Some(streak) => format!(
            "stopped after {streak} {STREAK_ERROR}; fix the cause or raise TENURE_DEAD_LETTERS_IN_A_ROW: {reason}"
        ),
    };
    HandlerError::failed_at(item.record(), message)
}
