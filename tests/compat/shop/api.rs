//! Uses every method and field of the crate with its released type. None of this runs.

use std::fmt::{Debug, Display};
use std::net::SocketAddr;
use std::time::Duration;

use tenure::kafka::{KafkaSettings, KafkaSource};
use tenure::mysql::sqlx;
use tenure::postgres::tokio_postgres::{Client, Row};
use tenure::postgres::{PostgresSink, Tx};
use tenure::prelude::*;
use tenure::sdk::lease::LeaseCheck;
use tenure::sdk::model::{GroupId, InstanceId, LabelName, LeaseSettings};
use tenure::sdk::offsets::CoordinatorOffsets;
use tenure::sdk::session::Credentials;
use tenure::sdk::sink::SinkError;
use tenure::sdk::source::{Record, ResetPolicy};
use tenure::sdk::{ConsumerBuilder, Limits};
use tenure::testing::{Drill, Report};
use tenure::{
    DeadLetter, DeadLetters, Handler, NoTx, RetryReport, Transaction, mysql, postgres_sqlx, sqlite,
};

fn service(sink: PostgresSink, source: KafkaSource) -> Result<Service<Tx, String>> {
    let decoded =
        Topic::decoded(
            "decoded",
            |message: Message| async move { Ok(message.payload().is_some()) },
        );
    let charged =
        Topic::json("charged").before(8, async |cents: Message<i64>| Ok(cents.to_string()));

    Ok(Service::from_env("shop")?
        .schema("SELECT 1")
        .schema(String::new())
        .sink(sink)
        .source(source)
        .configure(|builder: ConsumerBuilder<CoordinatorOffsets>| builder)
        .on("json", single::<i64, ()>)
        .on(String::from("tombstones"), single::<Option<String>, ()>)
        .on(Topic::raw("raw"), single)
        .on(decoded, single)
        .on(charged, single::<i64, String>)
        .with_state(String::new())
        .on_batch("batches", batch))
}

async fn single<T, B>(message: Message<T, B>, _: &mut Tx) -> Result<()> {
    let _: (&T, &T, &B) = (&message, message.value(), message.before());
    let _: [Option<&[u8]>; 3] = [message.key(), message.payload(), message.header("name")];
    let _: (Option<&str>, String) = (message.traceparent(), message.idempotency_key());
    let _: (&Record, Message<T, B>) = (message.record(), message.clone());
    message.span().in_scope(|| Err(reject(std::io::Error::other("any error"))))
}

async fn batch(_: Vec<Message<i64>>, tx: &mut Tx, state: String) -> Result<(), SinkError> {
    let _: u64 = tx.execute("SELECT $1", &[&state]).await?;
    let _: Vec<Row> = tx.query("SELECT $1", &[&state]).await?;
    let _client: &Client = tx.client();
    Ok(())
}

async fn with_sqlx(tx: &mut postgres_sqlx::Tx, other: &mut mysql::Tx) -> Result<(), SinkError> {
    let _: Vec<sqlx::postgres::PgRow> = tx.fetch_all(sqlx::query("SELECT 1")).await?;
    let _: u64 = tx.execute(sqlx::query("SELECT 1")).await?;
    let _: Vec<sqlx::mysql::MySqlRow> = other.fetch_all(sqlx::query("SELECT 1")).await?;
    let _: &mut sqlx::MySqlConnection = other.connection()?;
    Ok(())
}

async fn with_rusqlite(tx: &mut sqlite::Tx) -> Result<(), SinkError> {
    tx.run(|connection: &sqlite::rusqlite::Connection| connection.execute_batch("SELECT 1")).await
}

fn sinks(
    settings: &Settings,
    sinks: (postgres_sqlx::SqlxSink, mysql::MysqlSink, sqlite::SqliteSink),
) {
    fn over<X: Transaction>(settings: &Settings, sink: X::Sink) {
        drop(Service::<X>::new(settings.clone()).sink(sink));
    }

    over::<postgres_sqlx::Tx>(settings, sinks.0);
    over::<mysql::Tx>(settings, sinks.1);
    over::<sqlite::Tx>(settings, sinks.2);
    over::<NoTx>(settings, ());
}

fn generic<X: Transaction, S: Clone + Send + Sync + 'static, A>(
    service: Service<X, S>,
    handler: impl for<'a> Handler<'a, Message<i64>, X, S, A>,
) -> tokio::task::JoinHandle<Result<()>> {
    let _parts: (axum::Router, &dyn Debug) = (service.router(), &service);
    tokio::spawn(service.on("orders", handler).run_until(std::future::pending()))
}

fn spawned(service: Service<NoTx>) -> tokio::task::JoinHandle<Result<()>> {
    tokio::spawn(service.run())
}

async fn letters(service: Service<Tx>) -> Result<()> {
    let letters: DeadLetters<Tx> = service.dead_letters().await?;
    let letter: DeadLetter = letters.list(1_u32).await?[0].clone();
    let _: (&String, &Record, &String) = (&letter.id, &letter.record, &letter.reason);
    let (): () = letters.retry(&letter.id).await?;

    let report: RetryReport = letters.retry_all().await?;
    let _: [&dyn Debug; 3] = [&letters, &letter, &report];
    let _: bool = report.clone() == RetryReport::default();
    let _: (usize, Vec<(String, String)>) = (report.handled, report.failed);
    Ok(())
}

async fn drill(service: Service<sqlite::Tx>) -> Result<()> {
    let drill = Drill::new("sqlite::memory:").send("orders", "key", b"1").header("name", "value");
    let drill = drill.send_raw("orders", None, Some(b"2")).expect("SELECT 1", "1");

    let report: Report = drill.clone().run(service).await?;
    let _: (&dyn Debug, &dyn Display, &dyn std::error::Error) =
        (&drill, &report, &Report::default());
    let _: [usize; 4] = [report.committed, report.kills, report.refused_writes, report.revocations];
    let _: [usize; 2] = [report.before_calls, report.handler_calls];
    let _: (Vec<DeadLetter>, Vec<String>) = (report.dead_letters, report.problems);
    Ok(())
}

fn settings() -> Result<()> {
    let all = Settings::new("shop")?;
    let _: &dyn Debug = &all;
    let _: (GroupId, KafkaSettings, Vec<String>) = (all.group, all.kafka, all.coordinators);
    let _: (Option<Credentials>, Option<SocketAddr>) = (all.credentials, all.http_listen);
    let _: (Option<InstanceId>, Vec<(LabelName, String)>) = (all.instance_id, all.labels);
    let _: (LeaseSettings, LeaseCheck, ResetPolicy) =
        (all.lease, all.lease_check, all.reset_policy);
    let _: [Option<String>; 3] = [all.database_url, all.succeeds, all.mirror];
    let _: (Limits, bool) = (all.batch, all.shared_transactions);
    let _: (u16, u32) = (all.connections_max, all.dead_letters_in_a_row);
    let _: [Duration; 2] = [all.settling_period, all.idle_in_transaction_timeout];
    let _: [Duration; 2] = [all.startup_timeout, all.shutdown_timeout];
    Ok(())
}
