//! The programs that are compared. Each runs in a child process until it is killed.

use std::collections::BTreeMap;

use futures::future::try_join_all;
use rdkafka::consumer::{Consumer as _, StreamConsumer};
use rdkafka::message::BorrowedMessage;
use rdkafka::{ClientConfig, Message as _};
use tenure::postgres::Tx;
use tenure::{Message, Service, Settings, Topic};
use tenure_sdk::Limits;
use tokio::time::{Instant, timeout_at};
use tokio_postgres::NoTls;

use crate::BenchError;
use crate::orders::{Keys, Order, UPSERT};

/// The environment variable that holds a child's [`Job`] as JSON.
pub(super) const JOB: &str = "TENURE_BENCH_SERVICE";

const STORE_OFFSETS: &str = "INSERT INTO offsets SELECT * FROM unnest($1::int[], $2::bigint[]) \
    ON CONFLICT (partition) DO UPDATE SET next_offset = excluded.next_offset";

#[derive(
    Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, serde::Serialize, serde::Deserialize,
)]
pub(super) enum Program {
    /// An unfenced loop that waits for each statement.
    Plain,
    /// The same loop, which sends all statements of a batch before it waits.
    Pipelined,
    /// A service whose handler shares transactions, and waits for each statement.
    Service,
    /// A service whose handler queues it.
    Queued,
}

#[derive(serde::Serialize, serde::Deserialize)]
pub(super) struct Job {
    pub(super) program: Program,
    pub(super) keys: Keys,
    pub(super) group: String,
    pub(super) topic: String,
}

#[tokio::main]
pub(super) async fn run(job: Job) -> Result<(), BenchError> {
    match job.program {
        // As a task, it shares a thread with its connection.
        Program::Plain | Program::Pipelined => tokio::spawn(plain_loop(job)).await?,
        Program::Service => {
            let service = Service::from_env(&job.group)?.with_state(job.keys);
            Ok(service.on(Topic::json(job.topic).share_transactions(true), bill).run().await?)
        }
        Program::Queued => {
            let service = Service::from_env(&job.group)?.with_state(job.keys);
            Ok(service.on(job.topic, queue_bill).run().await?)
        }
    }
}

async fn bill(order: Message<Order>, tx: &mut Tx, keys: Keys) -> tenure::Result<()> {
    tx.execute(UPSERT, &[&order.account(keys), &order.cents, &order.sent_at]).await?;
    Ok(())
}

async fn queue_bill(order: Message<Order>, tx: &mut Tx, keys: Keys) -> tenure::Result<()> {
    tx.queue(UPSERT, &[&order.account(keys), &order.cents, &order.sent_at]).await?;
    Ok(())
}

/// A member of a Kafka group with one transaction per poll. Its database is new, so it has no offsets to seek to.
async fn plain_loop(job: Job) -> Result<(), BenchError> {
    let consumer: StreamConsumer = ClientConfig::new()
        .set("bootstrap.servers", std::env::var("KAFKA_BOOTSTRAP")?)
        .set("group.id", &job.group)
        .set("enable.auto.commit", "false")
        .set("auto.offset.reset", "earliest")
        // As in `KafkaSource`. With the defaults, the loop would use more memory and wait for fetches.
        .set("queued.min.messages", "50000")
        .set("fetch.queue.backoff.ms", "10")
        .create()?;
    consumer.subscribe(&[&job.topic])?;

    let (mut client, connection) =
        tokio_postgres::connect(&std::env::var("DATABASE_URL")?, NoTls).await?;
    tokio::spawn(connection);
    let (upsert, store_offsets) =
        (client.prepare(UPSERT).await?, client.prepare(STORE_OFFSETS).await?);

    let limits = Settings::from_env(&job.group)?.batch;
    loop {
        let messages = poll(&consumer, limits).await?;
        let tx = client.transaction().await?;

        let (mut offsets, mut pipeline) = (BTreeMap::new(), Vec::new());
        for message in messages {
            let order: Order = serde_json::from_slice(message.payload().unwrap_or_default())?;
            let (tx, upsert, account) = (&tx, &upsert, order.account(job.keys));
            let write =
                async move { tx.execute(upsert, &[&account, &order.cents, &order.sent_at]).await };
            if job.program == Program::Pipelined {
                pipeline.push(write);
            } else {
                write.await?;
            }
            offsets.insert(message.partition(), message.offset() + 1);
        }
        try_join_all(pipeline).await?;

        let (partitions, offsets): (Vec<i32>, Vec<i64>) = offsets.into_iter().unzip();
        tx.execute(&store_offsets, &[&partitions, &offsets]).await?;
        tx.commit().await?;
    }
}

/// Collects a batch within the service's default limits.
async fn poll(
    consumer: &StreamConsumer,
    limits: Limits,
) -> Result<Vec<BorrowedMessage<'_>>, BenchError> {
    let mut messages = vec![consumer.recv().await?];
    let due = Instant::now() + limits.wait;

    while messages.len() < limits.records
        && let Ok(message) = timeout_at(due, consumer.recv()).await
    {
        messages.push(message?);
    }
    Ok(messages)
}
