//! A service that stores amounts. It hangs at the amount in `HANG_AT`, and exits at the one in `EXIT_AT`.
//!
//! With `KIND`, it selects only the records whose field `kind` has that value.

use tenure::postgres::Tx;
use tenure::prelude::*;

async fn store(cents: Message<i64>, tx: &mut Tx) -> Result<()> {
    let is_named_by = |variable| std::env::var(variable) == Ok(cents.value().to_string());
    if is_named_by("HANG_AT") {
        std::future::pending::<()>().await;
    }
    if is_named_by("EXIT_AT") {
        std::process::exit(1);
    }

    tx.execute("INSERT INTO bills VALUES ($1)", &[cents.value()]).await?;
    Ok(())
}

#[tokio::main(worker_threads = 1)]
async fn main() -> Result<()> {
    let name = std::env::var("TOPIC")?;
    let group = std::env::var("GROUP").unwrap_or_else(|_| name.clone());
    let topic = match std::env::var("KIND") {
        Ok(kind) => Topic::json(name).when_field("kind", kind),
        Err(_) => Topic::json(name),
    };
    Service::from_env(&group)?.on(topic, store).run().await
}
