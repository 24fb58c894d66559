//! Scripts with keys, and their audit.

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::pipeline::driver::Driver;
use tenure_harness::pipeline::{Database, Pipeline, Script, Worker};

pub(super) const ROWS: &str = "SELECT count(*) FROM handled";
pub(super) const MARKERS: &str = "SELECT count(*) FROM tenure_fence_done";
pub(super) const OFFSET: &str = "SELECT sum(next_offset) FROM tenure_fence";

/// Lets every [`stuck`] record succeed.
pub(super) const REPAIR: &str = "INSERT INTO repairs VALUES (1)";

/// The number of records in a [`backlog`].
pub(super) const BACKLOG: usize = 12;

/// Unlike with `LONG_LEASE`, the heartbeats are frequent enough for `tenure why`.
pub(super) const PATIENT: (&str, &str) = ("TENURE_LEASE_TTL", "15s");

const SCHEMA: &str =
    "CREATE TABLE entries (name text, predecessors bigint); CREATE TABLE repairs (id int)";

/// The keys of which a call has begun before its predecessor had committed.
const OVERLAPS: &str =
    "SELECT name FROM entries GROUP BY name HAVING count(DISTINCT predecessors) < count(*)";

pub(super) fn pipeline_on(driver: Driver, db: Database, partition_count: u16) -> Option<Pipeline> {
    driver.pipeline_on(db, partition_count).map(prepare)
}

pub(super) fn prepare(mut pipeline: Pipeline) -> Pipeline {
    pipeline.db.sql(SCHEMA);

    // It would count the records that have finished beyond an offset as lag.
    pipeline.auditor = None;
    pipeline
}

/// Stores how many committed entries of its key the handler sees.
pub(super) fn entry(key: &str) -> Script {
    let insert =
        format!("INSERT INTO entries SELECT '{key}', count(*) FROM entries WHERE name = '{key}'");
    Script::at(Handler).key(key).sql(&insert)
}

/// Fails until [`REPAIR`].
pub(super) fn stuck(key: &str) -> Script {
    entry(key).sql("SELECT 1 / count(*) FROM repairs")
}

/// Entries of four keys, in bursts of three.
pub(super) fn backlog(partition: i32) -> Vec<(i32, Script)> {
    (0..BACKLOG).map(|number| (partition, entry(&format!("{partition}-{}", number / 3)))).collect()
}

pub(super) fn row_count(pipeline: &Pipeline) -> usize {
    pipeline.db.sql(ROWS).parse().unwrap()
}

/// Appends a [`backlog`], and waits until it is handled.
#[track_caller]
pub(super) fn handle_backlog(pipeline: &Pipeline, partition: i32) {
    let expected = row_count(pipeline) + BACKLOG;
    pipeline.submit_together(&backlog(partition));
    pipeline.db.reaches(ROWS, &expected.to_string());
}

/// `worker` is the only member.
pub(super) fn kill_and_evict(pipeline: &Pipeline, mut worker: Worker) {
    let member = pipeline.owner(0);
    worker.process.kill();
    pipeline.evict(&member);
}

#[track_caller]
pub(super) fn audit(pipeline: &Pipeline) {
    pipeline.audit_keys();
    assert_eq!(pipeline.db.sql(OVERLAPS), "", "calls of these keys have overlapped");
}

/// Also waits for the offsets, after which no record can be repeated, and requires that no marker remains.
#[track_caller]
pub(super) fn audit_to_the_end(pipeline: &Pipeline) {
    audit(pipeline);

    let records = pipeline.db.sql(&format!("SELECT ({ROWS}) + count(*) FROM tenure_dead_letter"));
    pipeline.db.reaches(OFFSET, &records);
    pipeline.db.reaches(MARKERS, "0");
    audit(pipeline);
}
