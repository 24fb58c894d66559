//! What the budget for reading ahead costs and saves without a database.

use std::process::Command;

use tenure_harness::figures::tell;
use tenure_harness::pipeline::{Pipeline, Worker};
use tenure_harness::process::{beside_this, resident_mib};

use crate::embedded::bills_pipeline;
use crate::local::LOCAL;

const RECORD_BYTES: usize = 1000;

fn backlog(partition_count: u16, records_each: usize) -> Option<Pipeline> {
    let mut pipeline = bills_pipeline(partition_count)?;
    pipeline.auditor = None;

    let value = "x".repeat(RECORD_BYTES);
    for partition in 0..partition_count {
        pipeline.produce(partition.into(), &vec![value.as_str(); records_each]);
    }
    Some(pipeline)
}

/// Returns the worker and its seconds once it has counted. In the local mode, each one starts at the first record.
fn count(pipeline: &Pipeline, variables: &[(&str, &str)]) -> (Worker, f64) {
    let mut program = Command::new(beside_this("contract-worker"));
    program.arg("counter");

    let worker = pipeline.start_worker(program, &[variables, &[LOCAL]].concat());
    let seconds = worker.prints("counted in ").rsplit(' ').next().unwrap().parse().unwrap();
    (worker, seconds)
}

#[test]
#[ignore = "full tier"]
fn budget_keeps_nine_tenths_of_the_rate() {
    let Some(pipeline) = backlog(20, 15_000) else { return };
    let budgeted = [("COUNT", "300000"), ("BATCH_MS", "0")];
    let unbudgeted = [budgeted[0], budgeted[1], ("UNBUDGETED", "on")];

    let mut best = [f64::MAX; 2];
    for _ in 0..5 {
        best[0] = best[0].min(count(&pipeline, &budgeted).1);
        best[1] = best[1].min(count(&pipeline, &unbudgeted).1);
    }

    pipeline.kafka.delete_topic(&pipeline.name);

    tell(format_args!(
        "300,000 records: {:.2} s with the budget, {:.2} s without",
        best[0], best[1]
    ));
    assert!(best[1] / best[0] >= 0.9, "{best:?}");
}

#[test]
#[ignore = "full tier"]
fn backlog_on_200_partitions_takes_at_most_twice_the_memory_of_20() {
    let mut peaks_mib = Vec::new();
    for partition_count in [20, 200] {
        let Some(pipeline) = backlog(partition_count, 3_000) else { return };
        let (worker, _) = count(&pipeline, &[("COUNT", "1"), ("BATCH_MS", "10000")]);
        peaks_mib.push(resident_mib(worker.process.pid()).1);
        pipeline.kafka.delete_topic(&pipeline.name);
    }

    tell(format_args!("peaks on 20 and 200 partitions: {peaks_mib:.0?} MiB"));
    assert!(peaks_mib[1] <= 2.0 * peaks_mib[0], "{peaks_mib:?}");
}
