//! Uses the items that releases since 0b50924 added to the crate `tenure` and to the SDK, with their released types.
//!
//! None of this runs. If it stops compiling, fix the crate and leave this file alone.

#![allow(dead_code, reason = "compiling it is the test")]

use std::time::Duration;

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure::sdk::ConsumerBuilder;
use tenure::sdk::model::TopicName;
use tenure::sdk::offsets::CoordinatorOffsets;
use tenure::sdk::report::{Reporter, SlowCall};
use tenure::testing::Report;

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

// Since 0ab0012.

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
}
