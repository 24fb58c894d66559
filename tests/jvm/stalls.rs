//! A JVM that cannot run handlers loses its partitions, although its native threads still run.

use std::io::{Read, Write};
use std::net::TcpStream;

use tenure_harness::pipeline::driver::{Driver, Language};
use tenure_harness::pipeline::{Dialect, Pipeline, Script, TIMEOUT, Worker};
use tenure_harness::servers::jvm::Module;
use tenure_harness::servers::{free_port, require};

const RUST: Driver =
    Driver { name: "tokio_postgres", language: Language::Rust, dialect: Dialect::Postgres };

const SHORT_LEASE: (&str, &str) = ("TENURE_LEASE_TTL", "4s");

#[test]
fn paused_jvm_leaves_its_group_and_joins_again() {
    let Some(module) = require(Module::built("tenure-contract")) else { return };
    let Some(pipeline) = RUST.pipeline(2) else { return };
    let address = format!("127.0.0.1:{}", free_port());
    let agent = format!("-agentlib:jdwp=transport=dt_socket,server=y,suspend=n,address={address}");
    let program = module.java_with(&[&agent], "tenure.contract.JdbcWorker");
    let java = pipeline.start_worker(program, &[SHORT_LEASE]);
    use_both_partitions(&pipeline);

    let debugger = pause_java_threads(&address);
    assert!(java.get("/live").contains(" 200 "), "the native threads have stopped too");
    let rust = RUST.start(&pipeline, &[]);
    use_both_partitions(&pipeline);

    drop(debugger);
    java.prints("the application has been paused");
    java.prints("joining group");
    rust.stop();
    use_both_partitions(&pipeline);
}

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

fn use_both_partitions(pipeline: &Pipeline) {
    (0..2).for_each(|partition| pipeline.submit(partition, &Script::default()));
    pipeline.audit();
}

fn start_faulty(fault: &str) -> Option<(Pipeline, Worker)> {
    let module = require(Module::built("tenure"))?;
    let pipeline = RUST.pipeline(1)?;

    let mut program = module.java_with(&["-Xmx32m"], "tenure.FaultyService");
    program.arg(fault).env("JDBC_URL", super::jdbc_url(&pipeline.db));
    let worker = pipeline.start_worker(program, &[SHORT_LEASE, ("TENURE_SHUTDOWN_TIMEOUT", "1s")]);
    Some((pipeline, worker))
}

/// Suspends all Java threads, as a long garbage collection does, until the connection is closed.
fn pause_java_threads(address: &str) -> TcpStream {
    const HANDSHAKE: &[u8; 14] = b"JDWP-Handshake";
    /// The size, the ID, the flags, and the command `VirtualMachine.Suspend`.
    const SUSPEND: [u8; 11] = [0, 0, 0, 11, 0, 0, 0, 1, 0, 1, 8];
    /// The size, the ID, the flag of a reply, and no error.
    const SUSPENDED: [u8; 11] = [0, 0, 0, 11, 0, 0, 0, 1, 0x80, 0, 0];

    let mut debugger = TcpStream::connect(address).unwrap();
    debugger.set_read_timeout(Some(TIMEOUT)).unwrap();

    for (request, expected) in [(&HANDSHAKE[..], &HANDSHAKE[..]), (&SUSPEND, &SUSPENDED)] {
        let mut response = vec![0; expected.len()];
        debugger.write_all(request).unwrap();
        debugger.read_exact(&mut response).unwrap();
        assert_eq!(response, expected);
    }
    debugger
}
