//! The log loses records that are marked as finished, although it still reaches the offset.

use tenure_harness::pipeline::driver::{Driver, PARALLEL_KEYS};
use tenure_harness::pipeline::{Database, Outcome, Pipeline, eventually};
use tenure_harness::servers::kafka::KafkaCluster;
use tenure_harness::servers::require;

use super::entries::{self, OFFSET, PATIENT, REPAIR, ROWS, backlog, handle_backlog, stuck};
use super::stuck::start_stuck;

/// A longer marker stands for a shorter log.
pub(super) fn log_that_ends_below_a_marker_stops_its_partition(driver: Driver) {
    let Some((pipeline, worker)) = start_stuck(driver, Outcome::Row) else { return };
    worker.stop();

    pipeline.db.sql("UPDATE tenure_fence_done SET next_offset = 100 WHERE next_offset = 15");

    successor_stops(driver, &pipeline, 15);
}

pub(super) fn unclean_election_below_a_marker_stops_its_partition(driver: Driver) {
    let Some(mut cluster) = require(KafkaCluster::start()) else { return };
    let Some(db) = Database::new(driver.dialect) else { return };
    let mut pipeline = entries::prepare(Pipeline::on(cluster.first().leak_handle(), db, 1));
    pipeline.name = cluster.new_replicated_topic();
    pipeline.topics = vec![pipeline.name.clone()];

    let worker = driver.start(&pipeline, &[PARALLEL_KEYS, PATIENT]);
    pipeline.submit_together(&[(0, stuck("down"))]);
    handle_backlog(&pipeline, 0);

    // Offsets 13 to 24 reach broker 2 only.
    cluster.kill(3);
    cluster.wait_for_in_sync(&pipeline.name, &[2]);
    handle_backlog(&pipeline, 0);
    worker.stop();

    // The new log grows beyond the marker.
    cluster.kill(2);
    cluster.restart(3);
    cluster.wait_for_in_sync(&pipeline.name, &[3]);
    pipeline.submit_together(&[backlog(0), backlog(0)].concat());

    successor_stops(driver, &pipeline, 13);
    assert_eq!(pipeline.db.sql(&format!("{ROWS} WHERE record_offset > 24")), "0");
}

/// The offset must not pass `divergence`, beyond which the marker covers other records than were handled.
fn successor_stops(driver: Driver, pipeline: &Pipeline, divergence: i64) {
    pipeline.db.sql(REPAIR);
    let _successor = driver.start(pipeline, &[PARALLEL_KEYS, PATIENT]);

    let names_truncation = |why: &String| why.contains("truncated") || why.contains("cut back");
    let why = eventually(|| pipeline.why("@ @/0"), names_truncation);

    assert!(why.contains("tenure offsets reset"), "{why}");
    assert_eq!(pipeline.db.sql(&format!("SELECT ({OFFSET}) <= {divergence}")), "t");
}
