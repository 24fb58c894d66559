//! Reads what a drill has published. No relay runs, so the records stay in the outbox.

use anyhow::Result;

use crate::home::{Home, Transaction};
use crate::outbox::record::OutputRecord;
use crate::relay::table::OutboxTable;
use crate::worker::Worker;

pub(super) struct Published {
    /// The last row of earlier drills.
    last_id: i64,
}

impl Published {
    pub(super) async fn from_now<X: Transaction>(worker: &Worker<X>) -> Result<Self> {
        let earlier = Self { last_id: 0 }.rows(worker).await?;
        Ok(Self { last_id: earlier.last().map_or(0, |(id, _)| *id) })
    }

    pub(super) async fn read<X: Transaction>(
        &self,
        worker: &Worker<X>,
    ) -> Result<Vec<OutputRecord>> {
        Ok(self.rows(worker).await?.into_iter().map(|(_, record)| record).collect())
    }

    async fn rows<X: Transaction>(&self, worker: &Worker<X>) -> Result<Vec<(i64, OutputRecord)>> {
        let (fence, _) = worker.home.fence_sql().unwrap_or_default();
        let mut rows = Vec::new();
        for topic in worker.outbox.topics() {
            let table = OutboxTable::new(&fence, &worker.group, topic)?;
            rows.extend(
                table.decode(&worker.home.query(&table.select_after(self.last_id)).await?)?,
            );
        }

        rows.sort_by_key(|(id, _)| *id);
        Ok(rows)
    }
}
