//! An owner that is cut off from the node and evicted during its lease. Only the database can refuse its writes.

use tenure_harness::pipeline::Stage::Before;
use tenure_harness::pipeline::driver::{Driver, STEPS};
use tenure_harness::pipeline::{LONG_LEASE, LONG_PAUSES, Pipeline, Script, Worker, eventually};
use tenure_harness::proxy::{Direction, Proxy};

/// The gate of a record in partition 0, for which the successor has only registered its epoch.
const REGISTERED: &str = "registered";

/// The gate of a record in partition 1, which the successor has stored.
const WRITTEN: &str = "written";

/// `stale` has a `before` step, and reaches the coordinator through `node`. Returns its successor.
pub(super) fn write_of_a_stale_owner_is_refused(
    driver: Driver,
    pipeline: &Pipeline,
    stale: &Worker,
    node: &Proxy,
) -> Worker {
    let rows_before = [0, 1].map(|partition| row_count(pipeline, partition));
    for (partition, gate) in [(0, REGISTERED), (1, WRITTEN)] {
        stale.close_gate(gate);
        pipeline.submit(partition, &Script::at(Before).gate(gate));
        stale.reaches(gate);
    }

    let member = pipeline.owner(0);
    node.hold(Direction::ToServer);
    node.hold(Direction::ToClient);
    pipeline.evict(&member);

    let variables = [STEPS, LONG_LEASE, LONG_PAUSES];
    let successor = pipeline.start_gated_worker(driver.program(), &variables, &[REGISTERED]);
    successor.reaches(REGISTERED);
    eventually(|| row_count(pipeline, 1), |count| *count > rows_before[1]);

    // Once the successor has written, the fence's sequence refuses the stale owner too. Before, only the epoch does.
    stale.open_gate(REGISTERED);
    let outcome = || (refusal_count(stale), row_count(pipeline, 0));
    let (_, rows) = eventually(outcome, |(refusals, rows)| *refusals > 0 || *rows > rows_before[0]);
    assert_eq!(rows, rows_before[0], "the database accepted a stale epoch");

    stale.open_gate(WRITTEN);
    eventually(|| refusal_count(stale), |count| *count > 1);

    successor.open_gate(REGISTERED);
    pipeline.audit();
    successor
}

fn row_count(pipeline: &Pipeline, partition: i32) -> u32 {
    let count = format!("SELECT count(*) FROM handled WHERE partition_index = {partition}");
    pipeline.db.sql(&count).parse().unwrap()
}

fn refusal_count(worker: &Worker) -> usize {
    worker.process.lines().iter().filter(|line| line.contains("late write refused")).count()
}
