//! Settings that have no effect.

use tenure_harness::cluster::Cluster;
use tenure_harness::wait::{TIMEOUT, until};

#[test]
fn cluster_setting_that_the_file_cannot_change_is_warned_of() {
    let mut cluster = Cluster::start_with(1, "");
    until("a leader", || cluster.status().is_ok());
    cluster.set_settings("cluster_settings.stalled_after_ms = 90000");
    cluster.terminate(1);
    cluster.run(1);

    let is_warning = |line: &str| line.contains("applies only to a new cluster");
    let warning = cluster.node(1).wait_for_line(is_warning, TIMEOUT).unwrap();
    assert!(warning.contains("\"stalled_after_ms\" configured=90000 in_effect=30000"), "{warning}");
}
