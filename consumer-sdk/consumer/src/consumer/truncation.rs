//! Opens a partition only if its committed offset still belongs to the source's log.

use tenure_model::{NextOffset, RequestId};

use super::buffer::Buffer;
use super::log_state::{LogState, Mismatch, TruncationPolicy};
use super::scope::Scope;
use super::tools::Tools;
use crate::grant::Grant;
use crate::partition::{Fault, FaultKind, StepError};
use crate::sink::{StoredLeaderEpoch, Verified};
use crate::source::{ResetPolicy, SourceError};

impl Scope {
    /// Finds the leader epoch that was stored with `resume`.
    pub(super) async fn read_leader_epoch(
        &self,
        resume: Option<NextOffset>,
        verified: &Verified,
    ) -> Result<(), StepError> {
        let stored = self.running.parts.home.read_leader_epoch(&self.run_grant()).await?;
        let position = match stored {
            StoredLeaderEpoch::At { next_offset, leader_epoch } => {
                Some((next_offset, leader_epoch))
            }
            StoredLeaderEpoch::Absent | StoredLeaderEpoch::Unsupported => verified.position(),
        };

        let mut log = self.log.lock();
        log.is_stored_at_home = stored != StoredLeaderEpoch::Unsupported;
        log.position = position.filter(|(offset, _)| Some(*offset) == resume).or(log.position);
        Ok(())
    }

    /// Continues with the records that were read early, if they follow `from` in the same log. Otherwise opens the source.
    pub(super) async fn open(&self, from: NextOffset, tools: &mut Tools) -> Result<(), StepError> {
        let (parts, Grant { topic, partition, .. }) = (&self.running.parts, &self.grant);
        let source = &*parts.source;
        if tools.reset.is_some() {
            self.accept_log(from, tools).await?;
        }
        let epoch = self.log.lock().leader_epoch(from);

        if let Some(ahead) = tools.ahead.take() {
            if let Some((buffer, stream)) = ahead.continue_from(from).await
                && (epoch.is_none() || epoch == source.leader_epoch(*partition, from))
            {
                parts.counters.add_continued_early(1);
                (tools.buffer, tools.stream) = (buffer, Some(stream));
                return Ok(());
            }
            source.close(*partition).await;
        }

        self.judge_mismatch(from, tools).await?;
        match source.open_at_epoch(topic, *partition, from, epoch, parts.settings.read_ahead).await
        {
            Ok(stream) => {
                (tools.buffer, tools.stream) = (Buffer::default(), Some(stream));
                Ok(())
            }
            // It had an offset, so it was there once.
            Err(error @ SourceError::UnknownPartition { .. }) if from > NextOffset::ZERO => {
                Err(StepError::Frozen { error: error.to_string() })
            }
            Err(error) => {
                self.note_mismatch(&error);
                self.judge_mismatch(from, tools).await?;
                Err(error.into())
            }
        }
    }

    /// An operator's reset declares that `offset` belongs to the current log, even if the offset did not move.
    async fn accept_log(&self, offset: NextOffset, tools: &mut Tools) -> Result<(), StepError> {
        let log = *self.log.lock();
        if log.is_stored_at_home && log.leader_epoch(offset).is_some() {
            self.move_sink_home(offset, tools).await?;
        }
        *self.log.lock() = LogState { position: None, mismatch: None, ..log };
        Ok(())
    }

    /// Moves the offset and clears its leader epoch. May be repeated after any error.
    async fn move_sink_home(&self, to: NextOffset, tools: &mut Tools) -> Result<(), StepError> {
        tools.writer().look_up().await?;
        self.reset_offset(to, tools).await
    }

    /// Succeeds unless a mismatch affects the committed offset `from`.
    async fn judge_mismatch(&self, from: NextOffset, tools: &mut Tools) -> Result<(), StepError> {
        let mismatch = self.log.lock().mismatch;
        let policy = self.running.parts.settings.on_truncation;
        match mismatch {
            None => {}
            Some(Mismatch::OutOfRange { wanted }) => self.judge_range(from, wanted).await?,
            Some(Mismatch::Replaced { at }) => {
                let error = format!(
                    "the log of {}/{} was truncated and diverges at offset {at}, below records that are finished: check the \
                     effects of the lost records, then move the offset to {at} with `tenure offsets reset`",
                    self.grant.topic, self.grant.partition.index
                );
                return Err(StepError::Diverged { error, at: Some(at) });
            }
            // Only uncommitted records were lost.
            Some(Mismatch::Truncated { divergence: Some(at) }) if from <= at => {}
            Some(Mismatch::Truncated { divergence: Some(at) })
                if policy == TruncationPolicy::Rewind =>
            {
                self.rewind(from, at, tools).await?;
                let error = format!("the log was truncated: rewinding from offset {from} to {at}");
                return Err(StepError::Frozen { error });
            }
            Some(Mismatch::Truncated { divergence: at }) => {
                return Err(StepError::Diverged { error: self.truncated(from, at), at });
            }
        }
        self.log.lock().mismatch = None;
        Ok(())
    }

    /// Distinguishes an offset that retention has passed from one that was beyond the end of the log.
    async fn judge_range(&self, from: NextOffset, wanted: NextOffset) -> Result<(), StepError> {
        let (source, Grant { topic, partition, .. }) = (&self.running.parts.source, &self.grant);
        let first = source.start(topic, *partition, ResetPolicy::Earliest).await?;
        if from < first {
            let (topic, index) = (topic.clone(), partition.index.get());
            return Err(SourceError::OutOfRange { topic, index, wanted: from }.into());
        }
        if wanted < first || from == NextOffset::ZERO {
            return Ok(());
        }

        // Producers may have refilled the log since, so its end is only an upper bound of the divergence.
        let end = source.start(topic, *partition, ResetPolicy::Latest).await?;
        let error = format!(
            "offset {wanted} of {topic}/{} was beyond the end of the log, which ends at {end}: find the first record \
             that was not processed, and move the offset there with `tenure offsets reset`",
            partition.index
        );
        Err(StepError::Diverged { error, at: (end < from).then_some(end) })
    }

    async fn rewind(
        &self,
        from: NextOffset,
        to: NextOffset,
        tools: &mut Tools,
    ) -> Result<(), StepError> {
        self.go_back_beside(to, None).await?;
        let Some(tracker) = self.tracker() else {
            return self.move_sink_home(to, tools).await;
        };

        let name = format!("truncation-{}-{from}-{to}", self.grant.epoch);
        let request = RequestId::new(&name).expect("letters, digits and dashes are a name");
        Ok(tracker.rewind(to, &request).await?)
    }

    /// The fault to report if the grant ends before a truncation was judged.
    pub(super) fn pending_truncation(&self, committed: NextOffset) -> Option<Fault> {
        let Mismatch::Truncated { divergence: at } = self.log.lock().mismatch? else { return None };
        let stops = self.running.parts.settings.on_truncation == TruncationPolicy::Stop;
        let must_stop = at.is_none_or(|at| stops && at < committed);
        must_stop.then(|| FaultKind::LogDiverged { at }.with(self.truncated(committed, at)))
    }

    fn truncated(&self, committed: NextOffset, at: Option<NextOffset>) -> String {
        let place = at.map_or_else(|| "an unknown offset".to_owned(), |at| format!("offset {at}"));
        format!(
            "the log of {}/{} was truncated and diverges at {place}, below the committed offset {committed}: check the \
             effects of the lost records, then run `tenure offsets reset`",
            self.grant.topic, self.grant.partition.index
        )
    }
}
