//! The Rust programs of the scenario `keys`.

use std::future::pending;
use std::time::Duration;

use rdkafka::Message as _;
use rdkafka::consumer::StreamConsumer;
use tenure::postgres::Tx;
use tenure::{Message, NoTx, Service, Topic};
use tokio::time::sleep;
use tokio_postgres::NoTls;

use super::postgres::STORE_OFFSET;
use super::{consumer, time};
use crate::BenchError;
use crate::loops::case::{Keys, Program};
use crate::loops::orders::Order;
use crate::loops::worker::Job;

const PAUSE: Duration = Duration::from_secs(1);

pub(super) async fn run(job: &'static Job, keys: Keys) -> Result<(), BenchError> {
    if job.program != Program::Tenure {
        return commit_each_record(job, keys).await;
    }

    let topic = Topic::<Order>::json(&job.topic).parallel_keys(keys.parallel_keys.into());
    if job.setup.driver.is_some() {
        Service::from_env(&job.group)?.with_state((job, keys)).on(topic, bill).run().await?;
    } else {
        Service::from_env(&job.group)?.with_state(keys).on(topic, deliver).run().await?;
    }

    // After a deployment, the harness has yet to read the last delays.
    pending().await
}

async fn deliver(order: Message<Order>, _: &mut NoTx, keys: Keys) -> tenure::Result<()> {
    begin(&order, keys)?;
    wait(&order, keys).await;
    Ok(())
}

async fn bill(
    order: Message<Order>,
    tx: &mut Tx,
    (job, keys): (&'static Job, Keys),
) -> tenure::Result<()> {
    begin(&order, keys)?;
    for statement in &job.statements {
        tx.execute(statement.as_str(), &[&order.customer]).await?;
    }
    wait(&order, keys).await;
    Ok(())
}

fn begin(order: &Order, keys: Keys) -> tenure::Result<()> {
    if keys.is_down(order.customer) {
        return Err(tenure::pause(PAUSE));
    }
    time(order);
    Ok(())
}

async fn wait(order: &Order, keys: Keys) {
    let [shortest, longest] = keys.wait_ms;
    let wait_ms = shortest + order.cents.unsigned_abs() % (longest - shortest + 1);
    if wait_ms > 0 {
        sleep(Duration::from_millis(wait_ms)).await;
    }
}

async fn commit_each_record(job: &Job, keys: Keys) -> Result<(), BenchError> {
    let (mut client, connection) = tokio_postgres::connect(&job.database_url, NoTls).await?;
    tokio::spawn(connection);

    let store_offset = client.prepare(STORE_OFFSET).await?;
    let mut statements = Vec::new();
    for statement in &job.statements {
        statements.push(client.prepare(statement).await?);
    }

    let consumer: StreamConsumer = consumer(job, 0)?;
    loop {
        let message = consumer.recv().await?;
        let order: Order = serde_json::from_slice(message.payload().unwrap_or_default())?;
        time(&order);

        let tx = client.transaction().await?;
        tx.execute(&store_offset, &[&(message.offset() + 1), &message.partition()]).await?;
        for statement in &statements {
            tx.execute(statement, &[&order.customer]).await?;
        }
        wait(&order, keys).await;
        tx.commit().await?;
    }
}
