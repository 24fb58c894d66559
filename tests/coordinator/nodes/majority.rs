//! What a node says that is down, removed, or left without a majority.

use std::process::Output;

use tenure_harness::cluster::{Cluster, SHORT_LENGTHS, block_on};
use tenure_harness::wait::happens;
use tenure_proto::v1::ownership_client::OwnershipClient;
use tenure_proto::{error_of_status, v1};
use tonic::Streaming;
use tonic::transport::Endpoint;
use tonic_health::pb::HealthCheckRequest;
use tonic_health::pb::health_check_response::ServingStatus;
use tonic_health::pb::health_client::HealthClient;

use super::beside_others;

/// No majority is said after five of the longest timeouts: 5 s.
const RAFT: &str = "[raft]
heartbeat_interval_ms = 100
election_timeout_min_ms = 500
election_timeout_max_ms = 1000
propose_timeout_ms = 1000";

fn health(address: &str) -> Option<ServingStatus> {
    block_on(async {
        let node = Endpoint::from_shared(format!("http://{address}")).unwrap();
        let mut client = HealthClient::new(node.connect().await.ok()?);
        let asked = HealthCheckRequest { service: "tenure.v1.Ownership".to_owned() };
        Some(client.check(asked).await.ok()?.into_inner().status())
    })
}

fn watch(address: &str) -> Streaming<v1::WatchResponse> {
    block_on(async {
        let mut client = OwnershipClient::connect(format!("http://{address}")).await.unwrap();
        let request = v1::WatchRequest::default();
        client.watch(request).await.unwrap().into_inner()
    })
}

fn said(output: &Output) -> String {
    let text = [&output.stdout[..], &output.stderr[..]].concat();
    String::from_utf8_lossy(&text).into_owned()
}

/// Repeats the command until it ends with `exit`; gives what it wrote.
fn until_exit(cluster: &Cluster, arguments: &[&str], exit: i32) -> String {
    let mut last = None;
    let ended = happens(|| last.insert(cluster.tenure(arguments)).status.code() == Some(exit));
    let last = last.expect("it ran");
    assert!(ended, "{arguments:?} ends with {}: {}", last.status, said(&last));
    said(&last)
}

#[test]
fn nodes_that_are_down_removed_or_without_a_majority_say_so() {
    let _machine = beside_others();
    let mut cluster = Cluster::start_with(3, &format!("{SHORT_LENGTHS}\n{RAFT}\n"));
    let leader = cluster.raft_leader().0;
    until_exit(&cluster, &["cluster"], 0);
    let others: Vec<u64> = cluster.running().into_iter().filter(|node| *node != leader).collect();
    let [removed, second] = others[..] else { panic!("three nodes") };

    // Whoever is asked first, the raft leader's answer comes at once.
    let ahead = until_exit(&cluster, &["watch", "--from", "99999999"], 1);
    assert!(ahead.contains("revision 99999999 is ahead of the cluster"), "{ahead}");

    cluster.kill(removed);
    let status = until_exit(&cluster, &["cluster"], 4);
    assert!(status.contains("voter, DOWN"), "{status}");
    cluster.change(&["remove", &removed.to_string()]);
    until_exit(&cluster, &["cluster"], 0);

    // It was not there when it was removed, and finds out by itself.
    cluster.run(removed);
    let (exit, output) = cluster.wait_for_end(removed);
    assert_eq!(exit, Some(6), "{output}");
    assert!(output.contains("this node was removed from the cluster"), "{output}");

    let last = cluster.client_address(leader);
    assert!(happens(|| health(&last) == Some(ServingStatus::Serving)));
    let mut watch = watch(&last);
    cluster.kill(second);
    assert!(happens(|| health(&last) == Some(ServingStatus::NotServing)));
    let status = until_exit(&cluster, &["cluster"], 5);
    assert!(status.contains("NO MAJORITY") && status.contains("voter, DOWN"), "{status}");
    let refused = until_exit(&cluster, &["groups", "--timeout-ms", "500"], 1);
    assert!(refused.contains("NO_LEADER"), "{refused}");
    let ended = block_on(async {
        loop {
            if let Err(status) = watch.message().await {
                return error_of_status(&status).code;
            }
        }
    });
    assert_eq!(ended, "NO_LEADER");

    cluster.run(second);
    assert!(happens(|| health(&last) == Some(ServingStatus::Serving)));
}
