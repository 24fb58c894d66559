//! A worker in three groups: `rows` (offsets in SQLite), `offsets` (offsets at the coordinator) and `locks`.
//!
//! It appends its events to `DIRECTORY/NAME.log`, and stops when `DIRECTORY/NAME.stop` appears.

use std::fs::File;
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use tenure_model::{LeaseSettings, TopicName};
use tenure_sdk::consumer::{Backoff, Lifecycle, LifecycleEvents, Preparation, Then};
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::resource::{Leading, Singleton};
use tenure_sdk::sink::BoxError;
use tenure_sdk::testing::MemorySource;
use tenure_sdk::{Consumer, ConsumerBuilder, End, ErrorPolicy, Limits, Owned, Stopper};
use tenure_sink_sqlite::{SqliteSettings, SqliteSink};
use tokio::time::sleep;

const PARTITION_COUNT: u32 = 6;
const BATCH: Limits = Limits { records: 5, bytes: 1024, wait: Duration::ZERO };
const BATCH_INTERVAL: Duration = Duration::from_millis(100);
const TABLE: &str = "CREATE TABLE IF NOT EXISTS orders (part INTEGER, position INTEGER)";

pub(super) struct Worker {
    pub(super) coordinators: Vec<String>,
    pub(super) directory: PathBuf,
    pub(super) name: String,
    pub(super) ttl_ms: u64,
    /// Records in each partition.
    pub(super) record_count: u64,
    pub(super) metadata_bytes: usize,
}

pub(super) async fn run(worker: Worker) -> Result<(), BoxError> {
    let worker = Arc::new(worker);
    let database = worker.directory.join("rows.db");
    let sink = SqliteSink::open(database, SqliteSettings::default()).await?;
    sink.migrate().await?;
    sink.with_connection(|connection| connection.execute_batch(TABLE)).await?;

    let rows = worker.consumer("rows")?.home(sink).build()?;
    let offsets = worker.consumer("offsets")?.instance_id(worker.name.parse()?).build()?;
    let member = worker.name.parse()?;
    let lock = Singleton::new("locks".parse()?, "nightly".parse()?, worker.coordinators.clone())
        .with(|builder| builder.member(member).lease(worker.lease()))
        .build()?;

    tokio::spawn(log_events(worker.clone(), "rows", rows.lifecycle()));
    tokio::spawn(log_events(worker.clone(), "offsets", offsets.lifecycle()));
    tokio::spawn(log_events(worker.clone(), "locks", lock.lifecycle()));
    let stoppers = [rows.stopper(), offsets.stopper(), lock.stopper()];
    tokio::spawn(stop_on_request(worker.file("stop"), stoppers));

    let commit = move |owned, ()| commit_offsets(worker.clone(), owned);
    tokio::try_join!(
        Box::pin(rows.run(write_rows)),
        Box::pin(offsets.run_warm(|_: Preparation| async { Ok(()) }, commit)),
        Box::pin(lock.run(hold_lock)),
    )?;
    Ok(())
}

impl Worker {
    fn consumer(&self, group: &str) -> Result<ConsumerBuilder<CoordinatorOffsets>, BoxError> {
        let (source, topic) = (MemorySource::new(), TopicName::new("orders")?);
        source.create_topic(&topic, PARTITION_COUNT);
        for index in 0..PARTITION_COUNT {
            for _ in 0..self.record_count {
                source.append(&topic, index, "order");
            }
        }

        let coordinators = self.coordinators.clone();
        Ok(Consumer::builder(group.parse()?, vec![topic], Arc::new(source), coordinators)
            .member(self.name.parse()?)
            .client("compat")
            .weight(2)
            .partitions_max(PARTITION_COUNT)
            .lease(self.lease())
            .on_error(ErrorPolicy::retry(100, Backoff::default()).then(Then::Park)))
    }

    fn lease(&self) -> LeaseSettings {
        let ttl_ms = self.ttl_ms;
        LeaseSettings { ttl_ms, heartbeat_interval_ms: ttl_ms / 10, clock_drift_max_ms: 500 }
    }

    fn file(&self, extension: &str) -> PathBuf {
        self.directory.join(&self.name).with_extension(extension)
    }

    fn log(&self, line: &str) {
        let file = File::options().create(true).append(true).open(self.file("log"));
        let mut file = file.expect("the log opens");
        file.write_all(format!("{line}\n").as_bytes()).expect("the log is writable");
    }
}

async fn write_rows(owned: Owned<SqliteSink>) -> Result<(), BoxError> {
    let (mut input, mut writer) = owned.split();
    while let Some(batch) = input.next_batch(&BATCH).await {
        let mut tx = writer.begin().await?;
        for record in &batch {
            let row = (record.partition.index.get(), record.offset.signed());
            tx.execute("INSERT INTO orders VALUES (?1, ?2)", row).await?;
        }
        tx.commit(batch.next()).await?;
        sleep(BATCH_INTERVAL).await;
    }
    Ok(())
}

async fn commit_offsets(
    worker: Arc<Worker>,
    owned: Owned<CoordinatorOffsets>,
) -> Result<(), BoxError> {
    let index = owned.grant().partition.index;
    let (mut input, mut offsets) = owned.split();
    offsets.set_metadata(format!("{index}").repeat(worker.metadata_bytes))?;

    while let Some(batch) = input.next_batch(&BATCH).await {
        offsets.commit(batch.next()).await?;
        worker.log(&format!("committed {index} {}", batch.next()));
        sleep(BATCH_INTERVAL).await;
    }
    Ok(())
}

async fn hold_lock(leading: Leading) -> Result<(), BoxError> {
    match leading.ended().await {
        End::Revoked { deadline: _ } | End::Shutdown { deadline: _ } | End::Lost { cause: _ } => {
            Ok(())
        }
    }
}

async fn log_events(worker: Arc<Worker>, group: &str, mut events: LifecycleEvents) {
    while let Some(event) = events.next().await {
        match event {
            Lifecycle::Acquired { topic: _, partition, epoch, resume } => {
                worker.log(&format!("acquired {group} {} at {resume} {epoch}", partition.index));
            }
            Lifecycle::Lost { partition, epoch, cause } => {
                worker.log(&format!("lost {group} {} {epoch} {cause:?}", partition.index));
            }
            Lifecycle::Missed { count } => worker.log(&format!("lost {count} events")),
            Lifecycle::Joined { .. }
            | Lifecycle::Preparing { .. }
            | Lifecycle::PreparationEnded { .. }
            | Lifecycle::Granted { .. }
            | Lifecycle::Regained { .. }
            | Lifecycle::Revoking { .. }
            | Lifecycle::Released { .. }
            | Lifecycle::LeaseAtRisk { .. }
            | Lifecycle::LeaseRenewed
            | Lifecycle::Ended => {}
        }
    }
}

async fn stop_on_request(file: PathBuf, stoppers: [Stopper; 3]) {
    while !file.exists() {
        sleep(BATCH_INTERVAL).await;
    }
    for stopper in stoppers {
        stopper.stop(Duration::from_secs(20));
    }
}
