//! The dead letters of a service without a database.

use std::any::Any;
use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;

use futures::future::BoxFuture;
use tenure_sdk::OffsetWriter;
use tenure_sdk::grant::Grant;
use tenure_sdk::letters::{LetterStore, failure, wire};
use tenure_sdk::model::{ErrorCode, NextOffset};
use tenure_sdk::sink::{BoxError, FencedWriter, SinkError};
use tenure_sdk::source::Record;
use tenure_stored::Change;

use crate::letter_topic::LetterTopic;

/// Returns when Kafka has the letters among `changes`. Only then may the offset pass their records.
///
/// `sent` has the records of this batch whose letters it has. A batch that is split does not send them again.
pub(in crate::worker) async fn send(
    topic: &LetterTopic,
    changes: &[Change],
    sent: &mut BTreeSet<NextOffset>,
) -> Result<(), SinkError> {
    let mut letters = Vec::new();
    for change in changes {
        let Change::Letter { record, reason } = change else {
            unreachable!("without a database, no record is deferred or read from a table");
        };
        if !sent.contains(&record.offset) {
            letters.push((record, reason.as_str()));
        }
    }

    if !letters.is_empty() {
        Box::pin(topic.send(&letters)).await?;
        sent.extend(letters.iter().map(|(record, _)| record.offset));
    }
    Ok(())
}

/// Keeps skipped records, and refers operators to the topic.
pub(super) struct LettersInTopic(pub(super) Arc<LetterTopic>);

impl LetterStore for LettersInTopic {
    /// The coordinator moves the offset only afterwards, so a successor sends the record again.
    fn keep<'a>(
        &'a self,
        _grant: &'a Grant,
        writer: &'a mut dyn Any,
        record: &Record,
        reason: &str,
    ) -> BoxFuture<'a, Result<(), SinkError>> {
        let writer = writer.downcast_mut::<OffsetWriter>().expect("the coordinator is the home");
        let record = record.clone();
        let reason = reason.to_owned();

        Box::pin(async move {
            self.0.send_skipped(&record, &reason).await?;
            writer.reset(record.next()).await
        })
    }

    fn is_kept(&self, id: String) -> BoxFuture<'_, Result<bool, SinkError>> {
        Box::pin(ready(Ok(self.0.has_skipped(&id))))
    }

    fn count(&self) -> BoxFuture<'_, Result<wire::StoredLetters, BoxError>> {
        Box::pin(ready(Err("the letters in a topic are not counted".into())))
    }

    fn perform(
        &self,
        _task: wire::LetterTask,
    ) -> BoxFuture<'_, Result<wire::LetterResult, BoxError>> {
        let message = format!(
            "the dead letters are in the Kafka topic {}: to handle them again, read it with another group",
            self.0.name()
        );
        Box::pin(ready(Ok(failure(ErrorCode::Unsupported, &message))))
    }
}
