//! A consumer that keeps its offsets in SQLite, as a service does, and therefore continues without the coordinators.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use tenure_kafka::{KafkaSettings, KafkaSource};
use tenure_model::LeaseSettings;
use tenure_sdk::consumer::{Consumer, ConsumerBuilder, Limits, Owned};
use tenure_sdk::report::Reporter;
use tenure_sdk::report::times::HandlerTimes;
use tenure_sdk::sink::BoxError;
use tenure_sink_sqlite::{SqliteSettings, SqliteSink};
use tokio::task::JoinSet;

use super::orders::Orders;
use super::story::TTL_MS;
use super::worker::{INSERT, SCHEMA};

pub(super) const GROUP: &str = "archivers";

const CONTINUE_FOR: Duration = Duration::from_secs(24 * 60 * 60);

/// Runs in this process until it is dropped.
pub(super) struct Archiver {
    pub(super) database: PathBuf,
    pub(super) sink: SqliteSink,
    counts: Arc<Counts>,
    _task: JoinSet<()>,
}

#[derive(Default)]
struct Counts {
    stored: AtomicU64,
    /// Those that were stored after the lease had ended.
    unconfirmed: AtomicU64,
    /// Whether that applies to the last one.
    is_unconfirmed: AtomicBool,
    reporter: Reporter,
}

impl Archiver {
    pub(super) async fn start(
        folder: &Path,
        orders: &Orders,
        coordinators: Vec<String>,
    ) -> Result<Self, BoxError> {
        let database = folder.join("archive.db");
        let sink = SqliteSink::open(&database, SqliteSettings::default()).await?;
        sink.migrate().await?;
        sink.with_connection(|connection| connection.execute_batch(SCHEMA)).await?;

        let builder = release(1, sink.clone(), orders, coordinators)?;
        let consumer = builder.client("archiver").lease(LeaseSettings::for_ttl(TTL_MS)).build()?;

        let counts = Arc::new(Counts { reporter: consumer.reporter(), ..Counts::default() });
        let mut task = JoinSet::new();
        let shared = Arc::clone(&counts);
        task.spawn(async move {
            if let Err(error) = consumer.run(move |owned| archive(owned, Arc::clone(&shared))).await
            {
                tracing::error!(%error, "the archiver has stopped");
            }
        });
        Ok(Self { database, sink, counts, _task: task })
    }

    pub(super) fn stored(&self) -> u64 {
        self.counts.stored.load(Ordering::Relaxed)
    }

    /// How many orders it has stored without a lease.
    pub(super) fn stored_unconfirmed(&self) -> u64 {
        self.counts.unconfirmed.load(Ordering::Relaxed)
    }

    pub(super) fn is_unconfirmed(&self) -> bool {
        self.counts.is_unconfirmed.load(Ordering::Relaxed)
    }
}

/// A member of the group. No handler of it passes a record without storing it, so it can take part in second opinions.
pub(super) fn release(
    version: u8,
    sink: SqliteSink,
    orders: &Orders,
    coordinators: Vec<String>,
) -> Result<ConsumerBuilder<SqliteSink>, BoxError> {
    let source = Arc::new(KafkaSource::new(KafkaSettings::new(orders.bootstrap.as_str()))?);
    let builder =
        Consumer::builder(GROUP.parse()?, vec![orders.topic.clone()], source, coordinators)
            .label("version".parse()?, version.to_string())
            .second_opinion(String::new())
            .declare_types(String::new())
            .continue_for(CONTINUE_FOR);
    Ok(builder.home(sink))
}

async fn archive(owned: Owned<SqliteSink>, counts: Arc<Counts>) -> Result<(), BoxError> {
    let grant = owned.grant().clone();
    let (mut input, mut writer) = owned.split();
    let (index, epoch) = (grant.partition.index.get(), i64::try_from(grant.epoch.get())?);

    while let Some(batch) = input.next_batch(&Limits::DEFAULT).await {
        let offsets = Vec::from_iter(batch.iter().map(|record| record.offset.signed()));
        let mut tx = writer.begin().await?;
        tx.run(move |connection| {
            let mut insert = connection.prepare_cached(INSERT)?;
            for offset in offsets {
                insert.execute((index, offset, epoch, GROUP, None::<Vec<u8>>))?;
            }
            Ok(())
        })
        .await?;
        tx.commit(batch.next()).await?;

        let (count, is_unconfirmed) = (batch.len() as u64, !grant.lease.is_confirmed());
        counts.unconfirmed.fetch_add(if is_unconfirmed { count } else { 0 }, Ordering::Relaxed);
        counts.is_unconfirmed.store(is_unconfirmed, Ordering::Relaxed);
        counts.stored.fetch_add(count, Ordering::Relaxed);

        // The web UI compares this with a new release.
        counts.reporter.handled(count);
        counts.reporter.set_handler_times(&HandlerTimes::default(), Vec::new());
    }
    Ok(())
}
