//! The playground's suspended worker, in the timeline and in the metrics.

use std::process::Command;
use std::sync::PoisonError;

use rustix::process::{Pid, Signal, kill_process};
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::wait::{TIMEOUT, until};

use super::super::monitoring::metric;
use super::super::playground::PORT;
use super::ui::Ui;

const COUNTERS: [&str; 5] = [
    r#"tenure_group_fenced_sink_writes_total{group="copiers"}"#,
    r#"tenure_group_fenced_commits_total{group="copiers"}"#,
    r#"tenure_group_expired_leases_total{group="copiers"}"#,
    r#"tenure_group_moves_total{group="copiers"}"#,
    "tenure_move_duration_seconds_sum",
];

#[test]
#[ignore = "full tier"]
fn refused_write_of_a_suspended_worker_is_marked_and_counted() {
    let _port = PORT.lock().unwrap_or_else(PoisonError::into_inner);
    let Some(browser) = Ui::start() else { return };
    let directory = tempfile::tempdir().unwrap();
    let playground = Process::spawn(
        "playground",
        Command::new(tenure_bin()).arg("playground").env("TMPDIR", directory.path()),
    );
    let word_after = |prefix: &str| {
        let line = playground.wait_for_line(|line| line.starts_with(prefix), TIMEOUT).unwrap();
        line[prefix.len()..].split([' ', ';']).next().unwrap().to_owned()
    };
    browser.open(&word_after("Open "));
    let worker = Pid::from_raw(word_after("  kill -TSTP ").parse().unwrap()).unwrap();

    browser.has(3, "#nodes [data-level=ok]");
    let nodes =
        browser.value("[...document.querySelectorAll('#nodes p')].map(one => one.firstChild.data)");
    let nodes: Vec<String> = serde_json::from_value(nodes).unwrap();
    let total =
        |series: &str| -> f64 { nodes.iter().filter_map(|node| metric(node, series)).sum() };

    let follower =
        nodes.iter().find(|node| metric(node, "tenure_raft_leader") == Some(0.0)).unwrap();
    browser.open(&format!("http://{follower}/#copiers"));
    browser.has(3, "#members [data-level=ok]");
    let before = COUNTERS.map(total);

    kill_process(worker, Signal::TSTP).unwrap();
    browser.has(0, "#members .owner[title^=w1]");
    browser.shows("#title .badge", "Healthy");
    kill_process(worker, Signal::CONT).unwrap();

    for refusal in
        ["The sink refused a write by w1", "The coordinator refused an offset commit by w1"]
    {
        let mark = format!(
            ".lane:has(.grant[data-tip^=w1][data-tip*=expired]) .refusal[aria-label*='{refusal}']"
        );
        browser.until(&format!("document.querySelector({mark:?}) !== null"), TIMEOUT);
    }
    for (series, before) in COUNTERS.into_iter().zip(before) {
        until(series, || total(series) > before);
    }
    assert!(total(r#"tenure_refusals_total{code="FENCED"}"#) > 0.0);
    browser.check_layouts("timeline");

    playground.signal(Signal::INT);
    browser.shows("#error", "Not updated since");
}
