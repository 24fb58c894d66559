//! Three nodes in one process, each with its own folder, over real gRPC.

#![allow(clippy::unwrap_used, reason = "helpers of tests are outside test functions")]

use crate::common;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use common::*;
use tenure_coordinator::Node;
use tenure_coordinator::codec::encode_batch;
use tenure_core::command::{CommitOffsets, JoinGroup, OffsetCommit, TopicReport};
use tenure_core::{Applied, Command};
use tenure_model::limits::{MEMBERS_MAX, REASON_BYTES_MAX, TTL_MS_MAX};
use tenure_model::{ClusterTime, CommitSequence, GroupSettings, NextOffset, Timestamp};
use tenure_proto::v1::session_up::Up;
use tenure_proto::{error_of_status, v1};
use tenure_wait::{TIMEOUT, assert_elapsed, until_some};
use tokio::time::timeout;

struct Rig {
    settings: Vec<tenure_coordinator::NodeSettings>,
    nodes: Vec<Node>,
    _folder: tempfile::TempDir,
}

async fn rig() -> Rig {
    let folder = tempfile::tempdir().unwrap();
    let settings = cluster(folder.path(), 3);
    let nodes = start_all(&settings).await;
    leader_of(&nodes).await;
    Rig { settings, nodes, _folder: folder }
}

