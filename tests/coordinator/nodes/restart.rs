//! Planned restarts: leadership is handed over first.

use std::time::{Duration, Instant};

use tenure_harness::cluster::Cluster;
use tenure_harness::figures::tell;
use tenure_harness::load::{Load, Shape};
use tenure_harness::tier::Tier;
use tenure_harness::wait::{assert_elapsed, happens};

use super::{assert_undisturbed, beside_others, cluster, measuring};

/// Longest time without an acknowledged commit, beyond what this machine shows while nothing happens.
const GAP_MAX: Duration = Duration::from_millis(300);

/// Rolls over all nodes; a busy machine adds pauses of its own, and the least disturbed roll counts.
const ROLLS_MAX: usize = 3;

#[test]
fn all_nodes_are_restarted_one_by_one_without_a_gap_and_nobody_loses_a_partition() {
    let _machine = measuring();
    let mut cluster = cluster(3);
    let load = Load::start(cluster.addresses(), Shape::default());
    load.wait_for_more(100);
    let before = load.report();
    let usual = before.longest_gap(before.acknowledged_at[0]);
    let mut least = Duration::MAX;
    for _ in 0..Tier::current().repetitions(ROLLS_MAX) {
        let started = Instant::now();
        roll(&mut cluster, &load);
        let gap = load.report().longest_gap(started);
        tell(format_args!(
            "restarted in {:?}, longest gap {gap:?}, before it {usual:?}",
            started.elapsed()
        ));
        least = least.min(gap);
        if least <= GAP_MAX + usual {
            break;
        }
    }
    assert_undisturbed(&before, &load.finish());
    assert_elapsed("the gap between commits", least, GAP_MAX + usual);
}

fn roll(cluster: &mut Cluster, load: &Load) {
    for node in cluster.running() {
        if cluster.raft_leader().0 == node {
            cluster.change(&["transfer"]);
        }
        cluster.terminate(node);
        cluster.run(node);
        cluster.wait_until_level();
        load.wait_for_more(30);
    }
}

#[test]
fn raft_leaders_that_change_again_and_again_stop_no_partition_f05() {
    let _machine = beside_others();
    let changes = Tier::current().repetitions(50);
    let cluster = cluster(3);
    let load = Load::start(cluster.addresses(), Shape::default());
    let before = load.report();
    for _ in 0..changes {
        cluster.change(&["transfer"]);
        load.wait_for_more(10);
    }
    let acknowledged = load.report().acknowledged;
    let all_advance = || {
        let now = load.report().acknowledged;
        acknowledged.iter().all(|(partition, offset)| now[partition] > *offset)
    };
    assert!(happens(all_advance), "{:#?}", load.report());
    assert_undisturbed(&before, &load.finish());
}
