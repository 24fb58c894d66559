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

use crate::mistakes::site::{Site, ends, eventually, serve, shell, until_serving};

/// Restarts node 3 with one of the faults in `faults.c`.
fn with_fault(site: &mut Site, variable: &str, value: &str) -> Process {
    fs::write(site.folder().join("faults.c"), include_str!("faults.c")).unwrap();
    shell(site.folder(), "cc -shared -fPIC -Wall -Werror -o faults.so faults.c");
    site.terminate(3);

    let mut command = serve(&site.file(3));
    command.env("LD_PRELOAD", site.folder().join("faults.so")).env(variable, value);
    Process::spawn("faulty", command.current_dir(site.folder()))
}

#[test]
fn clock_that_is_ahead_is_named_and_does_not_spoil_later_history() {
    let mut site = Site::start();
    let mut skewed = with_fault(&mut site, "CLOCK_SHIFT_S", "259200");
    assert!(site.until_problem("clock_skew", 3).contains("ahead of the others"));

    site.change(&["transfer", "--to", "3"]);
    site.write();
    skewed
        .wait_for_line(|line| line.contains("is skewed") && line.contains("node=3"), TIMEOUT)
        .unwrap();
    skewed.kill();

    let lock = site.write();
    // The recorded time may be up to 2 s ahead.
    let soon_ms = SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() + 2_000;
    let group = site.describe("jobs").unwrap();
    let partition = group.partitions.iter().find(|info| info.topic == lock).unwrap();
    let grants = site.history("jobs", partition.partition.as_ref().unwrap()).unwrap();
    assert!(u128::from(grants[0].granted_unix_ms) <= soon_ms, "{grants:?}");
    site.assert_intact();
}

#[test]
fn clock_that_is_behind_is_named() {
    let mut site = Site::start();
    let _skewed = with_fault(&mut site, "CLOCK_SHIFT_S", "-3600");

    assert!(site.until_problem("clock_skew", 3).contains("behind the others"));
    site.change(&["transfer", "--to", "3"]);
    site.assert_intact();
}

#[test]
fn hung_disk_is_named_until_it_recovers() {
    let mut site = Site::start();
    let _faulty = with_fault(&mut site, "DISK_HANGS", "hang");
    site.until_healthy();

    shell(site.folder(), "touch hang");
    site.write();
    site.until_problem("disk_hung", 3);
    site.until_problem("not_catching_up", 3);
    site.assert_intact();

    shell(site.folder(), "rm hang");
    site.until_healthy();
}

#[test]
fn full_disk_is_not_healthy() {
    let mut site = Site::start();
    let disk = rustix::fs::statvfs(site.folder()).unwrap();
    let free_mib = (disk.f_bavail * disk.f_frsize) >> 20;
    site.set_settings(&format!("[limits]\ndisk_reserve_mib = {}", free_mib * 2));
    site.terminate(3);
    site.run(3);

    assert!(site.until_problem("disk_full", 3).contains("outside the data directory"));
    site.assert_intact();
}

/// Restarts node 3 with both output streams in a full pipe, and returns the pipe.
fn with_stalled_reader(site: &mut Site) -> (Process, fs::File) {
    shell(site.folder(), "mkfifo output");
    let path = site.folder().join("output");
    let flags = OFlags::RDWR | OFlags::NONBLOCK | OFlags::CLOEXEC;
    let mut filler = fs::File::from(rustix::fs::open(&path, flags, Mode::empty()).unwrap());
    while filler.write(&[b'\n'; 4096]).is_ok() {}
    let pipe = fs::File::open(&path).unwrap();
    site.terminate(3);

    let mut command = Command::new("sh");
    command.args(["-c", "exec \"$0\" serve --config node-3.toml >output 2>&1"]).arg(tenure_bin());
    let node = Process::spawn("stalled", command.current_dir(site.folder()));
    site.until_healthy();
    (node, pipe)
}

#[test]
fn node_with_a_stalled_log_reader_leads_and_stops_on_sigterm() {
    let mut site = Site::start();
    let (mut node, _pipe) = with_stalled_reader(&mut site);

    site.change(&["transfer", "--to", "3"]);
    site.assert_intact();
    node.terminate();
    ends(&mut node, 0, "");
}

#[test]
fn dropped_log_lines_are_counted() {
    let mut site = Site::start();
    let (_node, pipe) = with_stalled_reader(&mut site);
    let address = site.client_address(3);

    // A monitor that uses an unlisted host name causes one warning per request.
    let request = "GET /live HTTP/1.1\r\nhost: unlisted\r\n";
    let batch = format!("{request}\r\n").repeat(250) + request + "connection: close\r\n\r\n";
    for _ in 0..34 {
        let mut stream = TcpStream::connect(&address).unwrap();
        stream.write_all(batch.as_bytes()).unwrap();
        stream.read_to_end(&mut Vec::new()).unwrap();
    }
    until("the count", || until_serving(&address).health.unwrap().log_lines_dropped > 0);
    eventually(&mut site.command("cluster"), 0, "node 3 has dropped");

    let (sender, found) = mpsc::channel();
    let mut lines = BufReader::new(pipe).lines().map_while(Result::ok);
    thread::spawn(move || sender.send(lines.any(|line| line.contains("log lines were dropped"))));
    assert_eq!(found.recv_timeout(TIMEOUT), Ok(true));
}
