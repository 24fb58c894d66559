//! What a node says to browsers, scripts and Prometheus at its client port.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use serde_json::{Value, json};
use tenure_wait::eventually_async;
use tokio::io::{AsyncBufReadExt as _, AsyncReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;

use super::*;

/// Makes one HTTP/1.1 request by hand; answers the status and the rest of the connection.
async fn ask(
    address: SocketAddr,
    request: &str,
    headers: &str,
    body: &str,
) -> (u16, BufReader<TcpStream>) {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let length = body.len();
    let text = format!(
        "{request} HTTP/1.1\r\nhost: {address}\r\nconnection: close\r\ncontent-length: {length}\r\n{headers}\r\n{body}"
    );
    stream.write_all(text.as_bytes()).await.unwrap();
    let mut reader = BufReader::new(stream);
    let mut line = String::new();
    reader.read_line(&mut line).await.unwrap();
    let status = line.split(' ').nth(1).unwrap().parse().unwrap();
    while !line.trim().is_empty() {
        line.clear();
        reader.read_line(&mut line).await.unwrap();
    }
    (status, reader)
}

async fn get(node: &Node, path: &str, headers: &str) -> (u16, String) {
    let (status, mut rest) = ask(node.client_address(), &format!("GET {path}"), headers, "").await;
    let mut text = String::new();
    rest.read_to_string(&mut text).await.unwrap();
    (status, text)
}

async fn call(node: &Node, method: &str, body: &Value) -> (u16, Value) {
    let request = format!("POST /api/{method}");
    let json = "content-type: application/json\r\n";
    let (status, mut rest) = ask(node.client_address(), &request, json, &body.to_string()).await;
    let mut text = String::new();
    rest.read_to_string(&mut text).await.unwrap();
    (status, serde_json::from_str(&text).unwrap_or_else(|error| panic!("{error}: {text}")))
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn every_method_is_reached_with_json_and_refuses_with_the_same_codes() {
    let Rig { node, mut client, _folder, .. } = rig().await;
    let mut ann = client.open(steady("ann", 2)).await.unwrap();
    ann.until("both partitions", |assignment| assignment.partitions.len() == 2).await;
    let (status, listed) = call(&node, "Ownership/ListGroups", &json!({})).await;
    assert_eq!((status, &listed["groups"][0]["group"]), (200, &json!(GROUP)), "{listed}");
    let (_, described) = call(&node, "Ownership/DescribeGroup", &json!({ "group": GROUP })).await;
    assert_eq!(described["partitions"][0]["state"], "OWNERSHIP_STATE_HELD");
    assert_eq!(described["partitions"][0]["member"], "ann");
    let asked = json!({ "group": "nobody" });
    let (status, refused) = call(&node, "Ownership/DescribeGroup", &asked).await;
    assert_eq!((status, &refused["error"]["code"]), (404, &json!("UNKNOWN_GROUP")), "{refused}");
    let (status, refused) = call(&node, "Ownership/DescribeGroup", &json!({ "grup": 1 })).await;
    assert_eq!((status, &refused["error"]["code"]), (400, &json!("INVALID_ARGUMENT")));
    assert!(refused["error"]["message"].as_str().unwrap().contains("grup"), "{refused}");
    let (status, refused) = call(&node, "Ownership/Nothing", &json!({})).await;
    assert_eq!((status, &refused["error"]["code"]), (404, &json!("UNSUPPORTED")));

    let json = "content-type: application/json\r\n";
    let body = r#"{"from_revision": 1}"#;
    let (status, mut lines) =
        ask(node.client_address(), "POST /api/Ownership/Watch", json, body).await;
    assert_eq!(status, 200);
    let mut line = String::new();
    while !line.contains("CHANGE_KIND_GRANTED") {
        line.clear();
        assert_ne!(lines.read_line(&mut line).await.unwrap(), 0, "the watch goes on");
    }
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn page_is_served_and_other_sites_pages_are_refused() {
    let Rig { node, _folder, .. } = rig().await;
    let (status, page) = get(&node, "/", "").await;
    assert!(status == 200 && page.contains("<title>Tenure</title>"), "{status}");
    let places = ["http://", "https://", "url(", "@import"];
    assert!(!places.iter().any(|place| page.contains(place)), "it needs nothing of other hosts");
    assert_eq!(get(&node, "/live", "").await.0, 200);
    assert_eq!(get(&node, "/ready", "").await.0, 200);
    for headers in ["origin: http://evil.example\r\n", "sec-fetch-site: cross-site\r\n"] {
        assert_eq!(get(&node, "/metrics", headers).await.0, 403, "{headers}");
        let headers = format!("content-type: application/json\r\n{headers}");
        let address = node.client_address();
        let (status, _) = ask(address, "POST /api/Ownership/ListGroups", &headers, "{}").await;
        assert_eq!(status, 403, "{headers}");
    }
    let form = "content-type: application/x-www-form-urlencoded\r\n";
    let address = node.client_address();
    assert_eq!(ask(address, "POST /api/Ownership/ListGroups", form, "{}").await.0, 415);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn repeated_report_of_a_refused_write_counts_once() {
    let Rig { node, mut client, _folder, .. } = rig().await;
    let mut ann = client.open(steady("ann", 2)).await.unwrap();
    ann.until("both partitions", |assignment| assignment.partitions.len() == 2).await;

    let epoch = ann.assigned(0).unwrap().epoch;
    for _ in 0..3 {
        ann.sequence += 1;
        let refused_writes =
            vec![v1::RefusedWrite { partition: Some(partition(0)), epoch, seen_epoch: 0 }];
        ann.send(Up::Heartbeat(v1::Heartbeat {
            sequence: ann.sequence,
            refused_writes,
            ..Default::default()
        }))
        .await;
    }
    ann.heartbeat().await.unwrap();

    let (_, text) = get(&node, "/metrics", "").await;
    assert!(text.contains(&format!("fenced_sink_writes_total{{group=\"{GROUP}\"}} 1\n")), "{text}");
    node.shutdown().await;
}

/// Names of metrics as a page or a file writes them.
fn metrics_in(text: &str) -> BTreeSet<&str> {
    let is_of_name = |c: char| c.is_ascii_lowercase() || c == '_';
    let words = text.split(|c| !is_of_name(c));
    let suffixes = ["_bucket", "_sum", "_count"];
    let base = |word| suffixes.iter().find_map(|end| str::strip_suffix(word, end)).unwrap_or(word);
    words.filter(|word| word.starts_with("tenure_")).map(base).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn metrics_of_a_run_are_those_that_the_page_the_alerts_and_the_dashboard_name() {
    let Rig { node, mut client, _folder, .. } = rig().await;
    let mut ann = client.open(steady("ann", 2)).await.unwrap();
    ann.until("both partitions", |assignment| assignment.partitions.len() == 2).await;
    let refused = call(&node, "Ownership/DescribeGroup", &json!({ "group": "nobody" })).await;
    assert_eq!(refused.0, 404);
    let end = v1::PartitionEnd {
        partition: Some(partition(0)),
        end_offset: 12,
        position: Some(5),
        waiting_ms: Some(3_000),
    };
    let ends = v1::ReportEndsRequest { group: GROUP.to_owned(), ends: vec![end] };
    let work = v1::WorkReport {
        dead_letters: Some(v1::DeadLetters::default()),
        deferrals: Some(v1::Deferrals::default()),
        outbox: Some(v1::RowQueue::default()),
        deferred: Some(v1::RowQueue::default()),
        ..Default::default()
    };
    let time =
        v1::HandlerTime { topic_id: partition(0).topic_id, records: 1, ..Default::default() };
    let lag = format!("tenure_group_lag_records{{group=\"{GROUP}\"}} 7");
    // The node applies a report after it has responded.
    let scrape = async || {
        ann.sequence += 1;
        let beat = v1::Heartbeat {
            sequence: ann.sequence,
            work: Some(work.clone()),
            handlers: Some(v1::HandlerReport { times: vec![time.clone()], ..Default::default() }),
            ..Default::default()
        };
        ann.send(Up::Heartbeat(beat)).await;
        client.offsets.report_ends(ends.clone()).await.unwrap();
        let (status, text) = get(&node, "/metrics", "").await;
        assert_eq!(status, 200);
        text
    };
    let is_applied =
        |text: &String| text.contains(&lag) && text.contains("tenure_group_outbox_rows");
    let text = eventually_async(scrape, is_applied).await;
    assert!(text.contains("\ntenure_raft_leader 1\n"), "{text}");
    assert!(text.contains(&format!("tenure_group_partitions{{group=\"{GROUP}\"}} 2")), "{text}");
    assert!(text.contains("tenure_refusals_total{code=\"UNKNOWN_GROUP\"} 1"), "{text}");
    let mut exported: BTreeSet<&str> =
        text.lines().filter_map(|line| line.strip_prefix("# TYPE ")?.split(' ').next()).collect();
    // These need TLS, an access file, a backup or a faulty node; the suites `page` and `demo` cover them.
    exported.extend([
        "tenure_access_digest",
        "tenure_certificate_expiry_timestamp_seconds",
        "tenure_last_backup_timestamp_seconds",
        "tenure_node_problem",
    ]);
    // These need a service; `service/letters` covers them.
    exported.extend([
        "tenure_group_stored_letters",
        "tenure_group_stored_letters_age_seconds",
        "tenure_group_stored_letters_is_upper_bound",
        "tenure_group_stored_letters_expiry_seconds",
        "tenure_group_removed_letters",
    ]);
    let docs = std::path::Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let read = |name: &str| std::fs::read_to_string(docs.join(name)).unwrap();
    let page = read("reference/metrics.md");
    let rows: String = page
        .lines()
        .filter(|line| line.starts_with("| `tenure_") && !line.starts_with("| `tenure_consumer_"))
        // Nobody is asked here who he is; `tests/coordinator/security/quotas.rs` has these.
        .filter(|line| !line.starts_with("| `tenure_identity_"))
        .filter_map(|line| line.split('|').nth(1))
        .collect();
    assert_eq!(metrics_in(&rows), exported, "docs/reference/metrics.md");
    for file in ["monitoring/alerts.yml", "monitoring/dashboard.json"] {
        let text = read(file);
        let named = metrics_in(&text);
        assert!(named.len() > 5, "{file} is about metrics");
        assert!(named.is_subset(&exported), "{file}: {named:?} are not all in {exported:?}");
    }
    serde_json::from_str::<Value>(&read("monitoring/dashboard.json")).unwrap();
    node.shutdown().await;
}
