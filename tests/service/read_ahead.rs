//! The memory of a service whose partitions lag.

use std::process::Command;
use std::time::Duration;

use tenure_harness::figures::tell;
use tenure_harness::pipeline::Pipeline;
use tenure_harness::process::{Process, resident_mib};

use crate::embedded::{TIMEOUT, bills_pipeline, eventually};

const BUDGET_MIB: f64 = 32.0;
const PARTITIONS: u16 = 48;
const RECORD_BYTES: usize = 4000;

/// Runs the service for `duration` after it has stored a record, and returns its peak memory.
fn peak_mib(pipeline: &Pipeline, duration: Duration) -> f64 {
    let stored = || pipeline.db.sql("SELECT coalesce(sum(cents), 0) FROM balances");
    let before = stored();
    let mut command = Command::new(env!("CARGO_BIN_EXE_ledger-service"));
    command.envs(pipeline.variables()).env("TOPIC", &pipeline.name).env("CHARGE_MS", "200");
    let mut service = Process::spawn("ledger", command.env("TENURE_LOG", "warn"));

    eventually(stored, |now| *now != before);
    std::thread::sleep(duration);
    let (_, peak) = resident_mib(service.pid());

    service.terminate();
    service.wait(TIMEOUT).unwrap();
    peak
}

fn check_growth(partition_bytes: usize, duration: Duration) {
    let Some(pipeline) = bills_pipeline(PARTITIONS) else { return };
    pipeline.db.sql(
        "CREATE TABLE balances (customer text PRIMARY KEY, cents int8, last int8, misordered int)",
    );
    let produce = |count: usize| {
        for partition in 0..PARTITIONS {
            let order = format!(r#"{{"customer": "c{partition}", "cents": 1, "number": 1}}"#);
            let padded = order + &" ".repeat(RECORD_BYTES);
            for number in 0..count {
                pipeline.send(partition.into(), &number.to_string(), Some(&padded));
            }
            if count > 1 {
                pipeline.flush();
            }
        }
        pipeline.flush();
    };

    produce(1);
    let idle = peak_mib(&pipeline, Duration::from_secs(1));
    produce(partition_bytes / RECORD_BYTES);
    let growth = peak_mib(&pipeline, duration) - idle;

    tell(format_args!(
        "{partition_bytes} bytes per partition: {idle:.0} MiB grew by {growth:.0} MiB"
    ));
    assert!(growth <= 2.0 * BUDGET_MIB, "{idle:.0} MiB grew by {growth:.0} MiB");
}

#[test]
#[ignore = "full tier"]
fn slow_step_keeps_a_small_backlog_out_of_memory() {
    check_growth(2_500_000, Duration::from_secs(15));
}

#[test]
#[ignore = "full tier"]
fn slow_step_keeps_8_mb_per_partition_out_of_memory() {
    check_growth(8_000_000, Duration::from_secs(60));
}

#[test]
#[ignore = "full tier"]
fn slow_step_keeps_80_mb_per_partition_out_of_memory() {
    check_growth(80_000_000, Duration::from_secs(60));
}