async fn stop_all(nodes: Vec<Node>) {
    futures::future::join_all(nodes.iter().map(Node::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_redirects_members_and_forwards_operators() {
    let Rig { nodes, _folder, .. } = rig().await;
    let leader = leader_of(&nodes).await;
    let address = nodes[leader].client_address().to_string();
    let follower = &nodes[(leader + 1) % 3];
    knows_the_leader(follower).await;
    let mut client = Client::of(follower).await;
    let refused = [client.open(join("ann", 1)).await.map(|_| ()).unwrap_err()];
    for status in refused {
        let error = error_of_status(&status);
        assert_eq!((error.code.as_str(), &error.leader_address), ("NOT_LEADER", &address));
    }
    // Only the leader looks the group up for these.
    let group = || GROUP.to_owned();
    let fetch = v1::FetchRequest { group: group(), partitions: vec![] };
    let rebalance =
        v1::RebalanceRequest { context: operator("test"), group: group(), ..Default::default() };
    for status in [
        client.offsets.fetch(fetch).await.unwrap_err(),
        client.operator.rebalance(rebalance).await.unwrap_err(),
    ] {
        assert_eq!(error_of_status(&status).code, "UNKNOWN_GROUP");
    }
    // Anyone may look at what a follower has.
    let listed = client.ownership.list_groups(v1::ListGroupsRequest {}).await.unwrap();
    assert_eq!(listed.into_inner().groups, vec![]);
    let cluster = client.ownership.describe_cluster(v1::DescribeClusterRequest {}).await.unwrap();
    let cluster = cluster.into_inner();
    assert_eq!((cluster.nodes.len(), cluster.leader), (3, leader as u64 + 1));
    stop_all(nodes).await;
}

/// What one node says of all groups and of the test's group, without what passes between two calls.
async fn told_by(
    node: &Node,
    is_forwarded: bool,
) -> (Vec<v1::GroupSummary>, v1::DescribeGroupResponse) {
    let mut client = Client::of(node).await;
    let mut list = tonic::Request::new(v1::ListGroupsRequest {});
    let mut describe = tonic::Request::new(v1::DescribeGroupRequest { group: GROUP.to_owned() });
    if is_forwarded {
        for metadata in [list.metadata_mut(), describe.metadata_mut()] {
            metadata.insert("tenure-forwarded", "1".parse().unwrap());
        }
    }
    let mut listed = client.ownership.list_groups(list).await.unwrap().into_inner();
    let mut described = client.ownership.describe_group(describe).await.unwrap().into_inner();
    described.revision = 0;
    for member in &mut described.members {
        // The remaining time of a lease falls between two requests.
        member.lease_remaining_ms =
            member.lease_remaining_ms.map(|left| left.div_ceil(LONG_TTL_MS));
    }

    // Times without progress grow between two requests.
    let summaries = listed.groups.iter_mut().chain(&mut described.summary);
    let waits = summaries.map(|summary| &mut summary.no_progress_ms);
    for wait in waits.chain(described.partitions.iter_mut().map(|info| &mut info.no_progress_ms)) {
        *wait = wait.map(|_| 0);
    }
    (listed.groups, described)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn follower_tells_of_members_what_the_raft_leader_tells_or_that_it_is_not_known() {
    let folder = tempfile::tempdir().unwrap();
    let mut settings = cluster(folder.path(), 3);
    for settings in &mut settings {
        settings.cluster_settings.stalled_after_ms = 400;
    }
    let mut nodes = start_all(&settings).await;
    let leader = leader_of(&nodes).await;
    let mut client = Client::of(&nodes[leader]).await;
    let label = v1::Label { name: "rack".to_owned(), value: "r1".to_owned() };
    let ann = v1::Join { labels: vec![label.clone()], ..steady("ann", 2) };
    let mut ann = client.open(ann).await.unwrap();
    let mut bob = client.open(steady("bob", 2)).await.unwrap();
    until_each_owns(1, [&mut ann, &mut bob]).await;
    let (stalled, running) = (ann.assignment.partitions[0].clone(), &bob.assignment.partitions[0]);
    let running = running.clone();
    ann.acquire(&stalled).await;
    bob.acquire(&running).await;
    let held = |grant: &v1::Assigned, still_ms, error: &str| v1::HeldPartition {
        partition: grant.partition.clone(),
        epoch: grant.epoch,
        phase: v1::Phase::Running.into(),
        position: 7,
        end_offset: Some(12),
        still_ms,
        error: error.to_owned(),
        ..v1::HeldPartition::default()
    };
    ann.heartbeat_with(vec![held(&stalled, 60_000, "disk full")]).await.unwrap();
    bob.heartbeat_with(vec![held(&running, 0, "")]).await.unwrap();

    let wanted = told_by(&nodes[leader], false).await;
    let of = |told: &v1::DescribeGroupResponse, grant: &v1::Assigned| {
        told.partitions.iter().find(|info| info.partition == grant.partition).unwrap().clone()
    };
    let (found, other) = (of(&wanted.1, &stalled), of(&wanted.1, &running));
    assert_eq!((found.not_advancing, found.error.as_deref()), (Some(true), Some("disk full")));
    assert_eq!((other.not_advancing, other.error.as_deref()), (Some(false), Some("")));
    assert_eq!((other.position, other.end_offset, other.still_ms), (Some(7), Some(12), Some(0)));
    assert_eq!(wanted.0[0].not_advancing, Some(1));
    let member = &wanted.1.members[0];
    assert_eq!(member.labels, Some(v1::Labels { labels: vec![label] }));
    assert_eq!((member.lease_remaining_ms, member.awaited_by.as_deref()), (Some(1), Some("")));
    for follower in [(leader + 1) % 3, (leader + 2) % 3] {
        knows_the_leader(&nodes[follower]).await;
        assert_eq!(told_by(&nodes[follower], false).await, wanted);
    }

    // A question that was forwarded already is answered by whoever gets it.
    let last = (leader + 1) % 3;
    until_some("the follower to have it all", || async {
        let applied = |node: &Node| *node.raft().applied().borrow();
        (applied(&nodes[last]) >= applied(&nodes[leader])).then_some(())
    })
    .await;
    let unknown = told_by(&nodes[last], true).await;
    let check = |(groups, told): &(Vec<v1::GroupSummary>, v1::DescribeGroupResponse)| {
        assert_eq!(groups[0].not_advancing, None);
        assert_eq!(told.partitions.len(), 2);
        for info in &told.partitions {
            assert!(info.acquired && !info.member.is_empty(), "{info:?}");
            assert_eq!((info.not_advancing, info.error.as_ref()), (None, None));
            assert_eq!((info.position, info.end_offset, info.still_ms), (None, None, None));
        }
        for member in &told.members {
            assert_eq!((member.lease_remaining_ms, member.owned), (None, 1));
            assert_eq!(member.awaited_by, None);
        }
    };
    check(&unknown);
    // The raft leader goes last: the node that remains cannot be elected.
    for gone in [(leader + 2) % 3, leader] {
        nodes[gone].stop().await;
    }
    check(&told_by(&nodes[last], false).await);
    stop_all(vec![nodes.swap_remove(last)]).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn handoff_survives_the_end_of_the_raft_leader_with_one_owner_and_no_lost_commit() {
    let Rig { mut nodes, _folder, .. } = rig().await;
    let leader = leader_of(&nodes).await;
    let mut client = Client::of(&nodes[leader]).await;
    let mut ann = client.open(steady("ann", 2)).await.unwrap();
    ann.until("both partitions", |assignment| assignment.partitions.len() == 2).await;
    let grants = ann.assignment.partitions.clone();
    for grant in &grants {
        ann.acquire(grant).await;
        client.commit("ann", grant, 1, 100).await.unwrap();
    }
    let mut bob = client.open(steady("bob", 2)).await.unwrap();
    ann.until("a revoke", |assignment| assignment.partitions.iter().any(|p| p.revoking)).await;
    let asked = ann.assignment.partitions.iter().find(|p| p.revoking).unwrap().clone();
    let kept = ann.assignment.partitions.iter().find(|p| !p.revoking).unwrap().clone();
    client.commit("ann", &asked, 2, 150).await.unwrap();
    client.commit("ann", &kept, 2, 160).await.unwrap();

    // In the middle of the handoff.
    nodes.remove(leader).stop().await;
    assert!(ann.heartbeat().await.is_err() && bob.heartbeat().await.is_err());
    let leader = leader_of(&nodes).await;
    let mut client = Client::of(&nodes[leader]).await;
    let rejoin = |member: &str, member_epoch| v1::Join { member_epoch, ..steady(member, 2) };
    let mut ann = client.open(rejoin("ann", ann.member_epoch)).await.unwrap();
    let mut bob = client.open(rejoin("bob", bob.member_epoch)).await.unwrap();
    let same = |session: &Session, grant: &v1::Assigned| {
        let found = session.assignment.partitions.iter().find(|p| p.partition == grant.partition);
        found.map(|assigned| (assigned.epoch, assigned.revoking))
    };
    assert_eq!(same(&ann, &asked), Some((asked.epoch, true)), "the handoff goes on");
    assert_eq!(same(&ann, &kept), Some((kept.epoch, false)));
    assert_eq!(client.commit("ann", &kept, 3, 170).await, Ok(()));
    assert_eq!(ann.release(&asked, Some(155)).await, Ok(()));
    bob.until("the released one", |assignment| assignment.partitions.len() == 1).await;
    let new = bob.assignment.partitions[0].clone();
    assert_eq!(new.partition, asked.partition);
    assert!(new.epoch > asked.epoch);
    let fenced = client.commit("ann", &asked, 3, 151).await.unwrap_err();
    assert_eq!((fenced.code.as_str(), fenced.current_epoch), ("FENCED", new.epoch));

    assert_eq!(client.committed(asked.partition.as_ref().unwrap()).await, Ok(Some(155)));
    assert_eq!(client.committed(kept.partition.as_ref().unwrap()).await, Ok(Some(170)));
    let owners: BTreeMap<u32, String> = client
        .describe()
        .await
        .partitions
        .into_iter()
        .map(|info| (info.partition.unwrap().index, info.member))
        .collect();
    let index = |assigned: &v1::Assigned| assigned.partition.as_ref().unwrap().index;
    assert_eq!(owners[&index(&asked)], "bob");
    assert_eq!(owners[&index(&kept)], "ann");
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn living_member_keeps_its_grant_over_the_election_of_another_raft_leader() {
    let Rig { mut nodes, _folder, .. } = rig().await;
    let leader = leader_of(&nodes).await;
    let mut client = Client::of(&nodes[leader]).await;
    let mut ann = client.open(steady("ann", 1)).await.unwrap();
    ann.until("the partition", |assignment| !assignment.partitions.is_empty()).await;
    let (grant, member_epoch) = (ann.assigned(0).unwrap(), ann.member_epoch);
    nodes.remove(leader).stop().await;
    let leader = leader_of(&nodes).await;
    let mut client = Client::of(&nodes[leader]).await;
    let again = v1::Join { member_epoch, ..steady("ann", 1) };
    let mut ann = client.open(again).await.unwrap();
    ann.heartbeat().await.unwrap();
    assert_eq!(ann.assigned(0).unwrap().epoch, grant.epoch);
    assert_eq!(client.commit("ann", &grant, 1, 3).await, Ok(()));
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn member_that_never_comes_back_is_expired_by_the_next_raft_leader() {
    let Rig { mut nodes, _folder, .. } = rig().await;
    let leader = leader_of(&nodes).await;
    let mut client = Client::of(&nodes[leader]).await;
    let mut ann = client.open(join("ann", 1)).await.unwrap();
    ann.until("the partition", |assignment| !assignment.partitions.is_empty()).await;
    let old = ann.assigned(0).unwrap();
    nodes.remove(leader).stop().await;
    let leader = leader_of(&nodes).await;
    let mut client = Client::of(&nodes[leader]).await;
    let mut bob = client.open(steady("bob", 1)).await.unwrap();
    bob.until("ann's partition", |assignment| !assignment.partitions.is_empty()).await;
    let late = client.commit("ann", &old, 1, 5).await.unwrap_err();
    assert_eq!(
        (late.code.as_str(), late.current_epoch),
        ("FENCED", bob.assigned(0).unwrap().epoch)
    );
    stop_all(nodes).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn cluster_restarted_from_disk_has_the_same_state() {
    let Rig { settings, nodes, _folder, .. } = rig().await;
    let leader = leader_of(&nodes).await;
    let mut client = Client::of(&nodes[leader]).await;
    let mut ann = client.open(steady("ann", 3)).await.unwrap();
    ann.until("all", |assignment| assignment.partitions.len() == 3).await;
    for (grant, offset) in ann.assignment.partitions.clone().iter().zip(10..) {
        ann.acquire(grant).await;
        client.commit("ann", grant, 1, offset).await.unwrap();
    }
    let topics = v1::TopicReport {
        topic: TOPIC.to_owned(),
        topic_id: topic_id().to_string(),
        partition_count: 3,
        ..v1::TopicReport::default()
    };
    let report = v1::ReportTopics { request: 9, topics: vec![topics], ..Default::default() };
    assert_eq!(ann.act(9, Up::ReportTopics(report)).await, Ok(()));
    until_some("all nodes to be level", || async {
        let states: Vec<_> = nodes.iter().map(state_of).collect();
        (states[0] == states[1] && states[1] == states[2]).then_some(())
    })
    .await;
    let before = state_of(&nodes[leader]);
    stop_all(nodes).await;

    let nodes = timeout(TIMEOUT, start_all(&settings)).await.unwrap();
    let leader = leader_of(&nodes).await;
    let after = state_of(&nodes[leader]);
    assert_eq!(after.groups, before.groups);
    assert_eq!(after.epoch_counter, before.epoch_counter);
    let mut client = Client::of(&nodes[leader]).await;
    for (index, offset) in (0..3).zip(10..) {
        assert_eq!(client.committed(&partition(index)).await, Ok(Some(offset)));
    }
    stop_all(nodes).await;
}

/// Members of the largest group here, and partitions, one for each: as many as there may be. The fast tier, whose tests
/// run side by side, takes a tenth.
fn large() -> u32 {
    let is_fast = std::env::var("TENURE_TEST_TIER").is_ok_and(|tier| tier == "fast");
    u32::try_from(MEMBERS_MAX).unwrap() / if is_fast { 10 } else { 1 }
}

/// Longest time from the end of the raft leader to the next answer about such a group, and of such a group's load.
const LARGE_WITHIN: Duration = Duration::from_secs(10);

fn large_join(number: u32) -> Command {
    let report = TopicReport {
        topic: TOPIC.parse().unwrap(),
        topic_id: topic_id(),
        partition_count: large(),
        racks: tenure_model::ReplicaRacks::default(),
    };
    Command::JoinGroup(JoinGroup {
        group: GROUP.parse().unwrap(),
        member: format!("member-{number}").parse().unwrap(),
        instance: None,
        topics: vec![TOPIC.parse().unwrap()],
        settings: GroupSettings::default(),
        ttl_ms: TTL_MS_MAX,
        heartbeat_interval_ms: TTL_MS_MAX / 3,
        client: "x".repeat(REASON_BYTES_MAX),
        partitions_max: None,
        report: if number == 0 { vec![report] } else { vec![] },
        rejoin: None,
        prepares: false,
        runs_at_once: false,
        silence_max_ms: None,
        follows: None,
        selection: None,
        drain_ms: None,
        declared_types: None,
        continues: false,
        weight: 1,
        secret: tenure_model::SecretHash::default(),
        labels: std::collections::BTreeMap::new(),
    })
}

/// Each owner commits an offset with 1 KiB beside it.
fn large_commits(node: &Node) -> Vec<Command> {
    let state = state_of(node);
    let group = &state.groups[&GROUP.parse().unwrap()];
    let commits = group.partitions.iter().filter_map(|(partition, found)| {
        Some(Command::CommitOffsets(CommitOffsets {
            group: GROUP.parse().unwrap(),
            member: found.ownership.owner()?.clone(),
            commits: vec![OffsetCommit {
                partition: *partition,
                epoch: found.epoch?,
                sequence: CommitSequence(1),
                next_offset: NextOffset::new(u64::from(partition.index.get()) + 1).unwrap(),
                metadata: vec![7; 1_024],
                leader_epoch: None,
            }],
        }))
    });
    commits.collect()
}

/// Each batch again until a raft leader has applied it: a busy machine may elect another one meanwhile.
async fn propose_all(nodes: &[Node], commands: &[Command]) {
    for batch in commands.chunks(1_000) {
        let outcomes: std::sync::Arc<[Applied]> = until_some("a batch to be applied", || async {
            let leader = &nodes[leader_of(nodes).await];
            let proposed = leader
                .raft()
                .propose(encode_batch(ClusterTime(0), Timestamp(1), batch), None)
                .await;
            proposed.ok().map(|(_, outcomes)| outcomes)
        })
        .await;
        assert!(outcomes.iter().all(|outcome| outcome.result.is_ok()));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn largest_group_is_served_by_the_next_raft_leader_and_loaded_in_time_f02() {
    let folder = tempfile::tempdir().unwrap();
    let mut settings = cluster(folder.path(), 3);
    for settings in &mut settings {
        // Nobody acquires anything, and nobody is to be asked for that.
        settings.cluster_settings.acquire_deadline_ms = 600_000;
    }
    let mut nodes = start_all(&settings).await;
    let joins: Vec<Command> = (0..large()).map(large_join).collect();
    propose_all(&nodes, &joins).await;
    let owned = until_some("every partition to be owned", || async {
        let commits = large_commits(&nodes[leader_of(&nodes).await]);
        (commits.len() == large() as usize).then_some(commits)
    })
    .await;
    propose_all(&nodes, &owned).await;
    let leader = leader_of(&nodes).await;
    let before = state_of(&nodes[leader]).groups;
    let level = |nodes: &[Node]| nodes.iter().all(|node| state_of(node).groups == before);
    until_some("all nodes to be level", || async { level(&nodes).then_some(()) }).await;

    let since = Instant::now();
    let gone = nodes.remove(leader);
    gone.stop().await;
    let next = leader_of(&nodes).await;
    let mut client = Client::of(&nodes[next]).await;
    let last = large() - 1;
    assert_eq!(client.committed(&partition(last)).await, Ok(Some(large().into())));
    let served = since.elapsed();
    assert_elapsed("the failover", served, LARGE_WITHIN);

    // What it wrote of the group is read again: from a snapshot.
    let id = nodes[next].raft().status().node;
    nodes[next].raft().write_snapshot().await;
    nodes.remove(next).stop().await;
    drop(gone);
    let since = Instant::now();
    let own = settings.iter().find(|settings| settings.node == id.0).unwrap();
    nodes.push(Node::start(own.clone()).await.unwrap());
    leader_of(&nodes).await;
    let loaded = since.elapsed();
    assert_elapsed("the restart", loaded, LARGE_WITHIN);
    assert_eq!(nodes[1].raft().with_machine(|machine| machine.state().groups.clone()), before);
    println!("served after {served:?}, loaded after {loaded:?}");
    stop_all(nodes).await;
}
