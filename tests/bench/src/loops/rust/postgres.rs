//! The Rust programs with tokio-postgres.

use std::time::Duration;

use futures::future::try_join_all;
use rdkafka::Message as _;
use rdkafka::consumer::StreamConsumer;
use tenure::postgres::Tx;
use tenure::{Message, Service, Topic};
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep, timeout_at};
use tokio_postgres::types::ToSql;
use tokio_postgres::{Client, NoTls};

use super::{BATCH_RECORDS, consumer, count};
use crate::BenchError;
use crate::loops::case::{Calls, Program};
use crate::loops::orders::Order;
use crate::loops::worker::Job;

pub(super) const UPSERT: &str = "INSERT INTO balances VALUES ($1, 1, $2, $3) ON CONFLICT (account) \
    DO UPDATE SET orders = balances.orders + 1, cents = balances.cents + excluded.cents, sent = excluded.sent";
pub(super) const STORE_OFFSET: &str =
    "UPDATE offsets SET next_offset = $1 WHERE partition_index = $2";

const STEP_COUNT: usize = 12;

/// How long a poll waits for further records, as in a service.
const BATCH_WAIT: Duration = Duration::from_millis(10);

pub(super) async fn run(job: &'static Job) -> Result<(), BenchError> {
    if job.program != Program::Tenure {
        return run_loops(job).await;
    }

    let mut topic = Topic::<Order>::json(&job.topic);
    if job.setup.calls == Calls::Shared {
        topic = topic.share_transactions(true);
    }
    if job.setup.step_ms > 0 {
        topic = topic.before(STEP_COUNT, move |_order| step(job));
    }
    Ok(Service::from_env(&job.group)?.with_state(job).on(topic, bill).run().await?)
}

async fn step(job: &Job) -> tenure::Result<()> {
    if job.setup.step_ms > 0 {
        sleep(Duration::from_millis(job.setup.step_ms)).await;
    }
    Ok(())
}

async fn bill(order: Message<Order>, tx: &mut Tx, job: &'static Job) -> tenure::Result<()> {
    if job.setup.calls == Calls::Queued {
        tx.queue(UPSERT, &row(order.value(), job)).await?;
    } else {
        tx.execute(UPSERT, &row(order.value(), job)).await?;
    }
    count(1);
    Ok(())
}

fn row<'a>(order: &'a Order, job: &Job) -> [&'a (dyn ToSql + Sync); 3] {
    let account = if job.setup.shares_rows { &order.merchant } else { &order.customer };
    [account, &order.cents, &order.sent]
}

/// Ends with the first loop that fails, because the others would be an unequal peer.
async fn run_loops(job: &'static Job) -> Result<(), BenchError> {
    let mut loops = JoinSet::new();
    for index in 0..job.loops {
        let (client, connection) = tokio_postgres::connect(&job.database_url, NoTls).await?;
        tokio::spawn(connection);

        if job.setup.calls == Calls::Single {
            loops.spawn(commit_each_record(consumer(job, index)?, client, job));
        } else {
            loops.spawn(commit_each_poll(consumer(job, index)?, client, job));
        }
    }
    loops.join_next().await.ok_or("no loop was started")??
}

async fn commit_each_record(
    consumer: StreamConsumer,
    mut client: Client,
    job: &Job,
) -> Result<(), BenchError> {
    let upsert = client.prepare(UPSERT).await?;
    let store_offset = client.prepare(STORE_OFFSET).await?;

    loop {
        let message = consumer.recv().await?;
        let order = serde_json::from_slice(message.payload().unwrap_or_default())?;
        step(job).await?;

        let tx = client.transaction().await?;
        tx.execute(&store_offset, &[&(message.offset() + 1), &message.partition()]).await?;
        tx.execute(&upsert, &row(&order, job)).await?;
        tx.commit().await?;
        count(1);
    }
}

async fn commit_each_poll(
    consumer: StreamConsumer,
    mut client: Client,
    job: &Job,
) -> Result<(), BenchError> {
    let upsert = client.prepare(UPSERT).await?;

    loop {
        let orders = poll(&consumer).await?;
        let rows = Vec::from_iter(orders.iter().map(|order| row(order, job)));
        count(rows.len());

        let tx = client.transaction().await?;
        // All rows `shared-rows` have the same peer.
        if job.setup.calls == Calls::Queued && !job.setup.shares_rows {
            let writes = Vec::from_iter(rows.iter().map(|row| tx.execute(&upsert, row)));
            try_join_all(writes).await?;
        } else {
            for row in &rows {
                tx.execute(&upsert, row).await?;
            }
        }
        tx.commit().await?;
    }
}

async fn poll(consumer: &StreamConsumer) -> Result<Vec<Order>, BenchError> {
    let mut messages = vec![consumer.recv().await?];
    let due = Instant::now() + BATCH_WAIT;
    while messages.len() < BATCH_RECORDS
        && let Ok(message) = timeout_at(due, consumer.recv()).await
    {
        messages.push(message?);
    }

    let payloads = messages.iter().map(|message| message.payload().unwrap_or_default());
    Ok(payloads.map(serde_json::from_slice).collect::<Result<_, _>>()?)
}
