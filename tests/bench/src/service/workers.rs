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

use super::orders::{Keys, Order};
use crate::BenchError;

/// The environment variable that holds a child's [`Job`] as JSON.
pub(super) const JOB: &str = "TENURE_BENCH_SERVICE";

pub(super) const SCHEMA: &str = "
    CREATE TABLE balances (account int PRIMARY KEY, cents bigint NOT NULL, sent_at float8 NOT NULL);
    CREATE TABLE offsets (partition int PRIMARY KEY, next_offset bigint NOT NULL)";

const UPSERT: &str = "INSERT INTO balances VALUES ($1, $2, $3) \
    ON CONFLICT (account) DO UPDATE SET cents = balances.cents + $2, sent_at = $3";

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
    /// An unfenced loop with a transaction for each record.
    PerRecord,
    /// A service with default settings whose handler waits for each statement.
    Own,
    /// The same handler, which shares transactions.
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
        Program::Plain | Program::Pipelined | Program::PerRecord => {
            tokio::spawn(plain_loop(job)).await?
        }
        Program::Own => {
            let service = Service::from_env(&job.group)?.with_state(job.keys);
            Ok(service.on(job.topic, bill).run().await?)
        }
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

/// A member of a Kafka group with one transaction per poll or per record. Its database is new, so it has no offsets to seek to.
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

    if job.program == Program::PerRecord {
        loop {
            let order: Order =
                serde_json::from_slice(consumer.recv().await?.payload().unwrap_or_default())?;
            let tx = client.transaction().await?;
            tx.execute(&upsert, &[&order.account(job.keys), &order.cents, &order.sent_at]).await?;
            tx.commit().await?;
        }
    }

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
