//! Handles a partition's deferred records, under its grant and without moving its offset.

use std::sync::Arc;
use std::time::Duration;

use tenure_sdk::Limits;
use tenure_sdk::model::NextOffset;
use tenure_sdk::sink::BoxError;
use tokio::time::Instant;

use super::{Context, Ending, Owner};
use crate::home::{Home, Transaction};
use crate::route::delivery::Delivery;
use crate::stored::records::DeferredRecord;

/// The partition's topic waits during a batch of due records, so a batch aims at this duration.
const TURN: Duration = Duration::from_secs(2);

/// The size of the first batch, before the handler's speed is known.
pub(super) const FIRST_TURN_RECORDS: usize = 16;

/// How long the successor of lost owners takes due records singly, before any record of its topic.
pub(super) const SUSPECTS_FIRST: Duration = Duration::from_secs(10);

impl<X: Transaction> Owner<'_, X> {
    /// Handles up to `turn_records` due records, and adjusts that number. Returns whether more may be due.
    pub(super) async fn process_due(
        &mut self,
        turn_records: &mut usize,
        ending: &Ending<'_>,
    ) -> Result<bool, BoxError> {
        let worker = self.worker;
        let Some(deferred) = &worker.deferred else { return Ok(false) };

        let mut limits = super::batch::divided_limits(worker.limits, worker.busy.current());
        limits.records = limits.records.min(*turn_records);
        let records = self.read_due(self.committed, &limits).await?;

        let (count, started) = (records.len(), Instant::now());
        self.is_alone = true;
        self.deliver(records, self.committed, None, ending).await?;
        deferred.note_change();

        *turn_records = next_turn_records(*turn_records, count, started.elapsed());
        Ok(count >= limits.records)
    }
}

impl<X: Transaction> Context<'_, X> {
    /// Reads due records, except those from `before` on. Each is deleted by the transaction that decides its fate.
    pub(super) async fn read_due(
        &self,
        before: NextOffset,
        limits: &Limits,
    ) -> Result<Vec<Arc<Delivery>>, BoxError> {
        let Self { worker, grant, .. } = self;
        let Some(deferred) = &worker.deferred else { return Ok(Vec::new()) };

        let query = deferred.table.select_due(&grant.topic, grant.partition, before, limits);
        let rows = worker.home.query(&query).await?;
        let records = rows.iter().map(DeferredRecord::decode).collect::<Result<Vec<_>, _>>()?;
        drop(rows);

        if !records.is_empty() {
            deferred.check_retried(&worker.home, &worker.stored_tables().retried).await?;
        }
        Ok(self.stored_deliveries(records))
    }

    pub(super) fn stored_deliveries(&self, records: Vec<DeferredRecord>) -> Vec<Arc<Delivery>> {
        let grant = Arc::new(self.grant.clone());
        let deliver = |stored: DeferredRecord| {
            let origin = stored.origin();
            Delivery::new(stored.record, &grant, origin, self.worker.attempts_max)
        };
        records.into_iter().map(deliver).collect()
    }
}

/// The size of the next batch, after `count` of at most `limit` records took `elapsed`.
///
/// It at least doubles after a full batch in time, and shrinks only after a slow one: a batch handler's time hardly
/// depends on its records.
fn next_turn_records(limit: usize, count: usize, elapsed: Duration) -> usize {
    let fitting = count as u128 * TURN.as_millis() / elapsed.as_millis().max(1);
    let fitting = usize::try_from(fitting).unwrap_or(usize::MAX);

    if elapsed > 2 * TURN {
        fitting.max(1)
    } else if count >= limit && elapsed < TURN {
        fitting.max(limit.saturating_mul(2))
    } else {
        limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batch_of_due_records_follows_the_speed_of_the_handler() {
        let next = |limit, count, ms| next_turn_records(limit, count, Duration::from_millis(ms));

        assert_eq!(next(16, 16, 8_000), 4);
        assert_eq!(next(4, 4, 2_000), 4);
        assert_eq!(next(1, 1, 60_000), 1);
        assert_eq!(next(16, 16, 10), 3_200);
        assert_eq!(next(500, 3, 10), 500);
    }
}
