//! Alert rules, and the metrics of nodes. The tests of the web UI cover the metrics of their own scenarios.

use std::collections::BTreeSet;
use std::time::UNIX_EPOCH;

use tenure_harness::cluster::Cluster;
use tenure_harness::servers::require;
use tenure_harness::wait::until;

use super::Dev;
use super::deploy::{probe, promtool};

/// The value of a series, such as `tenure_group_members{group="billing"}`.
pub(super) fn metric(address: &str, series: &str) -> Option<f64> {
    value_in(&probe(address, "/metrics")?, series)
}

pub(super) fn value_in(metrics: &str, series: &str) -> Option<f64> {
    metrics.lines().find_map(|line| line.strip_prefix(series)?.strip_prefix(' ')?.parse().ok())
}

#[test]
fn every_alert_fires_on_its_fault_and_is_silent_without_it() {
    const CASES: &str = "program/alerts.yml";
    let Some((passed, output)) = require(promtool(&["test", "rules", CASES], "")) else { return };
    assert!(passed, "{output}");

    let names = |file: &str, prefix: &str| -> BTreeSet<String> {
        let text = std::fs::read_to_string(file).unwrap();
        let rests = text.split(prefix).skip(1);
        rests.map(|rest| rest.chars().take_while(char::is_ascii_alphabetic).collect()).collect()
    };
    assert_eq!(
        names("../../docs/monitoring/alerts.yml", "- alert: "),
        names(CASES, "{alertname=\"")
    );
}

#[test]
fn leader_reports_an_unreachable_node_until_it_returns() {
    let mut cluster = Cluster::start(3);
    let unreachable = |cluster: &Cluster| {
        let series = r#"tenure_node_unreachable{node_id="3"}"#;
        cluster.addresses().iter().find_map(|address| metric(address, series))
    };
    until("reachable node", || unreachable(&cluster) == Some(0.0));

    cluster.kill(3);
    until("unreachable node", || unreachable(&cluster) == Some(1.0));

    cluster.run(3);
    until("restarted node", || unreachable(&cluster) == Some(0.0));
}

#[test]
fn backup_time_is_absent_until_the_first_backup() {
    let (dev, directory) = (Dev::start(), tempfile::tempdir().unwrap());
    let last_backup = || metric(&dev.address, "tenure_last_backup_timestamp_seconds");
    until("leader", || metric(&dev.address, "tenure_raft_leader") == Some(1.0));
    assert_eq!(last_backup(), None);

    let started = UNIX_EPOCH.elapsed().unwrap().as_secs_f64().floor();
    dev.json(&["cluster", "backup", directory.path().join("backup").to_str().unwrap()]);
    until("backup time", || {
        last_backup().is_some_and(|time| (started..started + 600.0).contains(&time))
    });
}
