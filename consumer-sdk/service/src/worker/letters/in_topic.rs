//! The dead letters of a service without a database.

use std::any::Any;
use std::collections::BTreeSet;
use std::future::ready;
use std::sync::Arc;
use std::time::{Duration, UNIX_EPOCH};

use futures::future::BoxFuture;
use tenure_kafka::{KafkaSettings, KafkaSource};
use tenure_sdk::OffsetWriter;
use tenure_sdk::grant::Grant;
use tenure_sdk::letters::{LetterStore, failure, wire};
use tenure_sdk::model::letters::SKIPPED_PREFIX;
use tenure_sdk::model::{ErrorCode, NextOffset};
use tenure_sdk::sink::{BoxError, FencedWriter, SinkError};
use tenure_sdk::source::Record;
use tenure_stored::{Change, Disclosure, Listing};
use tokio::sync::{Mutex, OnceCell};
use tokio::time::{Instant, timeout};

use super::REASONS_WITHHELD;
use crate::home::Transaction;
use crate::letter_topic::LetterTopic;
use crate::letter_topic::count::Counter;
use crate::letter_topic::letter::Letter;
use crate::letter_topic::log::{Log, Span, position};
use crate::settings::Settings;
use crate::worker::Worker;

/// The limit of a task that only reads. The coordinator waits a little longer.
const READ_MAX: Duration = Duration::from_secs(25);

/// A batch takes no further letter after this time, so that a member which is lost has handled few beyond the position.
const BATCH_TIME: Duration = Duration::from_secs(2);

const READ_AHEAD_BYTES: usize = 8 * 1024 * 1024;

const ONLY_OLDEST: &str = "the group has one position among its letters in a topic, so a retry or a discard takes \
    the oldest ones: select them with --all or --until";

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

/// Keeps skipped records, and serves operators.
pub(super) struct LettersInTopic<X: Transaction> {
    worker: Arc<Worker<X>>,
    topic: Arc<LetterTopic>,
    disclosure: Disclosure,
    kafka: KafkaSettings,
    /// Only the member that gets tasks connects.
    log: OnceCell<Log>,
    counter: Mutex<Counter>,
}

impl<X: Transaction> LettersInTopic<X> {
    pub(super) fn new(
        worker: &Arc<Worker<X>>,
        topic: &Arc<LetterTopic>,
        settings: &Settings,
        disclosure: Disclosure,
    ) -> Self {
        Self {
            worker: Arc::clone(worker),
            topic: Arc::clone(topic),
            disclosure,
            kafka: settings.kafka.clone(),
            log: OnceCell::new(),
            counter: Mutex::default(),
        }
    }

    async fn serve(
        &self,
        task: wire::LetterTask,
        position: &wire::LetterPosition,
    ) -> Result<wire::LetterResult, BoxError> {
        let connect = async || {
            let source = KafkaSource::with_budget(self.kafka.clone(), READ_AHEAD_BYTES)?;
            Ok::<_, BoxError>(Log {
                source,
                topic: self.topic.name().clone(),
                group: self.worker.group.clone(),
            })
        };
        let log = self.log.get_or_try_init(connect).await?;
        let now_ms = now_ms()?;

        let is_request = task.list.is_some() || task.batch.is_some();
        if is_request && !log.is_readable().await? {
            let message = format!(
                "this command needs an ACL that allows the service READ on topic {}",
                log.topic
            );
            return Ok(failure(ErrorCode::Unsupported, &message));
        }

        let spans = log.survey(position).await?;
        if is_request && spans.is_empty() {
            return Ok(failure(
                ErrorCode::Unsupported,
                &format!("the dead-letter topic {} does not exist: create it", log.topic),
            ));
        }

        match (task.list, task.batch) {
            (Some(request), _) => in_time(self.list(log, &spans, request, now_ms)).await,
            (None, Some(batch)) if batch.dry_run => in_time(self.change(log, &spans, &batch)).await,
            (None, Some(batch)) if now_ms <= batch.expires_unix_ms => {
                self.change(log, &spans, &batch).await
            }
            (None, Some(_)) => Err("the request has expired".into()),
            (None, None) => {
                in_time(self.counter.lock().await.count(&self.topic, log, position, &spans, now_ms))
                    .await
            }
        }
    }

    async fn list(
        &self,
        log: &Log,
        spans: &[Span],
        request: wire::ListLettersRequest,
        now_ms: u64,
    ) -> Result<wire::LetterResult, BoxError> {
        let mut listing = Listing::new(request, self.disclosure)?;
        for span in spans {
            let mut reader = log.read(span.partition, span.open.clone());
            while let Some(letter) = reader.next().await? {
                listing.add(&letter.record, &letter.reason, letter.time_ms);
            }
        }

        let list = wire::ListLettersResponse {
            topic: log.topic.to_string(),
            as_of_unix_ms: now_ms,
            ..listing.finish()
        };
        Ok(wire::LetterResult { list: Some(list), ..Default::default() })
    }

