//! An offset belongs to one log.

use std::sync::atomic::{AtomicBool, Ordering};

use tenure_model::OffsetTarget;

use super::table::{Table, copy, offset};
use super::*;
use crate::partition::FaultKind;

/// Where the new leader's log differs.
const DIVERGENCE: u64 = 3;

/// A log with leader epochs, and one unclean election.
struct Log {
    source: MemorySource,
    has_new_leader: AtomicBool,
}

impl Log {
    /// Five records under the first leader.
    fn of(bench: &Bench) -> Arc<Self> {
        bench.append(0, 5);
        Arc::new(Self { source: bench.source.clone(), has_new_leader: AtomicBool::new(false) })
    }

    /// Between two grants, the log is truncated and refills beyond the committed offset.
    async fn truncate(&self, bench: &Bench) {
        tokio::time::sleep(SECOND).await;
        bench.revoke(1).await;
        self.has_new_leader.store(true, Ordering::SeqCst);
        bench.append(0, 2);
        bench.grant(0);
    }
}

#[async_trait]
impl RecordSource for Log {
    async fn topics(&self, names: &[TopicName]) -> Result<Vec<TopicInfo>, SourceError> {
        RecordSource::topics(&self.source, names).await
    }

    async fn start(
        &self,
        topic: &TopicName,
        partition: Partition,
        policy: ResetPolicy,
    ) -> Result<NextOffset, SourceError> {
        self.source.start(topic, partition, policy).await
    }

    async fn open(
        &self,
        topic: &TopicName,
        partition: Partition,
        from: NextOffset,
        read_ahead: ReadAhead,
    ) -> Result<RecordStream, SourceError> {
        self.source.open(topic, partition, from, read_ahead).await
    }

    async fn open_at_epoch(
        &self,
        topic: &TopicName,
        partition: Partition,
        from: NextOffset,
        leader_epoch: Option<i32>,
        read_ahead: ReadAhead,
    ) -> Result<RecordStream, SourceError> {
        if leader_epoch.is_none() || leader_epoch == self.leader_epoch(partition, from) {
            return self.open(topic, partition, from, read_ahead).await;
        }

        let (sender, stream) = mpsc::channel(1);
        let error = SourceError::Truncated { topic: topic.clone(), index: 0, wanted: from };
        sender.send(Fetched::Failed(error)).await.unwrap();
        Ok(stream)
    }

    fn leader_epoch(&self, _partition: Partition, next: NextOffset) -> Option<i32> {
        Some(i32::from(self.has_new_leader.load(Ordering::SeqCst) && next.get() > DIVERGENCE))
    }

    fn divergence(&self, _partition: Partition) -> Option<NextOffset> {
        Some(offset(DIVERGENCE))
    }

    async fn close(&self, partition: Partition) {
        self.source.close(partition).await;
    }

    async fn shutdown(&self, deadline: Duration) {
        self.source.shutdown(deadline).await;
    }
}

async fn stops(bench: &Bench) {
    let kind = FaultKind::LogDiverged { at: Some(offset(DIVERGENCE)) };
    let line = bench.coordinator.logged(&format!("fault 0 e2 {kind:?}")).await;
    assert!(line.contains("diverges at offset 3, below the committed offset 5"), "{line}");
    tokio::time::sleep(SECOND * 60).await;
}

#[tokio::test(start_paused = true)]
async fn truncation_stops_a_sink_home_until_its_offset_is_reset() {
    for to in [DIVERGENCE, 5] {
        let (bench, table) = (Bench::new(1), Table::default());
        let log = Log::of(&bench);
        bench.own(bench.builder_over(log.clone()).home(table.clone()), copy).await;

        log.truncate(&bench).await;
        stops(&bench).await;
        table.has(0..5).await;

        bench.revoke(2).await;
        bench.reset(OffsetTarget::At(offset(to)));
        bench.grant(0);
        table.has((0..5).chain(to..7)).await;
    }
}

#[tokio::test(start_paused = true)]
async fn truncation_stops_a_partition_whose_leader_epoch_is_at_the_coordinator() {
    let bench = Bench::new(1);
    let log = Log::of(&bench);
    bench.own(bench.builder_over(log.clone()), doing_all(&bench)).await;

    log.truncate(&bench).await;
    stops(&bench).await;
    assert_eq!(bench.lines(&["deliver"]), ["deliver 0 e1 0..5"]);
}

#[tokio::test(start_paused = true)]
async fn rewind_policy_resumes_where_the_logs_diverge() {
    let (bench, table) = (Bench::new(1), Table::default());
    let log = Log::of(&bench);
    let builder = bench.builder_over(log.clone()).on_truncation(TruncationPolicy::Rewind);
    bench.own(builder.home(table.clone()), copy).await;
    log.truncate(&bench).await;
    table.has((0..5).chain(3..7)).await;

    let bench = Bench::new(1);
    let log = Log::of(&bench);
    let builder = bench.builder_over(log.clone()).on_truncation(TruncationPolicy::Rewind);
    bench.own(builder, doing_all(&bench)).await;
    log.truncate(&bench).await;
    bench.coordinator.logged("deliver 0 e2 3..7").await;
}
