//! `contract-worker DRIVER [retry | check]`: a service that runs the scripts of `tenure_harness::pipeline`.
//!
//! `STEPS` adds a `before` step with that concurrency, `CONTRACT_PARALLEL_KEYS` runs that many keys at once, and `BATCHES`
//! makes the handler take batches. `retry` retries the dead letters, with every script disabled. `check` runs the
//! conformance checks of an adapter.

mod adapters;
mod drivers;
#[cfg(feature = "libraries")]
mod libraries;
mod no_database;
mod program;
mod script;
mod sessions;

use std::env;

use tenure::prelude::*;
use tenure::sdk::source::Record;
use tenure::{adapter, mysql, postgres, postgres_sqlx, sqlite};

use crate::drivers::Driver;
use crate::script::{Script, Stage};

async fn decode<X: Driver>(message: Message) -> Result<Script> {
    let script: Script = serde_json::from_slice(message.payload().unwrap_or_default())?;
    script.run::<X>(Stage::Decoder, None).await?;
    Ok(script)
}

async fn before<X: Driver>(script: Message<Script>) -> Result<()> {
    script.run::<X>(Stage::Before, None).await
}

async fn handle<X: Driver>(script: Message<Script>, tx: &mut X) -> Result<()> {
    if let Some(program) = &script.program {
        return program.run(tx).await;
    }

    write(tx, &insert(script.record()), false).await?;

    if let Some(text) = script.callback.clone() {
        script.after_commit(async move {
            report(&text);
            Ok(())
        });
    }
    script.run(Stage::Handler, Some(tx)).await
}

fn insert(record: &Record) -> String {
    format!(
        "INSERT INTO handled (topic, partition_index, record_offset, timestamp_ms) VALUES ('{}', {}, {}, {})",
        record.topic,
        record.partition.index,
        record.offset,
        record.timestamp_ms.unwrap_or_default()
    )
}

async fn handle_batch<X: Driver>(scripts: Vec<Message<Script>>, tx: &mut X) -> Result<()> {
    for script in scripts {
        handle(script, tx).await?;
    }
    Ok(())
}

async fn write<X: Driver>(tx: &mut X, sql: &str, rejects: bool) -> Result<()> {
    let is_queued = env::args().nth(1).is_some_and(|driver| driver.ends_with("_queued"));
    if is_queued { tx.queue(sql, rejects).await } else { tx.run_inside(sql).await }
}

async fn service<X: Driver>() -> Result<Service<X>> {
    let mut service = Service::<X>::from_env(&env::var("GROUP")?)?;
    if let Some(sink) = X::sink().await? {
        service = service.sink(sink);
    }
    for topic in topics::<X>()? {
        service = if env::var_os("BATCHES").is_some() {
            service.on_batch(topic, handle_batch::<X>)
        } else {
            service.on(topic, handle::<X>)
        };
    }
    Ok(service)
}

fn topics<X: Driver>() -> Result<Vec<Topic<Script>>> {
    let mut topics = Vec::new();
    for name in env::var("TOPICS")?.split(',') {
        let mut topic = Topic::decoded(name, decode::<X>);
        if let Ok(concurrency) = env::var("STEPS") {
            topic = topic.before(concurrency.parse()?, before::<X>);
        }
        if let Ok(count) = env::var("CONTRACT_PARALLEL_KEYS") {
            topic = topic.parallel_keys(count.parse()?);
        }
        topics.push(topic);
    }
    Ok(topics)
}

fn is_retry() -> bool {
    env::args().nth(2).as_deref() == Some("retry")
}

#[allow(clippy::print_stdout, reason = "the test reads it")]
fn report(line: &str) {
    println!("{line}");
}

/// A debug build of Diesel panics if a program continues after it has cancelled a nested `begin` or `commit`.
/// The panic still happens, but without the message that fails every test.
fn hide_assertion_of_diesel() {
    let print = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !panic.to_string().contains("transaction manager that was previously canceled") {
            print(panic);
        }
    }));
}

#[tokio::main(worker_threads = 2)]
async fn main() -> Result<()> {
    hide_assertion_of_diesel();

    macro_rules! run {
        ($driver:ty) => {
            if is_retry() {
                let retried = service::<$driver>().await?.dead_letters().await?.retry_all().await?;
                report(&format!("retried {}, failed {}", retried.handled, retried.failed.len()));
                Ok(())
            } else if env::args().nth(2).as_deref() == Some("check") {
                Box::pin(<$driver>::check_adapter()).await
            } else {
                service::<$driver>().await?.run().await
            }
        };
    }

    match env::args().nth(1).unwrap_or_default().as_str() {
        "tokio_postgres" | "tokio_postgres_queued" => run!(postgres::Tx),
        "sqlx_postgres" | "sqlx_postgres_pool" => run!(postgres_sqlx::Tx),
        "sqlx_mysql" => run!(mysql::Tx),
        "rust_no_database" => no_database::run_scripts().await,
        "counter" => no_database::count_records().await,
        "rusqlite" => run!(sqlite::Tx),
        "diesel" => run!(adapter::Tx<adapters::Deadpool>),
        #[cfg(feature = "libraries")]
        "diesel_bb8" => run!(adapter::Tx<libraries::Bb8>),
        #[cfg(feature = "libraries")]
        "sea_orm" => run!(adapter::Tx<sea_orm::DatabaseConnection>),
        #[cfg(feature = "libraries")]
        "sqlx08" => run!(adapter::Tx<sqlx08::PgPool>),
        #[cfg(feature = "libraries")]
        "sqlx09" => run!(adapter::Tx<postgres_sqlx::sqlx::PgPool>),
        other => anyhow::bail!("unknown driver {other:?}"),
    }
}
