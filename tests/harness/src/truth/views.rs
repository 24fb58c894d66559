//! Reads the four views of a group: `tenure why`, `tenure groups`, the web UI and the metrics.

use std::io::{Read, Write};
use std::net::TcpStream;
use std::process::Command;

use serde_json::{Value, json};

use super::{CALL_TIMEOUT, Key};
use crate::process::tenure_bin;

/// What the views claim that is false while records of the partition wait. A view that fails claims nothing.
pub(super) fn claims(nodes: &[String], (group, topic, index): &Key) -> Vec<&'static str> {
    let why = tenure(nodes, &["why", group]);
    let listed =
        serde_json::from_str(&tenure(nodes, &["groups", "-o", "json"])).unwrap_or_default();
    let listed = find(&listed, "groups", |row| row["group"] == **group);
    let page =
        find(&call(nodes, "ListGroups", &json!({})), "groups", |row| row["group"] == **group);
    let partition = find(&describe(nodes, group), "partitions", |row| {
        row["topic"] == **topic && row["partition"]["index"] == *index
    });

    let mut scrapes = nodes.iter().filter_map(|node| request(node, "GET /metrics", ""));
    let metrics =
        scrapes.find(|text| text.contains("\ntenure_raft_leader 1\n")).unwrap_or_default();
    let shows = |name: &str, rest: &str| {
        metrics.contains(&format!("\ntenure_group_{name}{{group=\"{group}\"{rest}\n"))
    };
    // A node of an earlier release has no metric for its verdict.
    let has_verdict = metrics.contains("tenure_group_no_progress_seconds");
    let is_healthy =
        if has_verdict { shows("healthy", "} 1") } else { shows("problem", ",problem=\"\"} 0") };

    let claims = [
        ("`why` finds nothing wrong", why.starts_with("nothing is wrong")),
        ("`groups` has no diagnosis", listed.is_object() && listed["diagnosis"].is_null()),
        ("the web UI has no diagnosis", page.is_object() && page["diagnosis"].is_null()),
        ("the metrics show no problem", is_healthy),
        ("`groups` shows a lag of 0", listed["lag"] == 0 && listed["lag_unknown_partitions"] == 0),
        ("the partition's lag is 0", partition["lag"]["records"] == 0),
        ("the lag metric is 0", shows("lag_records", "} 0")),
    ];
    claims.into_iter().filter_map(|(claim, is_made)| is_made.then_some(claim)).collect()
}

/// Null if no node responds, or the group does not exist.
pub(super) fn describe(nodes: &[String], group: &str) -> Value {
    call(nodes, "DescribeGroup", &json!({ "group": group }))
}

fn find(response: &Value, list: &str, is_wanted: impl Fn(&Value) -> bool) -> Value {
    response[list]
        .as_array()
        .into_iter()
        .flatten()
        .find(|row| is_wanted(row))
        .cloned()
        .unwrap_or_default()
}

fn tenure(nodes: &[String], arguments: &[&str]) -> String {
    let mut command = Command::new(tenure_bin());
    let output = command.args(arguments).args(["--coordinators", &nodes.join(",")]).output();
    String::from_utf8_lossy(&output.expect("the program starts").stdout).into_owned()
}

/// Calls the gateway of the web UI.
fn call(nodes: &[String], method: &str, body: &Value) -> Value {
    let (line, body) = (format!("POST /api/Ownership/{method}"), body.to_string());
    let response = nodes.iter().find_map(|node| request(node, &line, &body));
    response.and_then(|text| serde_json::from_str(&text).ok()).unwrap_or_default()
}

/// The body of a successful response.
fn request(address: &str, line: &str, body: &str) -> Option<String> {
    let (mut stream, mut response) = (TcpStream::connect(address).ok()?, String::new());
    stream.set_read_timeout(Some(CALL_TIMEOUT)).ok()?;

    let headers = format!(
        "host: {address}\r\ncontent-type: application/json\r\ncontent-length: {}",
        body.len()
    );
    write!(stream, "{line} HTTP/1.0\r\n{headers}\r\n\r\n{body}").ok()?;
    stream.read_to_string(&mut response).ok()?;

    let (head, body) = response.split_once("\r\n\r\n")?;
    head.lines().next()?.contains(" 200 ").then(|| body.to_owned())
}
