//! Uses the items of the crate `tenure` and of the SDK that `shop` and `forwarder` omit, with their released types.
//!
//! None of this runs. If it stops compiling, fix the crate and leave this file alone.

#![allow(dead_code, reason = "compiling it is the test")]

use std::error::Error;
use std::time::Duration;

use tenure::adapter::{self, Adapter, BoxError, ErrorClass, ServerError};
use tenure::postgres::Tx;
use tenure::postgres_sqlx::{self, SqlxSink, sqlx};
use tenure::prelude::*;
use tenure::sdk::ConsumerBuilder;
use tenure::sdk::model::TopicName;
use tenure::sdk::offsets::CoordinatorOffsets;
use tenure::sdk::report::{Reporter, SlowCall};
use tenure::testing::{AdapterCheck, MessageBuilder, Report, run_callbacks};

fn service() -> Result<Service<Tx>> {
    let shared: Topic<i64> = Topic::json("^orders-.*").share_transactions(true);
    let charged: Topic<i64, ()> =
        Topic::json("charged").before(1, async |_: Message<i64>| Ok(())).share_transactions(false);

    Ok(Service::from_env("shop")?.configure(configure).on(shared, handle).on(charged, handle))
}

async fn handle(_: Message<i64>, _: &mut Tx) -> Result<()> {
    Ok(())
}

fn configure(builder: ConsumerBuilder<CoordinatorOffsets>) -> ConsumerBuilder<CoordinatorOffsets> {
    builder.silence_max(Duration::ZERO).topics_where(|topic: &TopicName| topic.as_str() == "orders")
}

fn fields(all: Settings, report: Report) {
    let _: [bool; 2] = [all.transaction_per_message, all.one_at_a_time];
    let _: Vec<String> = report.sharing_topics;
}

fn named_pattern(
    builder: ConsumerBuilder<CoordinatorOffsets>,
) -> ConsumerBuilder<CoordinatorOffsets> {
    builder.topics_where_named("orders", |topic: &TopicName| topic.as_str() == "orders")
}

fn local_mode_and_deadline(all: Settings) -> (bool, Option<Duration>) {
    (all.local, all.call_deadline)
}

fn slow_call(call: SlowCall) -> (String, u32, u64, u32, Duration) {
    (call.topic, call.partition, call.offset, call.record_count, call.age)
}

fn report(reporter: &Reporter) {
    reporter.set_slow_calls(&[SlowCall::default()]);
    reporter.lost_callbacks(1_u64);
    reporter.set_pool_exhausted(true);
    reporter.set_database_silent(true);
    reporter.set_waiting_for_turn(&[]);
    reporter.set_turn_limits_rate(Some(true));
}

fn embedded(topic: &String) -> Result<(Service<Tx>, String, [bool; 3])> {
    let handler = tenure::closure(async |_: Message<i64>, _: &mut Tx| Ok(()));
    let service = Service::from_env("shop")?.on(topic, handler).wait_for_servers();

    let metrics: tenure::Metrics = service.metrics();
    let status: tenure::Status = service.status();
    Ok((service, metrics.render(), [status.has_started(), status.is_ready(), status.is_failing()]))
}

fn verdicts(status: &tenure::Status) -> (Option<String>, Option<&str>) {
    (status.rollout_halt(), status.failure())
}

fn letter_topic(all: Settings) -> Option<TopicName> {
    all.dead_letter_topic
}

fn drain_time(builder: ConsumerBuilder<CoordinatorOffsets>) -> ConsumerBuilder<CoordinatorOffsets> {
    builder.drain_time(Duration::ZERO)
}

fn switches(all: Settings) -> [bool; 2] {
    [all.report_records, all.second_opinion]
}

fn parallel_keys(all: Settings) -> (Topic<i64>, Topic<i64, ()>, bool) {
    let charged = Topic::json("charged").before(1, async |_: Message<i64>| Ok(()));
    (
        Topic::json("orders").parallel_keys(8_usize),
        charged.parallel_keys(8),
        all.parallel_partitions,
    )
}

fn paused() -> Result<()> {
    Err(pause(Duration::ZERO).context("a reason"))
}

fn record_size(message: &Message) -> usize {
    message.record().size_bytes()
}

fn sqlite_settings(sink: &tenure_sink_sqlite::SqliteSink) -> &tenure_sink_sqlite::SqliteSettings {
    sink.settings()
}

async fn messages() -> Result<()> {
    let builder = MessageBuilder::new("orders").key("k").payload(b"1").header("name", "value");
    let builder = builder.position(0_u32, 0_u64).timestamp_ms(0_i64).attempt(1_u32);

    let _: [Message<i64>; 2] = [Message::new(1), builder.clone().build(1)];
    let prepared: Message<i64, bool> = builder.build_with(1, true);
    run_callbacks(&prepared).await
}

fn over_sqlx(service: Service<postgres_sqlx::Tx>, sink: SqlxSink) -> Service<postgres_sqlx::Tx> {
    service.sink(sink)
}

async fn nested_in_sqlx(tx: &mut postgres_sqlx::Tx) -> Result<()> {
    let _: &mut sqlx::Transaction<'static, sqlx::Postgres> = tx;
    Ok(sqlx::Acquire::begin(tx).await?.commit().await?)
}

/// An application's adapter, with only the required items.
#[derive(Clone)]
struct Pool;

impl Adapter for Pool {
    type Transaction = String;

    fn size(&self) -> usize {
        1
    }

    async fn begin(&self) -> Result<String, BoxError> {
        Ok(String::new())
    }

    async fn execute(_: &mut String, _script: &str) -> Result<(), BoxError> {
        Ok(())
    }

    async fn commit(_: String) -> Result<(), BoxError> {
        Ok(())
    }

    async fn rollback(_: String) -> Result<(), BoxError> {
        Ok(())
    }

    fn server_error(_: &(dyn Error + 'static)) -> Option<ServerError> {
        Some(ServerError::new("23505", "duplicate", Some("key")).with_routine(Some("insert")))
    }

    fn classify(_: &(dyn Error + 'static)) -> Option<ErrorClass> {
        None
    }
}

async fn optional_items<A: Adapter>(pool: A, tx: &mut adapter::Tx<A>) -> Result<(), BoxError> {
    let _: [bool; 2] = [A::HAS_PLAIN_COMMIT, pool.is_exhausted()];
    pool.close_idle();
    A::forget_statements(&mut **tx).await
}

fn publisher(tx: adapter::Tx<Pool>) -> impl tenure::Publish {
    tx
}

fn server_error(error: ServerError) -> ([String; 2], [Option<String>; 2]) {
    ([error.code, error.message], [error.detail, error.routine])
}

async fn adapted(url: &str) -> Result<Service<adapter::Tx<Pool>>> {
    AdapterCheck::new(Pool, url).run(async |_: &mut String, _: &str| Ok(())).await?;
    Ok(Service::from_env("shop")?.sink(Pool))
}
