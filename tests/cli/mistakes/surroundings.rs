//! Clocks, disks and log readers that misbehave.

use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::process::Command;
use std::sync::mpsc;
use std::time::{SystemTime, UNIX_EPOCH};
use std::{fs, thread};

use rustix::fs::{Mode, OFlags};
use tenure_harness::process::{Process, tenure_bin};
use tenure_harness::wait::{TIMEOUT, until};

use crate::mistakes::nodes::{ThreeNodes, ends, eventually, serve, shell, until_serving};

/// Restarts node 3 with one of the faults in `faults.c`.
fn with_fault(nodes: &mut ThreeNodes, variable: &str, value: &str) -> Process {
    fs::write(nodes.folder().join("faults.c"), include_str!("faults.c")).unwrap();
    shell(nodes.folder(), "cc -shared -fPIC -Wall -Werror -o faults.so faults.c");
    nodes.terminate(3);

    let mut command = serve(&nodes.file(3));
    command.env("LD_PRELOAD", nodes.folder().join("faults.so")).env(variable, value);
    Process::spawn("faulty", command.current_dir(nodes.folder()))
}

#[test]
fn clock_that_is_ahead_is_named_and_does_not_spoil_later_history() {
    let mut nodes = ThreeNodes::start();
    let mut skewed = with_fault(&mut nodes, "CLOCK_SHIFT_S", "259200");
    assert!(nodes.until_problem("clock_skew", 3).contains("ahead of the others"));

    nodes.change(&["transfer", "--to", "3"]);
    nodes.write();
    skewed
        .wait_for_line(|line| line.contains("is skewed") && line.contains("node=3"), TIMEOUT)
        .unwrap();
    skewed.kill();

    let lock = nodes.write();
    // The recorded time may be up to 2 s ahead.
    let soon_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() + 2_000;
    let group = nodes.describe("jobs").unwrap();
    let partition = group.partitions.iter().find(|info| info.topic == lock).unwrap();
    let grants = nodes.history("jobs", partition.partition.as_ref().unwrap()).unwrap();
    assert!(u128::from(grants[0].granted_unix_ms) <= soon_ms, "{grants:?}");
    nodes.assert_intact();
}

#[test]
fn clock_that_is_behind_is_named() {
    let mut nodes = ThreeNodes::start();
    let _skewed = with_fault(&mut nodes, "CLOCK_SHIFT_S", "-3600");

    assert!(nodes.until_problem("clock_skew", 3).contains("behind the others"));
    nodes.change(&["transfer", "--to", "3"]);
    nodes.assert_intact();
}

#[test]
fn hung_disk_is_named_until_it_recovers() {
    let mut nodes = ThreeNodes::start();
    let _faulty = with_fault(&mut nodes, "DISK_HANGS", "hang");
    nodes.until_healthy();

    shell(nodes.folder(), "touch hang");
    nodes.write();
    nodes.until_problem("disk_hung", 3);
    nodes.until_problem("not_catching_up", 3);
    nodes.assert_intact();

    shell(nodes.folder(), "rm hang");
    nodes.until_healthy();
}

#[test]
fn full_disk_is_not_healthy() {
    let mut nodes = ThreeNodes::start();
    let disk = rustix::fs::statvfs(nodes.folder()).unwrap();
    let free_mib = (disk.f_bavail * disk.f_frsize) >> 20;
    nodes.set_settings(&format!("[limits]\ndisk_reserve_mib = {}", free_mib * 2));
    nodes.terminate(3);
    nodes.run(3);

    assert!(nodes.until_problem("disk_full", 3).contains("outside the data directory"));
    nodes.assert_intact();
}

/// Restarts node 3 with both output streams in a full pipe, and returns the pipe.
fn with_stalled_reader(nodes: &mut ThreeNodes) -> (Process, fs::File) {
    shell(nodes.folder(), "mkfifo output");
    let path = nodes.folder().join("output");
    let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut filler = fs::File::from(rustix::fs::open(&path, flags, Mode::empty()).unwrap());
    while filler.write(&[b'\n'; 4096]).is_ok() {}
    let pipe = fs::File::open(&path).unwrap();
    nodes.terminate(3);

    let mut command = Command::new("sh");
    command.args(["-c", "exec \"$0\" serve --config node-3.toml >output 2>&1"]).arg(tenure_bin());
    let node = Process::spawn("stalled", command.current_dir(nodes.folder()));
    nodes.until_healthy();
    (node, pipe)
}

#[test]
fn node_with_a_stalled_log_reader_leads_and_stops_on_sigterm() {
    let mut nodes = ThreeNodes::start();
    let (mut node, _pipe) = with_stalled_reader(&mut nodes);

    nodes.change(&["transfer", "--to", "3"]);
    nodes.assert_intact();
    node.terminate();
    ends(&mut node, 0, "");
}

#[test]
fn dropped_log_lines_are_counted() {
    let mut nodes = ThreeNodes::start();
    let (_node, pipe) = with_stalled_reader(&mut nodes);
    let address = nodes.client_address(3);

    // A monitor that uses an unlisted host name causes one warning per request.
    let request = "GET /live HTTP/1.1\r\nhost: unlisted\r\n";
    let batch = format!("{request}\r\n").repeat(250) + request + "connection: close\r\n\r\n";
    for _ in 0..34 {
        let mut stream = TcpStream::connect(&address).unwrap();
        stream.write_all(batch.as_bytes()).unwrap();
        stream.read_to_end(&mut Vec::new()).unwrap();
    }
    until("the count", || until_serving(&address).health.unwrap().log_lines_dropped > 0);
    eventually(&mut nodes.command("cluster"), 0, "node 3 has dropped");

    let (sender, found) = mpsc::channel();
    let mut lines = BufReader::new(pipe).lines().map_while(Result::ok);
    thread::spawn(move || sender.send(lines.any(|line| line.contains("log lines were dropped"))));
    assert_eq!(found.recv_timeout(TIMEOUT), Ok(true));
}
