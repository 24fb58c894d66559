//! The steps of a reset that skips one record, and keeps it where the home has dead letters.

use std::any::Any;
use std::time::Duration;

use tenure_model::NextOffset;
use tenure_model::letters::SKIPPED_PREFIX;
use tenure_proto::v1::SkipAuthor;

use super::scope::Scope;
use super::tools::Tools;
use crate::grant::Grant;
use crate::letters::LetterStore;
use crate::partition::StepError;
use crate::sink::SinkError;
use crate::source::{Fetched, ReadAhead, Record, SourceError};

/// How long one attempt waits for the record.
const RECORD_MAX: Duration = Duration::from_secs(5);

/// What a partition holds from an offset on.
enum FirstEntry {
    Record(Box<Record>),
    /// There is no record before this offset.
    Gap(NextOffset),
    /// The source responds, and cannot deliver the record.
    Undeliverable(SourceError),
}

impl Scope {
    /// The offset after the first record from `first` on; `first` if there is none, or if `bad` names another record.
    pub(super) async fn past_record(
        &self,
        first: NextOffset,
        bad: NextOffset,
        tools: &mut Tools,
    ) -> Result<NextOffset, StepError> {
        match self.first_entry(first, tools).await? {
            FirstEntry::Record(record) if first == bad || record.offset == bad => {
                Ok(tools.skipped.insert(record).next())
            }
            FirstEntry::Record(_) => Ok(first),
            FirstEntry::Gap(next) => Ok(next),
            FirstEntry::Undeliverable(_) if first == bad => {
                Ok(NextOffset::new(bad.get() + 1).expect("the log ends after this offset"))
            }
            // Other records may precede the one that the operator has named.
            FirstEntry::Undeliverable(error) => Err(error.into()),
        }
    }

    /// Stores the record that the reset skips and moves the home to `to`. Returns false if it has done neither.
    pub(super) async fn keep_skipped_record(
        &self,
        to: NextOffset,
        tools: &mut Tools,
    ) -> Result<bool, StepError> {
        let Some((store, reason)) = self.store_and_reason() else { return Ok(false) };
        let Some(record) = self.skipped_record(to, tools).await? else { return Ok(false) };

        let grant = self.run_grant();
        let write = {
            let writer: &mut dyn Any = tools.writer();
            store.keep(&grant, writer, &record, &reason)
        };
        match write.await {
            Ok(()) => Ok(true),
            // The database may refuse the copy for the same reason as the record, such as its size.
            Err(error @ (SinkError::Rejected(_) | SinkError::Misconfigured(_))) => {
                tracing::warn!(offset = %record.offset, %error, "cannot store the skipped record");
                Ok(false)
            }
            Err(error) => Err(error.into()),
        }
    }

    /// Queries the home, because an earlier owner may have moved the offset and died before it reported that.
    pub(super) async fn is_skipped_record_kept(&self, to: NextOffset) -> Result<bool, StepError> {
        let Some((store, _)) = self.store_and_reason() else { return Ok(false) };
        let Some(offset) = to.get().checked_sub(1) else { return Ok(false) };

        let partition = self.grant.partition;
        match store.is_kept(format!("{}/{}/{offset}", partition.topic_id, partition.index)).await {
            Err(SinkError::Misconfigured(_)) => Ok(false),
            found => Ok(found?),
        }
    }

    /// `None` unless the pending reset is a skip that keeps its record.
    fn store_and_reason(&self) -> Option<(&dyn LetterStore, String)> {
        let store = self.running.parts.letter_store.as_deref()?;
        let SkipAuthor { actor, reason } = self.terms.lock().skipped_by.clone()?;
        if actor.is_empty() {
            return Some((store, format!("{SKIPPED_PREFIX}an operator")));
        }
        Some((store, format!("{SKIPPED_PREFIX}{actor}: {reason}")))
    }

    /// The one record between the home's offset and `to`.
    async fn skipped_record(
        &self,
        to: NextOffset,
        tools: &mut Tools,
    ) -> Result<Option<Box<Record>>, StepError> {
        let Some(first) = tools.offset_read.filter(|first| *first < to) else { return Ok(None) };
        if let Some(record) = tools.skipped.take().filter(|record| record.next() == to) {
            return Ok(Some(record));
        }

        // An earlier owner has found the target, or an earlier write has failed.
        Ok(match self.first_entry(first, tools).await? {
            FirstEntry::Record(record) if record.next() == to => Some(record),
            FirstEntry::Record(_) | FirstEntry::Gap(_) => None,
            FirstEntry::Undeliverable(error) => {
                tracing::warn!(offset = %first, %error, "cannot fetch the skipped record");
                None
            }
        })
    }

    async fn first_entry(
        &self,
        first: NextOffset,
        tools: &mut Tools,
    ) -> Result<FirstEntry, SourceError> {
        let source = &self.running.parts.source;
        let Grant { topic, partition, .. } = &self.grant;
        if tools.ahead.take().is_some() {
            source.close(*partition).await;
        }

        let end = source.find_end(topic, *partition).await;
        if end.is_some_and(|end| end <= first) {
            return Ok(FirstEntry::Gap(first));
        }

        match self.fetch_first_entry(first).await {
            // An outage is waited for instead, so that it costs no record its copy.
            Err(error @ (SourceError::OutOfRange { .. } | SourceError::Fatal(_)))
                if end.is_some() =>
            {
                Ok(FirstEntry::Undeliverable(error))
            }
            fetched => fetched,
        }
    }

    async fn fetch_first_entry(&self, first: NextOffset) -> Result<FirstEntry, SourceError> {
        let source = &self.running.parts.source;
        let Grant { topic, partition, .. } = &self.grant;

        let read_ahead = ReadAhead { records: 1, ..ReadAhead::default() };
        let mut stream = source.open(topic, *partition, first, read_ahead).await?;
        let fetched = tokio::time::timeout(RECORD_MAX, stream.recv()).await;
        source.close(*partition).await;

        match fetched {
            Ok(Some(Fetched::Passed(next))) => Ok(FirstEntry::Gap(next)),
            Ok(Some(fetched)) => {
                let record = fetched.into_records()?.into_iter().next().map(Box::new);
                Ok(record.map_or(FirstEntry::Gap(first), FirstEntry::Record))
            }
            Ok(None) | Err(_) => {
                Err(SourceError::Transient(format!("the record at {first} did not come").into()))
            }
        }
    }
}
