//! The log of a node that runs.

use std::process::Command;

use rustix::process::Signal;
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::wait::TIMEOUT;

#[test]
fn running_node_tells_more_when_it_is_asked_to_by_a_signal() {
    let mut serve = Command::new(tenure_bin());
    serve.args(["serve", "--dev", "--listen", "127.0.0.1:0", "--raft-listen", "127.0.0.1:0"]);
    let node = Process::spawn("node", serve.env("TENURE_LOG", "error"));
    node.wait_for_line(|line| line.contains("serving clients at "), TIMEOUT).unwrap();
    node.signal(Signal::USR1);
    // The line itself is below the level that the node was started with.
    let is_told = |line: &str| line.contains("INFO") && line.contains("tenure_coordinator=debug");
    node.wait_for_line(is_told, TIMEOUT).unwrap();
}
