//! The Rust programs. Each runs in a child process until it is killed.

use std::env;

use rdkafka::consumer::{Consumer as _, StreamConsumer};
use rdkafka::{ClientConfig, Message as _, Offset, TopicPartitionList};
use tenure::postgres::Tx;
use tenure::{Message, Service, Topic};
use tokio::task::JoinSet;
use tokio_postgres::NoTls;

use super::case::{Program, STEP, STEP_COUNT};
use crate::BenchError;
use crate::orders::{Order, UPSERT};

/// The environment variable that holds a child's [`Job`] as JSON.
pub(super) const JOB: &str = "TENURE_BENCH_RATES";

const STORE_OFFSET: &str = "UPDATE offsets SET next_offset = $1 WHERE partition = $2";

#[derive(Clone, Copy, serde::Serialize, serde::Deserialize)]
pub(super) struct Job {
    pub(super) program: Program,
    pub(super) partition_count: u16,
    pub(super) connection_count: u16,
}

#[tokio::main]
pub(super) async fn run(job: Job) -> Result<(), BenchError> {
    let group = env::var("GROUP")?;
    let topic = Topic::<Order>::json(env::var("TOPIC")?);
    let topic = match job.program {
        Program::Plain | Program::Offset => return run_loops(job).await,
        Program::Tenure => topic,
        Program::Before => topic.before(usize::from(STEP_COUNT), wait),
    };
    Ok(Service::from_env(&group)?.on(topic, bill).run().await?)
}

async fn wait(_order: Message<Order>) -> tenure::Result<()> {
    tokio::time::sleep(STEP).await;
    Ok(())
}

async fn bill(order: Message<Order>, tx: &mut Tx) -> tenure::Result<()> {
    tx.execute(UPSERT, &[&order.customer, &order.cents, &order.sent_at]).await?;
    Ok(())
}

/// Ends with the first loop that fails, because the others would be an unequal peer.
async fn run_loops(job: Job) -> Result<(), BenchError> {
    let mut loops = JoinSet::new();
    for index in 0..job.connection_count {
        loops.spawn(run_loop(consumer(job, index)?, job.program == Program::Offset));
    }
    loops.join_next().await.ok_or("no loop was started")??
}

/// The consumer of the loop `index`. The database is new, so it has no offsets to seek to.
fn consumer(job: Job, index: u16) -> Result<StreamConsumer, BenchError> {
    let topic = env::var("TOPIC")?;
    let mut partitions = TopicPartitionList::new();
    for partition in (index..job.partition_count).step_by(usize::from(job.connection_count)) {
        partitions.add_partition_offset(&topic, i32::from(partition), Offset::Offset(0))?;
    }

    let consumer: StreamConsumer = ClientConfig::new()
        .set("bootstrap.servers", env::var("KAFKA_BOOTSTRAP")?)
        .set("group.id", env::var("GROUP")?)
        .set("enable.auto.commit", "false")
        .create()?;
    consumer.assign(&partitions)?;
    Ok(consumer)
}

async fn run_loop(consumer: StreamConsumer, stores_offsets: bool) -> Result<(), BenchError> {
    let url = env::var("DATABASE_URL")?;
    let (mut client, connection) = tokio_postgres::connect(&url, NoTls).await?;
    tokio::spawn(connection);
    let upsert = client.prepare(UPSERT).await?;
    let store_offset = client.prepare(STORE_OFFSET).await?;

    loop {
        let message = consumer.recv().await?;
        let order: Order = serde_json::from_slice(message.payload().unwrap_or_default())?;

        let tx = client.transaction().await?;
        if stores_offsets {
            tx.execute(&store_offset, &[&(message.offset() + 1), &message.partition()]).await?;
        }
        tx.execute(&upsert, &[&order.customer, &order.cents, &order.sent_at]).await?;
        tx.commit().await?;
    }
}
