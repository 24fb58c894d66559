//! A consumer is not ready until it has reached its source and sinks.

use super::table::{Table, copy};
use super::*;

#[tokio::test(start_paused = true)]
async fn missing_topic_and_unreachable_sink_are_named_and_delay_readiness() {
    let (mut bench, table) = (Bench::new(1), Table::default());
    bench.topic = TopicName::new("oders").unwrap();
    table.lock().is_down = true;
    let consumer = bench.builder().home(table.clone()).build().unwrap();
    let readiness = consumer.readiness();
    let _run = bench.run(consumer, copy).await;

    assert_eq!(
        bench.coordinator.logged("setup of ann").await,
        "setup of ann: topic oders does not exist: check the name, or create it; \
         sink table: failed for now, nothing was written: connection refused"
    );
    assert!(!readiness.is_ready());

    bench.source.create_topic(&bench.topic, 1);
    bench.coordinator.logged("setup of ann: sink table").await;
    assert!(!readiness.is_ready());

    table.lock().is_down = false;
    bench.coordinator.logged("setup of ann: ok").await;
    assert!(readiness.is_ready());

    table.lock().is_down = true;
    bench.grant(0);
    tokio::time::sleep(SECOND * 60).await;
    assert!(readiness.is_ready(), "a later outage does not affect readiness");
}
