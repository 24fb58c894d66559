//! A service with a `before` step and dead letters, which the fault test suspends and kills.

use std::time::Duration;

use tenure::postgres::Tx;
use tenure::prelude::*;

/// `misordered` counts orders that did not directly follow their predecessor.
const UPSERT: &str = "INSERT INTO balances AS b VALUES ($1, $2, $3, 0) ON CONFLICT (customer) DO UPDATE \
    SET cents = b.cents + $2, last = $3, misordered = b.misordered + (b.last + 1 <> $3)::int";

#[derive(serde::Deserialize)]
struct Order {
    customer: String,
    cents: i64,
    number: i64,
}

async fn charge(order: Message<Order>) -> Result<i64> {
    if let Ok(duration_ms) = std::env::var("CHARGE_MS") {
        tokio::time::sleep(Duration::from_millis(duration_ms.parse()?)).await;
    } else if order.number % 10 == 0 {
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    Ok(order.cents)
}

async fn bill(order: Message<Order, i64>, tx: &mut Tx) -> Result<()> {
    tx.execute(UPSERT, &[&order.customer, order.before(), &order.number]).await?;

    // After the write, which must be rolled back.
    if order.cents < 0 {
        return Err(reject("negative amount"));
    }
    Ok(())
}

#[tokio::main(worker_threads = 1)]
async fn main() -> Result<()> {
    let name = std::env::var("TOPIC")?;
    Service::from_env(&name)?.on(Topic::json(name).before(32, charge), bill).run().await
}
