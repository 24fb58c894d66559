//! A JVM that cannot run handlers loses its partitions, although its native threads still run.

mod alone;

use tenure_harness::pipeline::driver::{Driver, Language};
use tenure_harness::pipeline::{Dialect, LONG_LEASE, Pipeline, Script, TIMEOUT, Worker};
use tenure_harness::servers::jvm::Module;
use tenure_harness::servers::require;

const RUST: Driver =
    Driver { name: "tokio_postgres", language: Language::Rust, dialect: Dialect::Postgres };

#[test]
fn full_heap_ends_the_process() {
    let Some((pipeline, mut java)) = start_faulty("heap") else { return };

    pipeline.submit(0, &Script::default());

    let status = java.process.wait(TIMEOUT);
    assert!(status.is_some_and(|status| status.code() == Some(1)), "{status:?}");
    java.prints("OutOfMemoryError");
    let _successor = RUST.start(&pipeline, &[]);
    pipeline.audit();
}

#[test]
fn exit_in_a_handler_ends_the_process_and_commits_nothing() {
    let Some((pipeline, mut java)) = start_faulty("exit") else { return };

    pipeline.submit(0, &Script::default());

    assert_eq!(java.process.wait(TIMEOUT).and_then(|status| status.code()), Some(3));
    assert_eq!(pipeline.db.sql("SELECT count(*) FROM handled"), "0");
}

fn start_faulty(fault: &str) -> Option<(Pipeline, Worker)> {
    let module = require(Module::built("tenure"))?;
    let pipeline = RUST.pipeline(1)?;

    let mut program = module.java_with(&["-Xmx32m"], "tenure.FaultyService");
    program.arg(fault).env("JDBC_URL", super::jdbc_url(&pipeline.db));
    let worker = pipeline.start_worker(program, &[LONG_LEASE, ("TENURE_SHUTDOWN_TIMEOUT", "1s")]);
    Some((pipeline, worker))
}
