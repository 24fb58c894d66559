//! A record that keeps failing holds up only its key, through changes of owner and an operator's commands.

use tenure_harness::pipeline::driver::{Driver, PARALLEL_KEYS};
use tenure_harness::pipeline::{Database, Outcome, Pipeline, Script, Worker, eventually};

use super::entries::{
    MARKERS, OFFSET, PATIENT, REPAIR, ROWS, audit, audit_to_the_end, entry, handle_backlog,
    kill_and_evict, pipeline_on, row_count, stuck,
};

const KEY: &str = "down";

/// More records than a window holds.
const OVERFLOW: usize = 1100;

/// Returns when record 1 is stuck, record 2 waits behind it, and records 0 and 3 to 14 have finished.
pub(super) fn start_stuck(driver: Driver, outcome: Outcome) -> Option<(Pipeline, Worker)> {
    let pipeline = pipeline_on(driver, Database::new(driver.dialect)?, 1)?;
    for script in [entry(KEY), stuck(KEY).becomes(outcome), entry(KEY)] {
        pipeline.submit(0, &script);
    }

    let worker = driver.start(&pipeline, &[PARALLEL_KEYS, PATIENT]);
    pipeline.db.reaches(ROWS, "1");
    handle_backlog(&pipeline, 0);

    let partitions = || pipeline.cluster.group(&pipeline.name).partitions;
    if driver.has_database() {
        pipeline.db.reaches(OFFSET, "1");
    } else {
        eventually(partitions, |all| all[0].committed == Some(1));
    }
    Some((pipeline, worker))
}

/// Starts a worker, and then stops `old`.
fn deploy(driver: Driver, pipeline: &Pipeline, old: Worker, variables: &[(&str, &str)]) -> Worker {
    let new = driver.start(pipeline, variables);
    old.stop();
    new
}

pub(super) fn no_successor_repeats_what_has_finished_beyond_a_stuck_key(driver: Driver) {
    let Some((pipeline, first)) = start_stuck(driver, Outcome::Row) else { return };

    kill_and_evict(&pipeline, first);
    let second = driver.start(&pipeline, &[PARALLEL_KEYS, PATIENT]);
    handle_backlog(&pipeline, 0);

    let third = deploy(driver, &pipeline, second, &[PARALLEL_KEYS, PATIENT]);
    handle_backlog(&pipeline, 0);

    // The markers of three owners have become one range.
    pipeline.db.reaches("SELECT first_offset, next_offset FROM tenure_fence_done", "3|39");
    assert_eq!(pipeline.db.sql(OFFSET), "1");

    let _without_the_option = deploy(driver, &pipeline, third, &[PATIENT]);
    pipeline.submit(0, &entry(KEY));
    pipeline.db.sql(REPAIR);
    audit_to_the_end(&pipeline);
}

pub(super) fn deployment_without_a_database_repeats_no_finished_record(driver: Driver) {
    let Some((pipeline, old)) = start_stuck(driver, Outcome::Row) else { return };

    // This record finishes between two that wait.
    pipeline.submit_together(&[KEY, "alone", KEY].map(|key| (0, entry(key))));
    pipeline.db.reaches(ROWS, "14");

    let new = deploy(driver, &pipeline, old, &[PARALLEL_KEYS, PATIENT]);
    handle_backlog(&pipeline, 0);
    assert_eq!(pipeline.cluster.group(&pipeline.name).partitions[0].committed, Some(1));

    pipeline.db.sql(REPAIR);
    audit(&pipeline);
    new.stop();
    assert_eq!(row_count(&pipeline), 30);
}

pub(super) fn skip_keeps_what_has_finished_beyond_its_record(driver: Driver) {
    let Some((pipeline, _worker)) = start_stuck(driver, Outcome::Skipped) else { return };
    pipeline.submit(0, &stuck("also down"));
    handle_backlog(&pipeline, 0);

    pipeline.operate("offsets skip @ @/0 --at 1 --timeout-ms 60000");

    pipeline.db.reaches(OFFSET, "15");
    assert_ne!(pipeline.db.sql(MARKERS), "0");
    pipeline.db.sql(REPAIR);
    audit_to_the_end(&pipeline);
}

pub(super) fn backward_reset_repeats_what_has_finished_beyond_the_offset(driver: Driver) {
    let Some((pipeline, _worker)) = start_stuck(driver, Outcome::Row) else { return };
    let counts = "SELECT count(*), count(DISTINCT record_offset) FROM handled";

    pipeline.operate("offsets reset @ --to earliest --timeout-ms 60000");
    pipeline.db.reaches(counts, "26|13");

    pipeline.db.sql(REPAIR);
    pipeline.db.reaches(OFFSET, "15");
    assert_eq!(pipeline.db.sql(counts), "28|15");
}

pub(super) fn full_window_stops_the_reading_until_its_key_continues(driver: Driver) {
    let Some((pipeline, _worker)) = start_stuck(driver, Outcome::Row) else { return };
    let waiting = vec![(0, Script::default().key(KEY)); OVERFLOW / 2];

    pipeline.submit_together(&waiting);
    handle_backlog(&pipeline, 0);
    let rows = row_count(&pipeline);

    pipeline.submit_together(&[waiting, vec![(0, entry("unread"))]].concat());
    eventually(|| pipeline.why("@ @/0"), |why| why.contains("window") && why.contains("full"));
    assert_eq!(row_count(&pipeline), rows);

    pipeline.db.sql(REPAIR);
    audit_to_the_end(&pipeline);
}
