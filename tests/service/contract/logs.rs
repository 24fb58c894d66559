//! What an outage writes to the log, and what the coordinator learns of it.

use std::thread::sleep;
use std::time::Duration;

use tenure_harness::pipeline::Stage::Handler;
use tenure_harness::pipeline::driver::{Driver, Language};
use tenure_harness::pipeline::{LONG_PAUSES, Pipeline, Script, Worker, eventually};
use tenure_harness::servers::Postgres;

use crate::members::settle;

const PARTITION_COUNT: u16 = 12;
const OUTAGE: Duration = Duration::from_secs(300);
const LINES_MAX: usize = 300;

const ERROR: &str = "cannot reach https://ann:hunter@rates.example/eur?api_key=hunter";
const REDACTED: &str = "cannot reach https://***@rates.example/eur?***";

pub(super) fn repeated_failure_is_logged_once_and_reported_without_secrets(driver: Driver) {
    let Some(pipeline) = driver.pipeline(2) else { return };
    for partition in 0..2 {
        pipeline
            .submit(partition, &Script::at(Handler).sleep(Duration::from_millis(1)).fail(ERROR));
    }
    let worker = driver.start(&pipeline, &[LONG_PAUSES, ("TENURE_REPORT_RECORDS", "on")]);

    eventually(|| count(&worker, "sleepers="), |calls| *calls >= 6);
    pipeline.why_shows(REDACTED);
    let described = format!("{:?}", pipeline.cluster.group(&pipeline.name));
    assert!(!described.contains("hunter"), "{described}");

    // The end of the service logs the count of the current minute.
    worker.process.terminate();
    worker.prints("a failure has repeated");

    let mut retries = worker.process.lines();
    retries.retain(|line| line.contains("the attempt failed") && line.contains(ERROR));
    retries.retain(|line| !line.contains("has repeated"));
    assert_eq!(retries.len(), 1, "{retries:#?}");

    match driver.language {
        Language::Rust => {}
        Language::Python => assert_eq!(count(&worker, "raise RuntimeError"), 1),
        Language::Java => assert_eq!(count(&worker, "Interpreter.act("), 1),
    }
}

pub(super) fn handler_that_fails_for_five_minutes_logs_at_most_300_lines(driver: Driver) {
    let Some(pipeline) = driver.pipeline(PARTITION_COUNT) else { return };
    check_outage(driver, &pipeline, || submit_to_all(&pipeline, &Script::at(Handler).fail(ERROR)));
}

pub(super) fn database_that_is_down_for_five_minutes_logs_at_most_300_lines(driver: Driver) {
    let Some(mut pipeline) = driver.pipeline(PARTITION_COUNT) else { return };
    pipeline.auditor = None;
    let allow_connections = |allows: bool| {
        let statement = format!("ALTER DATABASE {} ALLOW_CONNECTIONS {allows}", pipeline.db.name);
        Postgres::shared().unwrap().sql("postgres", &statement);
    };

    let _worker = check_outage(driver, &pipeline, || {
        allow_connections(false);
        pipeline.db.sql(
            "SELECT pg_terminate_backend(pid) FROM pg_stat_activity \
             WHERE datname = current_database() AND pid <> pg_backend_pid()",
        );
        submit_to_all(&pipeline, &Script::default());
    });

    allow_connections(true);
    pipeline.audit();
}

#[allow(clippy::print_stdout, reason = "--show-output prints the count")]
fn check_outage(driver: Driver, pipeline: &Pipeline, begin: impl FnOnce()) -> Worker {
    let worker = driver.start(pipeline, &[]);
    settle(&pipeline.cluster, &pipeline.name, 1);
    let before = worker.process.lines().len();

    begin();
    sleep(OUTAGE);

    let lines = worker.process.lines().split_off(before);
    println!("{} lines", lines.len());
    assert!(lines.len() <= LINES_MAX, "{} lines:\n{}", lines.len(), lines.join("\n"));
    assert!(count(&worker, "a failure has repeated") >= 4);
    worker
}

fn submit_to_all(pipeline: &Pipeline, script: &Script) {
    for partition in 0..i32::from(PARTITION_COUNT) {
        pipeline.submit(partition, script);
    }
    pipeline.flush();
}

fn count(worker: &Worker, text: &str) -> usize {
    worker.process.lines().iter().filter(|line| line.contains(text)).count()
}
