//! One member of a group falls behind.

use std::sync::Arc;
use std::time::Duration;

use tenure_harness::wait::until;
use tenure_model::TopicName;
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::BoxError;
use tenure_sdk::testing::MemorySource;
use tenure_sdk::{Consumer, Limits, Owned};

use super::super::monitoring::metric;
use super::super::{group_member, said};
use super::{OpenPage, open_page};
use crate::program::LEASE;

const STEP: Duration = Duration::from_millis(250);

#[test]
#[ignore = "full tier"]
fn lagging_group_is_first_and_not_green_and_its_member_is_named() {
    let Some(opened) = open_page(&["ann"], 1) else { return };
    let OpenPage { browser, dev, source, runtime } = &opened;
    dev.json(&["cluster", "settings", "--reason", "test", "stalled_after_ms=6000"]);
    let topic: TopicName = "parcels".parse().unwrap();
    source.create_topic(&topic, 3);
    source.create_topic(&"returns".parse().unwrap(), 1);
    drop(group_member(runtime, dev, ("shipping", "returns"), "idle", source));

    let slow = Consumer::builder(
        "shipping".parse().unwrap(),
        vec![topic.clone()],
        Arc::new(source.reader()),
        vec![dev.address.clone()],
    )
    .member("slow".parse().unwrap())
    .lease(LEASE);
    runtime.spawn(slow.build().unwrap().run(read_slowly));
    runtime.spawn(produce(source.reader(), topic));

    browser.click("header", "All groups");
    browser.shows("#groups tbody tr:first-child [data-level=problem]", "Lagging");
    browser.shows("#groups tbody tr:first-child a", "shipping");
    browser.shows("#groups tbody tr:last-child [data-level=ok]", "Healthy");
    browser.check_layouts("overview");

    for command in [&["groups", "--wide"][..], &["why", "shipping"]] {
        until("named lag", || {
            let text = said(&dev.run(command));
            text.contains("slow is ")
                && text.contains("records behind, led by parcels/1; the lag grew by")
        });
    }
    let problem = r#"tenure_group_problem{group="shipping",problem="lagging"}"#;
    until("problem metric", || metric(&dev.address, problem) == Some(1.0));

    // Without a reporter, the age of unread records is unknown. The idle partitions must not turn it into zero.
    assert_eq!(metric(&dev.address, r#"tenure_group_lag_seconds{group="shipping"}"#), None);
    assert_eq!(metric(&dev.address, r#"tenure_group_lag_seconds{group="billing"}"#), Some(0.0));

    browser.fill("#groups input", "ship");
    browser.has(1, "#groups tbody tr");
    browser.click("#groups", "shipping");
    browser.shows("#members tbody tr", "slowLagging");
    browser.click("#partitions", "Lag");
    browser.shows("#partitions tbody tr", "parcels/1Lagging");
    browser.has(2, ".chart .line[d*=L]");
    browser.check_layouts("lag");

    browser.click("#partitions", "Lag");
    browser.shows("#partitions tbody tr:last-child", "parcels/1");
    browser.fill("#partitions input", "idle");
    browser.has(1, ".lane");
    browser.shows("#partitions tbody tr", "returns/0");
}

async fn produce(source: MemorySource, topic: TopicName) {
    loop {
        for _ in 0..100 {
            source.append(&topic, 1, "x").unwrap();
        }
        tokio::time::sleep(STEP).await;
    }
}

async fn read_slowly(owned: Owned<CoordinatorOffsets>) -> Result<(), BoxError> {
    let (mut input, mut offsets) = owned.split();
    while let Some(batch) = input.next_batch(&Limits { records: 5, ..Limits::DEFAULT }).await {
        offsets.commit(batch.next()).await?;
        tokio::time::sleep(STEP).await;
    }
    Ok(())
}
