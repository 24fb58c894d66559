//! Handles a partition's deferred records, under its grant and without moving its offset.

use std::sync::Arc;

use tenure_sdk::sink::BoxError;

use super::Owner;
use crate::home::{Home, Transaction};
use crate::route::delivery::Delivery;
use crate::stored::deferred_table::DeferredRecord;
use crate::worker::before::Ending;

impl<X: Transaction> Owner<'_, X> {
    /// Handles one batch of due records. Returns whether more may be due.
    pub(super) async fn process_due(&mut self, ending: &Ending<'_>) -> Result<bool, BoxError> {
        let (worker, grant) = (self.worker, self.grant);
        let Some(deferred) = &worker.deferred else { return Ok(false) };

        let limits = worker.limits(true);
        let query =
            deferred.table.select_due(&grant.topic, grant.partition, self.committed, &limits);
        let rows = worker.home.query(&query).await?;
        let records = rows.iter().map(DeferredRecord::decode).collect::<Result<Vec<_>, _>>()?;
        drop(rows);

        if let Some(retried) = worker.retried.as_ref().filter(|_| !records.is_empty()) {
            retried.prepare(&worker.home).await?;
        }

        let is_full = records.len() >= limits.records;
        self.process_stored(records, ending).await?;
        deferred.note_change();
        Ok(is_full)
    }

    /// Each record is deleted by the transaction that decides its fate.
    pub(crate) async fn process_stored(
        &mut self,
        records: Vec<DeferredRecord>,
        ending: &Ending<'_>,
    ) -> Result<(), BoxError> {
        let (grant, attempts_max) = (Arc::new(self.grant.clone()), self.worker.attempts_max);
        let deliver = |stored: DeferredRecord| {
            let origin = stored.origin();
            Delivery::new(stored.record, &grant, origin, attempts_max)
        };

        self.is_urgent = true;
        self.deliver(records.into_iter().map(deliver).collect(), self.committed, ending).await
    }
}
