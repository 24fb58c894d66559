//! What the consumer and operators need of the dead letters. None of it runs the user's code.

mod change;
mod list;
mod reasons;
mod scan;
mod selection;

use std::any::Any;
use std::str::FromStr;
use std::sync::Arc;

use futures::future::BoxFuture;
use tenure_sdk::grant::Grant;
use tenure_sdk::letters::{LetterStore, failure, wire};
use tenure_sdk::model::{ErrorCode, NextOffset};
use tenure_sdk::sink::rows::{Columns, text};
use tenure_sdk::sink::{BoxError, SinkError};
use tenure_sdk::source::Record;

use super::{Series, Worker};
use crate::home::{Home, Transaction, Work, Writer};
use crate::settings::Settings;
use crate::stored::deferred::Deferred;
use crate::stored::letter_table::LetterTable;

/// Each process counts every few seconds, so it stops at this number.
const COUNT_MAX: u64 = 10_000;

/// The dead letters of a running service.
pub(crate) struct Letters<X: Transaction> {
    worker: Arc<Worker<X>>,
    table: LetterTable,
    reports_reasons: bool,
    reports_records: bool,
}

impl<X: Transaction> Letters<X> {
    /// `None` if the service keeps no dead letters.
    pub(crate) fn new(worker: &Arc<Worker<X>>, settings: &Settings) -> Option<Self> {
        let table = worker.letters.clone().filter(|_| settings.dead_letters_in_a_row > 0)?;
        Some(Self {
            worker: Arc::clone(worker),
            table,
            reports_reasons: settings.report_reasons,
            reports_records: settings.report_records,
        })
    }

    fn deferred(&self) -> &Deferred {
        self.worker.deferred.as_ref().expect("a service with dead letters has a database")
    }

    /// Runs a query that returns one row.
    async fn row(&self, query: &str) -> Result<Columns, SinkError> {
        Ok(self.worker.home.query(query).await?.pop().unwrap_or_default())
    }

    /// A time of the database that is later than that of every stored letter.
    async fn as_of_ms(&self) -> Result<u64, BoxError> {
        let query = format!("SELECT {} + 1", self.table.rows.dialect.now_ms());
        column(&self.row(&query).await?, 0)
    }

    /// Commits `statements` and the offset `next` in a fenced transaction of their own.
    async fn write(
        &self,
        grant: &Grant,
        writer: &mut Writer<X>,
        statements: Vec<String>,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        // Without entries, no handler of the route is called.
        let route = self.worker.routes.combine(&[0]);
        let work = Work { is_own: true, ..self.worker.work(&route, Vec::new(), statements, true) };
        Box::pin(self.worker.write(grant, writer, work, next, &mut Series::default())).await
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
        let mut statements = Vec::from(self.table.put_skipped(record, reason));
        let delete_deferred = self.deferred().table.rows.delete_same(&[record]);
        let next = record.next();

        Box::pin(async move {
            // A row from before a rewind would become due as soon as the offset has passed it.
            if self.deferred().check(&self.worker.home).await? {
                statements.push(delete_deferred);
            }
            self.write(grant, writer, statements, next).await
        })
    }

    fn is_kept(&self, id: String) -> BoxFuture<'_, Result<bool, SinkError>> {
        let query = format!("SELECT 1 {}", self.table.skipped.with_ids(&[id]));
        Box::pin(async move { Ok(!self.worker.home.query(&query).await?.is_empty()) })
    }

    fn count(&self) -> BoxFuture<'_, Result<wire::StoredLetters, BoxError>> {
        Box::pin(async move {
            let row = self.row(&self.table.select_count(COUNT_MAX + 1)).await?;
            let count: u64 = column(&row, 0)?;
            Ok(wire::StoredLetters {
                count: count.min(COUNT_MAX),
                has_more: count > COUNT_MAX,
                age_ms: 0,
            })
        })
    }

    fn perform(
        &self,
        task: wire::LetterTask,
    ) -> BoxFuture<'_, Result<wire::LetterResult, BoxError>> {
        Box::pin(async move {
            if !self.reports_reasons && selection::examines_reasons(&task) {
                let message = "TENURE_REPORT_REASONS is off, so letters cannot be grouped or matched by reason";
                return Ok(failure(ErrorCode::Unsupported, message));
            }

            let mut result = wire::LetterResult::default();
            match (&task.list, &task.batch) {
                (Some(request), _) => result.list = Some(self.list(request).await?),
                (None, Some(batch)) => result.batch = Some(Box::pin(self.change(batch)).await?),
                (None, None) => {
                    return Ok(failure(
                        ErrorCode::Unsupported,
                        "the request is unknown: upgrade the service",
                    ));
                }
            }
            Ok(result)
        })
    }
}

fn column<T: FromStr>(row: &Columns, at: usize) -> Result<T, BoxError> {
    let parsed = text(row, at).and_then(|value| value.parse().ok());
    parsed.ok_or_else(|| format!("column {at} of the response is missing or invalid").into())
}
