//! A program that compiles unchanged against the crate `tenure` of the last release.
//!
//! The tests run it in their own process, and `tests/compat/build-release` builds it against that release. If it stops
//! compiling, fix the crate and leave these files alone.

#[allow(dead_code, reason = "compiling it is the test")]
mod api;

use std::cell::RefCell;
use std::fmt::Write as _;
use std::time::Duration;

use tenure::mysql::sqlx;
use tenure::prelude::*;
use tenure::sdk::sink::BoxError;
use tenure::{DeadLetter, NoTx, RetryReport, Transaction, mysql, postgres, postgres_sqlx, sqlite};

/// [`notify`] pauses at this amount and at larger ones.
const BLOCKED_CENTS_MIN: i64 = 100;

/// Runs one command and returns its output.
pub(crate) fn run(arguments: &[String]) -> Result<String, BoxError> {
    let runtime =
        tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build()?;

    match arguments.iter().map(String::as_str).collect::<Vec<_>>()[..] {
        ["variables"] => Ok(variables()?),
        ["notify"] => Ok(runtime.block_on(Box::pin(notify_without_a_database(orders(false))))?),
        ["notify-keys"] => Ok(runtime.block_on(Box::pin(notify_without_a_database(orders(true))))?),
        [command, driver, url] => Ok(runtime.block_on(Box::pin(dispatch(command, driver, url)))?),
        _ => Err(format!("unknown command: {arguments:?}").into()),
    }
}

/// The names of the variables that a service reads.
fn variables() -> Result<String> {
    let names = RefCell::new(String::new());
    Settings::from_variables("shop", |name| {
        names.borrow_mut().push_str(&format!("{name}\n"));
        None
    })?;
    Ok(names.into_inner())
}

pub(crate) fn orders(has_parallel_keys: bool) -> Topic<i64> {
    let orders = Topic::json("orders");
    if has_parallel_keys { orders.parallel_keys(4) } else { orders }
}

async fn notify_without_a_database(orders: Topic<i64>) -> Result<String> {
    Service::from_env("shop")?.on(orders, notify).run().await?;
    Ok(String::new())
}

pub(crate) async fn notify(cents: Message<i64>, _: &mut NoTx) -> Result<()> {
    if *cents >= BLOCKED_CENTS_MIN {
        return Err(pause(Duration::from_secs(3600)));
    }
    amount(&cents, false).map(drop)
}

async fn dispatch(command: &str, driver: &str, url: &str) -> Result<String> {
    macro_rules! perform {
        ($handler:ident) => {{
            let service =
                service(url, command == "retry")?.on(orders(command == "run-keys"), $handler);
            match command {
                "run" | "run-keys" => service.run().await.map(|()| String::new()),
                "list" => list(&service.dead_letters().await?.list(100).await?),
                "retry" => Ok(summary(&service.dead_letters().await?.retry_all().await?)),
                _ => Err(tenure::Error::msg(format!("unknown command: {command}"))),
            }
        }};
    }

    match driver {
        "postgres" => perform!(bill_in_postgres),
        "postgres-sqlx" => perform!(bill_with_sqlx),
        "mysql" => perform!(bill_in_mysql),
        "sqlite" => perform!(bill_in_sqlite),
        _ => Err(tenure::Error::msg(format!("unknown driver: {driver}"))),
    }
}

fn service<X: Transaction>(url: &str, accepts_refunds: bool) -> Result<Service<X, bool>> {
    let mut settings = Settings::from_env("shop")?;
    settings.database_url = Some(url.to_owned());

    let service = Service::new(settings).schema("CREATE TABLE IF NOT EXISTS bills (cents bigint)");
    Ok(service.with_state(accepts_refunds))
}

fn list(letters: &[DeadLetter]) -> Result<String> {
    let mut lines = String::new();
    for DeadLetter { id, record, reason, .. } in letters {
        let origin = (record.topic.as_str(), record.offset.get(), record.timestamp_ms);
        let headers = record.headers.iter().map(|(name, value)| (name, value.as_deref()));
        let content = (record.key.as_deref(), record.value.as_deref(), Vec::from_iter(headers));
        writeln!(lines, "{id} {origin:?} {content:?} {reason}")?;
    }
    Ok(lines)
}

fn summary(RetryReport { handled, failed, .. }: &RetryReport) -> String {
    format!("{handled} handled, {} failed", failed.len())
}

fn amount(cents: &Message<i64>, accepts_refunds: bool) -> Result<i64> {
    if **cents < 0 && !accepts_refunds {
        return Err(reject("it's a refund in €"));
    }
    Ok(**cents)
}

async fn bill_in_postgres(cents: Message<i64>, tx: &mut postgres::Tx, refunds: bool) -> Result<()> {
    tx.execute("INSERT INTO bills VALUES ($1)", &[&amount(&cents, refunds)?]).await?;
    Ok(())
}

async fn bill_with_sqlx(
    cents: Message<i64>,
    tx: &mut postgres_sqlx::Tx,
    refunds: bool,
) -> Result<()> {
    let insert = sqlx::query("INSERT INTO bills VALUES ($1)").bind(amount(&cents, refunds)?);
    insert.execute(tx.connection()).await?;
    Ok(())
}

async fn bill_in_mysql(cents: Message<i64>, tx: &mut mysql::Tx, refunds: bool) -> Result<()> {
    tx.execute(sqlx::query("INSERT INTO bills VALUES (?)").bind(amount(&cents, refunds)?)).await?;
    Ok(())
}

async fn bill_in_sqlite(cents: Message<i64>, tx: &mut sqlite::Tx, refunds: bool) -> Result<()> {
    tx.execute("INSERT INTO bills VALUES (?1)", [amount(&cents, refunds)?]).await?;
    Ok(())
}
