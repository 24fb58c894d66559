//! `link-service`: stores each order and publishes it to the next topic. `python/link.py` does the same in Python.
//!
//! `LINK` is its position in a chain, which selects the orders that it rejects and defers. With `NAIVE_OUTPUT`, it also
//! produces to that topic from the handler.

use std::env;
use std::sync::Arc;
use std::time::Duration;

use rdkafka::ClientConfig;
use rdkafka::producer::{BaseRecord, DefaultProducerContext, ThreadedProducer};
use serde::{Deserialize, Serialize};
use tenure::postgres::Tx;
use tenure::prelude::*;

#[derive(Deserialize, Serialize)]
struct Order {
    kind: String,
    id: i64,
}

struct Link {
    position: i64,
    output: String,
    naive: Option<(String, ThreadedProducer<DefaultProducerContext>)>,
}

async fn forward(order: Message<Order>, tx: &mut Tx, link: Arc<Link>) -> Result<()> {
    let (key, attempt) = (order.key().unwrap_or_default(), i64::from(order.attempt()));
    tx.execute("INSERT INTO orders VALUES ($1, $2)", &[&order.id, &attempt]).await?;
    tx.publish(&link.output, key, order.value()).await?;

    if let Some((topic, producer)) = &link.naive {
        let record = BaseRecord::to(topic).key(key).payload(order.payload().unwrap_or_default());
        producer.send(record).map_err(|(error, _)| error)?;
    }

    if order.id % 1999 == link.position {
        return Err(reject("unlucky"));
    }
    if order.id % 997 == link.position + 2 && attempt < 3 {
        return Err(retry_after(Duration::from_millis(100)));
    }
    Ok(())
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<()> {
    let mut kafka = ClientConfig::new();
    kafka.set("bootstrap.servers", env::var("KAFKA_BOOTSTRAP")?);
    let naive = match env::var("NAIVE_OUTPUT") {
        Ok(topic) => Some((topic, kafka.create()?)),
        Err(_) => None,
    };

    let mut topic = Topic::json(env::var("TOPICS")?).when_field("kind", "order");
    if let Ok(count) = env::var("CONTRACT_PARALLEL_KEYS") {
        topic = topic.parallel_keys(count.parse()?);
    }

    let link = Link { position: env::var("LINK")?.parse()?, output: env::var("OUTPUT")?, naive };
    Service::from_env(&env::var("GROUP")?)?
        .publishes(&link.output)
        .with_state(Arc::new(link))
        .on(topic, forward)
        .run()
        .await
}
