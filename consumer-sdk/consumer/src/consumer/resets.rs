//! The steps of an acquire that set a first offset, or move one as an operator wants it.

use std::time::Duration;

use tenure_model::{NextOffset, OffsetMove, OffsetTarget};

use super::scope::Scope;
use super::tools::Tools;
use crate::grant::Grant;
use crate::partition::{Input, PendingReset, StepError};
use crate::sink::{SinkError, Verified};
use crate::source::{ResetPolicy, find_offset};

/// Longest single call; the machine repeats it.
const CALL_MAX: Duration = Duration::from_secs(5);

/// The target that is `shift` records from `at`.
fn shifted(at: NextOffset, shift: i64) -> OffsetTarget {
    match NextOffset::new(at.get().saturating_add_signed(shift)) {
        Ok(to) if shift < 0 => OffsetTarget::BackTo(to),
        Ok(to) => OffsetTarget::At(to),
        Err(_beyond_any_log) => OffsetTarget::Latest,
    }
}

impl Scope {
    /// Finds where a partition without an offset starts.
    pub(super) async fn find_start(
        &self,
        verified: Option<Verified>,
    ) -> Result<NextOffset, StepError> {
        let (parts, Grant { topic, partition, .. }) = (&self.running.parts, &self.grant);
        if let Some(reason) = parts.settings.awaiting_offsets.get(topic) {
            return Err(StepError::Frozen { error: reason.clone() });
        }

        if let Some(next) = self.position_before_restore() {
            tracing::warn!(offset = %next, "the restored coordinator has no offset; resuming where this process was");
            return Ok(next);
        }

        // Another member had this partition before the restore, at an unknown offset. Its end would skip records.
        let is_lost = self.running.coordinator.was_restored()
            && parts.settings.reset == ResetPolicy::Latest
            && parts.offsets.has_read(partition.topic_id);
        let is_new = verified.is_some_and(|verified| verified.starts_at_earliest());
        let policy = match is_lost || is_new || self.running.topics.has_appeared(topic) {
            true => ResetPolicy::Earliest,
            false => parts.settings.reset,
        };
        if policy == ResetPolicy::Fail {
            let error = "the home has no offset and the reset policy is none: `tenure offsets reset` sets one";
            return Err(StepError::Frozen { error: error.to_owned() });
        }

        match self.end_before_wait.get() {
            Some(end) if policy == ResetPolicy::Latest => Ok(*end),
            Some(_) | None => Ok(parts.source.start(topic, *partition, policy).await?),
        }
    }

    /// Where this process was in the partition, if the coordinator was restored since it first joined.
    pub(super) fn position_before_restore(&self) -> Option<NextOffset> {
        let position = self.running.parts.offsets.last_position(self.grant.partition);
        position.filter(|_| self.running.coordinator.was_restored())
    }

    /// Finds the offset that an operator means, with the home `at` an offset.
    pub(super) async fn find_reset(
        &self,
        to: OffsetTarget,
        at: Option<NextOffset>,
        tools: &mut Tools,
    ) -> Result<NextOffset, StepError> {
        let (source, Grant { topic, partition, .. }) = (&self.running.parts.source, &self.grant);
        let shift = tools.verified.and_then(|verified| verified.shift());
        let to = at.zip(shift).map_or(to, |(at, shift)| shifted(at, shift));
        let OffsetTarget::Past(record) = to else {
            let found = find_offset(&**source, topic, *partition, to).await?;
            let goes_back_only = matches!(to, OffsetTarget::BackTo(_));
            return Ok(at.filter(|_| goes_back_only).map_or(found, |at| found.min(at)));
        };
        match at {
            Some(at) if at <= record => self.past_record(at, record, tools).await,
            // It does not stand still there any more.
            Some(at) => Ok(at),
            None => self.find_start(tools.verified).await,
        }
    }

    /// Has the sinks beside the home take the records from `to` on as new ones, which are a replay to them otherwise. Not
    /// where one record is left out: those after it may be in already.
    pub(super) async fn go_back_beside(
        &self,
        to: NextOffset,
        reset: Option<&PendingReset>,
    ) -> Result<(), StepError> {
        let is_skip = reset.is_some_and(|reset| matches!(reset.to, OffsetTarget::Past(_)));
        for sink in self.running.parts.also.iter().filter(|_| !is_skip) {
            sink.go_back_only(&self.grant, to).await.map_err(|error| {
                // It may be repeated.
                if let SinkError::Unknown(source) = error {
                    SinkError::transient(source)
                } else {
                    error
                }
            })?;
        }
        Ok(())
    }

    /// Moves the home there.
    pub(super) async fn reset_offset(
        &self,
        to: NextOffset,
        tools: &mut Tools,
    ) -> Result<(), StepError> {
        if !Box::pin(self.keep_skipped_record(to, tools)).await? {
            tools.writer().move_offset(to).await?;
        }
        self.running.parts.offsets.forget_done(self.grant.partition);
        self.control.set_position(to);
        Ok(())
    }

    /// Tells the coordinator how far the reset is.
    pub(super) async fn advance_reset(
        &self,
        found: Option<OffsetMove>,
        is_kept: bool,
        tools: &mut Tools,
    ) -> Result<Input, StepError> {
        let reset = tools.reset.as_ref().expect("a reset goes on only where there is one");
        let coordinator = &self.running.coordinator;
        coordinator.advance_reset(&self.grant, &reset.request, found, is_kept, CALL_MAX).await?;
        Ok(Input::ResetNoted)
    }
}
