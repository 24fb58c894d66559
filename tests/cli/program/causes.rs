//! Errors name the true cause, and do not wait for the end of the patience.

use std::net::TcpStream;
use std::process::Command;
use std::time::{Duration, Instant};

use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::servers::free_port;
use tenure_harness::wait::{TIMEOUT, assert_elapsed, happens};

/// How soon a command reports a wrong address.
const AT_ONCE: Duration = Duration::from_secs(6);

fn check(address: &str, exit: i32, says: &[&str]) {
    let started = Instant::now();
    let mut command = Command::new(tenure_bin());
    // A command that waited for its own timeout would outlast the test's.
    command.args(["groups", "--coordinators", address, "--timeout-ms", "10m"]);
    let mut process = Process::spawn("groups", &mut command);

    let code = process.wait(TIMEOUT).and_then(|status| status.code());
    let text = process.lines().join("\n");
    assert_eq!(code, Some(exit), "{address}: {text}");
    assert!(says.iter().all(|part| text.contains(part)), "{address} lacks one of {says:?}: {text}");
    assert_elapsed(address, started.elapsed(), AT_ONCE);
}

#[test]
fn wrong_address_is_told_from_a_node_that_is_not_there_or_waits_for_others() {
    check("127.0.0.1", 2, &["write HOST:PORT"]);
    check("127.0.0.1:1", 1, &["127.0.0.1:1 refuses the connection", "tenure serve --dev"]);

    // One of three founders.
    let folder = tempfile::tempdir().unwrap();
    let ports: Vec<(u16, u16)> = (0..3).map(|_| (free_port(), free_port())).collect();
    let (client, raft) = ports[0];
    let data = folder.path().join("data");
    let mut settings = format!(
        "node = 1\ndata_dir = {data:?}\nstart = \"bootstrap\"\n\
         client_listen = \"127.0.0.1:{client}\"\nraft_listen = \"127.0.0.1:{raft}\"\n"
    );
    for (node, (client, raft)) in (1..).zip(&ports) {
        settings += &format!(
            "[[peers]]\nnode = {node}\nclient_address = \"127.0.0.1:{client}\"\n\
             raft_address = \"127.0.0.1:{raft}\"\n"
        );
    }
    let file = folder.path().join("node.toml");
    std::fs::write(&file, settings).unwrap();
    let _node =
        Process::spawn("node", Command::new(tenure_bin()).args(["serve", "--config"]).arg(&file));
    assert!(happens(|| TcpStream::connect(("127.0.0.1", client)).is_ok()));
    check(&format!("127.0.0.1:{client}"), 1, &["node 1 waits for nodes 2 and 3"]);
    let clients = format!("this is the raft port: clients go to 127.0.0.1:{client}");
    check(&format!("127.0.0.1:{raft}"), 1, &[&clients]);
}