    /// Counts what a whole change would take, or takes the oldest of those letters.
    async fn change(
        &self,
        log: &Log,
        spans: &[Span],
        batch: &wire::LetterBatch,
    ) -> Result<wire::LetterResult, BoxError> {
        let until_ms = batch
            .selection
            .as_ref()
            .and_then(|selection| selection.until_unix_ms)
            .unwrap_or(u64::MAX);
        let end = batch
            .end
            .clone()
            .unwrap_or_else(|| position(spans, spans.iter().map(|span| span.open.end).collect()));
        let mut passed = position(spans, spans.iter().map(|span| span.open.start).collect());
        if end.topic_id != passed.topic_id {
            return Err("the dead-letter topic was created again".into());
        }

        let mut result =
            wire::LetterBatchResult { topic: log.topic.to_string(), ..Default::default() };
        let mut stop_at = None;
        for ((span, end), offset) in spans.iter().zip(&end.offsets).zip(&mut passed.offsets) {
            let mut reader = log.read(span.partition, span.open.start..span.open.end.min(*end));
            while result.last_id.is_empty() {
                let Some(letter) = reader.next().await? else {
                    *offset = reader.unread.start;
                    break;
                };
                if letter.time_ms >= until_ms {
                    break;
                }

                let stop_at = *stop_at.get_or_insert_with(|| Instant::now() + BATCH_TIME);
                self.take(&letter, batch, &mut result).await?;
                *offset = letter.offset + 1;

                if !batch.dry_run && Instant::now() >= stop_at {
                    result.last_id = letter.record.idempotency_key();
                }
            }
            reader.close().await;
        }

        result.as_of_unix_ms = now_ms()?;
        result.end = Some(end);
        Ok(wire::LetterResult {
            batch: Some(result),
            passed: (!batch.dry_run).then_some(passed),
            ..Default::default()
        })
    }

    /// Returns when the position may pass `letter`.
    async fn take(
        &self,
        letter: &Letter,
        batch: &wire::LetterBatch,
        result: &mut wire::LetterBatchResult,
    ) -> Result<(), SinkError> {
        let Letter { record, reason, .. } = letter;
        if !batch.dry_run
            && !batch.discard
            && let Some(reason) = Box::pin(self.worker.retry_letter(record)).await
        {
            self.topic.send(&[(record, &reason)]).await?;
            tracing::warn!(topic = %record.topic, id = record.idempotency_key(), reason, "a retried dead letter has become a new one");
            result.rejected += 1;
        }

        result.changed += 1;
        result.skipped += u64::from(reason.starts_with(SKIPPED_PREFIX));
        Ok(())
    }
}

impl<X: Transaction> LetterStore for LettersInTopic<X> {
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
            self.topic.send_skipped(&record, &reason).await?;
            writer.reset(record.next()).await
        })
    }

    fn is_kept(&self, id: String) -> BoxFuture<'_, Result<bool, SinkError>> {
        Box::pin(ready(Ok(self.topic.has_skipped(&id))))
    }

    fn has_topic(&self) -> bool {
        true
    }

    fn perform(
        &self,
        task: wire::LetterTask,
    ) -> BoxFuture<'_, Result<wire::LetterResult, BoxError>> {
        Box::pin(async move {
            let refusal = match task.position.clone() {
                None => {
                    "the coordinator keeps no position among letters in a topic: upgrade it to 0.1.8 or later"
                }
                Some(_) if self.disclosure.withholds(&task) => REASONS_WITHHELD,
                Some(_) if task.batch.as_ref().is_some_and(selects_deferred) => {
                    "a service without a database defers no record, and its retry cannot be undone"
                }
                Some(_) if task.batch.as_ref().is_some_and(|batch| !selects_oldest(batch)) => {
                    ONLY_OLDEST
                }
                Some(position) => return Box::pin(self.serve(task, &position)).await,
            };
            Ok(failure(ErrorCode::Unsupported, refusal))
        })
    }
}

fn selects_deferred(batch: &wire::LetterBatch) -> bool {
    batch.selection.as_ref().is_some_and(|selection| selection.deferred)
}

fn selects_oldest(batch: &wire::LetterBatch) -> bool {
    let selection = batch.selection.clone().unwrap_or_default();
    wire::LetterSelection { until_unix_ms: None, ..selection } == wire::LetterSelection::default()
}

/// A time that is later than that of every letter so far.
fn now_ms() -> Result<u64, BoxError> {
    Ok(u64::try_from(UNIX_EPOCH.elapsed()?.as_millis())? + 1)
}

async fn in_time(
    task: impl Future<Output = Result<wire::LetterResult, BoxError>>,
) -> Result<wire::LetterResult, BoxError> {
    let late = || {
        format!(
            "the open letters were not read within {READ_MAX:?}: discard the oldest with --until"
        )
    };
    timeout(READ_MAX, task).await.map_err(|_| late())?
}
