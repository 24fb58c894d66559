//! The web UI and the CLI put problems first, and lead to the fix.

use std::sync::Arc;
use std::time::Duration;

use tenure_harness::cluster::LONG_LEASE;
use tenure_harness::servers::wait_until;
use tenure_harness::wait::{TIMEOUT, until};
use tenure_model::{LeaseSettings, TopicName};
use tenure_sdk::offsets::CoordinatorOffsets;
use tenure_sdk::sink::BoxError;
use tenure_sdk::{Consumer, HandlerError, Limits, Owned};

use super::super::monitoring::metric;
use super::super::said;
use super::{OpenPage, open_page};

/// Reads `parcels` and `returns`. It handles 20 records per second and partition, and fails at the value `bad`.
fn ship(OpenPage { dev, source, runtime, .. }: &OpenPage, partition_count: u32) -> TopicName {
    let topics: [TopicName; 2] = ["parcels".parse().unwrap(), "returns".parse().unwrap()];
    source.create_topic(&topics[0], partition_count - 1);
    source.create_topic(&topics[1], 1);

    let (group, nodes) = ("shipping".parse().unwrap(), vec![dev.address.clone()]);
    let consumer = Consumer::builder(group, topics.to_vec(), Arc::new(source.reader()), nodes)
        .client("depot-7:4242")
        .acquire_deadline(Duration::from_secs(3_600))
        .lease(LeaseSettings { heartbeat_interval_ms: 2_000, ..LONG_LEASE });
    runtime.spawn(consumer.build().unwrap().run(handle));
    topics[0].clone()
}

async fn handle(owned: Owned<CoordinatorOffsets>) -> Result<(), BoxError> {
    let (mut input, mut offsets) = owned.split();
    while let Some(batch) = input.next_batch(&Limits { records: 1, ..Limits::DEFAULT }).await {
        let record = &batch.records()[0];
        if record.value.as_deref() == Some(b"bad") {
            return Err(HandlerError::failed_at(record, "no such depot: \u{202e}txt").into());
        }
        offsets.commit(batch.next()).await?;
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    Ok(())
}

#[test]
#[ignore = "full tier"]
fn lagging_one_of_1200_partitions_is_on_the_first_screen() {
    let Some(opened) = open_page(&["ann"], 1) else { return };
    let OpenPage { browser, dev, source, .. } = &opened;
    let settings = ["stalled_after_ms=9000", "acquire_deadline_ms=3600000"];
    dev.json(&[&["cluster", "settings", "--reason", "test"], &settings[..]].concat());
    let topic = ship(&opened, 1_200);
    for _ in 0..90_000 {
        source.append(&topic, 777, "x").unwrap();
    }

    // A page that follows 1,200 grants would only slow them down.
    assert!(wait_until(2 * TIMEOUT, || {
        std::thread::sleep(Duration::from_secs(1));
        metric(&dev.address, r#"tenure_group_problem{group="shipping",problem="lagging"}"#)
            .is_some()
    }));
    browser.open(&format!("http://{}/#shipping", dev.address));
    browser.shows("main .diagnosis", "parcels/777 is a hot partition");
    browser.shows(".timeline button", "parcels/777");
    browser.shows("#partitions tbody tr", "parcels/777Lagging");
    browser.shows("#topics tbody tr", "parcels");
    browser.shows("#members tbody tr", "depot-7 (m-");
    let bottom =
        browser.value("document.querySelector('.timeline button').getBoundingClientRect().bottom");
    assert!(bottom.as_f64().unwrap() < 900.0, "{bottom}");
    browser.check_layouts("hot-partition");

    let table = said(&dev.run(&["partitions", "shipping", "--limit", "2"]));
    let lines = Vec::from_iter(table.lines());
    assert!(lines[1].contains("parcels/777") && lines[3] == "and 1198 more", "{table}");
    assert_eq!(dev.json(&["partitions", "shipping", "--lagging"])["total"], 1);
    assert_eq!(dev.json(&["partitions", "shipping", "--topic", "returns"])["total"], 1);
    assert!(!dev.run(&["partitions", "shipping", "--topic", "retruns"]).status.success());
    assert!(said(&dev.run(&["members", "shipping"])).contains(" depot-7 "));

    // A link keeps the filter and the open partition.
    browser.click("#partitions", "With lag");
    browser.has(1, "#partitions tbody tr");
    browser.click("main .diagnosis", "Show parcels/777");
    browser.until("location.hash === '#shipping?show=lagging&partition=parcels/777'", TIMEOUT);
    browser.value("window.isStale = true; location.reload()");
    browser.until("!window.isStale", TIMEOUT);
    browser.shows("#details[open] h2", "parcels/777");
    browser.has(1, "#partitions tbody tr");
}

#[test]
#[ignore = "full tier"]
fn diagnosed_record_is_skipped_from_its_diagnosis() {
    let Some(opened) = open_page(&["ann"], 1) else { return };
    let OpenPage { browser, dev, source, .. } = &opened;
    let topic = ship(&opened, 3);
    for value in ["x", "bad", "x"] {
        source.append(&topic, 1, value).unwrap();
    }

    browser.open(&format!("http://{}/#shipping", dev.address));
    browser.shows("main .diagnosis", "no such depot: \\u{202e}txt");
    browser.click("main .diagnosis", "Skip…");
    browser.shows("#action h2", "Skip offset 1 of parcels/1");
    browser.check_layouts("skip");
    browser.confirm("Skip", "unknown depot");

    until("later record", || {
        let listed = dev.json(&["partitions", "shipping"]);
        listed["partitions"].as_array().unwrap().iter().any(|info| info["committed"] == 3)
    });
    browser.shows("#title [data-level=ok]", "Healthy");

    // The filter and the list of members take the names that the page shows.
    for name in ["depot-7:4242", "depot-7 (m-"] {
        browser.fill("#partitions input", "nobody");
        browser.has(0, "#partitions tbody tr");
        browser.fill("#partitions input", name);
        browser.has(3, "#partitions tbody tr");
    }
    browser.click("#partitions", "parcels/1");
    browser.click("#details", "Move…");
    browser.shows("[name=member]", "depot-7 (m-");
}
