//! What the consumer and the coordinator need of the dead letters. None of it runs the user's code.

mod in_topic;
mod retry;

use std::any::Any;
use std::sync::Arc;

use futures::future::BoxFuture;
use tenure_sdk::grant::Grant;
use tenure_sdk::letters::{LetterStore, failure, wire};
use tenure_sdk::model::ErrorCode;
use tenure_sdk::sink::rows::text;
use tenure_sdk::sink::{BoxError, SinkError};
use tenure_sdk::source::Record;
use tenure_stored::{Change, Disclosure};

use self::in_topic::LettersInTopic;
pub(super) use self::in_topic::send;
use super::Worker;
use crate::home::{Home, Transaction, Writer};
use crate::letter_topic::count::COUNT_MAX;
use crate::settings::Settings;
use crate::stored::deferred::Deferred;

const REASONS_WITHHELD: &str =
    "TENURE_REPORT_REASONS is off, so letters cannot be grouped or matched by reason";

/// The dead letters of a running service; `None` if it keeps none.
pub(crate) fn store<X: Transaction>(
    worker: &Arc<Worker<X>>,
    settings: &Settings,
) -> Option<Arc<dyn LetterStore>> {
    if !worker.keeps_letters() {
        return None;
    }

    let disclosure = Disclosure::Limited {
        has_reasons: settings.report_reasons,
        has_records: settings.report_records,
    };
    Some(match &worker.letter_topic {
        Some(topic) => Arc::new(LettersInTopic::new(worker, topic, settings, disclosure)),
        None => Arc::new(Letters { worker: Arc::clone(worker), disclosure }),
    })
}

/// The dead letters in a database.
struct Letters<X: Transaction> {
    worker: Arc<Worker<X>>,
    disclosure: Disclosure,
}

impl<X: Transaction> Letters<X> {
    fn deferred(&self) -> &Deferred {
        self.worker.deferred.as_ref().expect("these letters are in a database")
    }
}

impl<X: Transaction> LetterStore for Letters<X> {
    fn keep<'a>(
        &'a self,
        grant: &'a Grant,
        writer: &'a mut dyn Any,
        record: &Record,
        reason: &str,
    ) -> BoxFuture<'a, Result<(), SinkError>> {
        let writer =
            writer.downcast_mut::<Writer<X>>().expect("the writer is of the service's home");
        let record = record.clone();
        let mut changes = vec![Change::Skip { record: record.clone(), reason: reason.to_owned() }];

        Box::pin(async move {
            let next = record.next();
            // A row from before a rewind would become due as soon as the offset has passed it.
            if self.deferred().check(&self.worker.home).await? {
                changes.push(Change::ForgetDeferred(vec![record]));
            }
            self.worker.write_stored(grant, writer, changes, next).await
        })
    }

    fn is_kept(&self, id: String) -> BoxFuture<'_, Result<bool, SinkError>> {
        let rows = self.worker.stored_tables().letters.skipped.with_ids(&[id]);
        Box::pin(async move {
            Ok(!self.worker.home.query(&format!("SELECT 1 {rows}")).await?.is_empty())
        })
    }

    fn has_topic(&self) -> bool {
        false
    }

    fn count(&self) -> BoxFuture<'_, Result<wire::StoredLetters, BoxError>> {
        Box::pin(async move {
            let query = self.worker.stored_tables().letters.select_count(COUNT_MAX + 1);
            let row = self.worker.home.query(&query).await?.pop().unwrap_or_default();
            let count: u64 = text(&row, 0).unwrap_or_default().parse()?;

            Ok(wire::StoredLetters {
                count: count.min(COUNT_MAX),
                has_more: count > COUNT_MAX,
                database_hash: text(&row, 1).unwrap_or_default().parse()?,
                ..Default::default()
            })
        })
    }

    fn perform(
        &self,
        task: wire::LetterTask,
    ) -> BoxFuture<'_, Result<wire::LetterResult, BoxError>> {
        Box::pin(async move {
            if task.batch.as_ref().is_some_and(|batch| !batch.discard) {
                self.deferred().require(&self.worker.home).await?;
            } else {
                self.deferred().check(&self.worker.home).await?;
            }

            let store = self.worker.store(self.disclosure);
            if self.disclosure.withholds(&task) {
                return Ok(failure(ErrorCode::Unsupported, REASONS_WITHHELD));
            }

            let mut result = wire::LetterResult::default();
            match (&task.list, &task.batch) {
                (Some(request), _) => result.list = Some(store.list(request).await?),
                (None, Some(batch)) => result.batch = Some(store.change(batch).await?),
                (None, None) => {
                    let message = "the request is unknown: upgrade the service";
                    return Ok(failure(ErrorCode::Unsupported, message));
                }
            }
            Ok(result)
        })
    }
}
