//! A new cluster, and a cluster whose directories are below the oldest served feature level.

mod earlier_release;

use std::time::Duration;

use tenure_coordinator::raft::{NodeId, StopReason};
use tenure_coordinator::{Node, NodeSettings};
use tenure_core::level::NEWEST;
use tenure_proto::v1::cluster_client::ClusterClient;
use tenure_proto::{error_of_status, v1};
use tenure_wait::{TIMEOUT, until_some};
use tokio::time::{sleep, timeout};

use self::earlier_release::{LEVEL, OldNode};
use crate::common::*;

/// Resumes the session of the member that the earlier release has admitted.
async fn resume_ann(node: &Node) -> Result<Session, v1::Error> {
    let ann = state_of(node).groups[&GROUP.parse().unwrap()].members[&"ann".parse().unwrap()].epoch;
    let join = v1::Join { member_epoch: ann.0, ..steady("ann", 1) };
    Client::of(node).await.open(join).await.map_err(|status| error_of_status(&status))
}

async fn upgrade(old: OldNode, settings: &NodeSettings) -> Node {
    old.shutdown().await;
    drop(old);
    start_all(std::slice::from_ref(settings)).await.remove(0)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn first_request_of_a_new_cluster_is_served_at_the_newest_level() {
    let folder = tempfile::tempdir().unwrap();
    let nodes = start_all(&cluster(folder.path(), 3)).await;
    let leader = &nodes[leader_of(&nodes).await];

    let join = async || Client::of(leader).await.open(steady("ann", 1)).await.ok();
    let ann = until_some("the first join", join).await;

    assert_eq!(ann.joined.feature_level, NEWEST.0);
    futures::future::join_all(nodes.iter().map(Node::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn leader_among_nodes_of_an_earlier_release_defers_requests_and_changes_nothing() {
    let folder = tempfile::tempdir().unwrap();
    let settings = cluster(folder.path(), 3);
    let [first, second, third] = earlier_release::cluster_with_ann(&settings).await;
    let first = upgrade(first, &settings[0]).await;
    until_some("the upgraded node to lead", || async {
        for old in [&second, &third] {
            drop(old.transfer_leadership(Some(NodeId(1)), Duration::from_secs(2)).await);
        }
        first.raft().leadership().borrow().is_me.then_some(())
    })
    .await;
    let before = state_of(&first);

    let deferral = until_some("a deferral that names both nodes", || async {
        let error = resume_ann(&first).await.err().expect("no session opens at this level");
        error.message.contains("nodes 2, 3 hold it back; upgrade or stop").then_some(error)
    });
    assert_eq!(deferral.await.code, "OVERLOADED");

    // The operator can still see the cause, and take a backup.
    let mut cluster = ClusterClient::new(channel(first.client_address()).await);
    let status = cluster.status(v1::ClusterStatusRequest { local: false }).await.unwrap();
    let problems = status.into_inner().problems;
    assert!(problems.iter().any(|problem| problem.kind == "version_too_old"), "{problems:?}");
    let mut backup = cluster.backup(v1::BackupRequest::default()).await.unwrap().into_inner();
    assert!(backup.message().await.unwrap().is_some());

    // A leader that serves advances the cluster's time every second, which would end the lease of a deferred member.
    sleep(Duration::from_millis(2_500)).await;
    let after = state_of(&first);
    assert_eq!((after.level, after.time, &after.groups), (LEVEL, before.time, &before.groups));

    let second = upgrade(second, &settings[1]).await;
    let third = upgrade(third, &settings[2]).await;
    let nodes = [first, second, third];
    let resume = async || resume_ann(&nodes[leader_of(&nodes).await]).await.ok();
    assert_eq!(until_some("the old session", resume).await.joined.feature_level, NEWEST.0);
    futures::future::join_all(nodes.iter().map(Node::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn majority_of_an_earlier_release_serves_after_a_stop_and_the_last_node_follows_later() {
    let folder = tempfile::tempdir().unwrap();
    let settings = cluster(folder.path(), 3);
    for old in earlier_release::cluster_with_ann(&settings).await {
        old.shutdown().await;
    }

    let mut nodes = start_all(&settings[..2]).await;
    let resume = async || resume_ann(&nodes[leader_of(&nodes).await]).await.ok();
    assert_eq!(until_some("the old session", resume).await.joined.feature_level, NEWEST.0);

    let returned = earlier_release::start(&settings[2]).await;
    let reason = timeout(TIMEOUT, returned.stopped()).await.unwrap();
    assert!(matches!(reason, StopReason::Failed(_)), "{reason:?}");

    nodes.push(upgrade(returned, &settings[2]).await);
    until_some("the last node to catch up", || async {
        let state = state_of(&nodes[2]);
        (state.level == NEWEST && state == state_of(&nodes[0])).then_some(())
    })
    .await;
    futures::future::join_all(nodes.iter().map(Node::stop)).await;
}
