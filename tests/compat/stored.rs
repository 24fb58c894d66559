//! The data of each release opens with equal contents, and commands keep their exit codes and JSON keys.

mod recording;

use std::io::{Read as _, Write as _};
use std::net::TcpStream;

use serde_json::Value;

use crate::nodes::Nodes;
use crate::release::{CURRENT, FIRST, Release, WITH_CBOR, read_tree, succeed, write_tree};
use recording::{Outcome, Recording};

#[test]
fn data_directories_of_later_releases_open_with_equal_contents() {
    for &release in WITH_CBOR {
        let recording = Recording::of(release);
        let mut nodes = Nodes::at_recorded_ports();
        write_tree(&nodes.path("node-1"), read_tree(&release.file("data")));

        check(&mut nodes, release, &recording);
    }
}

#[test]
fn export_of_the_first_release_migrates_with_equal_contents() {
    let recording = Recording::of(FIRST);
    let mut nodes = Nodes::at_recorded_ports();
    succeed(
        nodes.tenure(CURRENT, "cluster migrate --config node-1.toml").arg(FIRST.file("export")),
    );

    check(&mut nodes, FIRST, &recording);
}

#[test]
fn backups_of_later_releases_restore_offsets_and_metadata() {
    for &release in WITH_CBOR {
        let recording = Recording::of(release);
        let mut nodes = Nodes::at_recorded_ports();
        succeed(
            nodes
                .tenure(CURRENT, "cluster restore --config node-1.toml")
                .arg(release.file("backup")),
        );

        nodes.run(1, CURRENT, "existing");

        assert_eq!(offsets(&nodes), recording.offsets);
    }
}

fn check(nodes: &mut Nodes, release: Release, recording: &Recording) {
    nodes.run(1, CURRENT, "existing");
    nodes.wait_for_health();
    assert_eq!(offsets(nodes), recording.offsets);

    let mut differences = Vec::new();
    for (outcomes, values) in [(&recording.contents, true), (&recording.commands, false)] {
        for recorded in outcomes {
            let (command, found) =
                (&recorded.command, Outcome::of(nodes, CURRENT, &recorded.command));
            if found.exit != recorded.exit {
                differences.push(format!("{command}: exit {}, was {}", found.exit, recorded.exit));
            }
            compare(&format!("{command}: "), &recorded.json, &found.json, values, &mut differences);
        }
    }

    let metrics = metrics(nodes);
    let missing = recording.metrics.iter().filter(|metric| !metrics.contains(metric));
    differences.extend(missing.map(|metric| format!("metric {metric} is missing")));
    assert!(differences.is_empty(), "{release:?}:\n{}", differences.join("\n"));
}

/// Checks that `found` has every key of `recorded` with the same type and, if `values` is set, the same stored values.
pub(crate) fn compare(
    path: &str,
    recorded: &Value,
    found: &Value,
    values: bool,
    out: &mut Vec<String>,
) {
    match (recorded, found) {
        (Value::Object(recorded), Value::Object(found)) => {
            for (key, recorded) in recorded {
                let (path, values) = (format!("{path}.{key}"), values && is_stored(key));
                match found.get(key) {
                    Some(Value::Null) if !values => {}
                    Some(found) => compare(&path, recorded, found, values, out),
                    None => out.push(format!("{path} is missing")),
                }
            }
        }
        (Value::Array(recorded), Value::Array(found))
            if !values || recorded.len() == found.len() =>
        {
            for (index, (recorded, found)) in recorded.iter().zip(found).enumerate() {
                compare(&format!("{path}[{index}]"), recorded, found, values, out);
            }
        }
        // Text for people may be reworded.
        (Value::String(text), Value::String(_)) if text.contains(' ') => {}
        (Value::Null, _) if !values => {}
        _ if !values && std::mem::discriminant(recorded) == std::mem::discriminant(found) => {}
        _ if recorded == found => {}
        _ => out.push(format!("{path} is {found}, was {recorded}")),
    }
}

/// Whether the value of a key comes from stored data, as opposed to clocks, heartbeats and explanations.
fn is_stored(key: &str) -> bool {
    let of_request = ["revision", "index", "diagnosis", "lease_remaining_ms"];
    let of_heartbeats = [
        "error",
        "health",
        "no_progress_ms",
        "not_advancing",
        "position",
        "end_offset",
        "still_ms",
    ];
    !of_request.contains(&key) && !of_heartbeats.contains(&key) && !key.starts_with("lag")
}

/// `PARTITION OFFSET METADATA` for each partition of the group `offsets`.
fn offsets(nodes: &Nodes) -> Vec<String> {
    let mut lines = Vec::new();
    for offset in nodes.offsets() {
        let metadata = String::from_utf8_lossy(&offset.metadata);
        lines.push(format!("{} {} {metadata}", offset.partition, offset.next_offset.unwrap()));
    }
    lines
}

/// `NAME TYPE` for each metric of the node.
fn metrics(nodes: &Nodes) -> Vec<String> {
    let (address, mut response) = (nodes.addresses_of(1).0, String::new());
    let mut stream = TcpStream::connect(&address).unwrap();
    write!(stream, "GET /metrics HTTP/1.0\r\nHost: {address}\r\n\r\n").unwrap();
    stream.read_to_string(&mut response).unwrap();

    response.lines().filter_map(|line| line.strip_prefix("# TYPE ")).map(str::to_owned).collect()
}
