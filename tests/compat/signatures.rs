//! Uses every item that 0b50924 added to the crate `tenure` and to the SDK's builder, with its released type.
//!
//! None of this runs. If it stops compiling, fix the crate and leave this file alone.

#![allow(dead_code, reason = "compiling it is the test")]

use std::time::Duration;

use tenure::postgres::Tx;
use tenure::prelude::*;
use tenure::sdk::ConsumerBuilder;
use tenure::sdk::model::TopicName;
use tenure::sdk::offsets::CoordinatorOffsets;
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
