//! A lease that expires in real time. `tests/run` runs this test with nothing beside it.

use std::io::{Read, Write};
use std::net::TcpStream;

use tenure_harness::pipeline::{Pipeline, Script, TIMEOUT};
use tenure_harness::servers::jvm::Module;
use tenure_harness::servers::{free_port, require};

use super::RUST;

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

fn use_both_partitions(pipeline: &Pipeline) {
    (0..2).for_each(|partition| pipeline.submit(partition, &Script::default()));
    pipeline.audit();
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
