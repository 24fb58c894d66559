//! A disk below its reserve. The reserve is made larger than what is free.

use tenure_coordinator::NodeSettings;
use tenure_coordinator::settings::Limits;
use tenure_wait::until_some;

use super::*;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn below_the_reserve_members_stay_and_changes_are_refused() {
    let folder = tempfile::tempdir().unwrap();
    let settings = lone(folder.path());
    let node = Node::start(settings.clone()).await.unwrap();
    leader_of(std::slice::from_ref(&node)).await;
    let mut client = Client::of(&node).await;
    let mut ann = client.open(steady("ann", 1)).await.unwrap();
    ann.until("the partition", |assignment| assignment.partitions.len() == 1).await;
    let grant = ann.assigned(0).unwrap();
    ann.acquire(&grant).await;
    client.commit("ann", &grant, 1, 41).await.unwrap();
    let member_epoch = ann.member_epoch;
    node.stop().await;

    let disk = rustix::fs::statvfs(folder.path()).unwrap();
    let free_mib = disk.f_bavail * disk.f_frsize / (1024 * 1024);
    let limits = Limits { disk_reserve_mib: free_mib * 4, ..settings.limits };
    let node = Node::start(NodeSettings { limits, ..settings }).await.unwrap();
    leader_of(std::slice::from_ref(&node)).await;
    let mut client = Client::of(&node).await;
    // The stream is a new one, the membership is not.
    let mut ann = client.open(v1::Join { member_epoch, ..steady("ann", 1) }).await.unwrap();
    ann.heartbeat().await.unwrap();
    let refused = until_some("a refusal", || {
        let mut offsets = client.offsets.clone();
        let commit = v1::CommitRequest {
            group: GROUP.to_owned(),
            member: "ann".to_owned(),
            commits: vec![v1::OffsetCommit {
                partition: grant.partition.clone(),
                epoch: grant.epoch,
                sequence: 1,
                next_offset: 41,
                metadata: vec![],
                leader_epoch: None,
            }],
            secret: SECRET.to_vec(),
        };
        async move { offsets.commit(commit).await.err() }
    });
    assert_eq!(error_of_status(&refused.await).code, "DISK_FULL");
    let stranger = client.open(steady("bob", 1)).await.map(drop).unwrap_err();
    assert_eq!(error_of_status(&stranger).code, "DISK_FULL");
    assert_eq!(client.committed(&partition(0)).await, Ok(Some(41)));
    ann.release(&grant, Some(42)).await.unwrap();
    assert_eq!(client.committed(&partition(0)).await, Ok(Some(42)), "a release is taken");
    node.shutdown().await;
}
