//! A database with one partition's fence, and faults on demand.

use std::error::Error;

use parking_lot::{Mutex, MutexGuard};

use super::*;
use crate::grant::Grant;
use crate::sink::{
    ErrorClass, FenceRow, FenceStore, FenceWriter, SinkError, StoredLeaderEpoch, Takeover,
    WriteAtOnce,
};

#[derive(Clone, Default)]
pub(super) struct Table(Arc<Mutex<Contents>>);

#[derive(Clone, Default)]
pub(super) struct Contents {
    pub(super) fence: Option<FenceRow>,
    pub(super) rows: Vec<u64>,
    pub(super) leader_epoch: Option<(NextOffset, i32)>,
    /// Fails every call.
    pub(super) is_down: bool,
    /// Fails commits.
    pub(super) commit_error: Option<fn() -> SinkError>,
    /// Commits of more rows time out.
    pub(super) rows_max: Option<usize>,
    pub(super) rejected: Option<u64>,
    pub(super) settle_count: usize,
}

/// An error of the table's driver.
#[derive(Debug, thiserror::Error)]
#[error("deadlock")]
pub(super) struct Deadlock;

impl Table {
    pub(super) fn lock(&self) -> MutexGuard<'_, Contents> {
        self.0.lock()
    }

    fn connect(&self) -> Result<MutexGuard<'_, Contents>, SinkError> {
        let contents = self.lock();
        if contents.is_down {
            Err(SinkError::transient("connection refused"))
        } else {
            Ok(contents)
        }
    }

    /// Waits up to 15 s for exactly these rows.
    pub(super) async fn has(&self, rows: impl IntoIterator<Item = u64>) {
        let rows: Vec<u64> = rows.into_iter().collect();
        for _ in 0..150 {
            if self.lock().rows == rows {
                return;
            }
            tokio::time::sleep(SECOND / 10).await;
        }
        assert_eq!(self.lock().rows, rows);
    }
}

impl FenceStore for Table {
    type Transaction = Vec<u64>;

    fn name(&self) -> &str {
        "table"
    }

    fn takeover(&self) -> Takeover {
        Takeover::Bounded(Duration::ZERO)
    }

    async fn raise(&self, grant: &Grant) -> Result<FenceRow, SinkError> {
        let mut contents = self.connect()?;
        let fence =
            contents.fence.get_or_insert(FenceRow::new(grant.epoch, grant.member.to_string()));
        fence.epoch = fence.epoch.max(grant.epoch);
        Ok(fence.clone())
    }

    async fn read(&self, _grant: &Grant) -> Result<Option<FenceRow>, SinkError> {
        Ok(self.connect()?.fence.clone())
    }

    async fn begin(&self, grant: &Grant) -> Result<(Vec<u64>, Option<FenceRow>), SinkError> {
        Ok((Vec::new(), self.read(grant).await?))
    }

    async fn commit(
        &self,
        grant: &Grant,
        rows: Vec<u64>,
        row: &FenceRow,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        let mut contents = self.connect()?;
        if let Some(error) = contents.commit_error {
            return Err(error());
        }
        if contents.rows_max.is_some_and(|max| rows.len() > max) {
            return Err(SinkError::transient("timeout"));
        }
        if contents.rejected.is_some_and(|bad| rows.contains(&bad)) {
            return Err(SinkError::Rejected("bad row".into()));
        }

        contents.rows.extend(rows);
        contents.leader_epoch = grant.leader_epoch(next).map(|epoch| (next, epoch));
        contents.fence =
            Some(FenceRow { next_offset: Some(next), sequence: row.sequence + 1, ..row.clone() });
        Ok(())
    }

    async fn settle(&self, _grant: &Grant, _sequence: u64) -> Result<Option<FenceRow>, SinkError> {
        let mut contents = self.connect()?;
        if let Some(error) = contents.commit_error {
            return Err(error());
        }
        contents.settle_count += 1;
        Ok(contents.fence.clone())
    }

    fn classify(&self, error: &(dyn Error + 'static)) -> Option<ErrorClass> {
        error.is::<Deadlock>().then_some(ErrorClass::Transient)
    }

    async fn stored_leader_epoch(&self, _grant: &Grant) -> Result<StoredLeaderEpoch, SinkError> {
        Ok(match self.connect()?.leader_epoch {
            Some((next_offset, leader_epoch)) => {
                StoredLeaderEpoch::At { next_offset, leader_epoch }
            }
            None => StoredLeaderEpoch::Absent,
        })
    }
}

impl WriteAtOnce for Table {
    type Data<'d> = &'d [u64];

    async fn write(
        &self,
        grant: &Grant,
        row: &FenceRow,
        rows: Self::Data<'_>,
        next: NextOffset,
    ) -> Result<(), SinkError> {
        self.commit(grant, rows.to_vec(), row, next).await
    }
}

pub(super) fn offsets_of(batch: &Batch) -> Vec<u64> {
    batch.iter().map(|record| record.offset.get()).collect()
}

pub(super) async fn insert(
    writer: &mut FenceWriter<Table>,
    batch: &Batch,
) -> Result<(), SinkError> {
    let mut transaction = writer.begin().await?;
    transaction.extend(offsets_of(batch));
    transaction.commit(batch.next()).await
}

/// Writes each batch in one call.
pub(super) async fn copy(owned: Owned<Table>) -> Result<(), BoxError> {
    let (mut input, mut writer) = owned.split();
    while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
        writer.write(&offsets_of(&batch), batch.next()).await?;
    }
    Ok(())
}

impl Bench {
    /// Runs a consumer, and waits until it has acquired partition 0.
    pub(super) async fn own<S, F, Fut>(
        &self,
        builder: ConsumerBuilder<S>,
        handler: F,
    ) -> Arc<Counters>
    where
        S: FencedSink,
        F: Fn(Owned<S>) -> Fut + Send + Sync + 'static,
        Fut: Future<Output = Result<(), BoxError>> + Send + 'static,
    {
        let consumer = builder.build().unwrap();
        let counters = consumer.counters();
        drop(self.run(consumer, handler).await);
        self.grant(0);
        self.coordinator.logged("acquired 0").await;
        counters
    }

    /// Revokes partition 0 and waits for its release.
    pub(super) async fn revoke(&self, epoch: u64) {
        let epoch = tenure_model::Epoch::new(epoch).unwrap();
        self.coordinator.revoke(&self.member, self.partitions[0], epoch, SECOND);
        self.coordinator.logged(&format!("release 0 {epoch}")).await;
    }

    pub(super) fn reset(&self, to: tenure_model::OffsetTarget) {
        self.coordinator.reset(self.partitions[0], tenure_model::RequestId::new("r").unwrap(), to);
    }
}

pub(super) fn offset(value: u64) -> NextOffset {
    NextOffset::new(value).unwrap()
}
