//! The page of a cluster in which much happens.

use std::time::{Duration, Instant};

use tenure_harness::cluster::block_on;
use tenure_harness::figures::tell;
use tenure_harness::servers::{Chromium, require};
use tenure_harness::tier::{Tier, has_time};
use tenure_model::TopicName;
use tenure_sdk::testing::MemorySource;

use super::super::names::use_up;
use super::super::{Dev, LONGEST, group_member, until};
use super::TTL_MS;

/// Members and partitions of each group.
const GROUPS: [(&str, &str, usize, u32); 3] =
    [("billing", "orders", 36, 560), ("mail", "letters", 2, 20), ("search", "pages", 2, 20)];

/// From a change to the page that shows it.
const SHOWN_WITHIN: Duration = Duration::from_secs(1);

/// Locks that are taken and given back between two looks at the clock; each is several changes.
const LOCKS: usize = 500;

/// What the page may use more after minutes of changes than after the first seconds.
const SLACK_BYTES: f64 = 4e6;

/// Memory of the page's scripts and elements, without what nobody refers to any more.
fn heap_bytes(browser: &Chromium) -> f64 {
    browser.call("HeapProfiler.collectGarbage", serde_json::json!({}));
    let usage = browser.call("Runtime.getHeapUsage", serde_json::json!({}));
    usage["usedSize"].as_f64().unwrap()
}

#[test]
fn page_of_600_partitions_shows_a_change_within_a_second_and_does_not_grow_with_events() {
    if !has_time() {
        return;
    }
    let Some(browser) = require(Chromium::start()) else { return };
    let dev = Dev::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let source = MemorySource::new();
    for (group, topic, members, partitions) in GROUPS {
        source.create_topic(&TopicName::new(topic).unwrap(), partitions);
        for number in 0..members {
            let name = format!("{group}-{number}");
            drop(group_member(&runtime, &dev, (group, topic), &name, &source, TTL_MS));
        }
    }
    browser.open(&format!("http://{}/#billing", dev.address));
    let held = "document.querySelectorAll('.cell[data-state=held]').length";
    // With a head.
    let rows = "document.querySelectorAll('#members tr').length";
    browser.until(&format!("{held} === 560 && {rows} === 37"), LONGEST * 2);

    // What comes from here on comes by the watch, not by the page's look every two seconds.
    browser.value("for (let timer = 1; timer < 1000; timer++) clearInterval(timer)");
    let change = |command: &str, state: &str| {
        dev.json(&[command, "billing", "orders/7", "--reason", "test"]);
        let started = Instant::now();
        let shown = "document.querySelectorAll('.cell')[7].dataset.state";
        browser.until(&format!("{shown} === '{state}'"), LONGEST);
        started.elapsed()
    };
    let times = (0..3).flat_map(|_| [change("pause", "paused"), change("resume", "held")]);
    // Other tests use the processors too: the quickest says what the page does.
    let quickest = times.min().unwrap();
    let is_full = Tier::current() == Tier::Full;
    let longest = if is_full { SHOWN_WITHIN } else { SHOWN_WITHIN * 3 };
    assert!(quickest <= longest, "shown after {quickest:?}");

    browser.value(
        "window.seen = 0; new MutationObserver(all => all.forEach(one => seen += one.addedNodes.length))\
         .observe(document.getElementById('log'), { childList: true })",
    );
    let length = Duration::from_secs(if is_full { 60 } else { 5 });
    let mut used = 0;
    let mut use_more = || {
        block_on(use_up(&dev.address, used..used + LOCKS));
        used += LOCKS;
    };
    use_more();
    let (started, before) = (Instant::now(), heap_bytes(&browser));
    while started.elapsed() < length {
        use_more();
    }
    let seen = browser.value("seen").as_f64().unwrap();
    let rate = seen / started.elapsed().as_secs_f64();
    let after = heap_bytes(&browser);
    tell(format_args!(
        "a change was shown after {quickest:?}; {rate:.0} changes a second: {:.1} MB, then {:.1}",
        before / 1e6,
        after / 1e6
    ));
    assert!(seen >= LOCKS as f64, "{seen} changes were shown");
    assert!(after <= before * 1.2 + SLACK_BYTES, "{before} bytes became {after}");
    until("page that goes on", || browser.value(&format!("{held} === 560")) == true);
}
