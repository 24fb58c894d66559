//! The page of a cluster in which much happens.

use std::time::{Duration, Instant};

use tenure_harness::cluster::block_on;
use tenure_harness::figures::tell;
use tenure_harness::servers::Chromium;
use tenure_harness::tier::Tier;
use tenure_harness::wait::assert_elapsed;
use tenure_model::TopicName;
use tenure_sdk::testing::MemorySource;

use super::super::names::use_up;
use super::super::{Dev, group_member};
use super::ui::Ui;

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
#[ignore = "full tier"]
fn page_of_600_partitions_shows_a_change_within_a_second_and_does_not_grow_with_events() {
    let Some(browser) = Ui::start() else { return };
    let dev = Dev::start();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let source = MemorySource::new();
    for (group, topic, members, partitions) in GROUPS {
        source.create_topic(&TopicName::new(topic).unwrap(), partitions);
        for number in 0..members {
            let name = format!("{group}-{number}");
            drop(group_member(&runtime, &dev, (group, topic), &name, &source));
        }
    }
    browser.open(&format!("http://{}/#billing", dev.address));
    browser.shows("#totals", "36 members · 560 partitions");
    browser.shows("#title .badge", "Healthy");
    browser.fill("#partitions input", "orders/7");
    browser.has(1, ".lane");

    browser.stop_polling();
    let change = |command: &str, state: &str| {
        dev.json(&[command, "billing", "orders/7", "--reason", "test"]);
        let started = Instant::now();
        browser.shows("#partitions tbody", state);
        started.elapsed()
    };
    let times = (0..3).flat_map(|_| [change("pause", "paused"), change("resume", "billing-")]);
    // Other tests use the processors too: the quickest says what the page does.
    let quickest = times.min().unwrap();
    assert_elapsed("showing a change", quickest, SHOWN_WITHIN);

    let length = Duration::from_secs(if Tier::current() == Tier::Full { 60 } else { 5 });
    let mut used = 0;
    let mut use_more = || {
        block_on(use_up(&dev.address, used..used + LOCKS));
        used += LOCKS;
    };
    use_more();
    browser.value("location.hash = 'jobs'");
    browser.shows("#events", "job-");
    let (started, before) = (Instant::now(), heap_bytes(&browser));
    while started.elapsed() < length {
        use_more();
    }
    block_on(use_up(&dev.address, used..used + 1));
    browser.shows("#events", &format!("holder-{used}"));
    let rate = (used - LOCKS) as f64 / started.elapsed().as_secs_f64();
    let after = heap_bytes(&browser);
    tell(format_args!(
        "a change was shown after {quickest:?}; {rate:.0} locks a second: {:.1} MB, then {:.1}",
        before / 1e6,
        after / 1e6
    ));
    assert!(after <= before * 1.2 + SLACK_BYTES, "{before} bytes became {after}");
}
