//! The programs that are compared. `tests/python/bench/everyday.py` and `BenchWorker` have those of other languages.

use std::env;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt as _;
use rdkafka::consumer::{Consumer as _, StreamConsumer};
use rdkafka::{ClientConfig, Message as _};
use tenure::postgres::Tx;
use tenure::{Message, NoTx, Service, Topic};
use tokio::signal::unix::{SignalKind, signal};
use tokio_postgres::{Client, NoTls};

use super::tuned;
use crate::BenchError;

/// The environment variable that makes this program a worker, with a [`Program`] as JSON.
pub(super) const PROGRAM: &str = "TENURE_BENCH_EVERYDAY";

pub(super) const SCHEMA: &str = "
    CREATE TABLE handled (partition bigint, record_offset bigint, sent_at float8, pid bigint);
    CREATE INDEX ON handled (sent_at);
    CREATE INDEX ON handled (pid)";

pub(super) const INSERT: &str = "INSERT INTO handled VALUES ($1, $2, $3, $4)";

/// The `before` step. Its concurrency is the default of Python and Spring.
const STEP: Duration = Duration::from_millis(5);
const STEP_COUNT: usize = 16;

/// A consumer in the scenario `everyday`.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum, serde::Serialize, serde::Deserialize,
)]
pub enum Program {
    /// A Rust service.
    Rust,
    /// A Python service.
    Python,
    /// A `@KafkaListener` on Tenure.
    Spring,
    /// A Rust service with a `before` step.
    RustBefore,
    /// A Python service with a `before` step.
    PythonBefore,
    /// A `@TenureListener` with a `before` step.
    SpringBefore,
    /// A Rust service without a database, whose handler writes to PostgreSQL as to any other system.
    NoDatabase,
    /// The same with a lease of 3 s.
    NoDatabaseTuned,
    /// An unfenced member of a Kafka group, with the protocol of KIP-848.
    Kafka,
    /// A fenced member with short timeouts, whose rebalances stop all partitions.
    TunedEager,
    /// The same with incremental rebalances.
    TunedCooperative,
}

impl Program {
    pub(super) const fn is_service(self) -> bool {
        !matches!(self, Self::Kafka | Self::TunedEager | Self::TunedCooperative)
    }

    pub(super) const fn has_step(self) -> bool {
        matches!(self, Self::RustBefore | Self::PythonBefore | Self::SpringBefore)
    }

    pub(super) const fn waits_for_its_lease(self) -> bool {
        self.has_step() || matches!(self, Self::NoDatabase | Self::NoDatabaseTuned)
    }

    pub(super) const fn is_fenced(self) -> bool {
        !matches!(self, Self::Kafka | Self::NoDatabase | Self::NoDatabaseTuned)
    }

    /// How long its members run before the first event. The JIT compiler would otherwise count as a pause.
    pub(super) const fn warm_up(self) -> Duration {
        Duration::from_secs(if matches!(self, Self::Spring | Self::SpringBefore) { 60 } else { 2 })
    }
}

/// Runs until SIGTERM.
#[tokio::main]
pub(super) async fn run(program: Program) -> Result<(), BenchError> {
    let group = env::var("GROUP")?;
    let topic = env::var("TOPIC")?;
    match program {
        Program::Rust => Ok(Service::from_env(&group)?.on(topic, store).run().await?),
        Program::RustBefore => {
            let topic = Topic::<f64>::json(topic).before(STEP_COUNT, wait);
            Ok(Service::from_env(&group)?.on(topic, store).run().await?)
        }
        Program::NoDatabase | Program::NoDatabaseTuned => {
            let service = Service::from_env(&group)?.with_state(Arc::new(connect().await?));
            Ok(service.on(topic, store_unfenced).run().await?)
        }
        Program::Kafka => kafka_member(&topic).await,
        Program::TunedEager => tuned::run(&topic, "range").await,
        Program::TunedCooperative => tuned::run(&topic, "cooperative-sticky").await,
        Program::Python | Program::Spring | Program::PythonBefore | Program::SpringBefore => {
            Err(format!("{program:?} is no worker of this program").into())
        }
    }
}

/// The settings of a Kafka group's member that stores an offset after its record.
pub(super) fn member_config(group: &str) -> Result<ClientConfig, BenchError> {
    let mut config = ClientConfig::new();
    config
        .set("bootstrap.servers", env::var("KAFKA_BOOTSTRAP")?)
        .set("group.id", group)
        .set("auto.offset.reset", "earliest")
        .set("enable.auto.offset.store", "false");
    Ok(config)
}

async fn wait(_sent_at: Message<f64>) -> tenure::Result<()> {
    tokio::time::sleep(STEP).await;
    Ok(())
}

async fn store(sent_at: Message<f64>, tx: &mut Tx) -> tenure::Result<()> {
    let (record, pid) = (sent_at.record(), i64::from(std::process::id()));
    let (partition, offset) = (i64::from(record.partition.index.get()), record.offset.signed());
    tx.execute(INSERT, &[&partition, &offset, sent_at.value(), &pid]).await?;
    Ok(())
}

async fn store_unfenced(
    sent_at: Message<f64>,
    _: &mut NoTx,
    client: Arc<Client>,
) -> tenure::Result<()> {
    let record = sent_at.record();
    let partition = i64::from(record.partition.index.get());
    let pid = i64::from(std::process::id());

    client.execute(INSERT, &[&partition, &record.offset.signed(), sent_at.value(), &pid]).await?;
    Ok(())
}

pub(super) async fn connect() -> Result<Client, BenchError> {
    let (client, connection) = tokio_postgres::connect(&env::var("DATABASE_URL")?, NoTls).await?;
    tokio::spawn(connection);
    Ok(client)
}

/// Stores what has arrived in one transaction, and leaves the offsets to Kafka's automatic commit.
async fn kafka_member(topic: &str) -> Result<(), BenchError> {
    let mut terminate = signal(SignalKind::terminate())?;
    let mut client = connect().await?;
    let (insert, pid) = (client.prepare(INSERT).await?, i64::from(std::process::id()));

    let consumer: StreamConsumer =
        member_config(topic)?.set("group.protocol", "consumer").create()?;
    consumer.subscribe(&[topic])?;

    loop {
        let mut messages = tokio::select! {
            biased;
            _ = terminate.recv() => return Ok(()),
            message = consumer.recv() => vec![message?],
        };
        while let Some(message) = consumer.recv().now_or_never() {
            messages.push(message?);
        }

        let tx = client.transaction().await?;
        for message in &messages {
            let sent_at: f64 = serde_json::from_slice(message.payload().unwrap_or_default())?;
            let partition = i64::from(message.partition());
            tx.execute(&insert, &[&partition, &message.offset(), &sent_at, &pid]).await?;
        }
        tx.commit().await?;

        for message in &messages {
            // Fails for a partition that was revoked meanwhile, whose next owner repeats the record.
            drop(consumer.store_offset_from_message(message));
        }
    }
}
