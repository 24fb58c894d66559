//! A service that defers and publishes, and compiles unchanged against the last release.
//!
//! `forwarder DRIVER` stores each amount of `orders` in `bills`, and on PostgreSQL publishes it to `invoices`. It defers a
//! negative amount once, for an hour. If it stops compiling, fix the crate and leave these files alone.

#[allow(dead_code, reason = "compiling it is the test")]
mod api;

use std::time::Duration;

use tenure::mysql::sqlx;
use tenure::prelude::*;
use tenure::{Transaction, mysql, postgres, postgres_sqlx, sqlite};

const DELAY: Duration = Duration::from_secs(3600);

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<()> {
    macro_rules! run {
        ($service:expr, $handler:ident) => {
            Box::pin($service.on("orders", $handler).run()).await
        };
    }

    match std::env::args().nth(1).as_deref() {
        Some("postgres") => run!(service()?.publishes("invoices"), bill_in_postgres),
        Some("postgres-sqlx") => run!(service()?.publishes("invoices"), bill_with_sqlx),
        Some("mysql") => run!(service()?, bill_in_mysql),
        Some("sqlite") => run!(service()?, bill_in_sqlite),
        other => Err(tenure::Error::msg(format!("unknown driver: {other:?}"))),
    }
}

fn service<X: Transaction>() -> Result<Service<X>> {
    let schema = "CREATE TABLE IF NOT EXISTS bills (cents bigint, content text)";
    Ok(Service::from_env("shop")?.schema(schema))
}

/// The amount, and everything else that the handler receives.
fn row(cents: &Message<i64>) -> Result<(i64, String)> {
    if **cents < 0 && cents.attempt() == 1 {
        return Err(retry_after(DELAY).context("it's a refund in €"));
    }

    let record = cents.record();
    let headers =
        Vec::from_iter(record.headers.iter().map(|(name, value)| (name, value.as_deref())));
    let origin = (record.offset.get(), record.timestamp_ms, cents.attempt());
    Ok((**cents, format!("{origin:?} {:?} {headers:?}", cents.key())))
}

async fn bill_in_postgres(message: Message<i64>, tx: &mut postgres::Tx) -> Result<()> {
    let (cents, content) = row(&message)?;
    tx.queue("INSERT INTO bills VALUES ($1, $2)", &[&cents, &content]).await?;
    Ok(tx.publish("invoices", "key", &cents).await?)
}

async fn bill_with_sqlx(message: Message<i64>, tx: &mut postgres_sqlx::Tx) -> Result<()> {
    let (cents, content) = row(&message)?;
    tx.execute(sqlx::query("INSERT INTO bills VALUES ($1, $2)").bind(cents).bind(content)).await?;
    Ok(tx.publish("invoices", "key", &cents).await?)
}

async fn bill_in_mysql(message: Message<i64>, tx: &mut mysql::Tx) -> Result<()> {
    let (cents, content) = row(&message)?;
    tx.execute(sqlx::query("INSERT INTO bills VALUES (?, ?)").bind(cents).bind(content)).await?;
    Ok(())
}

async fn bill_in_sqlite(message: Message<i64>, tx: &mut sqlite::Tx) -> Result<()> {
    tx.execute("INSERT INTO bills VALUES (?1, ?2)", row(&message)?).await?;
    Ok(())
}
