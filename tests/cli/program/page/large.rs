//! The size of a group does not affect how much the web UI downloads.

use tenure_harness::cluster::Cluster;
use tenure_harness::figures::tell;
use tenure_harness::wait::TIMEOUT;

use super::ui::Ui;
use crate::operate::large::hold_grants;

#[test]
#[ignore = "full tier"]
fn group_of_20_000_partitions_is_paged_sorted_and_searched() {
    check(20_000);
}

#[test]
#[ignore = "full tier"]
fn group_of_200_000_partitions_is_paged_sorted_and_searched() {
    check(200_000);
}

fn check(count: u32) {
    let Some(browser) = Ui::start() else { return };
    let node = Cluster::start_with(1, "[cluster_settings]\nacquire_deadline_ms = 3600000\n");
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.spawn(hold_grants(node.client_address(1), count));

    browser.open(&format!("http://{}/", node.client_address(1)));
    browser.click("#groups", "large");
    let total = format!("{},000", count / 1_000);
    browser.until(
        &format!("document.querySelector('#members')?.textContent.includes('{total}')"),
        2 * TIMEOUT,
    );
    browser.has(16, ".lane .grant");

    browser.click("#partitions", "Next");
    browser.shows("#partitions .pager", &format!("26–50 of {total}"));
    browser.shows("#partitions tbody tr", "orders/25");
    browser.click("#partitions", "Partition");
    browser.click("#partitions", "Partition");
    browser.shows("#partitions tbody tr", &format!("refunds/{}", count / 2 - 1));

    browser.fill("#partitions input", "refunds/7777");
    browser.has(1, ".lane");
    browser.click("#partitions", "refunds/7777");
    browser.shows("#details", "Current owner");

    let most = |field: &str| {
        let script = format!(
            "Math.max(...performance.getEntriesByType('resource').map(one => one.{field}))"
        );
        browser.value(&script).as_f64().unwrap()
    };
    let (bytes, ms) = (most("decodedBodySize"), most("duration"));
    tell(format_args!("{count} partitions: largest response {bytes} bytes, slowest {ms:.0} ms"));
    assert!(bytes < 100_000.0, "{bytes}");
}
