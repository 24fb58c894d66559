//! The programs that are compared. `tests/python/bench/everyday.py` is the Python service.

use std::env;

use futures::FutureExt as _;
use rdkafka::consumer::{Consumer as _, StreamConsumer};
use rdkafka::{ClientConfig, Message as _};
use tenure::postgres::Tx;
use tenure::{Message, Service};
use tokio::signal::unix::{SignalKind, signal};
use tokio_postgres::NoTls;

use super::tuned;
use crate::BenchError;

/// The environment variable that makes this program a worker, with the name of a [`Program`].
pub(super) const PROGRAM: &str = "TENURE_BENCH_EVERYDAY";

pub(super) const SCHEMA: &str = "
    CREATE TABLE handled (partition bigint, record_offset bigint, sent_at float8, pid bigint);
    CREATE INDEX ON handled (sent_at);
    CREATE INDEX ON handled (pid)";

pub(super) const INSERT: &str = "INSERT INTO handled VALUES ($1, $2, $3, $4)";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Program {
    Rust,
    Python,
    /// An unfenced member of a Kafka group, with the protocol of KIP-848.
    Kafka,
    /// A [tuned] member, whose rebalances stop all partitions.
    TunedEager,
    /// The same with incremental rebalances.
    TunedCooperative,
}

impl Program {
    pub(super) const ALL: [Self; 5] =
        [Self::Rust, Self::Python, Self::Kafka, Self::TunedEager, Self::TunedCooperative];

    pub(super) const fn is_service(self) -> bool {
        matches!(self, Self::Rust | Self::Python)
    }

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Rust => "rust",
            Self::Python => "python",
            Self::Kafka => "kafka",
            Self::TunedEager => "tuned_eager",
            Self::TunedCooperative => "tuned_cooperative",
        }
    }
}

/// Runs until SIGTERM.
#[tokio::main]
pub(super) async fn run(program: &str) -> Result<(), BenchError> {
    let topic = env::var("TOPIC")?;
    match Program::ALL.into_iter().find(|known| known.name() == program) {
        Some(Program::Rust) => Ok(Service::from_env(&topic)?.on(topic, store).run().await?),
        Some(Program::Kafka) => kafka_member(&topic).await,
        Some(Program::TunedEager) => tuned::run(&topic, "range").await,
        Some(Program::TunedCooperative) => tuned::run(&topic, "cooperative-sticky").await,
        Some(Program::Python) | None => {
            Err(format!("{program} is no worker of this program").into())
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

async fn store(sent_at: Message<f64>, tx: &mut Tx) -> tenure::Result<()> {
    let (record, pid) = (sent_at.record(), i64::from(std::process::id()));
    let (partition, offset) = (i64::from(record.partition.index.get()), record.offset.signed());
    tx.execute(INSERT, &[&partition, &offset, sent_at.value(), &pid]).await?;
    Ok(())
}

/// Stores what has arrived in one transaction, and leaves the offsets to Kafka's automatic commit.
async fn kafka_member(topic: &str) -> Result<(), BenchError> {
    let mut terminate = signal(SignalKind::terminate())?;
    let (mut client, connection) =
        tokio_postgres::connect(&env::var("DATABASE_URL")?, NoTls).await?;
    tokio::spawn(connection);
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
